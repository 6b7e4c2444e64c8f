//! The handle to one mount's records, and what a node holds in memory for that mount.

use crate::{
    Result, Snapshot, capacity::Capacity, layout::Layout, publication::ListCache, successors::CensusCache,
};
use conclave_api::AppState;
use conclave_cluster::{model::NameKey, state::StateView};
use conclave_service::{mounts::LocatedMount, operations::OperationError};
use conclave_types::name::StorePath;
use futures::{FutureExt, future::BoxFuture};
use std::{
    collections::HashMap,
    io,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout_at};

/// The certificates, revocations, lists and other records of one mount. It checks no permission: the engine authorizes
/// requests by path.
#[derive(Clone)]
pub struct CertificateStore {
    pub(crate) app: Arc<AppState>,
    pub(crate) mount: Arc<LocatedMount>,
    pub(crate) path: StorePath,
}

/// What a node holds for a mount until it is sealed.
#[derive(Default)]
pub(crate) struct MountMemory {
    /// The revision of the stored keyring that this node is known to have loaded.
    keyring_revision: AtomicU64,
    /// By kind of record.
    pub capacities: Mutex<HashMap<(u8, usize), Arc<Capacity>>>,
    /// By the list's name.
    pub lists: Mutex<HashMap<String, Arc<ListCache>>>,
    pub census: CensusCache,
}

/// How long blocking work takes. Each class has its own few threads, because the state machine shares the pool, and so that
/// a page never waits for a scan of a whole mount.
#[derive(Clone, Copy)]
pub(crate) enum Work {
    Page,
    WholeMount,
}

static PAGE_THREADS: Semaphore = Semaphore::const_new(4);
static WHOLE_MOUNT_THREADS: Semaphore = Semaphore::const_new(3);

impl CertificateStore {
    pub fn new(app: &Arc<AppState>, mount: &Arc<LocatedMount>) -> Self {
        Self {
            app: app.clone(),
            mount: mount.clone(),
            path: mount.store(),
        }
    }

    /// The state after a read barrier, which has every acknowledged change.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<Snapshot>> {
        async move {
            let now_ms = self.app.cluster.read_barrier(self.app.deadline()).await?.now_ms();
            self.local_snapshot(now_ms).await
        }
        .boxed()
    }

    /// This node's applied state, with a keyring that decrypts all of it.
    pub(crate) async fn local_snapshot(&self, now_ms: u64) -> Result<Snapshot> {
        let (view, memory) = (self.app.cluster.view(), self.memory());
        let revision = keyring_revision(&view)?;
        if memory.keyring_revision.load(Ordering::Acquire) < revision {
            let index = view.applied_index().unwrap_or(0);
            self.app.sealer.keyring_as_of(index, self.app.deadline()).await?;
            memory.keyring_revision.fetch_max(revision, Ordering::AcqRel);
        }
        Ok(Snapshot::new(
            view,
            self.app.sealer.keyring()?,
            &self.path,
            now_ms,
        ))
    }

    /// The keys for new records.
    pub(crate) fn layout(&self) -> Result<Layout> {
        let index = self.app.cluster.view().applied_index().unwrap_or(0);
        Ok(Layout::new(self.app.sealer.keyring()?, &self.path, index))
    }

    pub(crate) fn memory(&self) -> Arc<MountMemory> {
        self.app.mount_states.get(&self.mount)
    }

    /// Runs `read` on a blocking thread.
    pub(crate) async fn read_blocking<T: Send + 'static>(
        &self,
        work: Work,
        snapshot: &Snapshot,
        read: impl FnOnce(&Snapshot) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let threads = match work {
            Work::Page => &PAGE_THREADS,
            Work::WholeMount => &WHOLE_MOUNT_THREADS,
        };
        let Ok(Ok(permit)) = timeout_at(self.app.deadline(), threads.acquire()).await else {
            return Err(OperationError::Overloaded);
        };
        let snapshot = snapshot.clone();
        let task = spawn_blocking(move || {
            let _permit = permit;
            read(&snapshot)
        });
        task.await.map_err(|_| interrupted())?
    }
}

fn keyring_revision(view: &StateView) -> Result<u64> {
    let Some(secret) = view.secret_at(&NameKey::KEYRING)? else {
        return Ok(0);
    };
    Ok(view.secret(&secret)?.map_or(0, |record| record.revision))
}

/// The error for a task that panicked. The panic's message may quote plaintext.
pub(crate) fn interrupted() -> OperationError {
    io::Error::other("work on a mount's certificates was interrupted").into()
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
