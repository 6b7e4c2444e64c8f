//! Enrolls a device. One command spends a use of the auth key, creates the device and stores its certificate,
//! so a join that fails on a name conflict does not use up the key.

use super::{
    Device, Devices, JoinOutcome, JoinRequest,
    device::{LivenessLease, NameLease},
};
use crate::{
    leases::{ApiKey, Lease, LeaseContent, LeaseIdentifiers, LeaseSelector, NewLease},
    operations::{Caller, OperationError},
};
use conclave_catalog::registry::{Draft, DraftStep};
use conclave_cluster::{
    command::Operation,
    model::{Action, LeaseId},
};
use conclave_proto::{Approval, tailnet_permissions::AuthKeyCapabilities};
use conclave_types::name::NamespacePath;
use tokio::time::Instant;
use zeroize::Zeroizing;

impl Devices {
    /// Creates a device whose name lease is found by one of `bearers`. `former` is the name lease of an
    /// earlier enrollment of the same host; that device is removed.
    ///
    /// # Errors
    /// `Changing` or `NotFound`: a concurrent join interfered or the key is no longer valid. The caller
    /// retries.
    pub(super) async fn admit(
        &self,
        caller: &Caller,
        (joining, name, bearers): (&JoinRequest<'_>, &str, &[Zeroizing<String>]),
        (key, enrols): (&Lease<ApiKey>, &AuthKeyCapabilities),
        former: Option<Lease<NameLease>>,
        deadline: Instant,
    ) -> Result<JoinOutcome, OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let mut name = name.to_owned();
        let mut holder = self.find_name_owner(&name, now_ms, deadline).await?;
        if let Some(present) = &holder
            && self.still_owns_name(present, now_ms, deadline).await?
        {
            // The name's holder may be this very device, admitted by a concurrent copy of the request.
            if matches!(
                self.unused_bearer(bearers, former.as_slice()),
                Err(OperationError::Changing)
            ) {
                return Err(OperationError::Changing);
            }
            if !enrols.ephemeral {
                return Err(OperationError::AlreadyExists);
            }
            // The previous device of this name may just have shut down. Pick a new name instead of waiting.
            (name, holder) = (Device::with_random_suffix(&name), None);
        }
        let waits = self.settings.needs_approval && !enrols.preauthorized;
        let new = Device {
            name: name.clone(),
            kind: joining.kind.to_owned(),
            tags: enrols.tags.clone(),
            approval: if waits {
                let until_ms = now_ms + self.settings.awaited_ms;
                Approval::Awaited { until_ms }
            } else {
                Approval::Given
            },
            is_ephemeral: enrols.ephemeral,
            key: key.handle.to_string(),
            owner: key.content.owner.clone(),
            made_ms: now_ms,
            expires_ms: None,
            lease: LeaseId([0; 16]),
            life: None,
        };
        let holds = holder.as_ref().map(|holder| holder.id);
        let mut leaving: Vec<Lease<NameLease>> = holder.into_iter().chain(former).collect();
        leaving.dedup_by_key(|named| named.id);
        let (id, root) = (Device::random_id(), NamespacePath::root());
        let change = |draft: &mut Draft<'_>| {
            // This checks what was committed before the draft. The command itself rejects later changes.
            if self.lease_of_name(&name, now_ms)? != holds {
                return Err(OperationError::Changing);
            }
            for named in &leaving {
                let device = draft.get::<Device>(&root, &named.content.device).ok().flatten();
                if device.is_some_and(|device| device.approval == Approval::Withdrawn) {
                    return Err(OperationError::Changing);
                }
                self.remove(draft, &named.content.device, named.id)?;
            }
            let bearer = self.unused_bearer(bearers, &leaving)?;
            let mut device = self.grant_name_lease(draft, &id, &new, bearer)?;
            let joined = if waits {
                draft.put(&root, &id, &device)?;
                JoinOutcome::Waiting { device: id.clone() }
            } else {
                if device.is_ephemeral {
                    device.life = Some(self.grant_liveness_lease(draft, &id, device.lease)?);
                }
                JoinOutcome::Admitted(self.issue(draft, &id, &device, joining.public_key, now_ms)?)
            };
            draft.add_step(DraftStep {
                action: Action::Redeem,
                what: new.audit_text(&id, if waits { "waits for approval" } else { "joined" }),
                operation: Operation::Redeem {
                    lease: key.id,
                    disclose: false,
                },
                preconditions: Vec::new(),
            });
            Ok(joined)
        };
        // Joins with the same single-use key are serialized, because only the first can succeed.
        let about = if enrols.reusable { &*id } else { &*key.handle };
        let mut identity = new.audit_identity();
        identity.issued = Some(format!("device:{id}"));
        let caller = &Caller {
            identity: Some(identity.into()),
            ..Self::on_behalf_of(caller)
        };
        let what = format!("joining with {about}");
        let joined = self
            .operations
            .change_records(caller, &what, change, deadline)
            .await?;
        self.counted.increment();
        Ok(joined)
    }

    /// Adds the liveness lease of an ephemeral device to the command. It is a child of the name lease.
    pub(super) fn grant_liveness_lease(
        &self,
        draft: &mut Draft<'_>,
        id: &str,
        name: LeaseId,
    ) -> Result<LeaseId, OperationError> {
        let life = NewLease {
            parent: Some(name),
            lifetime_ms: Some(self.settings.ephemeral_ms),
            last_ms: None,
            uses: None,
            content: LivenessLease {},
        };
        // The handle is the device ID, so that the audit entries of renewals name the device.
        let names = LeaseIdentifiers {
            handle: Zeroizing::new(id.to_owned()),
            ..LeaseIdentifiers::random("")
        };
        let (lease, granting) = self.plan_grant(&names, &life, format!("{} {id}", LivenessLease::KIND))?;
        draft.add_step(granting);
        Ok(lease)
    }

    /// Adds the name lease of a new device to the command. Returns the device with that lease's ID.
    fn grant_name_lease(
        &self,
        draft: &mut Draft<'_>,
        id: &str,
        device: &Device,
        bearer: &Zeroizing<String>,
    ) -> Result<Device, OperationError> {
        let names = LeaseIdentifiers {
            bearer: bearer.clone(),
            handle: Zeroizing::new(device.name.clone()),
        };
        let named = NewLease {
            parent: None,
            lifetime_ms: None,
            last_ms: None,
            uses: None,
            content: NameLease {
                device: id.to_owned(),
            },
        };
        let (lease, granting) = self.plan_grant(&names, &named, format!("{} {id}", NameLease::KIND))?;
        draft.add_step(granting);
        let device = device.clone();
        Ok(Device { lease, ..device })
    }

    /// Returns the first bearer that no lease uses. Fails with `Changing` if a valid lease outside `leaving`
    /// has one of them, which means that the device has already joined or got its certificate.
    pub(super) fn unused_bearer<'b>(
        &self,
        bearers: &'b [Zeroizing<String>],
        leaving: &[Lease<NameLease>],
    ) -> Result<&'b Zeroizing<String>, OperationError> {
        let (keyring, view) = (self.sealer.keyring()?, self.cluster.view());
        let mut free = None;
        for bearer in bearers {
            let id = LeaseId(keyring.lease_id(bearer.as_bytes()));
            let leaves = leaving.iter().any(|named| named.id == id);
            match view.lease(id, view.time_ms())? {
                Some(lease) if lease.is_living && !leaves => return Err(OperationError::Changing),
                Some(_) => {}
                None => free = free.or(Some(bearer)),
            }
        }
        // Ended leases are removed within about a minute.
        free.ok_or(OperationError::Overloaded)
    }

    async fn find_name_owner(
        &self,
        name: &str,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Option<Lease<NameLease>>, OperationError> {
        let (root, by) = (NamespacePath::root(), LeaseSelector::Handle(name));
        self.leases.find::<NameLease>(&root, by, now_ms, deadline).await
    }

    /// Whether the device with this name still exists and can authenticate.
    ///
    /// # Errors
    /// `Denied`: its approval was withdrawn. It keeps the name until it is deleted, so that it cannot rejoin
    /// as a new device.
    async fn still_owns_name(
        &self,
        named: &Lease<NameLease>,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let (registry, root) = (self.operations.registry(), NamespacePath::root());
        let seen = registry.lookup::<Device>(&root, &named.content.device, deadline);
        let Some(device) = seen.await?.record else {
            return Ok(false);
        };
        if device.approval == Approval::Withdrawn {
            return Err(OperationError::Denied);
        }
        let has_ended = device.has_expired(&self.cluster.view(), now_ms)?;
        Ok(!has_ended && self.can_authenticate(&device, now_ms, deadline).await?)
    }

    /// Whether a device has a valid certificate or is still waiting for its first.
    pub(super) async fn can_authenticate(
        &self,
        device: &Device,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        Ok(!device.has_released_name(now_ms)
            && match device.expires_ms {
                Some(expires_ms) => self.is_certificate_valid(expires_ms, now_ms, deadline).await?,
                None => true,
            })
    }

    /// The valid lease that reserves a name, in this node's applied state.
    fn lease_of_name(&self, name: &str, now_ms: u64) -> Result<Option<LeaseId>, OperationError> {
        let (keyring, view) = (self.sealer.keyring()?, self.cluster.view());
        let store = keyring.lease_store(NameLease::KIND, &NamespacePath::root());
        let found = view.lease_by_handle(store, keyring.lease_handle(store, name), now_ms)?;
        Ok(found.filter(|found| found.is_living).map(|found| found.lease))
    }
}
