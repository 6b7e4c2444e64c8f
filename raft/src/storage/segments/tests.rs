//! Property tests with random batches and crashes, on a disk that retains any subset of the unsynced writes.
//! Recovery must yield the state after some write that is no older than the last synced one.

use super::{
    super::{
        engine::{Batch, Change, Durability, LogEngine},
        log_store::{entries_end_key, entry_key},
    },
    SegmentEngine,
    content::SegmentIndex,
    layout::Layout,
    recovery::{Frames, has_frames},
    writer::Sizes,
};
use bytes::Bytes;
use proptest::prelude::*;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    collections::{BTreeMap, HashSet},
    fs, io,
    path::Path,
    time::Duration,
};

type Pairs = BTreeMap<Bytes, Bytes>;
/// Files by their names.
type Image = BTreeMap<String, Vec<u8>>;

/// Small enough that a few writes fill a segment.
const SMALL: Sizes = Sizes {
    segment_bytes: 4096,
    prepare_after_bytes: 1024,
};
/// The unit that the simulated disk writes atomically.
const BLOCK_BYTES: usize = 64;
/// Entries of this size fill their segments almost completely, so those can be reused.
const ENTRY_BYTES: usize = 100;

#[derive(Clone, Debug)]
enum Step {
    Append {
        count: u64,
        bytes: usize,
        synced: bool,
    },
    Small {
        key: u8,
        bytes: usize,
        synced: bool,
    },
    Truncate {
        share: f64,
    },
    Purge {
        share: f64,
        synced: bool,
    },
    Reclaim,
    ErasePurged,
    /// The process exits, and the next one opens the log.
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let bytes = prop_oneof![0_usize..40, 500_usize..1500, 5000_usize..6000];
    let step = prop_oneof![
        6 => (1_u64..5, bytes, any::<bool>()).prop_map(|(count, bytes, synced)| Step::Append { count, bytes, synced }),
        2 => (0_u8..3, 0_usize..60, any::<bool>()).prop_map(|(key, bytes, synced)| Step::Small { key, bytes, synced }),
        1 => (0.0..1.0).prop_map(|share| Step::Truncate { share }),
        1 => (0.0..1.2, any::<bool>()).prop_map(|(share, synced)| Step::Purge { share, synced }),
        1 => Just(Step::Reclaim),
        1 => Just(Step::ErasePurged),
        1 => Just(Step::Restart),
    ];
    prop::collection::vec(step, 1..40)
}

/// A log under test, with a model of its expected content and of its disk.
struct TestLog {
    directory: tempfile::TempDir,
    engine: Option<SegmentEngine>,
    next: u64,
    /// The expected content after the last synced write and after each later one.
    possible: Vec<Pairs>,
    /// The files as they are known to be on disk.
    durable: Image,
    /// Deleted files whose deletion may not be durable.
    removed: Image,
    random: SmallRng,
}

impl TestLog {
    fn new(seed: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let engine = SegmentEngine::open_with(directory.path(), SMALL).unwrap();
        Self {
            durable: image(directory.path()),
            engine: Some(engine),
            directory,
            next: 0,
            possible: vec![Pairs::new()],
            removed: Image::new(),
            random: SmallRng::seed_from_u64(seed),
        }
    }

    fn pairs(&self) -> Pairs {
        self.possible.last().unwrap().clone()
    }

    fn entries(&self) -> Vec<Bytes> {
        let pairs = self.pairs();
        pairs
            .range(entry_key(0)..entries_end_key())
            .map(|(key, _)| key.clone())
            .collect()
    }

    fn step(&mut self, step: &Step) {
        let mut batch = Batch::default();
        let entries = self.entries();
        let chosen = |share: f64| (entries.len() as f64 * share) as usize;
        let synced = match *step {
            Step::Append { count, bytes, synced } => {
                for _ in 0..count {
                    let value: Vec<u8> = (0..bytes).map(|_| self.random.random()).collect();
                    batch.put(entry_key(self.next), value);
                    self.next += 1;
                }
                synced
            }
            Step::Small { key, bytes, synced } => {
                batch.put(vec![b'a' + 12 * key], vec![self.random.random(); bytes]);
                synced
            }
            Step::Truncate { share } => {
                let Some(from) = entries.get(chosen(share)) else {
                    return;
                };
                batch.delete_range(from.clone()..entries_end_key());
                self.next = u64::from_be_bytes(from[6..].try_into().unwrap());
                // As on a follower, the replacement entry follows the truncation immediately.
                batch.put(entry_key(self.next), "instead");
                self.next += 1;
                true
            }
            Step::Purge { share, synced } => {
                let upto = match entries.get(chosen(share)) {
                    Some(key) => key.clone(),
                    // As after installing a snapshot, the purge goes beyond the last entry.
                    None => {
                        self.next += 3;
                        entry_key(self.next)
                    }
                };
                batch.delete_range(entry_key(0)..upto);
                synced
            }
            Step::Reclaim => {
                let before = image(self.directory.path());
                let engine = self.engine.as_ref().unwrap();
                engine.reclaim(Bytes::new()..Bytes::new()).unwrap();
                self.mark_durable();
                self.removed.extend(before);
                return;
            }
            Step::ErasePurged => {
                self.engine.as_ref().unwrap().erase_purged(Duration::ZERO);
                return;
            }
            Step::Restart => {
                self.engine = None;
                self.open();
                assert_eq!(self.actual_pairs(), self.pairs());
                return;
            }
        };
        let mut pairs = self.pairs();
        for change in batch.changes() {
            match change {
                Change::Put { key, value } => drop(pairs.insert(key.clone(), value.clone())),
                Change::DeleteRange { keys } => pairs.retain(|key, _| !keys.contains(key)),
            }
        }
        let durability = if synced {
            Durability::Synced
        } else {
            Durability::Buffered
        };
        self.engine.as_ref().unwrap().write(batch, durability).unwrap();
        self.possible.push(pairs);
        if synced {
            self.mark_durable();
        }
        assert_eq!(self.actual_pairs(), self.pairs());
    }

    fn mark_durable(&mut self) {
        let last = self.pairs();
        self.possible = vec![last];
        self.durable = image(self.directory.path());
    }

    fn open(&mut self) {
        self.engine = Some(SegmentEngine::open_with(self.directory.path(), SMALL).unwrap());
        self.mark_durable();
    }

    fn log_id(&self) -> u32 {
        let Ok(Layout::Segments { log }) = Layout::of(self.directory.path()) else {
            panic!("the log is stored in segments");
        };
        log
    }

    /// The name and number of the newest segment with frames.
    fn newest(&self, files: &Image) -> (String, u32) {
        let log = self.log_id();
        let newest = files.iter().rev().find_map(|(name, bytes)| {
            let number = number_of(name).filter(|number| has_frames(log, *number, bytes))?;
            Some((name.clone(), number))
        });
        newest.unwrap()
    }

    /// Appends one synced entry of [`ENTRY_BYTES`].
    fn append(&mut self) {
        self.step(&Step::Append {
            count: 1,
            bytes: ENTRY_BYTES,
            synced: true,
        });
    }

    /// Appends and purges entries until at least two new ones are at the start of a reused segment. Returns the
    /// values of the purged entries whose segments are obsolete.
    fn write_into_a_reused_segment(&mut self) -> Vec<Bytes> {
        let (log, mut purged) = (self.log_id(), Vec::new());
        // Segments are preallocated in the background, so it is not known which round succeeds.
        loop {
            assert!(self.next < 10_000, "no segment was reused");
            self.append();
            if self.entries().len() == 200 {
                // The newest entries may share a segment with the next one.
                purged.extend(self.pairs().into_values().take(150));
                self.step(&Step::Purge {
                    share: 1.0,
                    synced: true,
                });
                self.step(&Step::Reclaim);
            }
            let (name, number) = self.newest(&self.durable);
            let bytes = &self.durable[&name];
            let frames = Frames::read(log, number, bytes, &mut SegmentIndex::default()).unwrap();
            let (used, unused) = bytes.split_at(frames.end as usize);
            if (5 * ENTRY_BYTES..10 * ENTRY_BYTES).contains(&used.len())
                && self.entries().len() >= 2
                && contains_any(unused, &purged)
            {
                return purged;
            }
        }
    }

    fn actual_pairs(&self) -> Pairs {
        pairs_of(self.engine.as_ref().unwrap())
    }

    /// Simulates a power cut and a restart.
    fn crash(&mut self) {
        let present = image(self.directory.path());
        self.engine = None;
        let crash_image = self.crash_image(&present);
        write_image(self.directory.path(), &crash_image);
        self.open_after(&crash_image);
    }

    fn open_after(&mut self, crash_image: &Image) {
        let engine = SegmentEngine::open_with(self.directory.path(), SMALL);
        let engine = engine.unwrap_or_else(|error| panic!("{error}"));
        let pairs = pairs_of(&engine);
        assert!(self.possible.contains(&pairs), "what was found was never there");
        // A second power cut during recovery must give the same result.
        let opened = image(self.directory.path());
        drop(engine);
        let mut mixed = crash_image.clone();
        for name in crash_image.keys().filter(|name| name.ends_with("segment")) {
            if self.random.random() {
                match opened.get(name) {
                    Some(bytes) => drop(mixed.insert(name.clone(), bytes.clone())),
                    None => drop(mixed.remove(name)),
                }
            }
        }
        write_image(self.directory.path(), &mixed);
        self.possible = vec![pairs];
        self.removed.clear();
        self.open();
        assert_eq!(self.actual_pairs(), self.pairs());
        let last = self
            .entries()
            .last()
            .map(|key| u64::from_be_bytes(key[6..].try_into().unwrap()));
        self.next = last.map_or(self.next, |last| last + 1);
    }

    /// A possible disk image after a power cut: all synced data, plus any of the later blocks of one segment.
    /// Earlier segments were synced when the log moved on to the next.
    fn crash_image(&mut self, present: &Image) -> Image {
        let log = self.log_id();
        let is_used = |name: &&String, image: &Image| {
            number_of(name).is_some_and(|number| has_frames(log, number, &image[*name]))
        };
        let newest = |image: &Image| image.keys().rfind(|name| is_used(name, image)).cloned();
        let (Some(last), first) = (newest(present), newest(&self.durable)) else {
            return present.clone();
        };
        let first = first.unwrap_or_else(|| last.clone());
        let open: Vec<String> = present
            .range(first..=last)
            .map(|(name, _)| name.clone())
            .collect();
        let torn = open[self.random.random_range(0..open.len())].clone();
        let next = present
            .keys()
            .find(|name| name.ends_with(".segment") && **name > torn);
        let mut crash_image = Image::new();
        for (name, bytes) in present {
            let was = self.durable.get(name).cloned().unwrap_or_default();
            let content = if !name.ends_with(".segment") || *name < torn {
                bytes.clone()
            } else if *name == torn {
                self.mix(&was, bytes)
            } else if !was.is_empty() && self.random.random() {
                // It was preallocated, perhaps from a spare.
                was
            } else if Some(name) == next || self.random.random() {
                // A segment's directory entry is durable before anything refers to it.
                vec![0; self.random.random_range(0..=bytes.len())]
            } else {
                continue;
            };
            crash_image.insert(name.clone(), content);
        }
        for (name, bytes) in &self.removed {
            if !present.contains_key(name) && name.ends_with(".segment") && self.random.random() {
                crash_image.insert(name.clone(), bytes.clone());
            }
        }
        crash_image
    }

    fn mix(&mut self, was: &[u8], is: &[u8]) -> Vec<u8> {
        let length = self.random.random_range(was.len().min(is.len())..=is.len());
        let mut mixed = is[..length].to_vec();
        // The disk may retain anything from almost all blocks to almost none.
        let share = self.random.random_range(0.0..1.0);
        for (number, block) in mixed.chunks_mut(BLOCK_BYTES).enumerate() {
            if self.random.random_bool(share) {
                for (offset, byte) in block.iter_mut().enumerate() {
                    *byte = was.get(number * BLOCK_BYTES + offset).copied().unwrap_or(0);
                }
            }
        }
        mixed
    }
}

fn number_of(name: &str) -> Option<u32> {
    name.strip_suffix(".segment")?.parse().ok()
}

fn contains_any(bytes: &[u8], values: &[Bytes]) -> bool {
    let values: HashSet<&[u8]> = values.iter().map(|value| &value[..]).collect();
    bytes.windows(ENTRY_BYTES).any(|window| values.contains(window))
}

fn pairs_of(engine: &SegmentEngine) -> Pairs {
    let mut pairs = Pairs::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        pairs.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        Ok(true)
    };
    engine
        .scan(Bytes::new()..Bytes::from_static(b"~"), &mut visit)
        .unwrap();
    pairs
}

fn image(directory: &Path) -> Image {
    let mut files = Image::new();
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        // A preallocated segment may be getting renamed. The lock file is skipped, because closing it would
        // release the lock.
        if name != "LOCK"
            && let Ok(bytes) = fs::read(entry.path())
        {
            files.insert(name, bytes);
        }
    }
    files
}

fn write_image(directory: &Path, files: &Image) {
    for entry in fs::read_dir(directory).unwrap() {
        fs::remove_file(entry.unwrap().path()).unwrap();
    }
    for (name, bytes) in files {
        fs::write(directory.join(name), bytes).unwrap();
    }
}

/// The files of a closed log with this many synced entries, and the name of its newest segment.
fn log_of(entries: usize) -> (TestLog, Image, String) {
    let mut machine = TestLog::new(1);
    for _ in 0..entries {
        machine.step(&Step::Append {
            count: 1,
            bytes: 700,
            synced: true,
        });
    }
    machine.engine = None;
    let files = image(machine.directory.path());
    let newest = files.keys().rfind(|name| name.ends_with(".segment"));
    let newest = newest.unwrap().clone();
    (machine, files, newest)
}

#[test]
fn an_emptied_or_zeroed_newest_segment_is_corruption() {
    // One entry fits in the first segment; twenty need several.
    for entries in [1, 20] {
        let (machine, files, newest) = log_of(entries);
        for length in [0, files[&newest].len()] {
            let mut damaged = files.clone();
            damaged.insert(newest.clone(), vec![0; length]);
            write_image(machine.directory.path(), &damaged);
            // The first attempt must not remove the evidence.
            for _ in 0..2 {
                let opened = SegmentEngine::open_with(machine.directory.path(), SMALL);
                let error = opened.err().expect("the log is rejected");
                assert_eq!(error.kind(), io::ErrorKind::InvalidData);
                assert!(error.to_string().contains(&newest), "{error}");
            }
        }
    }
}

/// A crash between two segments leaves the marker at the closed one. A version without markers leaves none, or one
/// that is several segments behind.
#[test]
fn an_empty_segment_that_was_never_marked_is_a_crash_between_segments() {
    let (mut machine, mut files, newest) = log_of(20);
    let number: u32 = newest.trim_end_matches(".segment").parse().unwrap();
    assert!(number > 2);
    files.retain(|name, _| !name.ends_with(".started"));
    files.insert(newest, Vec::new());
    for marked in [None, Some(1), Some(number - 1)] {
        let mut crashed = files.clone();
        crashed.extend(marked.map(|marked| (format!("{marked:010}.started"), Vec::new())));
        write_image(machine.directory.path(), &crashed);
        machine.open();
        assert!(machine.actual_pairs().contains_key(&entry_key(0)));
        let mut batch = Batch::default();
        batch.put("vote", "v");
        let engine = machine.engine.take().unwrap();
        engine.write(batch, Durability::Synced).unwrap();
        drop(engine);
        let names = image(machine.directory.path()).into_keys();
        let markers: Vec<String> = names.filter(|name| name.ends_with(".started")).collect();
        assert_eq!(markers, [format!("{number:010}.started")]);
    }
}

#[test]
fn a_reused_segment_tells_a_clean_end_a_torn_tail_and_corruption_apart() {
    let mut machine = TestLog::new(1);
    machine.write_into_a_reused_segment();
    let (log, files) = (machine.log_id(), machine.durable.clone());
    let (name, number) = machine.newest(&files);
    let read = |bytes: &[u8]| Frames::read(log, number, bytes, &mut SegmentIndex::default());
    let clean = read(&files[&name]).unwrap();
    assert!(!clean.is_torn);
    // The last write began where the segment was synced.
    let last_write = clean.synced_bytes as usize;
    for at in 0..clean.end as usize {
        let mut damaged = files[&name].clone();
        damaged[at] ^= 1;
        match read(&damaged) {
            Ok(frames) => assert!(at >= last_write && frames.is_torn, "byte {at}"),
            Err(_) => assert!(at < last_write, "byte {at}"),
        }
    }
}

#[test]
fn purged_entries_leave_spares_and_reused_segments() {
    type Cleanup = fn(&mut TestLog);
    let cleanups: [Cleanup; 3] = [
        |machine| machine.step(&Step::ErasePurged),
        |machine| machine.engine = None,
        TestLog::crash,
    ];
    for clean_up in cleanups {
        let mut machine = TestLog::new(1);
        let purged = machine.write_into_a_reused_segment();
        let engine = machine.engine.as_ref().unwrap();
        engine.erase_purged(Duration::from_secs(3600));
        let has_purged = |machine: &TestLog| {
            let files = image(machine.directory.path());
            files.values().any(|bytes| contains_any(bytes, &purged))
        };
        assert!(has_purged(&machine));
        clean_up(&mut machine);
        assert!(!has_purged(&machine));
        machine.engine = None;
        machine.open();
        assert_eq!(machine.actual_pairs(), machine.pairs());
    }
}

#[test]
fn corruption_in_an_obsolete_segment_is_ignored() {
    let (mut machine, before, _) = log_of(20);
    machine.open();
    machine.step(&Step::Purge {
        share: 0.5,
        synced: true,
    });
    machine.step(&Step::Reclaim);
    machine.engine = None;
    let mut files = image(machine.directory.path());
    let mut obsolete = before;
    obsolete.retain(|name, _| number_of(name).is_some() && !files.contains_key(name));
    assert!(!obsolete.is_empty());
    obsolete.values_mut().for_each(|bytes| bytes[0] ^= 1);
    files.extend(obsolete.clone());
    write_image(machine.directory.path(), &files);
    machine.open();
    assert_eq!(machine.actual_pairs(), machine.pairs());
    assert!(obsolete.keys().all(|name| !machine.durable.contains_key(name)));
}

#[test]
fn a_segment_is_not_reused_while_a_scan_may_read_it() {
    let mut machine = TestLog::new(1);
    machine.write_into_a_reused_segment();
    machine.step(&Step::ErasePurged);
    (0..200).for_each(|_| machine.append());
    let engine = machine.engine.as_ref().unwrap();
    let mut purge = |_: &[u8], _: &[u8]| -> io::Result<bool> {
        let mut batch = Batch::default();
        batch.delete_range(entry_key(0)..entries_end_key());
        engine.write(batch, Durability::Synced)?;
        engine.reclaim(Bytes::new()..Bytes::new())?;
        Ok(false)
    };
    engine.scan(entry_key(0)..entries_end_key(), &mut purge).unwrap();
    let files = image(machine.directory.path());
    // The newest segment, perhaps the one before it, and the next one.
    assert!(files.keys().filter_map(|name| number_of(name)).count() <= 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn a_power_cut_in_a_reused_segment_keeps_synced_batches(
        unsynced in prop::collection::vec(0_usize..600, 1..12), seed: u64,
    ) {
        let mut machine = TestLog::new(seed);
        machine.write_into_a_reused_segment();
        for bytes in unsynced {
            machine.step(&Step::Append { count: 1, bytes, synced: false });
        }
        machine.crash();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_power_cut_keeps_synced_batches_and_tears_none(
        lives in prop::collection::vec(steps(), 1..4), seed: u64,
    ) {
        let mut machine = TestLog::new(seed);
        for steps in lives {
            steps.iter().for_each(|step| machine.step(step));
            machine.crash();
        }
    }

    #[test]
    fn a_flipped_bit_is_rejected_or_loses_only_the_last_write(steps in steps(), seed: u64, at: prop::sample::Index, bit in 0_u8..8) {
        let mut machine = TestLog::new(seed);
        let mut before = Pairs::new();
        for step in &steps {
            let was = machine.pairs();
            machine.step(&match step.clone() {
                Step::Append { count, bytes, .. } => Step::Append { count, bytes, synced: true },
                Step::Small { key, bytes, .. } => Step::Small { key, bytes, synced: true },
                Step::Purge { share, .. } => Step::Purge { share, synced: true },
                other => other,
            });
            if machine.pairs() != was || !matches!(step, Step::Restart | Step::Reclaim | Step::ErasePurged | Step::Truncate { .. }) {
                before = was;
            }
        }
        machine.engine = None;
        let mut files = image(machine.directory.path());
        let segments: Vec<_> = files.keys().filter(|name| name.ends_with("segment")).cloned().collect();
        let sizes: Vec<usize> = segments.iter().map(|name| files[name].len()).collect();
        let total: usize = sizes.iter().sum();
        prop_assume!(total > 0);
        let (mut at, mut file) = (at.index(total), 0);
        while at >= sizes[file] {
            at -= sizes[file];
            file += 1;
        }
        files.get_mut(&segments[file]).unwrap()[at] ^= 1 << bit;
        write_image(machine.directory.path(), &files);
        match SegmentEngine::open_with(machine.directory.path(), SMALL) {
            Ok(engine) => {
                let recovered = pairs_of(&engine);
                prop_assert!(recovered == machine.pairs() || recovered == before);
            }
            Err(error) => {
                prop_assert_eq!(error.kind(), io::ErrorKind::InvalidData);
                prop_assert!(error.to_string().contains(".segment"), "{}", error);
            }
        }
    }
}
