//! Checks whether a device is authorized, and renews the liveness leases of ephemeral devices that made
//! requests.

use super::{Device, Devices, device::LivenessLease};
use crate::{
    leases::LeaseSelector,
    operations::{Caller, OperationError},
};
use conclave_cluster::{command::Precondition, model::LeaseId};
use conclave_types::name::NamespacePath;
use futures::{StreamExt, stream};
use std::{
    collections::HashMap,
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::devices::standing";

/// An authorized device.
pub struct AuthorizedDevice {
    /// Its stored record.
    pub device: Arc<Device>,
    /// Preconditions that fail if the device changes or expires.
    pub by: Vec<Precondition>,
}

/// The ephemeral devices that called this node since the last renewal pass, with their liveness leases.
#[derive(Default)]
pub(super) struct ActiveDevices(Mutex<HashMap<String, LeaseId>>);

/// The number of concurrent renewals. The cluster batches them into a few Raft entries.
const CONCURRENT_RENEWALS: usize = 256;

impl Devices {
    /// Looks up a calling device in this node's applied state. `None`: it does not exist, has expired or is
    /// not approved.
    pub async fn find_authorized(
        &self,
        id: &str,
        deadline: Instant,
    ) -> Result<Option<AuthorizedDevice>, OperationError> {
        if !Device::is_id(id) {
            return Ok(None);
        }
        let registry = self.operations.registry();
        let lookup = registry
            .lookup::<Device>(&NamespacePath::root(), id, deadline)
            .await?;
        let Some(device) = lookup.record.filter(|device| device.is_authorized()) else {
            return Ok(None);
        };
        let mut preconditions = vec![lookup.unchanged];
        if let Some(liveness_lease) = device.life {
            let view = self.cluster.view();
            if device.has_expired(&view, view.time_ms())? {
                return Ok(None);
            }
            self.contacts.record_call(id, liveness_lease);
            preconditions.push(Precondition::Living {
                lease: liveness_lease,
            });
        }
        Ok(Some(AuthorizedDevice {
            device,
            by: preconditions,
        }))
    }

    /// Renews the leases of the ephemeral devices that called. `caller` is this node.
    pub async fn renew_active(&self, caller: &Caller, deadline: Instant) {
        let active_devices = self.contacts.take();
        if active_devices.is_empty() {
            return;
        }
        // State time does not advance on an idle cluster, so take the time from a read barrier.
        let now_ms = match self.cluster.read_barrier(deadline).await {
            Ok(now) => now.now_ms(),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "failed to renew ephemeral devices; will retry");
                active_devices
                    .iter()
                    .for_each(|(id, lease)| self.contacts.record_call(id, *lease));
                return;
            }
        };
        let active_devices = active_devices.into_iter();
        let renewals = active_devices.map(|(id, lease)| self.renew_one(caller, id, lease, now_ms, deadline));
        stream::iter(renewals)
            .buffer_unordered(CONCURRENT_RENEWALS)
            .collect::<()>()
            .await;
    }

    async fn renew_one(&self, caller: &Caller, id: String, lease: LeaseId, now_ms: u64, deadline: Instant) {
        if let Err(error) = self.renew_lease(caller, lease, now_ms, deadline).await {
            tracing::warn!(target: LOG_TARGET, %error, device = id, "failed to renew an ephemeral device; will retry");
            self.contacts.record_call(&id, lease);
        }
    }

    async fn renew_lease(
        &self,
        caller: &Caller,
        lease: LeaseId,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let (root, selector) = (NamespacePath::root(), LeaseSelector::Id(lease));
        let Some(liveness_lease) = self
            .leases
            .find::<LivenessLease>(&root, selector, now_ms, deadline)
            .await?
        else {
            return Ok(());
        };
        // Renew only after a sixth of the lifetime has passed, so that not every request causes a write.
        let is_due = liveness_lease
            .ends_ms
            .is_some_and(|ends_ms| ends_ms < liveness_lease.seen_ms + self.settings.ephemeral_ms / 6 * 5);
        if !is_due {
            return Ok(());
        }
        let renewal = self
            .leases
            .renew(caller, liveness_lease, self.settings.ephemeral_ms, deadline);
        match renewal.await {
            // The device has expired or was deleted.
            Err(OperationError::NotFound) => Ok(()),
            result => result.map(drop),
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `find_authorized`")]
    pub async fn standing(
        &self,
        id: &str,
        deadline: Instant,
    ) -> Result<Option<AuthorizedDevice>, OperationError> {
        self.find_authorized(id, deadline).await
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `renew_active`")]
    pub async fn renew_called(&self, caller: &Caller, deadline: Instant) {
        self.renew_active(caller, deadline).await
    }
}

impl ActiveDevices {
    fn record_call(&self, id: &str, lease: LeaseId) {
        let mut active_devices = self.lock();
        if !active_devices.contains_key(id) {
            active_devices.insert(id.to_owned(), lease);
        }
    }

    fn take(&self) -> HashMap<String, LeaseId> {
        mem::take(&mut *self.lock())
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, LeaseId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
