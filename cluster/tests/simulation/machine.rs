//! A simulated machine: a disk for the log, a directory for the state, clocks, and a node that is restarted
//! repeatedly.
//!
//! The state directory holds real RocksDB files. A power cut restores an older copy of them. Any prefix of
//! the log will do, because the log is the source of truth, but none from before the state was last made
//! durable (by a log purge or a snapshot installation). Each start gets its own directory, so that the
//! previous process cannot touch its files.

use super::{
    disk::{LogCopy, WatchedDisk},
    history::{Event, History},
    network::{self, BandwidthLimits, MessageLosses, PORT},
    rng::SeededRng,
    seeds::PlantedBug,
    workload::{self, Workload},
};
use conclave_audit_files::FileId;
use conclave_cluster::{
    command::{AuditLimitAction, AuditRetention},
    node::{Cluster, ClusterDependencies, ClusterOptions, ClusterStatus, RejoinPolicy},
    state::Store,
    time::Clocks,
};
use conclave_raft::{
    node::NodeDependencies,
    runtime::Runtime,
    storage::{fatal::OnFatal, space::Reserves},
};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    thread,
    time::Duration,
};
use tokio::sync::{Notify, watch};

/// The staleness bound of polls.
pub(crate) const STALENESS_BOUND: Duration = Duration::from_secs(2);

/// The nodes' disk reserves.
pub(crate) const RESERVES: Reserves = Reserves {
    ordinary_bytes: 64 * 1024 * 1024,
    relieving_bytes: 16 * 1024 * 1024,
};

/// When the simulation begins: in 2027.
pub(crate) const EPOCH_MS: u64 = 1_800_000_000_000;

/// The state shared by all machines.
#[derive(Clone)]
pub(crate) struct World {
    pub root: PathBuf,
    pub history: History,
    pub losses: MessageLosses,
    pub rates: BandwidthLimits,
    pub workload: Arc<Workload>,
    pub settings: Settings,
}

/// The latency between machines without faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Topology {
    Near,
    /// Every link has this latency.
    AllFar {
        latency_ms: u64,
    },
    /// Only this machine's links have this latency.
    OneFar {
        node: usize,
        latency_ms: u64,
    },
}

impl Topology {
    /// Some seeds have all nodes far apart, and some have one distant node.
    pub(crate) fn of(seed: u64) -> Self {
        let mut dice = SeededRng::new(!seed);
        let latency_ms = dice.between(15, 75);
        match seed % 8 {
            3 => Self::AllFar { latency_ms },
            6 => Self::OneFar {
                node: dice.index(3),
                latency_ms,
            },
            _ => Self::Near,
        }
    }

    /// The minimum latency between two machines.
    pub(crate) fn latency_ms(self, a: usize, b: usize) -> u64 {
        match self {
            Self::AllFar { latency_ms } => latency_ms,
            Self::OneFar { node, latency_ms } if a == node || b == node => latency_ms,
            Self::Near | Self::OneFar { .. } => 0,
        }
    }
}

/// What differs between simulations.
#[derive(Clone)]
pub(crate) struct Settings {
    pub nodes: usize,
    /// `None`: derived from the round-trip time.
    pub election_timeout: Option<Duration>,
    pub distance: Topology,
    pub snapshot_log_bytes: u64,
    pub snapshot_keep_log_bytes: u64,
    pub audit_limit_bytes: u64,
    pub plant: PlantedBug,
}

pub(crate) struct Machine {
    pub number: usize,
    pub disk: WatchedDisk,
    /// How far the wall clock is off, in milliseconds.
    pub clock_offset_ms: Arc<AtomicI64>,
    /// Asks the node to stop as SIGTERM would.
    pub stop: Notify,
    pub world: World,
    changing: Mutex<MachineState>,
}

struct MachineState {
    dice: SeededRng,
    boot: u32,
    running: Option<RunningNode>,
    copies: Vec<StateCopy>,
    /// Whether the node failed to start because of a disk fault.
    refused: bool,
}

/// A running node.
#[derive(Clone)]
pub(crate) struct RunningNode {
    pub node: Cluster,
    pub status: watch::Receiver<ClusterStatus>,
    /// The applied index at the last inspection of its state.
    pub seen: Option<u64>,
}

/// An earlier copy of the state's files.
struct StateCopy {
    folder: PathBuf,
    /// The state's generation in that copy. A different one means that a snapshot was installed durably
    /// since.
    generation: Option<Vec<u8>>,
}

/// A consistent earlier copy of the log and the state.
pub(crate) struct OldDisk {
    pub log: LogCopy,
    folder: PathBuf,
}

impl Machine {
    pub(crate) fn new(number: usize, dice: SeededRng, world: &World) -> Self {
        Self {
            number,
            disk: WatchedDisk::new(number, &world.history, world.settings.plant),
            clock_offset_ms: Arc::default(),
            stop: Notify::new(),
            world: world.clone(),
            changing: Mutex::new(MachineState {
                dice,
                boot: 0,
                running: None,
                copies: Vec::new(),
                refused: false,
            }),
        }
    }

    /// The node, if one runs.
    pub(crate) fn running(&self) -> Option<RunningNode> {
        self.lock().running.clone()
    }

    /// Records the applied index up to which the node's state was inspected.
    pub(crate) fn record_inspected_index(&self, applied: Option<u64>) {
        if let Some(running) = &mut self.lock().running {
            running.seen = applied;
        }
    }

    /// Drops the handle to the node, before it crashes or after it has stopped.
    pub(crate) fn drop_node(&self) {
        self.lock().running = None;
    }

    /// Whether the node failed to start because of a disk fault.
    pub(crate) fn failed_to_start(&self) -> bool {
        self.lock().refused
    }

    /// Whether the injected disk faults justify a halt with this reason.
    pub(crate) fn may_halt(&self, reason: &str) -> bool {
        let disk = &self.disk;
        disk.has_failed()
            || disk.is_corrupt() && reason.contains("damaged")
            || disk.is_reverted() && reason.contains("older than")
    }

    /// What runs on the machine from one start to the next crash.
    pub(crate) async fn run(self: Arc<Self>) -> turmoil::Result {
        let (boot, seed) = {
            let mut changing = self.lock();
            (changing.boot, changing.dice.number())
        };
        let node = self.number;
        self.world.history.record(Event::Started { node, boot });
        Runtime::seeded(seed, self.serve()).await
    }

    async fn serve(&self) -> turmoil::Result {
        let (network, listener) = network::listen(
            self.number,
            &self.world.losses,
            &self.world.rates,
            &self.world.history,
        )
        .await?;
        let (number, disk) = (self.number, self.disk.clone());
        let parts = ClusterDependencies {
            raft: NodeDependencies {
                disk: Arc::new(self.disk.clone()),
                network: Arc::new(network),
                listener: Box::new(listener),
                space: Arc::new(self.disk.clone()),
            },
            clocks: Arc::new(SimulatedClocks {
                offset_ms: self.clock_offset_ms.clone(),
                world: self.world.clone(),
                stopped_at: OnceLock::new(),
            }),
            on_fatal: OnFatal::new(move |reason| {
                // A full disk ends the process; `faults` does that before anything else runs.
                assert!(disk.has_failed(), "node {number}'s disk failed: {reason}");
            }),
        };
        fs::create_dir_all(self.data_dir())?;
        let damaged = self.disk.is_corrupt();
        let node = match Cluster::start_with(self.options(), parts).await {
            Ok(_) if damaged => return Err(format!("node {number} started on a damaged log").into()),
            Ok(node) => node,
            Err(error) => {
                let excused = damaged && error.to_string().contains("damaged") || self.disk.has_failed();
                if !excused {
                    return Err(error.into());
                }
                self.lock().refused = true;
                return Ok(());
            }
        };
        self.lock().running = Some(RunningNode {
            status: node.status(),
            node: node.clone(),
            seen: None,
        });
        let clients = workload::start_clients(number, &node, &self.world);
        self.stop.notified().await;
        clients.stop().await;
        // Keep the handle until it has stopped, because it may still lead and respond.
        node.shutdown(Duration::from_secs(3)).await;
        self.drop_node();
        Ok(())
    }

    /// Copies the current state; a power cut may restore the copy.
    pub(crate) fn copy_state(&self) {
        let Some(running) = self.running() else { return };
        let applied = running.node.view().applied_index();
        let mut changing = self.lock();
        let folder = self.world.root.join(format!(
            "copy-{}-{}-{}",
            self.number,
            changing.boot,
            applied.map_or(0, |applied| applied + 1)
        ));
        if folder.exists() {
            return;
        }
        let state = self.boot_directory(changing.boot).join(STATE);
        copy(&state, &folder);
        changing.copies.push(StateCopy {
            generation: fs::read(folder.join(CURRENT)).ok(),
            folder,
        });
        if changing.copies.len() > RETAINED_COPIES {
            let oldest = changing.copies.remove(0);
            let _ = fs::remove_dir_all(oldest.folder);
        }
    }

    /// Deletes an audit file of the state in use, if it has that file.
    pub(crate) fn unlink_audit_file(&self, file: FileId) {
        let state = self.data_dir().join(STATE);
        let generation = fs::read_to_string(state.join(CURRENT)).expect("a running node has a state");
        let _ = fs::remove_file(state.join(generation.trim()).join(file.name()));
    }

    /// Copies the whole disk, for a later rollback.
    pub(crate) fn copy_disk(&self) -> Option<OldDisk> {
        self.running()?;
        let log = self.disk.copy()?;
        let folder = self.world.root.join(format!("old-{}", self.number));
        let _ = fs::remove_dir_all(&folder);
        copy(&self.boot_directory(self.lock().boot), &folder);
        Some(OldDisk { log, folder })
    }

    /// Rolls the disk back for the next start.
    pub(crate) fn after_a_revert(&self, old: &OldDisk) {
        self.disk.revert_to(&old.log);
        let mut changing = self.lock();
        let (before, next) = self.next_boot(&mut changing);
        copy(&old.folder, &next);
        let _ = fs::remove_dir_all(before);
        discard_copies(&mut changing);
    }

    /// Prepares the files for the next start, after the process ended.
    pub(crate) fn after_a_kill(&self) {
        let mut changing = self.lock();
        let (before, next) = self.next_boot(&mut changing);
        if before.exists() {
            copy(&before, &next);
        }
        let _ = fs::remove_dir_all(before);
    }

    /// Like [`Self::after_a_kill`], but the next start durably sets the data aside, so no power cut may
    /// restore it.
    pub(crate) fn after_revert_detected(&self) {
        self.after_a_kill();
        discard_copies(&mut self.lock());
    }

    /// Like [`Self::after_a_kill`], after a power cut.
    pub(crate) fn after_a_power_cut(&self) {
        self.disk.cut_power();
        let purged = self.disk.inspect(|log| log.purged.map(|purged| purged.index));
        let mut changing = self.lock();
        let (before, next) = self.next_boot(&mut changing);
        if before.exists() {
            copy(&before, &next);
        }
        let generation = fs::read(next.join(STATE).join(CURRENT)).ok();
        let possible: Vec<usize> = (0..changing.copies.len())
            .filter(|&copy| {
                let copy = &changing.copies[copy];
                copy.generation == generation && applied_index_of(&copy.folder) >= purged
            })
            .collect();
        // Sometimes nothing is lost.
        if !possible.is_empty() && changing.dice.percent(80) {
            let chosen = possible[changing.dice.index(possible.len())];
            fs::remove_dir_all(next.join(STATE)).expect("a folder can be removed");
            copy(&changing.copies[chosen].folder, &next.join(STATE));
        }
        let _ = fs::remove_dir_all(before);
        discard_copies(&mut changing);
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn after_a_wipe(&self) {
        self.disk.wipe();
        let mut changing = self.lock();
        let (before, _) = self.next_boot(&mut changing);
        let _ = fs::remove_dir_all(before);
        discard_copies(&mut changing);
    }

    fn next_boot(&self, changing: &mut MachineState) -> (PathBuf, PathBuf) {
        let before = self.boot_directory(changing.boot);
        changing.boot += 1;
        changing.refused = false;
        self.disk.reset_failure();
        (before, self.boot_directory(changing.boot))
    }

    fn data_dir(&self) -> PathBuf {
        self.boot_directory(self.lock().boot)
    }

    fn boot_directory(&self, boot: u32) -> PathBuf {
        self.world.root.join(format!("node-{}-{boot}", self.number))
    }

    fn options(&self) -> ClusterOptions {
        let settings = &self.world.settings;
        let nodes: Vec<_> = (0..settings.nodes)
            .map(|number| {
                let name = network::name(number);
                let address = format!("{name}:{PORT}");
                (name, address)
            })
            .collect();
        let (node_name, advertise) = nodes[self.number].clone();
        ClusterOptions {
            cluster_name: "simulation".into(),
            node_name,
            // Unused, because the network is simulated.
            listen: "127.0.0.1:1".parse().expect("an address"),
            certificate: PathBuf::new(),
            private_key: PathBuf::new(),
            authority: PathBuf::new(),
            revocations: Default::default(),
            advertise,
            nodes,
            data_dir: self.data_dir(),
            dev: true,
            rejoin: RejoinPolicy::Automatic,
            staleness_bound: STALENESS_BOUND,
            clock_skew_bound: Duration::from_secs(5),
            election_timeout: settings.election_timeout,
            proposal_queue_bytes: 64 * 1024 * 1024,
            batch_bytes: 4 * 1024 * 1024,
            snapshot_log_bytes: settings.snapshot_log_bytes,
            snapshot_keep_log_bytes: settings.snapshot_keep_log_bytes,
            reserve_bytes: RESERVES.ordinary_bytes,
            last_reserve_bytes: RESERVES.relieving_bytes,
            sync: settings.plant != PlantedBug::LogNotSynced,
            audit_retention: AuditRetention {
                limit_bytes: settings.audit_limit_bytes,
                at_limit: AuditLimitAction::PruneOldest,
            },
            checkpoint_every: Duration::from_secs(5),
            audit_keep_ms: None,
            scrub_bytes_per_s: 1 << 30,
        }
    }

    fn lock(&self) -> MutexGuard<'_, MachineState> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state's subdirectory of a data directory.
const STATE: &str = "state";
/// The file in it that names the generation in use.
const CURRENT: &str = "current";
/// Number of retained copies of a state.
const RETAINED_COPIES: usize = 4;

/// The applied index of a copy.
fn applied_index_of(state: &Path) -> Option<u64> {
    let store = Store::open_with_inline_jobs(state).expect("a copy can be opened");
    store.view().applied_index()
}

fn discard_copies(changing: &mut MachineState) {
    for copy in changing.copies.drain(..) {
        let _ = fs::remove_dir_all(copy.folder);
    }
}

/// Copies a consistent set of files. It retries, because RocksDB's background threads may be replacing some.
fn copy(from: &Path, to: &Path) {
    for _ in 0..COPY_TRIES {
        let before = files_below(from);
        if before.is_ok() && copy_once(from, to).is_ok() && files_below(from).ok() == before.ok() {
            return;
        }
        let _ = fs::remove_dir_all(to);
        thread::sleep(Duration::from_millis(10));
    }
    panic!("{} changes all the time", from.display());
}

const COPY_TRIES: u32 = 100;

fn copy_once(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_once(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

fn files_below(folder: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            files.extend(files_below(&entry.path())?);
        } else {
            files.insert(entry.path());
        }
    }
    Ok(files)
}

/// Clocks that follow the simulation's; the wall clock may be off.
struct SimulatedClocks {
    offset_ms: Arc<AtomicI64>,
    world: World,
    /// The time at which a planted bug froze the clocks.
    stopped_at: OnceLock<Duration>,
}

impl Clocks for SimulatedClocks {
    fn wall_ms(&self) -> u64 {
        let since_start = u64::try_from(self.since_boot().as_millis()).expect("minutes");
        (EPOCH_MS + since_start).saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }

    fn since_boot(&self) -> Duration {
        let elapsed = turmoil::sim_elapsed().expect("a node runs on a simulated machine");
        if self.world.settings.plant == PlantedBug::IdleClocksStand && self.world.workload.quiet.is_set() {
            return *self.stopped_at.get_or_init(|| elapsed);
        }
        elapsed
    }
}

/// A flag that is set once to signal the clients.
#[derive(Default)]
pub(crate) struct SignalFlag(AtomicBool);

impl SignalFlag {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
