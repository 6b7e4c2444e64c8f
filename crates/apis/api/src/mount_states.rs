//! What secrets engines hold in a node's memory for each of their mounts, such as a lock or a short-lived key.

use conclave_cluster::node::Change;
use conclave_identity::PreconditionGranularity;
use conclave_jobs::{JobRunner, JobSchedule, TaskFuture};
use conclave_seal::PlaintextCache;
use conclave_service::mounts::{LocatedMount, Mounts};
use std::{
    any::{Any, TypeId},
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};
use tokio::{sync::broadcast::Receiver, time::Instant};

/// The state of all mounts on this node. A mount's state is dropped when the node is sealed, and soon after the mount is
/// disabled or moved, so an engine must be able to start again from the default.
#[derive(Default)]
pub struct MountStates(Mutex<States>);

/// By the mount's accessor and the state's type.
type States = HashMap<(String, TypeId), MountState>;

struct MountState {
    located_mount: Arc<LocatedMount>,
    value: Arc<dyn Any + Send + Sync>,
    /// Whether the mount was found to exist, and no record has changed since.
    is_checked: bool,
}

/// Every node evicts from its own memory, so none waits for the leader.
const EVICTION: JobSchedule = JobSchedule {
    interval: Duration::from_secs(2),
    takeover_delay: Duration::ZERO,
};

impl MountStates {
    /// Returns a mount's state of this type, which the first call creates.
    pub fn get<T: Default + Send + Sync + 'static>(&self, located_mount: &Arc<LocatedMount>) -> Arc<T> {
        let key = (located_mount.mount.accessor.clone(), TypeId::of::<T>());
        let mut states = self.lock();
        let state = states.entry(key).or_insert_with(|| MountState {
            located_mount: located_mount.clone(),
            value: Arc::new(T::default()),
            is_checked: false,
        });
        let value = state.value.clone().downcast();
        value.expect("the key has the value's type")
    }

    /// The task that drops the state of mounts that were disabled or moved, or whose namespace was deleted.
    pub fn eviction_task(self: Arc<Self>, mounts: Weak<Mounts>, mut changes: Receiver<Change>) -> TaskFuture {
        Box::pin(async move {
            let mut runner = JobRunner::new(mounts, EVICTION);
            while let Some(run) = runner.next_run().await {
                if !changes.is_empty() {
                    changes = changes.resubscribe();
                    self.lock()
                        .values_mut()
                        .for_each(|state| state.is_checked = false);
                }
                for (key, located_mount) in self.unchecked_mounts() {
                    // After an error, the next run decides.
                    let Some(is_removed) = is_removed(&run.owner, &located_mount).await else {
                        continue;
                    };
                    let mut states = self.lock();
                    if is_removed {
                        states.remove(&key);
                    } else if let Some(state) = states.get_mut(&key) {
                        state.is_checked = true;
                    }
                }
            }
        })
    }

    fn unchecked_mounts(&self) -> Vec<((String, TypeId), Arc<LocatedMount>)> {
        let states = self.lock();
        states
            .iter()
            .filter(|(_, state)| !state.is_checked)
            .map(|(key, state)| (key.clone(), state.located_mount.clone()))
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, States> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PlaintextCache for MountStates {
    fn forget_opened(&self) {
        self.lock().clear();
    }
}

/// Whether a mount's path resolves to something else in this node's applied state. `None` after an error.
async fn is_removed(mounts: &Mounts, located_mount: &LocatedMount) -> Option<bool> {
    let (namespace, deadline) = (
        located_mount.namespace.path.as_str(),
        Instant::now() + EVICTION.interval,
    );
    let lookup = mounts.find_local(
        namespace,
        &located_mount.path,
        PreconditionGranularity::Namespaces,
        deadline,
    );
    lookup.await.ok().map(|resolution| {
        let current_mount = resolution.and_then(|resolution| resolution.mounted);
        current_mount.is_none_or(|current_mount| current_mount.mount.accessor != located_mount.mount.accessor)
    })
}
