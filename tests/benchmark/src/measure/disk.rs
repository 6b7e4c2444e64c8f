//! Measures a data directory's disk usage, in total, by column family and of the audit files.

use crate::BenchmarkError;
use conclave_audit_files::is_audit_file_name;
use rocksdb::{DB, Options};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// The disk usage of a directory.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct DiskUsage {
    /// The allocated bytes. Hard links count once.
    pub bytes: u64,
    pub files: u64,
}

/// Measures a directory recursively.
///
/// # Errors
/// Fails if it cannot be read.
pub(crate) fn measure_usage(folder: &Path) -> io::Result<DiskUsage> {
    let mut usage = DiskUsage::default();
    add(folder, &mut usage, &mut BTreeSet::new())?;
    Ok(usage)
}

fn add(folder: &Path, usage: &mut DiskUsage, seen: &mut BTreeSet<u64>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        // A running node can delete a file during the scan.
        let Ok(metadata) = entry.metadata() else { continue };
        if metadata.is_dir() {
            add(&entry.path(), usage, seen)?;
        } else if seen.insert(metadata.ino()) {
            usage.bytes += metadata.blocks() * 512;
            usage.files += 1;
        }
    }
    Ok(())
}

/// Returns the size of each column family in a stopped node's state.
///
/// # Errors
/// Fails if the database cannot be opened.
pub(crate) fn state_tables(data_dir: &Path) -> Result<BTreeMap<String, u64>, BenchmarkError> {
    let generation = current_generation(data_dir)?;
    let options = Options::default();
    let names = DB::list_cf(&options, &generation)?;
    let opened = DB::open_cf_for_read_only(&options, &generation, &names, false)?;
    let mut sizes: BTreeMap<String, u64> = names.into_iter().map(|name| (name, 0)).collect();
    for file in opened.live_files()? {
        *sizes.entry(file.column_family_name).or_default() += file.size as u64;
    }
    Ok(sizes)
}

/// Returns the size of a stopped node's audit files, which hold the entries that have left the column families.
///
/// # Errors
/// Fails if the state's directory cannot be read.
pub(crate) fn audit_file_bytes(data_dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(current_generation(data_dir)?)? {
        let entry = entry?;
        if entry.file_name().to_str().is_some_and(is_audit_file_name) {
            bytes += entry.metadata()?.len();
        }
    }
    Ok(bytes)
}

fn current_generation(data_dir: &Path) -> io::Result<PathBuf> {
    let state = data_dir.join("state");
    Ok(state.join(fs::read_to_string(state.join("current"))?.trim()))
}

/// Converts bytes to MiB.
pub(crate) fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_audit_files_count_as_such() {
        let data_dir = tempfile::tempdir().unwrap();
        let generation = data_dir.path().join("state/generation-2");
        fs::create_dir_all(&generation).unwrap();
        fs::write(data_dir.path().join("state/current"), "generation-2\n").unwrap();
        for (name, bytes) in [
            ("audit-00000000000000008192.segment", 300),
            ("audit-00000000000000008192.heads", 20),
            ("000012.sst", 1),
        ] {
            fs::write(generation.join(name), vec![0; bytes]).unwrap();
        }
        assert_eq!(audit_file_bytes(data_dir.path()).unwrap(), 320);
    }
}
