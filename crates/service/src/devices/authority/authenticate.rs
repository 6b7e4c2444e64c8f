//! Authenticates callers by device certificate, and looks up the grants of the device and its tags.
//!
//! A caller may be accepted from local state, because each of its commands has preconditions on that state
//! and is reauthorized if they fail. A caller is rejected only after a read barrier: the device may just have
//! joined at another node.

use super::{Authorities, Devices};
use crate::{leases::BarrierLimiter, operations::OperationError};
use conclave_cluster::command::Precondition;
use conclave_identity::{
    Basis, By, Identity, Judge, Judgement, KnowsDevices, Recognised, ShownDevice, Unjudged,
};
use conclave_types::{
    grants::{ConfiguredGrants, Grants, Principal, PrincipalKind},
    name::NamespacePath,
};
use futures::future::BoxFuture;
use std::{
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};
use tokio::time::Instant;

/// The authenticator for devices. Clones share their state.
#[derive(Clone)]
pub struct DeviceCallers(Arc<Callers>);

struct Callers {
    devices: Arc<Devices>,
    grants: Arc<ConfiguredGrants>,
    /// Limits the unknown callers that wait for a read barrier.
    unknown: BarrierLimiter,
}

/// A device's grants, and the preconditions under which they apply.
struct DeviceAuthorization {
    grants: Arc<Grants>,
    by: Vec<Precondition>,
}

/// Reauthorizes the request of an authenticated device.
struct DeviceJudge {
    callers: DeviceCallers,
    shown: Arc<ShownDevice>,
    /// The grants when the request began.
    grants: Arc<Grants>,
    /// The current grants, if they differ.
    changed: Mutex<Option<Arc<Grants>>>,
}

impl DeviceCallers {
    /// `grants` are the grants from this node's configuration.
    pub fn new(devices: Arc<Devices>, grants: Arc<ConfiguredGrants>) -> Self {
        Self(Arc::new(Callers {
            devices,
            grants,
            unknown: BarrierLimiter::default(),
        }))
    }

    /// Authorizes a device from this node's applied state.
    async fn look(
        &self,
        shown: &ShownDevice,
        deadline: Instant,
    ) -> Result<Option<DeviceAuthorization>, OperationError> {
        let Callers { devices, grants, .. } = &*self.0;
        let (registry, root) = (devices.operations.registry(), NamespacePath::root());
        let seen = registry
            .look::<Authorities>(&root, Authorities::NAME, deadline)
            .await?;
        let Some(authorities) = seen.record else {
            return Ok(None);
        };
        if !shown.is_vouched(seen.unchanged) {
            let now_ms = devices.cluster.view().time_ms();
            if !authorities.trusts(&shown.certificate, now_ms) {
                return Ok(None);
            }
            shown.note_vouched(seen.unchanged);
        }
        let Some(standing) = devices.standing(shown.name.device(), deadline).await? else {
            return Ok(None);
        };
        let mut by = standing.by;
        by.push(seen.unchanged);
        Ok(Some(DeviceAuthorization {
            grants: grants.of_tagged(&principal(shown), &standing.device.tags),
            by,
        }))
    }

    /// Authorizes a device after a read barrier.
    async fn look_now(
        &self,
        shown: &ShownDevice,
        deadline: Instant,
    ) -> Result<Option<DeviceAuthorization>, OperationError> {
        self.0.devices.cluster.read_barrier(deadline).await?;
        self.look(shown, deadline).await
    }

    async fn find(
        &self,
        shown: &ShownDevice,
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<DeviceAuthorization>, OperationError> {
        // Anyone can forge such a certificate, so a known-bad one is rejected without further work.
        if shown.is_strange() {
            return Ok(None);
        }
        // A sealed node cannot look up devices. It must report that, not that the device is unknown.
        self.0.devices.sealer.keyring_by(deadline).await?;
        if let Some(judged) = self.look(shown, deadline).await? {
            return Ok(Some(judged));
        }
        let _place = self.0.unknown.enter(from).ok_or(OperationError::Overloaded)?;
        let judged = self.look_now(shown, deadline).await?;
        if !shown.was_vouched() {
            // A CA is committed before its first certificate is returned, so this one can never become valid.
            shown.note_strange();
        }
        Ok(judged)
    }
}

fn principal(shown: &ShownDevice) -> Principal {
    Principal::new(PrincipalKind::Device, shown.name.device()).expect("device IDs are valid principal names")
}

impl KnowsDevices for DeviceCallers {
    fn recognise(
        &self,
        shown: Arc<ShownDevice>,
        from: IpAddr,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<Recognised>, Unjudged>> {
        Box::pin(async move {
            let Some(DeviceAuthorization { grants, by }) = self.find(&shown, from, deadline).await? else {
                return Ok(None);
            };
            let identity = Identity {
                principal: principal(&shown),
                device: None,
                grants: grants.clone(),
            };
            let judge = DeviceJudge {
                callers: self.clone(),
                shown,
                grants,
                changed: Mutex::default(),
            };
            Ok(Some(Recognised {
                identity,
                basis: Basis::new(Arc::new(judge), by),
            }))
        })
    }
}

impl Judge for DeviceJudge {
    fn judge(&self, _: By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
        Box::pin(async move {
            let judged = self.callers.look_now(&self.shown, deadline).await?;
            let is_allowed = judged.is_some();
            let (grants, by) = judged.map_or_else(Default::default, |judged| (judged.grants, judged.by));
            *self.changed() = (grants != self.grants).then_some(grants);
            Ok(Judgement { is_allowed, by })
        })
    }

    fn changed_grants(&self, before: &Arc<Grants>) -> Option<Arc<Grants>> {
        // A request that runs with other grants than the device's own, such as a renewal, keeps them.
        let are_its_own = before.shares_rules_with(&self.grants);
        let changed = self.changed().clone().filter(|_| are_its_own)?;
        Some(Arc::new(changed.with_mounts_of(before)))
    }
}

impl DeviceJudge {
    fn changed(&self) -> MutexGuard<'_, Option<Arc<Grants>>> {
        self.changed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
