//! Simulates silent disk corruption by flipping one bit in a file of a stopped node.

use crate::{HarnessError, schedule::DiskRegion};
use conclave_fault_layer::files_below;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

/// The location of a flipped bit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FlippedByte {
    /// Relative to the data directory.
    pub file: PathBuf,
    pub at: u64,
    pub of: u64,
}

/// The size limit of a marker file.
const MARKER_MAX_BYTES: u64 = 4_096;

/// Flips one bit in a file of the region, chosen by the seed `draw`. Returns `None` if there is no such file
/// yet.
///
/// # Errors
/// Fails if a file cannot be read or written.
pub(super) fn flip_a_byte(
    data_dir: &Path,
    region: DiskRegion,
    draw: u64,
) -> Result<Option<FlippedByte>, HarnessError> {
    let mut random = StdRng::seed_from_u64(draw);
    let files =
        files_below(data_dir).map_err(|error| HarnessError::with_context(data_dir.display(), error))?;
    let started = files.iter().filter_map(|file| number_of(file, "started")).max();
    // Choose the kind of file first, because the most numerous kind would otherwise almost always win.
    let mut kinds: BTreeMap<&str, Vec<(&Path, u64)>> = BTreeMap::new();
    for path in &files {
        let length = path
            .metadata()
            .map_err(|error| HarnessError::with_context(path.display(), error))?
            .len();
        let file = path.strip_prefix(data_dir).unwrap_or(path);
        if length > 0
            && !is_spare(file, started)
            && let Some(kind) = kind(file, length, region)
        {
            kinds.entry(kind).or_default().push((file, length));
        }
    }
    let kinds: Vec<_> = kinds.into_values().collect();
    let Some(&(file, of)) = kinds
        .choose(&mut random)
        .and_then(|kind| kind.choose(&mut random))
    else {
        return Ok(None);
    };
    let path = data_dir.join(file);
    // Skip trailing zeros, because a segment can be preallocated.
    let bytes = fs::read(&path).map_err(|error| HarnessError::with_context(path.display(), error))?;
    let written = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(bytes.len(), |last| last + 1);
    let at = random.random_range(0..written as u64);
    let mut byte = [0];
    let flipped = OpenOptions::new()
        .read(true)
        .write(true)
        .open(&path)
        .and_then(|file| {
            file.read_exact_at(&mut byte, at)?;
            byte[0] ^= 1 << random.random_range(0..8);
            file.write_all_at(&byte, at)
        });
    flipped.map_err(|error| HarnessError::with_context(path.display(), error))?;
    Ok(Some(FlippedByte {
        file: file.to_owned(),
        at,
        of,
    }))
}

/// Whether a file is probably a log segment that waits to be reused. A busy node has many of them, and flipping
/// a bit there would test little. `started` is the number of the newest segment in use.
fn is_spare(file: &Path, started: Option<u32>) -> bool {
    let numbers = number_of(file, "segment").zip(started);
    numbers.is_some_and(|(number, started)| number + 1 < started || number > started)
}

/// The number of a log file with this extension.
fn number_of(file: &Path, extension: &str) -> Option<u32> {
    let name = file.file_name()?.to_str()?;
    name.strip_suffix(extension)?.strip_suffix('.')?.parse().ok()
}

/// Returns the kind of a file, if it belongs to the region.
fn kind(file: &Path, length: u64, region: DiskRegion) -> Option<&'static str> {
    let name = file.file_name()?.to_str()?;
    let first = file.components().next()?.as_os_str().to_str()?;
    // Skip RocksDB's info log and lock file.
    if name == "LOCK" || name.starts_with("LOG") {
        return None;
    }
    let (folder, endings): (_, &[&'static str]) = match region {
        DiskRegion::Log => ("log", &[".segment"]),
        DiskRegion::State if name.starts_with("MANIFEST") => return (first == "state").then_some("manifest"),
        DiskRegion::State => ("state", &[".sst"]),
        DiskRegion::Audit => ("state", &[".segment", ".heads", ".pruned"]),
        DiskRegion::Marks => {
            let is_mark = length < MARKER_MAX_BYTES && !name.contains('.') && !name.starts_with("MANIFEST");
            return (is_mark && !first.starts_with("reverted")).then_some("mark");
        }
    };
    let ending = endings.iter().find(|ending| name.ends_with(**ending))?;
    (first == folder).then_some(*ending)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_bit_is_flipped_in_a_file_of_the_region() {
        let folder = tempfile::tempdir().expect("a folder");
        let files = [
            ("log/0000000004.segment", DiskRegion::Log),
            ("log/CURRENT", DiskRegion::Marks),
            ("state/current", DiskRegion::Marks),
            ("state/generation-1/000009.sst", DiskRegion::State),
            ("state/generation-1/MANIFEST-000005", DiskRegion::State),
            ("state/generation-1/audit-9.segment", DiskRegion::Audit),
            ("state/generation-1/audit-9.heads", DiskRegion::Audit),
        ];
        let never = [
            "log/0000000002.segment",
            "log/0000000004.started",
            "log/0000000005.segment",
            "log/LOG",
            "log/LOCK",
            "runtime.json",
            "state/generation-1/audit-12.segment.tmp",
            "reverted-2/state/000001.sst",
        ];
        let content = vec![7; 100];
        for name in files.iter().map(|(name, _)| *name).chain(never) {
            let path = folder.path().join(name);
            fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            fs::write(&path, &content).expect("a file");
        }
        for region in [
            DiskRegion::Log,
            DiskRegion::State,
            DiskRegion::Audit,
            DiskRegion::Marks,
        ] {
            for draw in 0..20 {
                let flipped = flip_a_byte(folder.path(), region, draw).expect("it is flipped");
                let flipped = flipped.expect("a file");
                let name = flipped.file.to_str().expect("a name");
                assert!(files.contains(&(name, region)), "{name} of {region:?}");
                let path = folder.path().join(name);
                let now = fs::read(&path).expect("the file");
                let turned: u32 = now.iter().map(|byte| (byte ^ 7).count_ones()).sum();
                assert_eq!(turned, 1);
                fs::write(&path, &content).expect("a file");
            }
        }
        let empty = tempfile::tempdir().expect("a folder");
        assert_eq!(
            flip_a_byte(empty.path(), DiskRegion::Log, 1).expect("nothing"),
            None
        );
    }
}
