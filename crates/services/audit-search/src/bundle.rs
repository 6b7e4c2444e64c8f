//! Verifies one bundle of the archive, and reads it in chunks.
//!
//! The archive is outside the cluster's protection, so no entry is used before its whole bundle has been verified against a
//! checkpoint that the log's key signed. That pass also notes where the chunks start.

use conclave_audit::{Checkpoint, Fault, Verifier};
use conclave_cluster::{
    audit::parse_preimage,
    model::{AuditKey, AuditRecord},
};
use conclave_object_storage::{Storage, StoredFile};
use conclave_proto::bundle::{BundleHeader, ProvenRecord};
use std::{
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom},
    ops::Range,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::SystemTime,
};

/// A bundle file, as its first two lines describe it.
pub(crate) struct Bundle {
    pub(crate) path: PathBuf,
    file: Storage,
    /// The name of the log that it belongs to.
    pub(crate) log: String,
    pub(crate) leaves: Range<u64>,
    pub(crate) first: EntryMark,
    verified_index: Mutex<Option<Arc<BundleIndex>>>,
}

/// The key and time of an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct EntryMark {
    pub(crate) key: AuditKey,
    pub(crate) time_ms: u64,
}

/// The result of verifying a bundle.
pub(crate) struct BundleIndex {
    /// The size and modification time of the verified file.
    stamp: (u64, SystemTime),
    pub(crate) chunks: Vec<Chunk>,
    /// The time of the last entry.
    pub(crate) last_ms: u64,
}

/// Consecutive entries of a bundle.
pub(crate) struct Chunk {
    offset_bytes: u64,
    pub(crate) leaves: Range<u64>,
    pub(crate) first: EntryMark,
    pub(crate) last: EntryMark,
}

/// An entry from a bundle.
pub(crate) struct ArchivedEntry {
    pub(crate) key: AuditKey,
    pub(crate) record: AuditRecord,
    pub(crate) line: ProvenRecord,
}

/// The maximum number of undecryptable and forged entries in a usable bundle.
const TOLERATED_FAULTS_MAX: usize = 900;
const CHUNK_ENTRIES: u64 = 1000;
const LINE_BYTES_MAX: u64 = 4 * 1024 * 1024;

impl Bundle {
    /// Reads the start of a bundle, without verifying it.
    pub(crate) fn peek(storage: &Storage) -> io::Result<Self> {
        let mut file = BufReader::new(storage.open()?);
        let header: BundleHeader = serde_json::from_str(&read_line(&mut file)?)?;
        let checkpoint = Checkpoint::read_unverified(&header.checkpoint).map_err(io::Error::other)?;
        Ok(Self {
            path: storage.address().to_path(),
            file: storage.clone(),
            log: checkpoint.origin,
            leaves: header
                .leaves
                .ok_or_else(|| io::Error::other("it is an export, not an archive bundle"))?,
            first: mark(&serde_json::from_str(&read_line(&mut file)?)?)?,
            verified_index: Mutex::default(),
        })
    }

    /// Opens the file, and verifies it unless it is unchanged since the last time.
    pub(crate) fn open(&self, keys: &[String]) -> io::Result<(BufReader<StoredFile>, Arc<BundleIndex>)> {
        let file = self.file.open()?;
        let stamp = file.stamp()?;
        let mut file = BufReader::with_capacity(1 << 16, file);
        // Concurrent scans wait for one verification.
        let mut verified_index = self.verified_index.lock().unwrap_or_else(PoisonError::into_inner);
        let index = match verified_index.take().filter(|index| index.stamp == stamp) {
            Some(index) => index,
            None => Arc::new(self.verify(&mut file, stamp, keys)?),
        };
        *verified_index = Some(index.clone());
        Ok((file, index))
    }

    fn verify(
        &self,
        file: &mut BufReader<StoredFile>,
        stamp: (u64, SystemTime),
        keys: &[String],
    ) -> io::Result<BundleIndex> {
        let header = read_line(file)?;
        let mut verifier = Verifier::begin(header.trim_end(), keys, None).map_err(io::Error::other)?;
        let (mut chunks, mut offset_bytes) = (Vec::<Chunk>::new(), header.len() as u64);
        for leaf in self.leaves.clone() {
            let line = read_line(file)?;
            let proven: ProvenRecord = serde_json::from_str(&line)?;
            if proven.leaf != leaf {
                return Err(io::Error::other(format!("entry {leaf} is missing")));
            }
            verifier.add(&proven);
            let last = mark(&proven)?;
            match chunks
                .last_mut()
                .filter(|chunk| leaf - chunk.leaves.start < CHUNK_ENTRIES)
            {
                Some(chunk) => (chunk.leaves.end, chunk.last) = (leaf + 1, last),
                None => chunks.push(Chunk {
                    offset_bytes,
                    leaves: leaf..leaf + 1,
                    first: last,
                    last,
                }),
            }
            offset_bytes += line.len() as u64;
        }
        verifier.end();
        let report = verifier.finish(false);
        // Undecryptable and forged entries are archived as they were recorded. But the verifier stops listing faults at
        // some point, so very many of them could hide another.
        let is_tolerated = |fault: &&Fault| matches!(fault, Fault::Unopened { .. } | Fault::Forged { .. });
        let fault = report.faults.iter().find(|fault| !is_tolerated(fault));
        if let Some(fault) = fault.or(report.faults.get(TOLERATED_FAULTS_MAX)) {
            return Err(io::Error::other(fault.to_string()));
        }
        match (chunks.first(), chunks.last()) {
            (Some(first), Some(last))
                if first.first == self.first
                    && report.leaves.as_ref() == Some(&self.leaves)
                    && report.checkpoint.origin == self.log =>
            {
                let last_ms = last.last.time_ms;
                Ok(BundleIndex {
                    stamp,
                    chunks,
                    last_ms,
                })
            }
            _ => Err(io::Error::other("it was replaced while it was being read")),
        }
    }
}

impl Chunk {
    /// Reads the entries before the leaf `end`, oldest first.
    pub(crate) fn read(&self, file: &mut BufReader<StoredFile>, end: u64) -> io::Result<Vec<ArchivedEntry>> {
        file.seek(SeekFrom::Start(self.offset_bytes))?;
        let read = |_| -> io::Result<ArchivedEntry> {
            let line: ProvenRecord = serde_json::from_str(&read_line(&mut *file)?)?;
            let (key, mut record) = parse(&line)?;
            record.action = conclave_audit::proven_action(record.action, &line);
            Ok(ArchivedEntry { key, record, line })
        };
        (self.leaves.start..self.leaves.end.min(end)).map(read).collect()
    }
}

fn parse(proven: &ProvenRecord) -> io::Result<(AuditKey, AuditRecord)> {
    parse_preimage(&proven.preimage)
        .ok_or_else(|| io::Error::other(format!("entry {} is malformed", proven.leaf)))
}

fn mark(proven: &ProvenRecord) -> io::Result<EntryMark> {
    let (key, record) = parse(proven)?;
    let time_ms = record.time_ms;
    Ok(EntryMark { key, time_ms })
}

/// Reads a line with its line ending. A line that is too long is cut, and then fails to parse.
fn read_line(file: &mut BufReader<StoredFile>) -> io::Result<String> {
    let mut line = String::new();
    file.take(LINE_BYTES_MAX).read_line(&mut line)?;
    Ok(line)
}
