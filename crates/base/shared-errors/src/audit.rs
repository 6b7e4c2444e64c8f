//! The errors of `conclave-audit`'s checkpoints, bundles, archives and mirrors.

use conclave_proto::bundle::FORMAT;
use conclave_types::time::format_time_ms;
use std::{io, ops::RangeInclusive, path::PathBuf};

/// Why a checkpoint was rejected.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The text is not a checkpoint.
    #[error("it is not a checkpoint of a Conclave cluster")]
    Malformed,
    /// A verifier key is malformed.
    #[error("{0:?} is not a verifier key; use the output of `conclave audit key`")]
    Key(String),
    /// None of the keys belongs to the checkpoint's log.
    #[error(
        "it belongs to the log {origin:?}, but the key {key:?} does not; after a restore a log has \
         a new name and new keys"
    )]
    OtherLog { origin: String, key: String },
    /// No majority of the given keys signed the checkpoint.
    #[error("only {signed} of the {known} signers whose keys were given signed it; a majority is required")]
    Unsigned { signed: usize, known: usize },
    /// A signature does not verify under the key that it names.
    #[error("a signature is wrong: {0}")]
    Forged(String),
}

/// A defect in a bundle. A position is a leaf index or, in a bundle about one secret, that secret's sequence
/// number.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Fault {
    #[error("line {line} is not part of a bundle: {reason}")]
    Malformed { line: u64, reason: String },
    #[error("record {leaf} was altered: the cluster never recorded it so")]
    Altered { leaf: u64 },
    #[error("record {leaf} was altered: its {field} is not the recorded one")]
    FieldAltered { leaf: u64, field: &'static str },
    #[error("record {leaf} does not say who, from where, and about what")]
    Unopened { leaf: u64 },
    #[error("record {leaf} is forged: what it says of its caller belongs to another record")]
    Forged { leaf: u64 },
    #[error("record {leaf} was added: the log had only {size} records")]
    Added { leaf: u64, size: u64 },
    #[error("record {leaf} was added: it is there already")]
    Repeated { leaf: u64 },
    #[error("record {leaf} was added: the recorded one is there too, and says something else")]
    MadeUp { leaf: u64 },
    #[error("record {leaf} was moved: it belongs further up")]
    Moved { leaf: u64 },
    #[error("{}", describe_missing(.0))]
    Missing(RangeInclusive<u64>),
    #[error("of those about this secret, counted from its first, {}", describe_missing(.0))]
    MissingAbout(RangeInclusive<u64>),
    #[error("record {leaf} is not shown to be about this secret")]
    OtherSecret { leaf: u64 },
    #[error("no record is shown to be about this secret")]
    SecretUnnamed,
    #[error("record {leaf} is from another time than was asked for")]
    OtherTime { leaf: u64 },
    #[error("record {leaf} belongs into another part of the archive")]
    OtherPart { leaf: u64 },
    #[error("record {leaf} is of a kind that this version does not know")]
    Unknown { leaf: u64 },
    #[error("records up to {} are gone: pruned, or older than the tree", format_time_ms(*.until_ms))]
    Gone { until_ms: u64 },
    #[error("{}: not archived yet, or removed", describe_missing(.0))]
    NotArchived(RangeInclusive<u64>),
    #[error("{}: pruned before they were archived, or moved away", describe_missing(.0))]
    BeforeArchive(RangeInclusive<u64>),
    #[error("nothing shows that there is no record after the last one")]
    EndUnproven,
    #[error("the bundle was cut off")]
    CutOff,
    #[error("the log does not continue the earlier checkpoint: records were altered or removed since")]
    NotContinued,
    #[error("the checkpoint to be continued is the later one")]
    Earlier,
    #[error("nothing shows that the log continues the earlier checkpoint: export with --previous")]
    ContinuationUnproven,
    #[error(
        "nothing shows that the log continues the earlier checkpoint: the archive has not all records of that time; compare \
         it with a mirror"
    )]
    BeginningMissing,
    #[error("the mirror has another past: two were signed")]
    OtherThanMirrored,
    #[error("record {leaf} is not the receipt of an export of this secret and period")]
    InvalidReceipt { leaf: u64 },
    #[error("{selection} matched {matched} secrets, but the file has {found} of them")]
    SecretsMissing {
        selection: String,
        matched: u64,
        found: u64,
    },
    #[error(
        "{selection} may match more secrets: the log was pruned up to {}",
        format_time_ms(*.until_ms)
    )]
    SecretsPruned { selection: String, until_ms: u64 },
    #[error(
        "the bundle was filtered by caller or request, so it cannot be proven complete: export without that \
         filter, or accept it with --allow-partial"
    )]
    Partial,
    #[error("records {} to {} were recorded as lost; accept that with --allow-lost", .0.start(), .0.end())]
    Lost(RangeInclusive<u64>),
    #[error(
        "of those about this secret, counted from its first, numbers {} to {} are skipped where records were recorded as \
         lost; accept that with --allow-lost",
        .0.start(), .0.end()
    )]
    LostAbout(RangeInclusive<u64>),
}

/// Why a bundle could not be verified at all.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("not a valid audit bundle: {0}")]
    NoBundle(String),
    #[error("the bundle has format {0}, but this version of Conclave reads only format {FORMAT}")]
    Format(u32),
    #[error("the bundle's checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
}

/// Why archiving failed.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError<E> {
    #[error("{0}")]
    Source(E),
    #[error("{}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
    /// The last bundle is invalid. Appending to it would let the cluster prune entries that no archive holds.
    #[error(
        "{}: cannot append to the archive because its last bundle is invalid: {reason}. Restore the \
         original file, or move it away",
        path.display()
    )]
    Unfollowable { path: PathBuf, reason: String },
    /// The checkpoint's signatures do not verify. They cannot be added after the bundle is written.
    #[error("the newest checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
    /// The cluster considers more entries archived than this directory holds: its disk may be unmounted, or
    /// it is an old copy. Entries that only another archive holds may be pruned, and would leave a gap here.
    #[error(
        "{}: this archive has {present} records, but {archived} are archived elsewhere. Check that \
         its disk is mounted and that it is the newest copy. To continue with it anyway, run \
         `conclave audit archive --begin`",
        folder.display()
    )]
    Elsewhere {
        folder: PathBuf,
        present: u64,
        archived: u64,
    },
    /// The bucket's archive is that of the cluster from which this one was restored.
    #[error(
        "{}: this archive belongs to {log}, from which this cluster was restored. Start one under a new prefix with \
         `conclave audit archive --begin`, and set audit.archive to it",
        folder.display()
    )]
    OtherCluster { folder: PathBuf, log: String },
    #[error("records from number {0} on were pruned while they were being archived; try again")]
    Pruned(u64),
    #[error(
        "{}: another process keeps writing the same bundles first; run only one archiver on this directory",
        .0.display()
    )]
    Contended(PathBuf),
    #[error("the records that the cluster returned do not match its signed checkpoint: {0}")]
    Unsound(Fault),
    #[error("cannot read back the new bundle: {0}")]
    Unreadable(#[from] VerifyError),
}

/// Why a mirror cannot be updated or read.
#[derive(Debug, thiserror::Error)]
pub enum MirrorError {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("the mirror's checkpoint: {0}")]
    Checkpoint(#[from] CheckpointError),
    #[error("the mirror has no checkpoint; run `conclave audit mirror` to completion first")]
    Empty,
    #[error("another `conclave audit mirror` is updating this directory; wait for it to finish")]
    Busy,
    #[error("{0} does not match the checkpoint's Merkle tree")]
    WrongTile(String),
    #[error("the tiles do not match the checkpoint's root: one is missing or was altered")]
    WrongTiles,
    #[error(
        "the mirror lacks {0}: it was created after those records were pruned, or the file was \
         removed. An older mirror may have it"
    )]
    Incomplete(String),
    #[error("the mirror has only {size} records; update it with `conclave audit mirror` first")]
    Behind { size: u64 },
    #[error(
        "the log does not continue this mirror: records were altered or removed since, or it is a \
         different log. The mirror was not changed. Keep both checkpoints as evidence.\n\nIn the \
         mirror:\n{mirrored}\nFrom the cluster:\n{offered}"
    )]
    NotContinued { mirrored: String, offered: String },
}

fn describe_missing(positions: &RangeInclusive<u64>) -> String {
    match (positions.start(), positions.end()) {
        (first, last) if first == last => format!("record {first} is missing"),
        (first, last) => format!("records {first} to {last} are missing"),
    }
}
