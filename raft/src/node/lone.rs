//! A single node for unit tests, with a simulated disk, no network, and a state machine that accepts
//! everything.

use super::{NodeDependencies, Peer, PeerService, RaftOptions, core::Core, life, options::StartError};
use crate::{
    identity::{ClusterId, RaftId},
    state_machine::{AppliedState, Checkpoint, CommittedEntry, CommittedPayload, LogPosition, StateMachine},
    storage::{
        engine::LogDisk,
        fatal::OnFatal,
        identity_store::{Formation, Identity, IdentityStore},
        simulated_engine::SimulatedDisk,
        snapshot_policy::SnapshotPolicyOptions,
        space::{EntryClass, Reserves, SpaceProbe},
    },
    transport::{
        Transport,
        network::{AuthenticatedStream, Incoming, Listener, Network, StreamOpenError},
        tls::{Revocations, TlsFiles},
    },
};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, AtomicU64, Ordering},
    },
    time::Duration,
};
use tempfile::TempDir;

/// The only voter of its cluster.
pub(crate) struct LoneNode {
    pub core: Arc<Core>,
    pub transport: Arc<Transport>,
    pub disk: Arc<SimulatedDisk>,
    pub state: Arc<State>,
    pub free_bytes: Arc<FakeSpaceProbe>,
    _directory: TempDir,
}

/// Half and a quarter of the simulated disk.
pub(super) const RESERVES: Reserves = Reserves {
    ordinary_bytes: 1 << 39,
    relieving_bytes: 1 << 38,
};

impl LoneNode {
    /// Starts the node as the only member of a bootstrapped cluster.
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let disk = Arc::new(SimulatedDisk::default());
        let store = IdentityStore::new(disk.open().expect("a simulated disk"), OnFatal::new(|_| {}));
        store.save(&Identity::Member(formation())).expect("it is saved");
        let state = Arc::new(State::default());
        let free_bytes = Arc::new(FakeSpaceProbe(AtomicU64::new(1 << 40)));
        let parts = NodeDependencies {
            disk: Arc::clone(&disk) as _,
            network: Arc::new(NoNetwork),
            listener: Box::new(NoNetwork),
            space: Arc::clone(&free_bytes) as _,
        };
        let options = options(directory.path().to_owned());
        let start_result: Result<_, StartError> =
            life::start(options, parts, Arc::clone(&state) as _, Arc::new(NoService)).await;
        let (core, transport) = start_result.expect("it starts");
        Self {
            core,
            transport,
            disk,
            state,
            free_bytes,
            _directory: directory,
        }
    }

    /// Reads the identity from the disk.
    pub(crate) fn stored_identity(&self) -> Identity {
        let engine = Arc::new(self.disk.engine());
        IdentityStore::new(engine, OnFatal::new(|_| {}))
            .load()
            .expect("the identity is read")
    }
}

/// Another configured node, which is unreachable.
pub(super) fn peer() -> Peer {
    Peer {
        name: "b".into(),
        raft_id: Some(RaftId(2)),
        address: "b.invalid:1".into(),
    }
}

fn formation() -> Formation {
    Formation {
        cluster_id: ClusterId([7; 16]),
        cluster_name: "c".into(),
        node_name: "a".into(),
        raft_id: RaftId(1),
        members: BTreeMap::from([("a".into(), (RaftId(1), "a.invalid:1".into()))]),
        dev: false,
        proposer: true,
        initialised: true,
    }
}

fn options(data_dir: PathBuf) -> RaftOptions {
    let nodes = ["a", "b"].map(|name| (name.to_owned(), format!("{name}.invalid:1")));
    RaftOptions {
        cluster_name: "c".into(),
        node_name: "a".into(),
        advertise: nodes[0].1.clone(),
        nodes: nodes.into(),
        data_dir,
        tls: TlsFiles {
            certificate: PathBuf::new(),
            private_key: PathBuf::new(),
            authority: PathBuf::new(),
            revocations: Revocations::default(),
            is_alone: false,
        },
        dev: false,
        election_timeout: Some(Duration::from_millis(100)),
        snapshots: SnapshotPolicyOptions::default(),
        reserves: RESERVES,
        classify: Arc::new(|_| EntryClass::Ordinary),
        free_space_file: None,
        sync: true,
        on_fatal: OnFatal::new(|reason| panic!("the disk failed: {reason}")),
    }
}

/// A settable number of free bytes.
pub(crate) struct FakeSpaceProbe(pub AtomicU64);

impl SpaceProbe for FakeSpaceProbe {
    fn free_bytes(&self) -> io::Result<u64> {
        Ok(self.0.load(Ordering::SeqCst))
    }
}

/// A state machine that only tracks its applied position, in memory.
#[derive(Default)]
pub(crate) struct State {
    applied: Mutex<AppliedState>,
    /// If set, apply fails with this error.
    pub apply_error: Mutex<Option<io::ErrorKind>>,
    /// The number of verifications started, running, and running concurrently at most. Each runs until it is
    /// canceled.
    pub verifications: AtomicU32,
    pub running_verifications: AtomicU32,
    pub most_verifying: AtomicU32,
}

impl State {
    /// Waits until `count` verifications have started.
    pub(crate) async fn wait_for_verifications(&self, count: u32) {
        while self.verifications.load(Ordering::SeqCst) < count {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

impl StateMachine for State {
    fn applied(&self) -> io::Result<AppliedState> {
        Ok(self.applied.lock().expect("no holder panics").clone())
    }

    fn apply(&self, entries: Vec<CommittedEntry>) -> io::Result<Vec<Bytes>> {
        if let Some(kind) = *self.apply_error.lock().expect("no holder panics") {
            return Err(io::Error::new(kind, "a row is not what was written"));
        }
        let mut applied_state = self.applied.lock().expect("no holder panics");
        for entry in &entries {
            applied_state.position = Some(entry.position);
            if let CommittedPayload::Membership(bytes) = &entry.payload {
                applied_state.membership = Some((entry.position, bytes.clone()));
            }
        }
        Ok(entries.iter().map(|_| Bytes::new()).collect())
    }

    fn flush(&self) -> io::Result<Option<LogPosition>> {
        Ok(self.applied()?.position)
    }

    fn checkpoint(&self, _directory: PathBuf) -> io::Result<Checkpoint> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn verify(&self, _checkpoint: &Checkpoint, should_continue: &dyn Fn() -> bool) -> io::Result<()> {
        let running_count = self.running_verifications.fetch_add(1, Ordering::SeqCst) + 1;
        self.most_verifying.fetch_max(running_count, Ordering::SeqCst);
        self.verifications.fetch_add(1, Ordering::SeqCst);
        while should_continue() {
            std::thread::sleep(Duration::from_millis(1));
        }
        self.running_verifications.fetch_sub(1, Ordering::SeqCst);
        Err(io::ErrorKind::Interrupted.into())
    }

    fn install(&self, _checkpoint: Checkpoint) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// A network on which every dial fails and no connection arrives.
struct NoNetwork;

impl Network for NoNetwork {
    fn dial<'a>(&'a self, _address: &'a str) -> BoxFuture<'a, Result<AuthenticatedStream, StreamOpenError>> {
        async { Err(io::Error::from(io::ErrorKind::HostUnreachable).into()) }.boxed()
    }
}

impl Listener for NoNetwork {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Incoming>> {
        std::future::pending().boxed()
    }
}

struct NoService;

impl PeerService for NoService {
    fn handle(self: Arc<Self>, _from: Peer, request: Bytes) -> BoxFuture<'static, Bytes> {
        std::future::ready(request).boxed()
    }
}
