//! Approving devices, tagging them, and taking them away. Whatever is judged from then on, on any node, is judged by that.
//! Each leaves a record of its own that names the device, and the key that let it in.

use super::{
    Device, Devices, KnownDevice,
    device::{Life, Named},
};
use crate::{
    leases::Kept,
    operations::{Caller, OperationError},
};
use conclave_catalog::registry::{Draft, Planned};
use conclave_cluster::{
    command::{Look, Operation},
    model::{Action, LeaseId},
};
use conclave_proto::Approval;
use conclave_types::name::{NamespacePath, Tag, Tags};
use std::sync::Arc;
use tokio::time::Instant;

/// So many are taken away in one command.
const AT_ONCE: usize = 128;

impl Devices {
    /// Lets a device do what is granted to it, or no longer. Needs `operate`, as all here.
    ///
    /// # Errors
    /// Not found: there is no device of this id, or no longer.
    pub async fn approve(
        &self,
        caller: &Caller,
        id: &str,
        is_approved: bool,
        deadline: Instant,
    ) -> Result<KnownDevice, OperationError> {
        let approved = |device: &Device| Device {
            approval: match device.approval {
                _ if is_approved => Approval::Given,
                // It has no rights either way, and still waits.
                awaited @ Approval::Awaited { .. } => awaited,
                Approval::Given | Approval::Withdrawn => Approval::Withdrawn,
            },
            ..device.clone()
        };
        let what = if is_approved {
            "approved"
        } else {
            "not approved any more"
        };
        self.change(caller, id, what, approved, deadline).await
    }

    /// Replaces a device's tags.
    ///
    /// # Errors
    /// As [`Self::approve`].
    pub async fn set_tags(
        &self,
        caller: &Caller,
        id: &str,
        tags: &Tags,
        deadline: Instant,
    ) -> Result<KnownDevice, OperationError> {
        let tagged = |device: &Device| Device {
            tags: tags.clone(),
            ..device.clone()
        };
        let given: Vec<&str> = tags.iter().map(Tag::as_str).collect();
        let what = match &given[..] {
            [] => "without tags now".to_owned(),
            given => format!("tagged {}", given.join(", ")),
        };
        self.change(caller, id, &what, tagged, deadline).await
    }

    /// Takes a device away. From the answer on every node refuses it.
    ///
    /// # Errors
    /// As [`Self::approve`].
    pub async fn delete(
        &self,
        caller: &Caller,
        id: &str,
        deadline: Instant,
    ) -> Result<KnownDevice, OperationError> {
        let root = NamespacePath::root();
        let delete = |draft: &mut Draft<'_>| {
            let Some(device) = draft.get::<Device>(&root, id)? else {
                // That somebody tried is recorded.
                draft.delete::<Device>(&root, id)?;
                return Ok(None);
            };
            self.remove(draft, id, device.lease)?;
            Ok(Some(device))
        };
        let what = format!("device {id}");
        let deleted = self.operations.change_records(caller, &what, delete, deadline);
        let device = deleted.await?.ok_or(OperationError::NotFound)?;
        let id = id.to_owned();
        Ok(KnownDevice { id, device })
    }

    /// Takes all devices away that joined with an auth key, and answers how many. To be asked once the key is gone: then no
    /// other can join with it meanwhile.
    pub async fn delete_of_key(
        &self,
        caller: &Caller,
        key_id: &str,
        deadline: Instant,
    ) -> Result<usize, OperationError> {
        self.cluster.read_barrier(deadline).await?;
        let (key_id, mut after, mut deleted) = (Arc::<str>::from(key_id), None::<String>, 0);
        loop {
            let key = key_id.clone();
            let is_its = move |_: &str, device: &Device| *device.key == *key;
            let page = self.some(after.as_deref(), AT_ONCE, is_its, deadline).await?;
            after = page.devices.last().map(|known| known.device.name.clone());
            let is_any = |_: &Device| Ok(true);
            deleted += self
                .delete_several(caller, &page.devices, is_any, deadline)
                .await?;
            if !page.has_more {
                return Ok(deleted);
            }
        }
    }

    /// Takes those of some away in one command that are still there and still to go, and answers how many that were.
    pub(super) async fn delete_several(
        &self,
        caller: &Caller,
        devices: &[KnownDevice],
        is_to_go: impl Fn(&Device) -> Result<bool, OperationError> + Send + Sync,
        deadline: Instant,
    ) -> Result<usize, OperationError> {
        let Some(KnownDevice { id: first, .. }) = devices.first() else {
            return Ok(0);
        };
        let root = NamespacePath::root();
        let delete = |draft: &mut Draft<'_>| {
            let mut deleted = 0;
            for KnownDevice { id, .. } in devices {
                let Some(device) = draft.get::<Device>(&root, id)? else {
                    continue;
                };
                if is_to_go(&device)? {
                    self.remove(draft, id, device.lease)?;
                    deleted += 1;
                }
            }
            Ok(deleted)
        };
        let what = format!("device {first} and others");
        self.operations
            .change_records(caller, &what, delete, deadline)
            .await
    }

    /// Takes a device away in the same command, and frees its name. Its certificates hang on that.
    pub(super) fn remove(
        &self,
        draft: &mut Draft<'_>,
        id: &str,
        lease: LeaseId,
    ) -> Result<(), OperationError> {
        let root = NamespacePath::root();
        // One that does not open goes as well.
        let device = draft.get::<Device>(&root, id).ok().flatten();
        draft.delete::<Device>(&root, id)?;
        let removed = device.map_or_else(
            || format!("{} {id}", Named::KIND),
            |device| device.told(id, "removed"),
        );
        self.revoke(draft, lease, removed)
    }

    /// Ends a lease in the same command, if it lives.
    fn revoke(&self, draft: &mut Draft<'_>, lease: LeaseId, what: String) -> Result<(), OperationError> {
        let view = self.cluster.view();
        let held = view.lease(lease, view.time_ms())?;
        if held.is_some_and(|held| held.is_living) {
            draft.also(Planned {
                action: Action::Revoke,
                what,
                operation: Operation::Revoke {
                    lease,
                    release: false,
                },
                preconditions: Vec::new(),
            });
        }
        Ok(())
    }

    async fn change(
        &self,
        caller: &Caller,
        id: &str,
        what: &str,
        changed: impl Fn(&Device) -> Device + Send + Sync,
        deadline: Instant,
    ) -> Result<KnownDevice, OperationError> {
        let (root, now_ms) = (
            NamespacePath::root(),
            self.cluster.read_barrier(deadline).await?.now_ms(),
        );
        let change = |draft: &mut Draft<'_>| {
            let before = draft.get::<Device>(&root, id)?.ok_or(OperationError::NotFound)?;
            if before.has_ended(&self.cluster.view(), now_ms)? {
                return Err(OperationError::NotFound);
            }
            let mut after = changed(&before);
            match after.life {
                None if after.is_ephemeral && after.is_authorized() => {
                    after.life = Some(self.let_live(draft, id, after.lease)?);
                }
                // Who may do nothing does not count as calling, and would end: then he could join as a new one.
                Some(life) if !after.is_authorized() => {
                    self.revoke(draft, life, format!("{} {id}", Life::KIND))?;
                    after.life = None;
                }
                _ => {}
            }
            let after = Arc::new(after);
            if *after != *before {
                draft.put(&root, id, &*after)?;
            }
            // The record of that is the same whatever was changed, and where nothing was, the device is shown all the same.
            draft.also(Planned {
                action: Action::Operate,
                what: after.told(id, what),
                operation: Operation::Look(Look::Other),
                preconditions: Vec::new(),
            });
            Ok(after)
        };
        let about = format!("device {id}");
        let device = self
            .operations
            .change_records(caller, &about, change, deadline)
            .await?;
        let id = id.to_owned();
        Ok(KnownDevice { id, device })
    }
}
