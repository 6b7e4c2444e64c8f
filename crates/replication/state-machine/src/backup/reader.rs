//! Reads and verifies a backup as untrusted input: a length is used only after its checksum passed, and
//! memory is allocated only as bytes arrive.

use super::{
    SecretRows, SecretTable,
    file_parts::FileValidator,
    format::{FilePart, Header, LENGTH_BYTES, Pair, Part, TITLE},
    secret_rows::{add_named_secret, observe_in_table},
};
use crate::{
    apply::NEWEST_STATE_MACHINE_VERSION,
    audit::{
        SavedRoots,
        segments::{SEGMENTS_KEY, SegmentRecord, SegmentsMeta},
    },
    model::{Ciphertext, NameKey, SecretId},
    state::{Digest as StateDigest, META_KEY, Meta, Table, keys},
};
use conclave_audit_files::FileRecord;
use conclave_raft::{
    codec::{self, RECORD_LIMIT_BYTES},
    storage::record,
};
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};
use std::io::{self, Read};

/// Maximum length of a cluster name.
const NAME_BYTES_MAX: usize = 63;

/// Summary of a verified backup.
#[derive(Debug)]
pub struct Contents {
    /// The backup's header.
    pub header: Header,
    /// Number of key-value pairs.
    pub pairs: u64,
    /// Size of the file.
    pub bytes: u64,
    /// The audit log's roots that were saved after the last Raft entry.
    pub roots: Option<SavedRoots>,
    /// SHA-256 of everything before the final part.
    pub sha256: [u8; 32],
    /// The writing node's statement about that hash.
    pub statement: String,
    /// The stored keyring, still encrypted. `None` if the state has none.
    pub keyring: Option<Ciphertext>,
    pub(crate) digest: StateDigest,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The backup is corrupt or truncated, or this build does not support it.
    #[error("{0}")]
    Unsound(String),
    /// Reading the backup or writing the restored data failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Parses the header from a backup's first bytes. `None` if they are too few or not a backup.
pub fn parse_header(bytes: &[u8]) -> Option<Header> {
    PartReader::begin(bytes).ok().map(|(_, header)| header)
}

/// Reads and verifies a whole backup. Calls `on_progress` periodically with the header and the number of
/// bytes read.
///
/// # Errors
/// See [`BackupError`].
pub fn verify(source: impl Read, on_progress: impl FnMut(&Header, u64)) -> Result<Contents, BackupError> {
    read(source, |_| Ok(()), on_progress)
}

/// Like [`verify`], and also fills `rows` from the secret at `name_key`. Discard them if this returns an
/// error.
pub fn extract(
    mut source: impl Read,
    (name_key, rows): (NameKey, &mut SecretRows),
    mut on_progress: impl FnMut(&Header, u64),
) -> Result<Contents, BackupError> {
    let mut observe = |pair: &Pair| rows.observe(name_key, pair).map_err(io::Error::other);
    read_pairs(&mut source, &mut observe, &mut on_progress)
}

/// Like [`verify`], and also returns the secrets that have a name, with their active versions but without values.
pub fn list_secrets(
    source: &mut dyn Read,
    on_progress: &mut dyn FnMut(&Header, u64),
) -> Result<(Contents, SecretTable), BackupError> {
    let mut secrets = SecretTable::new();
    let mut observe = |pair: &Pair| match pair.table {
        Table::Place => add_named_secret(&mut secrets, pair).map_err(io::Error::other),
        Table::Value => Ok(()),
        _ => observe_in_table(&mut secrets, pair).map_err(io::Error::other),
    };
    let contents = read_pairs(source, &mut observe, on_progress)?;
    Ok((contents, secrets))
}

/// Like [`extract`], for some of the secrets that [`list_secrets`] returned. Fails if their values exceed `bytes_max`.
pub fn extract_all(
    source: &mut dyn Read,
    secrets: &mut SecretTable,
    bytes_max: usize,
    on_progress: &mut dyn FnMut(&Header, u64),
) -> Result<Contents, BackupError> {
    let mut bytes = 0;
    let mut observe = |pair: &Pair| {
        observe_in_table(secrets, pair).map_err(io::Error::other)?;
        let selected = pair.key.first_chunk().and_then(|id| secrets.get(&SecretId(*id)));
        if pair.table == Table::Value
            && selected.is_some_and(|(_, rows)| rows.version == keys::version_of_key(&pair.key))
        {
            bytes += pair.value.len();
        }
        match bytes <= bytes_max {
            true => Ok(()),
            false => Err(io::Error::other(format!(
                "the selected values have more than {bytes_max} bytes; select fewer"
            ))),
        }
    };
    read_pairs(source, &mut observe, on_progress)
}

fn read_pairs(
    source: &mut dyn Read,
    observe: &mut dyn FnMut(&Pair) -> io::Result<()>,
    on_progress: &mut dyn FnMut(&Header, u64),
) -> Result<Contents, BackupError> {
    let mut take = |part: &Part| match part {
        Part::Pairs(pairs) => pairs.iter().try_for_each(&mut *observe),
        _ => Ok(()),
    };
    read_parts(source, &mut take, on_progress)
}

/// Like [`verify`], and also passes each part of an audit file to `take`, before the file's hash is checked.
pub fn read_audit_files(
    source: &mut dyn Read,
    take: &mut dyn FnMut(&FilePart) -> io::Result<()>,
) -> Result<Contents, BackupError> {
    let take_file = |part: &Part| match part {
        Part::File(file_part) => take(file_part),
        _ => Ok(()),
    };
    read(source, take_file, |_, _| {})
}

/// Like [`verify`], but passes the parts with pairs and files to `take`. The caller must discard them if this
/// returns an error.
pub(crate) fn read(
    mut source: impl Read,
    mut take: impl FnMut(&Part) -> io::Result<()>,
    mut on_progress: impl FnMut(&Header, u64),
) -> Result<Contents, BackupError> {
    read_parts(&mut source, &mut take, &mut on_progress)
}

/// Not generic, so that it is compiled once.
fn read_parts(
    source: &mut dyn Read,
    take: &mut dyn FnMut(&Part) -> io::Result<()>,
    on_progress: &mut dyn FnMut(&Header, u64),
) -> Result<Contents, BackupError> {
    let (mut parts, header) = PartReader::begin(source)?;
    if header.rules_version > NEWEST_STATE_MACHINE_VERSION {
        return Err(corruption_error(format!(
            "it needs state machine version {}, but this build supports only up to {NEWEST_STATE_MACHINE_VERSION}: use the \
             Conclave release that the cluster ran",
            header.rules_version
        )));
    }
    let mut validator = PairValidator::default();
    // `None` until the pairs have ended.
    let mut files: Option<FileValidator> = None;
    loop {
        on_progress(&header, parts.bytes);
        let sha256 = parts.read.clone().finalize().into();
        let part = parts.next()?;
        match part {
            Part::Pairs(_) if files.is_some() => {
                return Err(corruption_error("it has data after its audit files"));
            }
            Part::Pairs(ref pairs) => pairs
                .iter()
                .try_for_each(|pair| validator.observe(&header, pair))?,
            Part::File(ref file) => {
                let files = match &mut files {
                    Some(files) => files,
                    none => none.insert(validator.finish(&header)?),
                };
                files.observe(file).map_err(corruption_error)?;
            }
            Part::End { statement } => {
                parts.expect_end()?;
                let files = files.map_or_else(|| validator.finish(&header), Ok)?;
                files.check_complete().map_err(corruption_error)?;
                return Ok(Contents {
                    header,
                    pairs: validator.pairs,
                    bytes: parts.bytes,
                    roots: validator.roots,
                    sha256,
                    statement,
                    keyring: validator.keyring.value,
                    digest: validator.digest,
                });
            }
            Part::Header(_) => return Err(corruption_error("it has a second header")),
        }
        take(&part)?;
    }
}

/// Validation state over the pairs read so far.
#[derive(Default)]
struct PairValidator {
    pairs: u64,
    digest: StateDigest,
    last: Option<Pair>,
    meta: Option<Meta>,
    roots: Option<SavedRoots>,
    keyring: SecretRows,
    segment_files: Vec<FileRecord>,
    /// The heads file and the pruned file.
    table_files: Vec<FileRecord>,
}

impl PairValidator {
    fn observe(&mut self, header: &Header, pair: &Pair) -> Result<(), BackupError> {
        let last = self.last.as_ref().map(|last| (last.table, &last.key));
        // A duplicate pair could compensate for a missing one in the digest.
        if !pair.table.is_digested() || last >= Some((pair.table, &pair.key)) {
            return Err(corruption_error(
                "its data is out of order, duplicated or in an unexpected table",
            ));
        }
        self.pairs += 1;
        self.digest.add(pair.table, &pair.key, &pair.value);
        if pair.table == Table::Meta && pair.key == META_KEY {
            self.meta = Some(decode(pair)?);
        } else if pair.table == Table::Meta && pair.key == SEGMENTS_KEY {
            let meta: SegmentsMeta = decode(pair)?;
            let tables = meta.heads.into_iter().chain(meta.pruned);
            self.table_files = tables.map(|table| table.file).collect();
        } else if pair.table == Table::AuditSegment {
            self.segment_files
                .extend(decode::<SegmentRecord>(pair)?.stored_file());
        } else if pair.table == Table::AuditRoots && pair.key[..] == header.position.index.to_be_bytes() {
            self.roots = Some(decode(pair)?);
        }
        self.keyring
            .observe(NameKey::KEYRING, pair)
            .map_err(decode_error)?;
        self.last = Some(pair.clone());
        Ok(())
    }

    /// Checks that the pairs are a complete state, and returns a validator for the files that they name.
    fn finish(&self, header: &Header) -> Result<FileValidator, BackupError> {
        let is_described = self.meta.is_some_and(|meta| {
            meta.applied == Some(header.position)
                && meta.time_ms == header.time_ms
                && meta.rules_version == header.rules_version
        });
        if !is_described {
            return Err(corruption_error("its state does not match its header"));
        }
        if self.digest.to_bytes() != header.digest {
            return Err(corruption_error(
                "its data does not match the state digest in its header",
            ));
        }
        let files = self.segment_files.iter().chain(&self.table_files);
        FileValidator::new(files.copied().collect()).map_err(corruption_error)
    }
}

fn decode<T: DeserializeOwned>(pair: &Pair) -> Result<T, BackupError> {
    codec::decode(&pair.value).map_err(decode_error)
}

fn decode_error(error: codec::CodecError) -> BackupError {
    corruption_error(format!("its state cannot be read: {error}"))
}

/// Reads parts.
struct PartReader<R> {
    source: R,
    /// Number and hash of the bytes read so far.
    bytes: u64,
    read: Sha256,
}

impl<R: Read> PartReader<R> {
    fn begin(source: R) -> Result<(Self, Header), BackupError> {
        let mut parts = Self {
            source,
            bytes: 0,
            read: Sha256::new(),
        };
        match parts.take(TITLE.len()) {
            Ok(title) if title == TITLE => {}
            Err(BackupError::Io(error)) => return Err(error.into()),
            _ => {
                return Err(corruption_error(
                    "it is not a Conclave backup, or it has an unsupported format version",
                ));
            }
        }
        match parts.next()? {
            Part::Header(header) if header.cluster_name.len() <= NAME_BYTES_MAX => Ok((parts, header)),
            _ => Err(corruption_error("it does not start with a valid header")),
        }
    }

    fn next(&mut self) -> Result<Part, BackupError> {
        let offset = self.bytes;
        let length: [u8; 4] = decode_part(&self.take(LENGTH_BYTES)?, offset)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > RECORD_LIMIT_BYTES {
            return Err(corruption_error(format!(
                "the part at byte {offset} exceeds the size limit"
            )));
        }
        decode_part(&self.take(length)?, offset)
    }

    /// Reads exactly `length` bytes, allocating only as they arrive.
    fn take(&mut self, length: usize) -> Result<Vec<u8>, BackupError> {
        let mut bytes = Vec::new();
        self.source.by_ref().take(length as u64).read_to_end(&mut bytes)?;
        self.bytes += bytes.len() as u64;
        self.read.update(&bytes);
        if bytes.len() < length {
            return Err(corruption_error(format!(
                "it was cut off after {} bytes and is incomplete",
                self.bytes
            )));
        }
        Ok(bytes)
    }

    fn expect_end(&mut self) -> Result<(), BackupError> {
        match self.source.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(corruption_error(format!(
                "it has unexpected data after its end, at byte {}",
                self.bytes
            ))),
        }
    }
}

fn decode_part<T: DeserializeOwned>(bytes: &[u8], offset: u64) -> Result<T, BackupError> {
    record::decode_checksummed(bytes, "the backup", &format!("the part at byte {offset}"))
        .map_err(|error| corruption_error(error.to_string()))
}

fn corruption_error(reason: impl Into<String>) -> BackupError {
    BackupError::Unsound(reason.into())
}
