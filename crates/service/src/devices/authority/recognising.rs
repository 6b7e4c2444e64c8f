//! Who calls by the certificate of a machine, and what that machine may do: what is granted to it and to its tags.
//!
//! A yes may come from what this node happens to have applied. Every command that follows holds only while it is still so,
//! and where it is not, the call is judged again. A no is said only after a read barrier: the machine may have joined at
//! another node just now.

use super::{Authorities, Devices};
use crate::{leases::Waiting, operations::OperationError};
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

/// The machines that joined, as callers. Clones are the same.
#[derive(Clone)]
pub struct DeviceCallers(Arc<Callers>);

struct Callers {
    devices: Arc<Devices>,
    grants: Arc<ConfiguredGrants>,
    /// Who is not known here waits until this node has asked the others.
    unknown: Waiting,
}

/// What a machine may do, and by what.
struct Judged {
    grants: Arc<Grants>,
    by: Vec<Precondition>,
}

/// A call of a machine that was recognised.
struct DeviceJudge {
    callers: DeviceCallers,
    shown: Arc<ShownDevice>,
    /// What it was granted when it called.
    grants: Arc<Grants>,
    /// What it is granted since, if that is something else.
    changed: Mutex<Option<Arc<Grants>>>,
}

impl DeviceCallers {
    /// With what the configuration grants them.
    pub fn new(devices: Arc<Devices>, grants: Arc<ConfiguredGrants>) -> Self {
        Self(Arc::new(Callers {
            devices,
            grants,
            unknown: Waiting::default(),
        }))
    }

    /// Judges by what this node has applied by now.
    async fn look(&self, shown: &ShownDevice, deadline: Instant) -> Result<Option<Judged>, OperationError> {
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
            if !authorities.vouch_for(&shown.certificate, now_ms) {
                return Ok(None);
            }
            shown.note_vouched(seen.unchanged);
        }
        let Some(standing) = devices.standing(shown.name.device(), deadline).await? else {
            return Ok(None);
        };
        let mut by = standing.by;
        by.push(seen.unchanged);
        Ok(Some(Judged {
            grants: grants.of_tagged(&principal(shown), &standing.device.tags),
            by,
        }))
    }

    /// Judges by all that was committed before this.
    async fn look_now(
        &self,
        shown: &ShownDevice,
        deadline: Instant,
    ) -> Result<Option<Judged>, OperationError> {
        self.0.devices.cluster.read_barrier(deadline).await?;
        self.look(shown, deadline).await
    }

    async fn find(
        &self,
        shown: &ShownDevice,
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<Judged>, OperationError> {
        // Anybody can make such a certificate up, and is to keep nobody busy with it.
        if shown.is_strange() {
            return Ok(None);
        }
        // Without its keys a node knows nobody, and must not say that there is none.
        self.0.devices.sealer.keyring_by(deadline).await?;
        if let Some(judged) = self.look(shown, deadline).await? {
            return Ok(Some(judged));
        }
        let _place = self.0.unknown.enter(from).ok_or(OperationError::Overloaded)?;
        let judged = self.look_now(shown, deadline).await?;
        if !shown.was_vouched() {
            // Whoever signs is known before a certificate leaves: nobody will vouch for this one later.
            shown.note_strange();
        }
        Ok(judged)
    }
}

fn principal(shown: &ShownDevice) -> Principal {
    Principal::new(PrincipalKind::Device, shown.name.device()).expect("ids of machines are short and plain")
}

impl KnowsDevices for DeviceCallers {
    fn recognise(
        &self,
        shown: Arc<ShownDevice>,
        from: IpAddr,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Option<Recognised>, Unjudged>> {
        Box::pin(async move {
            let Some(Judged { grants, by }) = self.find(&shown, from, deadline).await? else {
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
        // Where it acts with other rights than its own, as in renewing its certificate, it keeps these.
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
