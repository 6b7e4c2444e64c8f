//! Admission control by free disk space, applied before openraft sees an entry.
//!
//! Below the first reserve, a node rejects ordinary entries. Down to a second, smaller reserve it still
//! accepts *relieving* entries: those that free space (deletions, pruning) or keep the cluster running (blank
//! and membership entries). So a majority of full disks can be emptied. The node resumes automatically.
//!
//! The log is ordered, so an ordinary entry appended just before the disks filled up could block the
//! relieving ones behind it. Therefore a leader that proposes only relieving entries, because of its own disk
//! or a majority's, flags its appends as *draining*. Below the first reserve, a follower accepts ordinary
//! entries from a draining leader until a third of the space between the reserves is used.
//!
//! This cannot fill the disk. A draining leader adds no ordinary entries, but the bound does not depend on
//! that: free space is measured again for each such append. An entry is written at most twice, to the log and
//! later to a table of the state. The first write shows in the next measurement, and the second is no larger,
//! so when a third is used, at most another third is still to come. The second reserve stays free, except for
//! data that was already in memory: one connection's window (32 MiB) and the state's unflushed writes (about
//! 90 MiB).
//!
//! The state machine can also write files of its own, whose size depends on the state and not on the entries.
//! It cannot postpone them, so the first reserve is raised by their size ([`SpaceProbe::headroom_bytes`]). The
//! second is not: a file that is being written counts twice, and must not block the entries that replace
//! its predecessor.
//!
//! Invariant: nothing that openraft has accepted is rejected here, so the log never has a gap.

use crate::{metric_definitions as metric, types::Payload};
use bytes::Bytes;
use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::watch;

/// For tests of whole processes: the environment variable that names a file with the free bytes as a decimal
/// number, which overrides the file system.
pub const FREE_BYTES_FILE_VARIABLE: &str = "CONCLAVE_TEST_FREE_SPACE_FILE";

/// Measures free disk space.
pub trait SpaceProbe: Send + Sync + 'static {
    /// The free bytes available to this process.
    ///
    /// # Errors
    /// The free space cannot be determined at the moment.
    fn free_bytes(&self) -> io::Result<u64>;

    /// The bytes that the state machine may write even if no further ordinary entry is accepted.
    fn headroom_bytes(&self) -> u64 {
        0
    }
}

/// Queries the file system that contains a path.
pub struct FileSystemProbe {
    path: PathBuf,
}

/// Reads the free bytes from a file, as a decimal number.
pub struct FreeBytesFileProbe {
    path: PathBuf,
}

/// Returns the probe for a data directory: `figure_file`, or the file that [`FREE_BYTES_FILE_VARIABLE`] names, or
/// otherwise the file system.
pub fn probe_for(data_directory: &Path, figure_file: Option<PathBuf>) -> Arc<dyn SpaceProbe> {
    match figure_file.or_else(|| std::env::var_os(FREE_BYTES_FILE_VARIABLE).map(PathBuf::from)) {
        Some(path) => Arc::new(FreeBytesFileProbe { path }),
        None => Arc::new(FileSystemProbe {
            path: data_directory.to_owned(),
        }),
    }
}

impl SpaceProbe for FileSystemProbe {
    fn free_bytes(&self) -> io::Result<u64> {
        let stats = rustix::fs::statvfs(&self.path)?;
        Ok(stats.f_bavail.saturating_mul(stats.f_frsize))
    }
}

impl SpaceProbe for FreeBytesFileProbe {
    fn free_bytes(&self) -> io::Result<u64> {
        fs::read_to_string(&self.path)?.trim().parse().map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{}: {error}", self.path.display()),
            )
        })
    }
}

/// How much space is kept free, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reserves {
    /// Below this much free space ordinary entries are refused.
    pub ordinary_bytes: u64,
    /// Below this much even the relieving ones are. Smaller than [`Self::ordinary_bytes`].
    pub relieving_bytes: u64,
}

impl Reserves {
    /// The free space down to which a draining leader's ordinary entries are accepted.
    pub fn draining_bytes(self) -> u64 {
        self.ordinary_bytes - self.ordinary_bytes.saturating_sub(self.relieving_bytes) / 3
    }

    fn raised_by(self, headroom_bytes: u64) -> Self {
        Self {
            ordinary_bytes: self.ordinary_bytes.saturating_add(headroom_bytes),
            ..self
        }
    }
}

impl Default for Reserves {
    fn default() -> Self {
        Self {
            ordinary_bytes: 512 * 1024 * 1024,
            relieving_bytes: 128 * 1024 * 1024,
        }
    }
}

/// How an entry affects disk space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryClass {
    /// Takes space.
    Ordinary,
    /// Frees space or keeps the cluster running: a deletion, pruning, or a blank or membership entry.
    Relieving,
}

/// Classifies a proposal. The caller supplies this, because payloads are opaque here.
pub type EntryClassifier = Arc<dyn Fn(&Bytes) -> EntryClass + Send + Sync>;

/// The class of an entry's payload.
pub fn class_of(payload: &Payload, classify: &EntryClassifier) -> EntryClass {
    match payload {
        Payload::Blank | Payload::Membership(_) => EntryClass::Relieving,
        Payload::Normal(proposal) => classify(&proposal.0),
    }
}

/// Which entries the free space allows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SpaceLevel {
    /// No entries are accepted.
    Exhausted,
    /// Only relieving entries are accepted.
    BelowReserve,
    /// All entries are accepted.
    Enough,
}

/// Admits entries according to the current [`SpaceLevel`]. Clones share the level.
#[derive(Clone)]
pub struct SpaceGate {
    probe: Arc<dyn SpaceProbe>,
    reserves: Reserves,
    level: Arc<watch::Sender<SpaceLevel>>,
}

impl SpaceGate {
    /// Creates a gate and takes the first measurement.
    ///
    /// # Errors
    /// The second reserve is larger than the first, or the free space cannot be determined.
    pub fn new(probe: Arc<dyn SpaceProbe>, reserves: Reserves) -> io::Result<Self> {
        if reserves.relieving_bytes > reserves.ordinary_bytes {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the second reserve is larger than the first",
            ));
        }
        let effective_reserves = reserves.raised_by(probe.headroom_bytes());
        let level = level(probe.free_bytes()?, effective_reserves, SpaceLevel::Enough);
        Ok(Self {
            probe,
            reserves,
            level: Arc::new(watch::Sender::new(level)),
        })
    }

    /// Whether an entry of this class is accepted now.
    pub fn admits(&self, class: EntryClass) -> bool {
        let is_admitted = match class {
            EntryClass::Ordinary => self.level() == SpaceLevel::Enough,
            EntryClass::Relieving => self.level() >= SpaceLevel::BelowReserve,
        };
        if !is_admitted {
            count_rejection();
        }
        is_admitted
    }

    /// Whether an append is accepted, given the classes of its new entries. `is_draining` means that the
    /// leader proposes only relieving entries.
    pub fn admits_append(&self, classes: impl Iterator<Item = EntryClass>, is_draining: bool) -> bool {
        let level = self.level();
        if level == SpaceLevel::Enough {
            return true;
        }
        let (mut has_entries, mut any_ordinary) = (false, false);
        for class in classes {
            has_entries = true;
            any_ordinary |= class == EntryClass::Ordinary;
        }
        let is_admitted = match (has_entries, any_ordinary) {
            (false, _) => true,
            (true, false) => level >= SpaceLevel::BelowReserve,
            (true, true) => level >= SpaceLevel::BelowReserve && is_draining && self.has_space_to_drain(),
        };
        if !is_admitted {
            count_rejection();
        }
        is_admitted
    }

    fn has_space_to_drain(&self) -> bool {
        let needed_bytes = self
            .probe
            .headroom_bytes()
            .saturating_add(self.reserves.draining_bytes());
        let free_bytes = self.probe.free_bytes();
        free_bytes.is_ok_and(|free_bytes| free_bytes >= needed_bytes)
    }

    /// The configured reserves, with the state machine's headroom.
    fn current_reserves(&self) -> Reserves {
        self.reserves.raised_by(self.probe.headroom_bytes())
    }

    /// The free bytes above the first reserve, or 0 if that cannot be determined.
    pub fn spare_bytes(&self) -> u64 {
        let free_bytes = self.probe.free_bytes().unwrap_or(0);
        free_bytes.saturating_sub(self.current_reserves().ordinary_bytes)
    }

    /// The level at the last measurement.
    pub fn level(&self) -> SpaceLevel {
        *self.level.borrow()
    }

    /// Subscribes to changes of the level.
    pub fn watch(&self) -> watch::Receiver<SpaceLevel> {
        self.level.subscribe()
    }

    /// Measures now. If that fails, the previous level stays.
    pub fn measure(&self) -> SpaceLevel {
        let free_bytes = match self.probe.free_bytes() {
            Ok(free_bytes) => free_bytes,
            Err(error) => {
                tracing::warn!(%error, "the free space could not be determined");
                return self.level();
            }
        };
        let reserves = self.current_reserves();
        let now = level(free_bytes, reserves, self.level());
        metric::space(free_bytes, reserves.ordinary_bytes, now < SpaceLevel::Enough);
        self.level.send_if_modified(|level| {
            let has_changed = *level != now;
            if has_changed {
                tracing::warn!(free_bytes, before = ?*level, ?now, "the free space crossed a reserve");
            }
            *level = now;
            has_changed
        });
        now
    }

    /// Measures periodically, until the future is dropped.
    pub async fn keep_measuring(self, interval: Duration) {
        let mut ticks = tokio::time::interval(interval);
        loop {
            ticks.tick().await;
            self.measure();
        }
    }
}

/// Counts a rejection in the metrics.
pub fn count_rejection() {
    metric::space_rejected();
}

/// Computes the level with hysteresis: it rises only once the free space exceeds a reserve by 1/16.
fn level(free_bytes: u64, reserves: Reserves, before: SpaceLevel) -> SpaceLevel {
    let threshold_bytes = |reserve: u64, target_level: SpaceLevel| {
        if before >= target_level {
            reserve
        } else {
            reserve.saturating_add(reserve / 16)
        }
    };
    if free_bytes >= threshold_bytes(reserves.ordinary_bytes, SpaceLevel::Enough) {
        SpaceLevel::Enough
    } else if free_bytes >= threshold_bytes(reserves.relieving_bytes, SpaceLevel::BelowReserve) {
        SpaceLevel::BelowReserve
    } else {
        SpaceLevel::Exhausted
    }
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{
    EntryClassifier as Classify, FREE_BYTES_FILE_VARIABLE as FIGURE_FILE_VARIABLE,
    FreeBytesFileProbe as FigureFileProbe, count_rejection as refused,
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Proposal;

    const RESERVES: Reserves = Reserves {
        ordinary_bytes: 1600,
        relieving_bytes: 160,
    };

    fn gate(free_bytes: u64) -> (tempfile::TempDir, SpaceGate, impl Fn(u64) -> SpaceLevel) {
        let folder = tempfile::tempdir().unwrap();
        let figure = folder.path().join("free");
        fs::write(&figure, free_bytes.to_string()).unwrap();
        let gate = SpaceGate::new(probe_for(folder.path(), Some(figure.clone())), RESERVES).unwrap();
        let measured = gate.clone();
        let measure = move |free_bytes: u64| {
            fs::write(&figure, format!("{free_bytes}\n")).unwrap();
            measured.measure()
        };
        (folder, gate, measure)
    }

    #[test]
    fn each_reserve_admits_its_class() {
        let (_folder, gate, measure) = gate(1600);
        let admitted = || {
            (
                gate.admits(EntryClass::Ordinary),
                gate.admits(EntryClass::Relieving),
            )
        };
        assert_eq!(admitted(), (true, true));
        assert_eq!(measure(1599), SpaceLevel::BelowReserve);
        assert_eq!(admitted(), (false, true));
        assert_eq!(measure(159), SpaceLevel::Exhausted);
        assert_eq!(admitted(), (false, false));
    }

    #[test]
    fn a_draining_leaders_ordinary_entries_may_use_a_third_of_the_reserve() {
        use EntryClass::{Ordinary, Relieving};
        let (_folder, gate, measure) = gate(1600);
        let admits = |classes: &[EntryClass], draining| gate.admits_append(classes.iter().copied(), draining);
        assert!(admits(&[Ordinary], false));
        // 1120 is a third of the way from 1600 down to 160.
        assert_eq!(measure(1120), SpaceLevel::BelowReserve);
        assert!(!admits(&[Ordinary, Relieving], false));
        assert!(admits(&[Ordinary, Relieving], true));
        assert!(admits(&[Ordinary], true));
        assert_eq!(measure(1119), SpaceLevel::BelowReserve);
        assert!(!admits(&[Ordinary, Relieving], true));
        assert!(admits(&[Relieving], false));
        assert_eq!(measure(159), SpaceLevel::Exhausted);
        assert!(!admits(&[Relieving], true));
        assert!(admits(&[], false));
    }

    #[test]
    fn headroom_raises_only_the_first_reserve() {
        struct ProbeWithHeadroom(u64);
        impl SpaceProbe for ProbeWithHeadroom {
            fn free_bytes(&self) -> io::Result<u64> {
                Ok(self.0)
            }

            fn headroom_bytes(&self) -> u64 {
                1000
            }
        }
        for (free_bytes, level, drains, spare_bytes) in [
            (2700, SpaceLevel::Enough, true, 100),
            (2599, SpaceLevel::BelowReserve, true, 0),
            (2120, SpaceLevel::BelowReserve, true, 0),
            (2119, SpaceLevel::BelowReserve, false, 0),
            (160, SpaceLevel::BelowReserve, false, 0),
            (159, SpaceLevel::Exhausted, false, 0),
        ] {
            let gate = SpaceGate::new(Arc::new(ProbeWithHeadroom(free_bytes)), RESERVES).unwrap();
            assert_eq!((gate.level(), gate.measure()), (level, level), "{free_bytes}");
            let ordinary = [EntryClass::Ordinary].into_iter();
            assert_eq!(gate.admits_append(ordinary, true), drains, "{free_bytes}");
            assert_eq!(gate.spare_bytes(), spare_bytes);
        }
    }

    #[test]
    fn admission_resumes_automatically_with_hysteresis() {
        let (_folder, gate, measure) = gate(100);
        let mut changes = gate.watch();
        assert_eq!(measure(169), SpaceLevel::Exhausted);
        assert_eq!(measure(170), SpaceLevel::BelowReserve);
        assert_eq!(measure(1699), SpaceLevel::BelowReserve);
        assert_eq!(measure(1700), SpaceLevel::Enough);
        assert_eq!(*changes.borrow_and_update(), SpaceLevel::Enough);
        assert_eq!(measure(1600), SpaceLevel::Enough);
    }

    #[test]
    fn a_failed_measurement_keeps_the_level() {
        let (folder, gate, _measure) = gate(1600);
        fs::write(folder.path().join("free"), "lots").unwrap();
        assert_eq!(gate.measure(), SpaceLevel::Enough);
    }

    #[test]
    fn the_file_system_reports_free_space() {
        let folder = tempfile::tempdir().unwrap();
        assert!(
            FileSystemProbe {
                path: folder.path().to_owned()
            }
            .free_bytes()
            .unwrap()
                > 0
        );
    }

    #[test]
    fn the_caller_classifies_proposals_only() {
        let classify: EntryClassifier = Arc::new(|bytes| {
            if bytes[..] == b"delete"[..] {
                EntryClass::Relieving
            } else {
                EntryClass::Ordinary
            }
        });
        let proposal = |bytes: &'static [u8]| Payload::Normal(Proposal(Bytes::from_static(bytes)));
        assert_eq!(class_of(&Payload::Blank, &classify), EntryClass::Relieving);
        assert_eq!(class_of(&proposal(b"put"), &classify), EntryClass::Ordinary);
        assert_eq!(class_of(&proposal(b"delete"), &classify), EntryClass::Relieving);
    }
}
