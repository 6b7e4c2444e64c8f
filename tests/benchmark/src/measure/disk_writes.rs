//! Measures the bytes written to the host's disks. The kernel's per-process counter is not used, because it
//! counts a whole folio for each dirty page, which is ten times too much for a log that is synced often.

use crate::BenchmarkError;
use std::{fs, path::Path};

/// The kernel counts in sectors of this size, whatever the disk uses.
const SECTOR_BYTES: u64 = 512;

/// Returns the bytes that all processes have written since boot, or `None` if no disk is visible, as in some
/// containers.
///
/// # Errors
/// Fails if the kernel's statistics cannot be read.
pub(super) fn host_bytes_written() -> Result<Option<u64>, BenchmarkError> {
    let Ok(blocks) = fs::read_dir("/sys/block") else {
        return Ok(None);
    };
    let mut sent = None;
    for block in blocks {
        let block = block?.path();
        // Virtual devices, which are backed by other disks or by memory, have no `device` link.
        if block.join("device").exists() {
            *sent.get_or_insert(0) += device_bytes_written(&block.join("stat"))?;
        }
    }
    Ok(sent)
}

fn device_bytes_written(stat: &Path) -> Result<u64, BenchmarkError> {
    let text = fs::read_to_string(stat)?;
    // Sectors written are the seventh field; see Documentation/block/stat.rst in Linux.
    let sectors = text
        .split_whitespace()
        .nth(6)
        .and_then(|field| field.parse::<u64>().ok());
    let sectors = sectors.ok_or_else(|| format!("{} has no sectors written", stat.display()))?;
    Ok(sectors * SECTOR_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sectors_written_are_the_seventh_field() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        fs::write(file.path(), "  1 2 3 4 5 6 70 8 9\n").expect("it is written");
        assert_eq!(
            device_bytes_written(file.path()).expect("it is read"),
            70 * SECTOR_BYTES
        );
        fs::write(file.path(), "1 2 3").expect("it is written");
        assert!(device_bytes_written(file.path()).is_err());
    }
}
