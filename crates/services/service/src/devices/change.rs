//! Approves, tags and deletes devices.
//!
//! A change applies to every later request on every node. Its audit entry names the device and the auth key
//! that enrolled it.

use super::{
    Device, Devices, KnownDevice,
    device::{LivenessLease, NameLease},
};
use crate::{
    leases::LeaseContent,
    operations::{Caller, OperationError},
};
use conclave_catalog::registry::{Draft, DraftStep};
use conclave_cluster::{
    command::{MetadataRead, Operation},
    model::{Action, LeaseId},
};
use conclave_proto::Approval;
use conclave_types::name::{NamespacePath, Tag, Tags};
use std::sync::Arc;
use tokio::time::Instant;

/// The number of devices that one command deletes.
const BATCH_SIZE: usize = 128;

impl Devices {
    /// Gives or withdraws a device's approval. Requires `operate`, like every operation in this module.
    ///
    /// # Errors
    /// `NotFound`: the device does not exist.
    pub async fn approve(
        &self,
        caller: &Caller,
        id: &str,
        is_approved: bool,
        deadline: Instant,
    ) -> Result<KnownDevice, OperationError> {
        let set_approval = |device: &Device| Device {
            approval: match device.approval {
                _ if is_approved => Approval::Given,
                // A pending device has no permissions either way, so it stays pending.
                approval @ Approval::Awaited { .. } => approval,
                Approval::Given | Approval::Withdrawn => Approval::Withdrawn,
            },
            ..device.clone()
        };
        let event = if is_approved {
            "approved"
        } else {
            "not approved any more"
        };
        self.change(caller, id, event, set_approval, deadline).await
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
        let replace_tags = |device: &Device| Device {
            tags: tags.clone(),
            ..device.clone()
        };
        let tag_names: Vec<&str> = tags.iter().map(Tag::as_str).collect();
        let event = match &tag_names[..] {
            [] => "without tags now".to_owned(),
            tag_names => format!("tagged {}", tag_names.join(", ")),
        };
        self.change(caller, id, &event, replace_tags, deadline).await
    }

    /// Deletes a device. Once this returns, every node rejects it.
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
                // This audits the attempt.
                draft.delete::<Device>(&root, id)?;
                return Ok(None);
            };
            self.remove(draft, id, device.lease)?;
            Ok(Some(device))
        };
        let subject = format!("device {id}");
        let deletion = self.operations.change_records(caller, &subject, delete, deadline);
        let device = deletion.await?.ok_or(OperationError::NotFound)?;
        let id = id.to_owned();
        Ok(KnownDevice { id, device })
    }

    /// Deletes all devices that joined with an auth key, and returns their number. Delete the key first, so
    /// that no device can join with it concurrently.
    pub async fn delete_of_key(
        &self,
        caller: &Caller,
        key_id: &str,
        deadline: Instant,
    ) -> Result<usize, OperationError> {
        self.cluster.read_barrier(deadline).await?;
        let (key_id, mut after, mut deleted_count) = (Arc::<str>::from(key_id), None::<String>, 0);
        loop {
            let key = key_id.clone();
            let is_its = move |_: &str, device: &Device| *device.key == *key;
            let page = self
                .list_page(after.as_deref(), BATCH_SIZE, is_its, deadline)
                .await?;
            after = page.devices.last().map(|last| last.device.name.clone());
            let is_any = |_: &Device| Ok(true);
            deleted_count += self.delete_batch(caller, &page.devices, is_any, deadline).await?;
            if !page.has_more {
                return Ok(deleted_count);
            }
        }
    }

    /// Deletes, in one command, those of `devices` that still exist and satisfy `is_to_go`. Returns their
    /// number.
    pub(super) async fn delete_batch(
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
            let mut deleted_count = 0;
            for KnownDevice { id, .. } in devices {
                let Some(device) = draft.get::<Device>(&root, id)? else {
                    continue;
                };
                if is_to_go(&device)? {
                    self.remove(draft, id, device.lease)?;
                    deleted_count += 1;
                }
            }
            Ok(deleted_count)
        };
        let subject = format!("device {first} and others");
        self.operations
            .change_records(caller, &subject, delete, deadline)
            .await
    }

    /// Adds a device's removal to the command. Revoking its name lease frees the name and its stored
    /// certificates.
    pub(super) fn remove(
        &self,
        draft: &mut Draft<'_>,
        id: &str,
        lease: LeaseId,
    ) -> Result<(), OperationError> {
        let root = NamespacePath::root();
        // A corrupt record is deleted too.
        let device = draft.get::<Device>(&root, id).ok().flatten();
        draft.delete::<Device>(&root, id)?;
        let subject = device.map_or_else(
            || format!("{} {id}", NameLease::KIND),
            |device| device.audit_text(id, "removed"),
        );
        self.revoke(draft, lease, subject)
    }

    /// Adds the revocation of a lease to the command, if the lease is valid.
    fn revoke(&self, draft: &mut Draft<'_>, lease: LeaseId, subject: String) -> Result<(), OperationError> {
        let view = self.cluster.view();
        let lease_view = view.lease(lease, view.time_ms())?;
        if lease_view.is_some_and(|lease_view| lease_view.is_living) {
            draft.add_step(DraftStep {
                action: Action::Revoke,
                what: subject,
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
        event: &str,
        update: impl Fn(&Device) -> Device + Send + Sync,
        deadline: Instant,
    ) -> Result<KnownDevice, OperationError> {
        let (root, now_ms) = (
            NamespacePath::root(),
            self.cluster.read_barrier(deadline).await?.now_ms(),
        );
        let change = |draft: &mut Draft<'_>| {
            let before = draft.get::<Device>(&root, id)?.ok_or(OperationError::NotFound)?;
            if before.has_expired(&self.cluster.view(), now_ms)? {
                return Err(OperationError::NotFound);
            }
            let mut after = update(&before);
            match after.life {
                None if after.is_ephemeral && after.is_authorized() => {
                    after.life = Some(self.grant_liveness_lease(draft, id, after.lease)?);
                }
                // An unapproved device cannot renew its liveness lease. It would expire and could rejoin as a
                // new device.
                Some(liveness_lease) if !after.is_authorized() => {
                    self.revoke(draft, liveness_lease, format!("{} {id}", LivenessLease::KIND))?;
                    after.life = None;
                }
                _ => {}
            }
            let after = Arc::new(after);
            if *after != *before {
                draft.put(&root, id, &*after)?;
            }
            // The put's audit entry does not say what changed, and without a change the device is still
            // returned.
            draft.add_step(DraftStep {
                action: Action::Operate,
                what: after.audit_text(id, event),
                operation: Operation::Look(MetadataRead::Other),
                preconditions: Vec::new(),
            });
            Ok(after)
        };
        let subject = format!("device {id}");
        let device = self
            .operations
            .change_records(caller, &subject, change, deadline)
            .await?;
        let id = id.to_owned();
        Ok(KnownDevice { id, device })
    }
}
