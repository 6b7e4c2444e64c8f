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
    /// Creates a device whose name lease is found by one of `bearers`. `previous_lease` is the name lease of
    /// an earlier enrollment of the same host; that device is removed.
    ///
    /// # Errors
    /// `Changing` or `NotFound`: a concurrent join interfered or the key is no longer valid. The caller
    /// retries.
    pub(super) async fn admit(
        &self,
        caller: &Caller,
        (request, name, bearers): (&JoinRequest<'_>, &str, &[Zeroizing<String>]),
        (key, capabilities): (&Lease<ApiKey>, &AuthKeyCapabilities),
        previous_lease: Option<Lease<NameLease>>,
        deadline: Instant,
    ) -> Result<JoinOutcome, OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let (name, name_owner) = self
            .choose_name(
                name,
                (bearers, previous_lease.as_slice()),
                capabilities.ephemeral,
                now_ms,
                deadline,
            )
            .await?;
        let waits = self.settings.needs_approval && !capabilities.preauthorized;
        let new = Device {
            name: name.clone(),
            kind: request.kind.to_owned(),
            tags: capabilities.tags.clone(),
            approval: if waits {
                let until_ms = now_ms + self.settings.awaited_ms;
                Approval::Awaited { until_ms }
            } else {
                Approval::Given
            },
            is_ephemeral: capabilities.ephemeral,
            key: key.handle.to_string(),
            owner: key.content.owner.clone(),
            made_ms: now_ms,
            expires_ms: None,
            lease: LeaseId([0; 16]),
            life: None,
        };
        let owner_id = name_owner.as_ref().map(|name_lease| name_lease.id);
        let mut replaced_leases: Vec<Lease<NameLease>> =
            name_owner.into_iter().chain(previous_lease).collect();
        replaced_leases.dedup_by_key(|name_lease| name_lease.id);
        let (id, root) = (Device::random_id(), NamespacePath::root());
        let change = |draft: &mut Draft<'_>| {
            // This checks what was committed before the draft. The command itself rejects later changes.
            if self.lease_of_name(&name, now_ms)? != owner_id {
                return Err(OperationError::Changing);
            }
            self.remove_replaced(draft, &replaced_leases)?;
            let bearer = self.unused_bearer(bearers, &replaced_leases)?;
            let mut device = self.grant_name_lease(draft, &id, &new, bearer)?;
            let outcome = if waits {
                draft.put(&root, &id, &device)?;
                JoinOutcome::Waiting { device: id.clone() }
            } else {
                if device.is_ephemeral {
                    device.life = Some(self.grant_liveness_lease(draft, &id, device.lease)?);
                }
                JoinOutcome::Admitted(self.issue(draft, &id, &device, request.public_key, now_ms)?)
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
            Ok(outcome)
        };
        // Joins with the same single-use key are serialized, because only the first can succeed.
        let lock_name = if capabilities.reusable { &*id } else { &*key.handle };
        let mut identity = new.audit_identity();
        identity.issued = Some(format!("device:{id}"));
        let caller = &Caller {
            identity: Some(identity.into()),
            ..Self::on_behalf_of(caller)
        };
        let subject = format!("joining with {lock_name}");
        let outcome = self
            .operations
            .change_records(caller, &subject, change, deadline)
            .await?;
        self.device_count.increment();
        Ok(outcome)
    }

    /// The name of a new device, and the lease of an ended device that still reserves it.
    ///
    /// # Errors
    /// `AlreadyExists`: another device has the name, and the new one is not ephemeral.
    async fn choose_name(
        &self,
        name: &str,
        (bearers, previous_leases): (&[Zeroizing<String>], &[Lease<NameLease>]),
        is_ephemeral: bool,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<(String, Option<Lease<NameLease>>), OperationError> {
        let name_owner = self.find_name_owner(name, now_ms, deadline).await?;
        let is_taken = match &name_owner {
            Some(name_lease) => self.still_owns_name(name_lease, now_ms, deadline).await?,
            None => false,
        };
        if !is_taken {
            return Ok((name.to_owned(), name_owner));
        }
        // The name's holder may be this very device, admitted by a concurrent copy of the request.
        if matches!(
            self.unused_bearer(bearers, previous_leases),
            Err(OperationError::Changing)
        ) {
            return Err(OperationError::Changing);
        }
        if !is_ephemeral {
            return Err(OperationError::AlreadyExists);
        }
        // The previous device of this name may just have shut down. Pick a new name instead of waiting.
        Ok((Device::with_random_suffix(name), None))
    }

    /// Adds the removal of the devices that a new one replaces to the command. One whose approval was withdrawn stays.
    fn remove_replaced(
        &self,
        draft: &mut Draft<'_>,
        name_leases: &[Lease<NameLease>],
    ) -> Result<(), OperationError> {
        for name_lease in name_leases {
            let id = &name_lease.content.device;
            let device = draft.get::<Device>(&NamespacePath::root(), id).ok().flatten();
            if device.is_some_and(|device| device.approval == Approval::Withdrawn) {
                return Err(OperationError::Changing);
            }
            self.remove(draft, id, name_lease.id)?;
        }
        Ok(())
    }

    /// Adds the liveness lease of an ephemeral device to the command. It is a child of the name lease.
    pub(super) fn grant_liveness_lease(
        &self,
        draft: &mut Draft<'_>,
        id: &str,
        name: LeaseId,
    ) -> Result<LeaseId, OperationError> {
        let new_lease = NewLease {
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
        let (lease, grant_step) =
            self.plan_grant(&names, &new_lease, format!("{} {id}", LivenessLease::KIND))?;
        draft.add_step(grant_step);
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
        let new_lease = NewLease {
            parent: None,
            lifetime_ms: None,
            last_ms: None,
            uses: None,
            content: NameLease {
                device: id.to_owned(),
            },
        };
        let (lease, grant_step) = self.plan_grant(&names, &new_lease, format!("{} {id}", NameLease::KIND))?;
        draft.add_step(grant_step);
        let device = device.clone();
        Ok(Device { lease, ..device })
    }

    /// Returns the first bearer that no lease uses. Fails with `Changing` if a valid lease outside
    /// `replaced_leases` has one of them, which means that the device has already joined or got its
    /// certificate.
    pub(super) fn unused_bearer<'b>(
        &self,
        bearers: &'b [Zeroizing<String>],
        replaced_leases: &[Lease<NameLease>],
    ) -> Result<&'b Zeroizing<String>, OperationError> {
        let (keyring, view) = (self.sealer.keyring()?, self.cluster.view());
        let mut free = None;
        for bearer in bearers {
            let id = LeaseId(keyring.lease_id(bearer.as_bytes()));
            let leaves = replaced_leases.iter().any(|name_lease| name_lease.id == id);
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
        let (root, selector) = (NamespacePath::root(), LeaseSelector::Handle(name));
        self.leases
            .find::<NameLease>(&root, selector, now_ms, deadline)
            .await
    }

    /// Whether the device with this name still exists and can authenticate.
    ///
    /// # Errors
    /// `Denied`: its approval was withdrawn. It keeps the name until it is deleted, so that it cannot rejoin
    /// as a new device.
    async fn still_owns_name(
        &self,
        name_lease: &Lease<NameLease>,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let (registry, root) = (self.operations.registry(), NamespacePath::root());
        let lookup = registry.lookup::<Device>(&root, &name_lease.content.device, deadline);
        let Some(device) = lookup.await?.record else {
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
        let lease_view = view.lease_by_handle(store, keyring.lease_handle(store, name), now_ms)?;
        Ok(lease_view
            .filter(|lease_view| lease_view.is_living)
            .map(|lease_view| lease_view.lease))
    }
}
