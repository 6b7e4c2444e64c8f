//! Writes and verifies audit bundle files. Both stream line by line, so a bundle is never held in memory.

use super::{
    checkpoint::Checkpoint,
    exported_selection::add_selection_faults,
    incremental_tree::IncrementalTree,
    verify::{Report, Verifier, VerifyError},
};
use conclave_cluster::audit::{HASH_BYTES, leaf_hash};
use conclave_object_storage::{Storage, StoredFile};
use conclave_proto::bundle::{BundleHeader, BundleTrailer, FORMAT, ProvenRecord};
use serde::Serialize;
use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    mem,
    path::{Path, PathBuf},
};

/// The longest accepted line. An entry has only a few names in addition to its proof.
const LINE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Writes a bundle as JSON lines.
pub struct BundleWriter<W: Write> {
    file: BufWriter<W>,
    records: u64,
}

impl<W: Write> BundleWriter<W> {
    /// Writes the header line.
    pub fn begin(file: W, header: &BundleHeader) -> io::Result<Self> {
        let mut file = BufWriter::new(file);
        write_line(&mut file, header)?;
        Ok(Self { file, records: 0 })
    }

    /// Writes the next entry.
    pub fn add(&mut self, record: &ProvenRecord) -> io::Result<()> {
        self.records += 1;
        write_line(&mut self.file, record)
    }

    /// Writes the trailer. Returns the file, which is not synced, and the number of entries.
    pub fn finish(mut self) -> io::Result<(W, u64)> {
        let records = self.records;
        write_line(&mut self.file, &BundleTrailer { records })?;
        Ok((self.file.into_inner()?, records))
    }
}

/// Verifies the consecutive bundles in a file. Their log must continue the checkpoint `previous`. Pruned
/// entries are a fault unless `allow_pruned` is set.
pub fn verify_bundles(
    path: &Path,
    keys: &[String],
    previous: Option<&Checkpoint>,
    allow_pruned: bool,
) -> Result<Vec<Report>, VerifyError> {
    verify_bundles_in(&mut File::open(path)?, keys, previous, allow_pruned)
}

/// Like [`verify_bundles`], for a file that is already open.
pub fn verify_bundles_in(
    file: &mut dyn Read,
    keys: &[String],
    previous: Option<&Checkpoint>,
    allow_pruned: bool,
) -> Result<Vec<Report>, VerifyError> {
    let mut lines = BufReader::new(file);
    let first = next_line(&mut lines)?.unwrap_or_default();
    let mut verifier = Verifier::begin(&first, keys, previous)?;
    let (mut number, mut reports) = (1, Vec::new());
    while let Some(line) = next_line(&mut lines)? {
        number += 1;
        if verifier.has_ended() && serde_json::from_str::<BundleHeader>(&line).is_ok() {
            let next = Verifier::begin(&line, keys, previous)?;
            reports.push(mem::replace(&mut verifier, next).finish(allow_pruned));
        } else {
            verifier.read(number, &line);
        }
    }
    reports.push(verifier.finish(allow_pruned));
    add_selection_faults(&mut reports, allow_pruned);
    Ok(reports)
}

/// Reads the entries of the bundles in a file, without verifying them.
pub struct BundleReader {
    lines: BufReader<StoredFile>,
    line_number: u64,
}

/// One line of a bundle.
pub enum BundleLine {
    /// The start of a bundle.
    Header(Box<BundleHeader>),
    /// An entry.
    Entry(ProvenRecord),
    /// The end of a bundle.
    Trailer,
}

impl BundleReader {
    /// Opens a file.
    pub fn open(path: &Path) -> io::Result<Self> {
        Ok(Self::new(File::open(path)?.into()))
    }

    /// Reads a file that is already open.
    pub fn new(file: StoredFile) -> Self {
        Self {
            lines: BufReader::new(file),
            line_number: 0,
        }
    }

    /// Parses the next line. Returns `None` at the end of the file.
    pub fn read(&mut self) -> Result<Option<BundleLine>, VerifyError> {
        let Some(line) = next_line(&mut self.lines)? else {
            return Ok(None);
        };
        self.line_number += 1;
        let bundle_line = serde_json::from_str(&line)
            .map(BundleLine::Entry)
            .or_else(|_| serde_json::from_str(&line).map(BundleLine::Header))
            .or_else(|_| serde_json::from_str(&line).map(|_: BundleTrailer| BundleLine::Trailer));
        match bundle_line {
            Ok(BundleLine::Header(header)) if header.conclave_audit_bundle != FORMAT => {
                Err(VerifyError::Format(header.conclave_audit_bundle))
            }
            Ok(line) => Ok(Some(line)),
            Err(_) => Err(VerifyError::NoBundle(format!(
                "line {} is not a header, an entry or a trailer",
                self.line_number
            ))),
        }
    }
}

/// Like [`verify_bundles_in`], for a file with exactly one bundle.
pub(crate) fn verify_bundle(
    file: &mut dyn Read,
    keys: &[String],
    previous: Option<&Checkpoint>,
) -> Result<Report, VerifyError> {
    let mut reports = verify_bundles_in(file, keys, previous, false)?;
    match (reports.pop(), reports.len()) {
        (Some(report), 0) => Ok(report),
        _ => Err(VerifyError::NoBundle(
            "the file contains several bundles, but one was expected".to_owned(),
        )),
    }
}

/// Computes the Merkle root of the log's first `size` entries from consecutive bundles. Returns `None` if one
/// of those entries is missing. This does not verify the entries; use [`verify_bundles`] for that.
pub fn root_from_bundles(bundles: &[PathBuf], size: u64) -> Result<Option<[u8; HASH_BYTES]>, VerifyError> {
    let bundles: Vec<Storage> = bundles.iter().cloned().map(Storage::directory).collect();
    root_from_stored_bundles(&bundles, size)
}

/// Like [`root_from_bundles`], for files that may be in a bucket.
pub fn root_from_stored_bundles(
    bundles: &[Storage],
    size: u64,
) -> Result<Option<[u8; HASH_BYTES]>, VerifyError> {
    let mut tree = IncrementalTree::default();
    for bundle in bundles {
        if tree.size() == size {
            break;
        }
        let mut lines = BufReader::new(bundle.open()?);
        while tree.size() < size {
            let Some(line) = next_line(&mut lines)? else { break };
            match serde_json::from_str(&line) {
                Ok(ProvenRecord { leaf, preimage, .. }) if leaf == tree.size() => {
                    tree.add(leaf_hash(&preimage))
                }
                _ => {}
            }
        }
    }
    Ok(tree.root().filter(|_| tree.size() == size))
}

fn write_line(file: &mut impl Write, line: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *file, line)?;
    file.write_all(b"\n")
}

/// Reads the next line, without its line ending or a byte order mark.
fn next_line(lines: &mut impl BufRead) -> Result<Option<String>, VerifyError> {
    let mut line = String::new();
    let read = lines.take(LINE_BYTES_MAX).read_line(&mut line)?;
    if read as u64 == LINE_BYTES_MAX {
        return Err(VerifyError::NoBundle("a line is too long".to_owned()));
    }
    Ok((read > 0).then(|| line.trim_start_matches('\u{feff}').trim_end().to_owned()))
}
