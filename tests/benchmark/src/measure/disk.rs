//! Measures a data directory's disk usage, in total and by column family.

use crate::BenchmarkError;
use rocksdb::{DB, Options};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt,
    path::Path,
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
    let state = data_dir.join("state");
    let generation = state.join(fs::read_to_string(state.join("current"))?.trim());
    let options = Options::default();
    let names = DB::list_cf(&options, &generation)?;
    let opened = DB::open_cf_for_read_only(&options, &generation, &names, false)?;
    let mut sizes: BTreeMap<String, u64> = names.into_iter().map(|name| (name, 0)).collect();
    for file in opened.live_files()? {
        *sizes.entry(file.column_family_name).or_default() += file.size as u64;
    }
    Ok(sizes)
}

/// Converts bytes to MiB.
pub(crate) fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
