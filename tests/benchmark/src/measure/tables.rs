//! Reads from RocksDB's info logs how many bytes of SST files it wrote per column family. The rest of a
//! node's writes is its Raft log.

use std::{collections::BTreeMap, fs, io, path::Path};

/// The bytes of all SST files ever written, including deleted ones, by `state: COLUMN FAMILY`.
pub(crate) type TablesWritten = BTreeMap<String, u64>;

/// Sums the SST files written in a data directory, as far back as the info logs reach.
///
/// # Errors
/// Fails if the directory cannot be read.
pub(crate) fn tables_written(data_dir: &Path) -> io::Result<TablesWritten> {
    let mut written = TablesWritten::new();
    add(&data_dir.join("state"), &mut written)?;
    Ok(written)
}

fn add(folder: &Path, written: &mut TablesWritten) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            add(&entry.path(), written)?;
        } else if entry.file_name().to_string_lossy().starts_with("LOG") {
            for (family, bytes) in fs::read_to_string(entry.path())?.lines().filter_map(table) {
                *written.entry(format!("state: `{family}`")).or_default() += bytes;
            }
        }
    }
    Ok(())
}

/// Returns the column family and size, if this log line reports a new SST file.
fn table(line: &str) -> Option<(&str, u64)> {
    let event = line.split_once("EVENT_LOG_v1 ")?.1;
    let field = |name: &str| {
        let value = event.split_once(name)?.1.trim_start_matches([':', ' ']);
        Some(value.split([',', '}']).next()?.trim_matches('"'))
    };
    if field("\"event\"")? != "table_file_creation" {
        return None;
    }
    Some((field("\"cf_name\"")?, field("\"file_size\"")?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rocksdb::{DB, DBCompressionType, Options};

    #[test]
    fn sst_files_are_found_in_the_info_log() {
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path().join("state/generation-1");
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_compression_type(DBCompressionType::None);
        fs::create_dir_all(&state).unwrap();
        let database = DB::open(&options, &state).unwrap();
        database.put([1], [7; 10_000]).unwrap();
        database.flush().unwrap();
        let written = tables_written(folder.path()).unwrap();
        let names: Vec<&str> = written.keys().map(String::as_str).collect();
        assert_eq!(names, ["state: `default`"]);
        assert!(
            (1_000..20_000).contains(&written["state: `default`"]),
            "{written:?}"
        );
    }
}
