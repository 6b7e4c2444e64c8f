//! An archive: every record with its proofs, in a folder of bundles that follow one another.
//!
//! Invariant: from its first record on the folder has each record once, whoever writes into it and whatever is killed
//! meanwhile. A bundle is named by where the one before it ends. It gets that name when it is whole, synced and verified,
//! and only if none has it; and only then is the cluster told, which may prune what is archived. Nor is anything else in
//! the folder believed: the last bundle is verified before another one follows it.

use super::{
    bundle_file::{BundleWriter, verify_bundle},
    checkpoint::{Checkpoint, CheckpointError},
    signatures::VerifierKeys,
    verify::{Fault, Report, VerifyError},
};
use conclave_proto::bundle::{Beginning, Continues, FORMAT, Hash, ProvenRecord};
use conclave_types::random::random_bytes;
use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, ErrorKind},
    ops::Range,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

/// How the record begins of what was archived.
pub const ARCHIVED: &str = "audit archived";

/// An archive's folder. Everything here blocks.
#[derive(Clone, Debug)]
pub struct Archive {
    folder: PathBuf,
    may_begin: bool,
}

/// How far an archive came.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Archived {
    /// So many records, from the log's first on.
    pub records: u64,
    /// These were pruned before they were archived, and are missing.
    pub missing: Option<Range<u64>>,
}

/// Where the records come from: the cluster's API, or the node itself.
pub trait ArchiveSource {
    /// Why it does not answer.
    type Error;

    /// The keys that sign checkpoints.
    fn keys(&self) -> Result<VerifierKeys, Self::Error>;

    /// The newest checkpoint, and that its tree begins with that of so many records.
    fn checkpoint(&self, previous_size: Option<u64>) -> Result<SignedCheckpoint, Self::Error>;

    /// Some of the records from this number on, proven against a tree of this size; none where they were pruned.
    fn records(&self, first: u64, size: u64) -> Result<Vec<ProvenRecord>, Self::Error>;

    /// How many records the cluster knows to be archived, in whatever folder.
    fn archived(&self) -> Result<u64, Self::Error>;

    /// Tells the cluster that so many records, from the first on, are archived.
    fn note_archived(&self, records: u64) -> Result<(), Self::Error>;
}

/// A checkpoint as it was signed.
pub struct SignedCheckpoint {
    /// The signed note.
    pub note: String,
    /// That its tree begins with an earlier one, where that was asked.
    pub consistency: Option<Vec<Hash>>,
}

/// Why an archive does not go on.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError<E> {
    #[error("{0}")]
    Source(E),
    #[error("{}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
    /// What it says to hold may be pruned, and would then be nowhere.
    #[error("{}: nothing can follow it: {reason}. Put back what was there, or move it away", path.display())]
    Unfollowable { path: PathBuf, reason: String },
    /// Whoever verifies the archive cannot have it signed later.
    #[error("the newest checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
    /// Its disk may not be mounted, or it is an old copy. What only another archive has may be pruned, and would be
    /// missing in this one.
    #[error(
        "{}: it has {present} records, but {archived} are archived elsewhere: is its disk mounted, and is it the newest \
         copy? After `conclave audit archive --begin` it is the one that counts",
        folder.display()
    )]
    Elsewhere {
        folder: PathBuf,
        present: u64,
        archived: u64,
    },
    #[error("records from number {0} on were pruned just now")]
    Pruned(u64),
    #[error("{}: others write the same bundles all the time", .0.display())]
    Contended(PathBuf),
    #[error("what the cluster gave out is not what it signed: {0}")]
    Unsound(Fault),
    #[error("what was written cannot be read again: {0}")]
    Unreadable(#[from] VerifyError),
}

/// A bundle ends where the number of the next record is a multiple of this, or there are no more.
const BUNDLE_RECORDS: u64 = 50_000;
const BUNDLE: &str = "bundle";
/// Digits of a bundle's name. Files with other names are nobody's.
const NAME_DIGITS: usize = 16;
/// So many bundles may others finish first, one after the other.
const LOST_RACES_MAX: u32 = 20;
const UNFINISHED: &str = "unfinished";
/// Whoever writes a bundle that nobody touched for so long was killed.
const ABANDONED: Duration = Duration::from_secs(60 * 60);

/// A bundle under the name that it has until it is whole.
struct Unfinished(PathBuf);

impl Drop for Unfinished {
    fn drop(&mut self) {
        // At worst it is removed later, as that of somebody who was killed.
        let _ = fs::remove_file(&self.0);
    }
}

/// How an archive stands after a bundle.
struct Step {
    archived: Archived,
    /// The log had no more.
    is_all: bool,
}

/// The last bundle of an archive, once it was verified.
struct Last {
    path: PathBuf,
    leaves: Range<u64>,
    checkpoint: Checkpoint,
}

impl Archive {
    /// The archive in a folder that is there. It may go on also where another archive has more, if that is said.
    pub fn new(folder: PathBuf, may_begin: bool) -> Self {
        Self { folder, may_begin }
    }

    /// Archives what is not yet.
    pub fn catch_up<S: ArchiveSource>(&self, source: &S) -> Result<Archived, ArchiveError<S::Error>> {
        self.remove_abandoned().map_err(self.named())?;
        let keys = source.keys().map_err(ArchiveError::Source)?;
        let (mut missing, mut lost_races, mut last) = (None, 0, None);
        while lost_races < LOST_RACES_MAX {
            let Some(Step { archived, is_all }) = self.write_next(source, &keys, &mut last)? else {
                lost_races += 1;
                continue;
            };
            lost_races = 0;
            missing = missing.or(archived.missing);
            if is_all {
                let records = archived.records;
                return Ok(Archived { records, missing });
            }
        }
        Err(ArchiveError::Contended(self.folder.clone()))
    }

    /// Its bundles in their order.
    pub fn bundles(&self) -> io::Result<Vec<PathBuf>> {
        let mut bundles = self.files(BUNDLE)?;
        bundles.retain(|path| {
            let name = path.file_stem().and_then(OsStr::to_str).unwrap_or_default();
            name.len() == NAME_DIGITS && name.bytes().all(|byte| byte.is_ascii_digit())
        });
        bundles.sort_unstable();
        Ok(bundles)
    }

    /// Writes the bundle that comes after the last one, and tells the cluster. `None` if somebody else was faster: only
    /// what continues this cluster's log counts, so that bundle is looked at like any other.
    fn write_next<S: ArchiveSource>(
        &self,
        source: &S,
        keys: &VerifierKeys,
        known: &mut Option<Last>,
    ) -> Result<Option<Step>, ArchiveError<S::Error>> {
        // In this order: what others write here meanwhile they note only afterwards.
        let noted = source.archived().map_err(ArchiveError::Source)?;
        *known = self.last(keys, known.take())?;
        let last = known.as_ref();
        let present = last.map_or(0, |last| last.leaves.end);
        if noted > present && !self.may_begin {
            return Err(ArchiveError::Elsewhere {
                folder: self.folder.clone(),
                present,
                archived: noted,
            });
        }
        let previous = last.map(|last| &last.checkpoint);
        let previous_size = previous.map(|previous| previous.roots.size);
        let made = source.checkpoint(previous_size).map_err(ArchiveError::Source)?;
        let all_keys = keys.all();
        let roots = Checkpoint::open(&made.note, &all_keys)?.roots;
        let is_other =
            |previous: &Checkpoint| previous.roots.size == roots.size && previous.roots.tree != roots.tree;
        if previous.is_some_and(is_other) {
            return Err(ArchiveError::Unsound(Fault::NotContinued));
        }
        let first = present.max(roots.first);
        let end = end_of_bundle(first, roots.size);
        if first < end {
            let beginning = Beginning {
                conclave_audit_bundle: FORMAT,
                checkpoint: made.note,
                secret: None,
                since_ms: None,
                until_ms: None,
                leaves: Some(first..end),
                place_proof: Vec::new(),
                pruned: None,
                continues: previous_size
                    .zip(made.consistency)
                    .map(|(size, proof)| Continues { size, proof }),
            };
            let unfinished = self.write(source, &beginning, first..end, roots.size)?;
            let report = verify_bundle(&unfinished.0, &all_keys, previous)?;
            if let Some(fault) = unsound(&report) {
                return Err(ArchiveError::Unsound(fault.clone()));
            }
            let path = self.folder.join(format!("{present:0NAME_DIGITS$}.{BUNDLE}"));
            match fs::hard_link(&unfinished.0, &path) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => return Ok(None),
                linked => linked.map_err(self.named())?,
            }
            *known = Some(Last {
                path,
                leaves: first..end,
                checkpoint: report.checkpoint,
            });
        }
        // A power cut must not take back what the cluster may prune from here on, whoever wrote it.
        let synced = File::open(&self.folder).and_then(|folder| folder.sync_all());
        synced.map_err(self.named())?;
        let archived = first.max(end);
        if archived > noted {
            source.note_archived(archived).map_err(ArchiveError::Source)?;
        }
        Ok(Some(Step {
            archived: Archived {
                records: archived,
                missing: (present < first).then_some(present..first),
            },
            is_all: archived >= roots.size,
        }))
    }

    /// Writes and syncs a bundle under a name of its own.
    fn write<S: ArchiveSource>(
        &self,
        source: &S,
        beginning: &Beginning,
        leaves: Range<u64>,
        size: u64,
    ) -> Result<Unfinished, ArchiveError<S::Error>> {
        let unique = u64::from_be_bytes(random_bytes());
        let name = format!("{:0NAME_DIGITS$}-{unique:016x}.{UNFINISHED}", leaves.start);
        let unfinished = Unfinished(self.folder.join(name));
        let mut options = File::options();
        let file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&unfinished.0);
        let file = file.map_err(self.named())?;
        let mut bundle = BundleWriter::begin(file, beginning).map_err(self.named())?;
        let mut next = leaves.start;
        while next < leaves.end {
            let records = source.records(next, size).map_err(ArchiveError::Source)?;
            if records.is_empty() {
                return Err(ArchiveError::Pruned(next));
            }
            for record in records.iter().take_while(|record| record.leaf < leaves.end) {
                bundle.add(record).map_err(self.named())?;
            }
            next = records.last().map_or(next, |last| last.leaf + 1);
        }
        let synced = bundle.finish().and_then(|(file, _)| file.sync_all());
        synced.map_err(self.named())?;
        Ok(unfinished)
    }

    /// The last bundle, which may be the one that is known.
    fn last<E>(&self, keys: &VerifierKeys, known: Option<Last>) -> Result<Option<Last>, ArchiveError<E>> {
        let Some(path) = self.bundles().map_err(self.named())?.pop() else {
            return Ok(None);
        };
        if known.as_ref().is_some_and(|known| known.path == path) {
            return Ok(known);
        }
        // Nodes may have new keys since, but the log's are known; and what follows has to continue this bundle.
        let reason = match verify_bundle(&path, &keys.of_log(), None) {
            Err(VerifyError::File(error)) => return Err(ArchiveError::File { path, error }),
            Err(error) => error.to_string(),
            Ok(report) => match (unsound(&report).map(Fault::to_string), report.leaves) {
                (Some(fault), _) => fault,
                (None, None) => "it is no part of an archive".to_owned(),
                (None, Some(leaves)) => {
                    return Ok(Some(Last {
                        path,
                        leaves,
                        checkpoint: report.checkpoint,
                    }));
                }
            },
        };
        Err(ArchiveError::Unfollowable { path, reason })
    }

    /// Removes what somebody began to write and never finished.
    fn remove_abandoned(&self) -> io::Result<()> {
        for path in self.files(UNFINISHED)? {
            let removed = match fs::metadata(&path).and_then(|file| file.modified()) {
                Ok(modified) if modified.elapsed().is_ok_and(|age| age > ABANDONED) => fs::remove_file(&path),
                looked => looked.map(drop),
            };
            match removed {
                // Somebody else did, or finished it.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        Ok(())
    }

    fn files(&self, ending: &str) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for file in fs::read_dir(&self.folder)? {
            let path = file?.path();
            if has_ending(&path, ending) {
                files.push(path);
            }
        }
        Ok(files)
    }

    fn named<E>(&self) -> impl Fn(io::Error) -> ArchiveError<E> {
        |error| ArchiveError::File {
            path: self.folder.clone(),
            error,
        }
    }
}

/// What keeps a bundle out of an archive. What nobody can open, or is forged, is archived as it was recorded.
fn unsound(report: &Report) -> Option<&Fault> {
    let mut faults = report.faults.iter();
    faults.find(|fault| !matches!(fault, Fault::Unopened { .. } | Fault::Forged { .. }))
}

fn has_ending(path: &Path, ending: &str) -> bool {
    path.extension().is_some_and(|found| found == ending)
}

/// Where the bundle that begins with this record ends, of so many.
fn end_of_bundle(first: u64, size: u64) -> u64 {
    size.min((first / BUNDLE_RECORDS + 1) * BUNDLE_RECORDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundles_end_at_fixed_numbers_or_with_the_log() {
        let ends = [
            (0, 7),
            (7, 9),
            (0, 50_000),
            (9, 70_000),
            (50_000, 70_000),
            (99_999, 100_001),
        ]
        .map(|(first, size)| end_of_bundle(first, size));
        assert_eq!(ends, [7, 9, 50_000, 50_000, 70_000, 100_000]);
    }
}
