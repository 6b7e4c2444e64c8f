//! Bundles as files: written and verified line by line, so that nobody holds a whole one.

use super::{
    checkpoint::Checkpoint,
    growing_tree::GrowingTree,
    verify::{Report, Verifier, VerifyError},
};
use conclave_cluster::audit::{HASH_BYTES, leaf_hash};
use conclave_proto::bundle::{Beginning, End, ProvenRecord};
use serde::Serialize;
use std::{
    fs::File,
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    mem,
    path::{Path, PathBuf},
};

/// A record has a few names beside its proof.
const LINE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// A bundle that is being written.
pub struct BundleWriter<W: Write> {
    file: BufWriter<W>,
    records: u64,
}

impl<W: Write> BundleWriter<W> {
    /// Begins one.
    pub fn begin(file: W, beginning: &Beginning) -> io::Result<Self> {
        let mut file = BufWriter::new(file);
        write_line(&mut file, beginning)?;
        Ok(Self { file, records: 0 })
    }

    /// Writes the next record.
    pub fn add(&mut self, record: &ProvenRecord) -> io::Result<()> {
        self.records += 1;
        write_line(&mut self.file, record)
    }

    /// Ends it. Answers the file, which is not synced, and how many records it has.
    pub fn finish(mut self) -> io::Result<(W, u64)> {
        let records = self.records;
        write_line(&mut self.file, &End { records })?;
        Ok((self.file.into_inner()?, records))
    }
}

/// Verifies the bundles in a file, one after the other. `previous` is a checkpoint that their log must continue; what the
/// cluster says to have pruned is a fault unless that is allowed.
pub fn verify_bundles(
    path: &Path,
    keys: &[String],
    previous: Option<&Checkpoint>,
    allow_pruned: bool,
) -> Result<Vec<Report>, VerifyError> {
    let mut lines = BufReader::new(File::open(path)?);
    let first = next_line(&mut lines)?.unwrap_or_default();
    let mut verifier = Verifier::begin(&first, keys, previous)?;
    let (mut number, mut reports) = (1, Vec::new());
    while let Some(line) = next_line(&mut lines)? {
        number += 1;
        if verifier.has_ended() && serde_json::from_str::<Beginning>(&line).is_ok() {
            let next = Verifier::begin(&line, keys, previous)?;
            reports.push(mem::replace(&mut verifier, next).finish(allow_pruned));
        } else {
            verifier.read(number, &line);
        }
    }
    reports.push(verifier.finish(allow_pruned));
    Ok(reports)
}

/// As [`verify_bundles`], of a file with one.
pub fn verify_bundle(
    path: &Path,
    keys: &[String],
    previous: Option<&Checkpoint>,
) -> Result<Report, VerifyError> {
    let mut reports = verify_bundles(path, keys, previous, false)?;
    match (reports.pop(), reports.len()) {
        (Some(report), 0) => Ok(report),
        _ => Err(VerifyError::NoBundle("there are several".to_owned())),
    }
}

/// The root that the log had when it was of this size, by the records of bundles that follow one another. `None` if one
/// of its first records is in none of them. Whether they were recorded so is for [`verify_bundles`] to say.
pub fn root_by_records(bundles: &[PathBuf], size: u64) -> Result<Option<[u8; HASH_BYTES]>, VerifyError> {
    let mut tree = GrowingTree::default();
    for bundle in bundles {
        let mut lines = BufReader::new(File::open(bundle)?);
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

/// The next line, without its end, and without the mark that editors put before a file's first.
fn next_line(lines: &mut impl BufRead) -> Result<Option<String>, VerifyError> {
    let mut line = String::new();
    let read = lines.take(LINE_BYTES_MAX).read_line(&mut line)?;
    if read as u64 == LINE_BYTES_MAX {
        return Err(VerifyError::NoBundle("a line is too long".to_owned()));
    }
    Ok((read > 0).then(|| line.trim_start_matches('\u{feff}').trim_end().to_owned()))
}
