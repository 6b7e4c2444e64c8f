//! A machine's simulated log disk, which records writes and injects faults: a corrupt record, a full disk, or
//! a rollback to an older copy.

use super::{
    history::{Directory, Event, History, SpaceClass},
    rng::SeededRng,
    seeds::PlantedBug,
};
use bytes::Bytes;
use conclave_cluster::command;
use conclave_raft::{
    codec,
    state_machine::LogPosition,
    storage::{
        engine::{Batch, Change, Durability, LogDisk, LogEngine, ScanVisitor},
        simulated_engine::{SimulatedDisk, SimulatedEngine},
        space::SpaceProbe,
    },
};
use serde::{Deserialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    io,
    ops::Range,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// The log's content, as it was written.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogContent {
    /// Term and hash of each entry, by its index.
    pub entries: BTreeMap<u64, (u64, u64)>,
    /// The last entry that was purged.
    pub purged: Option<LogPosition>,
    /// The term of the vote.
    pub term: u64,
}

impl LogContent {
    /// The term of an entry that is in the log or was the last one purged.
    pub(crate) fn term_of(&self, index: u64) -> Option<u64> {
        let entry = self.entries.get(&index).map(|(term, _)| *term);
        entry.or(self
            .purged
            .filter(|purged| purged.index == index)
            .map(|purged| purged.term))
    }

    /// Term and index of the last entry.
    pub(crate) fn last(&self) -> Option<(u64, u64)> {
        let last = self.entries.last_key_value();
        let purged = self.purged.map(|purged| (purged.term, purged.index));
        last.map(|(index, (term, _))| (*term, *index)).max(purged)
    }
}

/// An earlier copy of the log.
pub(crate) struct LogCopy {
    pairs: Vec<(Bytes, Bytes)>,
    directory: Directory,
    pub content: LogContent,
}

/// One machine's disk. Clones share it.
#[derive(Clone)]
pub(crate) struct WatchedDisk {
    shared: Arc<Shared>,
}

struct Shared {
    disk: SimulatedDisk,
    history: History,
    plant: PlantedBug,
    known: Mutex<DiskState>,
}

struct DiskState {
    directory: Directory,
    raft_id: Option<u64>,
    content: LogContent,
    /// The corrupted record's key and value.
    damaged: Option<(Bytes, Bytes)>,
    /// Whether the disk was rolled back to an older copy.
    reverted: bool,
    /// The first write since that rollback.
    written_since: Option<String>,
    free_bytes: u64,
    /// Whether a write that fails for lack of space is stored anyway.
    keeps_what_failed: bool,
    /// Failed writes that were stored anyway. The node does not act on them before it reopens the log.
    kept: Vec<Change>,
    /// Whether a write failed since the node was started.
    failed: bool,
}

/// The free space of a disk that is not full.
pub(crate) const AMPLE_SPACE_BYTES: u64 = 1 << 40;

impl WatchedDisk {
    pub(crate) fn new(node: usize, history: &History, plant: PlantedBug) -> Self {
        let known = DiskState {
            directory: Directory { node, wiped: 0 },
            raft_id: None,
            content: LogContent::default(),
            damaged: None,
            reverted: false,
            written_since: None,
            free_bytes: AMPLE_SPACE_BYTES,
            keeps_what_failed: false,
            kept: Vec::new(),
            failed: false,
        };
        let shared = Shared {
            disk: SimulatedDisk::default(),
            history: history.clone(),
            plant,
            known: Mutex::new(known),
        };
        Self {
            shared: Arc::new(shared),
        }
    }

    /// Cuts the power: what was not synced is gone.
    pub(crate) fn cut_power(&self) {
        self.shared.disk.crash();
        let mut known = self.shared.lock();
        // Skip the corrupt record, because no node may run with it.
        let damaged = known.damaged.clone();
        known.kept.clear();
        known.content = read(&pairs(&self.shared.disk.engine()), damaged.as_ref());
    }

    /// Replaces the disk with an empty one.
    pub(crate) fn wipe(&self) {
        let set_aside = self.shared.disk.set_aside(Path::new(""));
        set_aside.expect("a simulated disk can be set aside");
        let mut known = self.shared.lock();
        known.directory.wiped += 1;
        known.raft_id = None;
        known.content = LogContent::default();
        known.damaged = None;
        known.reverted = false;
        known.written_since = None;
        known.kept.clear();
    }

    /// Flips one bit of one record, on the disk.
    pub(crate) fn corrupt(&self, dice: &mut SeededRng) {
        let engine = self.shared.disk.engine();
        let pairs = pairs(&engine);
        if pairs.is_empty() {
            return;
        }
        let (key, value) = pairs[dice.index(pairs.len())].clone();
        let mut damaged = value.to_vec();
        let byte = dice.index(damaged.len());
        let bit = 1 << dice.index(8);
        if self.shared.plant != PlantedBug::DamageUnseen {
            damaged[byte] ^= bit;
        }
        let damaged = Bytes::from(damaged);
        let mut batch = Batch::default();
        batch.put(key.clone(), damaged.clone());
        let written = engine.write(batch, Durability::Synced);
        written.expect("a simulated disk can be written");
        self.shared.lock().damaged = Some((key, damaged));
    }

    /// Whether the corrupt record is still there, neither overwritten nor deleted.
    pub(crate) fn is_corrupt(&self) -> bool {
        let Some((key, damaged)) = self.shared.lock().damaged.clone() else {
            return false;
        };
        let present = self.shared.disk.engine().get(&key);
        present.expect("a simulated disk can be read").as_ref() == Some(&damaged)
    }

    /// Copies the log, if it belongs to a member.
    pub(crate) fn copy(&self) -> Option<LogCopy> {
        let known = self.shared.lock();
        known.raft_id?;
        Some(LogCopy {
            pairs: pairs(&self.shared.disk.engine()),
            directory: known.directory,
            content: known.content.clone(),
        })
    }

    /// Whether a copy is of the current data directory.
    pub(crate) fn is_source_of(&self, copy: &LogCopy) -> bool {
        self.directory() == copy.directory
    }

    /// Rolls the log back to a copy.
    pub(crate) fn revert_to(&self, copy: &LogCopy) {
        let set_aside = self.shared.disk.set_aside(Path::new(""));
        set_aside.expect("a simulated disk can be set aside");
        let mut batch = Batch::default();
        for (key, value) in &copy.pairs {
            batch.put(key.clone(), value.clone());
        }
        let written = self.shared.disk.engine().write(batch, Durability::Synced);
        written.expect("a simulated disk can be written");
        let mut known = self.shared.lock();
        known.content = read(&copy.pairs, None);
        known.reverted = true;
        known.written_since = None;
    }

    /// Whether the disk was rolled back and not wiped since.
    pub(crate) fn is_reverted(&self) -> bool {
        self.shared.lock().reverted
    }

    /// The first vote or entry written since the rollback.
    pub(crate) fn written_since_reverted(&self) -> Option<String> {
        self.shared.lock().written_since.clone()
    }

    /// Sets the free space. At 0 every write fails, but is stored anyway if `keeps_what_failed`.
    pub(crate) fn set_free_bytes(&self, free_bytes: u64, keeps_what_failed: bool) {
        let mut known = self.shared.lock();
        known.free_bytes = free_bytes;
        known.keeps_what_failed = keeps_what_failed;
    }

    /// Whether a write failed for lack of space since the node started. Its process must then exit.
    pub(crate) fn has_failed(&self) -> bool {
        self.shared.lock().failed
    }

    /// Resets the failure flag when a node starts.
    pub(crate) fn reset_failure(&self) {
        self.shared.lock().failed = false;
    }

    pub(crate) fn directory(&self) -> Directory {
        self.shared.lock().directory
    }

    /// Records the node's Raft ID. Returns false if it was already known.
    pub(crate) fn set_raft_id(&self, raft_id: u64) -> bool {
        self.shared.lock().raft_id.replace(raft_id) != Some(raft_id)
    }

    /// Inspects the log.
    pub(crate) fn inspect<T>(&self, look: impl FnOnce(&LogContent) -> T) -> T {
        look(&self.shared.lock().content)
    }
}

impl SpaceProbe for WatchedDisk {
    fn free_bytes(&self) -> io::Result<u64> {
        if self.shared.plant == PlantedBug::SpaceUnwatched {
            return Ok(AMPLE_SPACE_BYTES);
        }
        Ok(self.shared.lock().free_bytes)
    }
}

impl LogDisk for WatchedDisk {
    fn open(&self) -> io::Result<Arc<dyn LogEngine>> {
        let unsynced_changes = {
            let mut known = self.shared.lock();
            // Opening would have to write the unsynced data.
            if known.free_bytes == 0 && !known.kept.is_empty() {
                known.failed = true;
                return Err(no_space());
            }
            std::mem::take(&mut known.kept)
        };
        self.shared.disk.open()?;
        // Their space was judged when they were written.
        self.shared
            .record_changes(&unsynced_changes, |_| SpaceClass::Nothing);
        Ok(Arc::new(WatchedEngine {
            engine: self.shared.disk.engine(),
            shared: self.shared.clone(),
        }))
    }

    fn exists(&self) -> bool {
        self.shared.disk.exists()
    }

    fn set_aside(&self, _folder: &Path) -> io::Result<()> {
        self.wipe();
        Ok(())
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record_failed_appends(&self, batch: &[Change]) {
        let directory = self.lock().directory;
        for change in batch {
            if let Change::Put { key, value } = change
                && let Some(index) = index_of(key)
            {
                let weight = space_class_of(value);
                self.history.record(Event::AppendFailed {
                    directory,
                    index,
                    weight,
                });
            }
        }
    }

    fn record_changes(&self, batch: &[Change], weight_of: fn(&[u8]) -> SpaceClass) {
        let mut known = self.lock();
        for change in batch {
            known.content.change(change);
            let Change::Put { key, value } = change else {
                continue;
            };
            if known.reverted && (index_of(key).is_some() || key[..] == *VOTE_KEY) {
                let term = known.content.term;
                let what = index_of(key).map_or("a vote".to_owned(), |index| format!("entry {index}"));
                let first = || format!("{what}, in term {term}");
                known.written_since.get_or_insert_with(first);
            }
            if let Some(index) = index_of(key) {
                let (term, content) = known.content.entries[&index];
                self.history.record(Event::Appended {
                    directory: known.directory,
                    index,
                    term,
                    previous_term: index
                        .checked_sub(1)
                        .and_then(|index| known.content.term_of(index)),
                    content,
                    weight: weight_of(value),
                });
            } else if key[..] == *VOTE_KEY {
                let vote: VoteRecord = decode_record(value);
                self.history.record(Event::Voted {
                    directory: known.directory,
                    term: vote.term,
                    voted_for: vote.voted_for,
                    leads: vote.committed,
                });
                if vote.committed && known.raft_id == Some(vote.voted_for) {
                    let log = known.content.entries.iter();
                    self.history.record(Event::TookOffice {
                        raft_id: vote.voted_for,
                        term: vote.term,
                        log: log.map(|(index, (term, _))| (*index, *term)).collect(),
                    });
                }
            }
        }
    }
}

impl LogContent {
    fn change(&mut self, change: &Change) {
        match change {
            Change::Put { key, value } => self.put(key, value),
            Change::DeleteRange { keys } => {
                self.entries
                    .retain(|index, _| !keys.contains(&Bytes::from(key_of(*index))));
            }
        }
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        if let Some(index) = index_of(key) {
            let entry: EntryRecord = decode_record(value);
            assert_eq!(entry.position.index, index, "an entry lies where it belongs");
            self.entries.insert(index, (entry.position.term, hash(value)));
        } else if key == PURGED_KEY {
            self.purged = Some(decode_record(value));
        } else if key == VOTE_KEY {
            self.term = decode_record::<VoteRecord>(value).term;
        }
    }
}

/// All key-value pairs on a disk.
fn pairs(engine: &SimulatedEngine) -> Vec<(Bytes, Bytes)> {
    let mut pairs = Vec::new();
    let everything = Bytes::new()..Bytes::from_static(&[0xff; 32]);
    let scanned = engine.scan(everything, &mut |key, value| {
        pairs.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        Ok(true)
    });
    scanned.expect("a simulated disk can be read");
    pairs
}

/// The log as the next start finds it.
fn read(pairs: &[(Bytes, Bytes)], damaged: Option<&(Bytes, Bytes)>) -> LogContent {
    let mut content = LogContent::default();
    for pair in pairs.iter().filter(|pair| Some(*pair) != damaged) {
        content.put(&pair.0, &pair.1);
    }
    content
}

struct WatchedEngine {
    engine: SimulatedEngine,
    shared: Arc<Shared>,
}

impl LogEngine for WatchedEngine {
    fn location(&self) -> String {
        self.engine.location()
    }

    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.engine.get(key)
    }

    fn scan(&self, keys: Range<Bytes>, visit: &mut ScanVisitor<'_>) -> io::Result<()> {
        self.engine.scan(keys, visit)
    }

    fn write(&self, batch: Batch, durability: Durability) -> io::Result<()> {
        let changes = batch.changes().to_vec();
        let full = {
            let mut known = self.shared.lock();
            let full = known.free_bytes == 0 && self.shared.plant != PlantedBug::SpaceUnwatched;
            if full && self.shared.plant == PlantedBug::FailedWriteAcknowledged {
                return Ok(());
            }
            known.failed |= full;
            full.then_some(known.keeps_what_failed)
        };
        let Some(keeps) = full else {
            self.engine.write(batch, durability)?;
            self.shared.record_changes(&changes, space_class_of);
            return Ok(());
        };
        // The outcome of a failed write is unknown.
        if keeps {
            self.engine.write(batch, Durability::Buffered)?;
            self.shared.record_failed_appends(&changes);
            self.shared.lock().kept.extend(changes);
        }
        Err(no_space())
    }

    fn reclaim(&self, keys: Range<Bytes>) -> io::Result<()> {
        self.engine.reclaim(keys)
    }

    fn stop_reclaiming(&self) {
        self.engine.stop_reclaiming();
    }
}

fn no_space() -> io::Error {
    io::Error::new(io::ErrorKind::StorageFull, "no space is left on the device")
}

const ENTRY_PREFIX: &[u8] = b"entry/";
const PURGED_KEY: &[u8] = b"purged";
const VOTE_KEY: &[u8] = b"vote";
const CHECKSUM_BYTES: usize = 4;

fn key_of(index: u64) -> Vec<u8> {
    [ENTRY_PREFIX, &index.to_be_bytes()].concat()
}

fn index_of(key: &[u8]) -> Option<u64> {
    let index = key.strip_prefix(ENTRY_PREFIX)?;
    Some(u64::from_be_bytes(
        index.try_into().expect("an entry's key ends in its index"),
    ))
}

fn hash(value: &[u8]) -> u64 {
    let hash = blake3::hash(value);
    let first = hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
    u64::from_le_bytes(*first)
}

/// The stored forms, as `raft`'s log store writes them.
fn decode_record<T: DeserializeOwned>(value: &[u8]) -> T {
    let bytes = &value[..value.len() - CHECKSUM_BYTES];
    codec::decode(bytes).expect("a node writes records of these forms")
}

/// Classifies an entry by the disk space that it needs.
fn space_class_of(value: &[u8]) -> SpaceClass {
    let PayloadRecord::Proposal(proposal) = decode_record::<EntryRecord>(value).payload else {
        return SpaceClass::Nothing;
    };
    let entry: command::Entry = codec::decode(&proposal).expect("a node proposes entries of this form");
    let mut commands = entry.proposals.iter().map(|proposal| {
        codec::decode::<command::Command>(&proposal.command).expect("a node proposes such commands")
    });
    let takes_space = |command: command::Command| {
        let mut steps = command.steps.iter();
        steps.any(|step| {
            matches!(
                step.operation,
                command::Operation::Put(_) | command::Operation::Disclose { .. }
            )
        })
    };
    if commands.any(takes_space) {
        SpaceClass::Ordinary
    } else {
        SpaceClass::Small
    }
}

#[derive(Deserialize)]
struct EntryRecord {
    position: LogPosition,
    payload: PayloadRecord,
}

#[derive(Deserialize)]
enum PayloadRecord {
    Blank,
    Proposal(Bytes),
    #[expect(dead_code, reason = "read whole or refused")]
    Membership(Bytes),
}

#[derive(Deserialize)]
struct VoteRecord {
    term: u64,
    voted_for: u64,
    committed: bool,
}
