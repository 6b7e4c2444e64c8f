//! Names the files of scheduled backups, and finds the backups at an address.
//!
//! ```text
//! ADDRESS/prod-41e4d6940e6f8e4755ee7dff427f806b/20261226T193410Z-62-node-1.backup
//!         cluster name and ID                   time, Raft index, node
//! ```

use conclave_cluster::backup::{self, Header};
use conclave_object_storage::Storage;
use conclave_types::time::saturating_timestamp;
use jiff::{civil::DateTime, tz::Offset};
use std::io::{self, Read};

/// A file that claims to be a backup. Nothing about it is verified.
#[derive(Clone, Debug)]
pub struct FoundBackup {
    pub file: Storage,
    pub cluster_name: String,
    pub cluster_id: String,
    /// The index and time of the last Raft entry in it.
    pub entry: u64,
    pub time_ms: u64,
    pub bytes: u64,
}

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const EXTENSION: &str = ".backup";
const CLUSTER_ID_DIGITS: usize = 32;
/// More than a backup's header takes.
const HEADER_BYTES_MAX: u64 = 4096;

impl FoundBackup {
    /// Whether the file's name tells the truth. Otherwise an old backup could be passed off as the latest.
    pub fn matches(&self, header: &Header) -> bool {
        self.entry == header.position.index
            && self.cluster_name == header.cluster_name
            && self.cluster_id == header.cluster_id.to_string()
    }
}

/// Finds the backups in `storage` and in its clusters' subdirectories, ordered by cluster and Raft index. Files that end in
/// `.backup` but have another form of name are opened; any other file is ignored.
pub fn find_backups(storage: &Storage) -> io::Result<Vec<FoundBackup>> {
    let mut found = Vec::new();
    for name in add_files(storage, &mut found)? {
        if parse_directory_name(&name).is_some() {
            add_files(&storage.child(&name), &mut found)?;
        }
    }
    found.sort_by(|a, b| {
        (&a.cluster_name, &a.cluster_id, a.entry).cmp(&(&b.cluster_name, &b.cluster_id, b.entry))
    });
    Ok(found)
}

/// Adds the backups that are directly in `directory`, and returns its subdirectories.
fn add_files(directory: &Storage, found: &mut Vec<FoundBackup>) -> io::Result<Vec<String>> {
    let path = directory.address().to_path();
    let cluster = path
        .file_name()
        .and_then(|name| parse_directory_name(name.to_str()?));
    let listing = directory.list()?;
    for entry in listing
        .files
        .iter()
        .filter(|entry| entry.name.ends_with(EXTENSION))
    {
        let file = directory.child(&entry.name);
        let (cluster_name, cluster_id, index, time_ms) = match cluster.zip(parse_file_name(&entry.name)) {
            Some(((name, id), (index, time_ms))) => (name.to_owned(), id.to_owned(), index, time_ms),
            None => {
                let mut start = Vec::new();
                file.open()?.take(HEADER_BYTES_MAX).read_to_end(&mut start)?;
                let Some(header) = backup::parse_header(&start) else {
                    continue;
                };
                let id = header.cluster_id.to_string();
                (header.cluster_name, id, header.position.index, header.time_ms)
            }
        };
        found.push(FoundBackup {
            file,
            cluster_name,
            cluster_id,
            entry: index,
            time_ms,
            bytes: entry.bytes,
        });
    }
    Ok(listing.directories)
}

pub(crate) fn directory_name(cluster_name: &str, cluster_id: &str) -> String {
    format!("{cluster_name}-{cluster_id}")
}

/// The node is part of the name, because the backups of two nodes can end at the same Raft entry.
pub(crate) fn file_name(entry: u64, time_ms: u64, node: &str) -> String {
    let time = saturating_timestamp(time_ms).strftime(TIME_FORMAT);
    format!("{time}-{entry}-{node}{EXTENSION}")
}

/// Returns the Raft index and the time, in whole seconds as milliseconds.
pub(crate) fn parse_file_name(name: &str) -> Option<(u64, u64)> {
    let (time, rest) = name.strip_suffix(EXTENSION)?.split_once('-')?;
    let (entry, _node) = rest.split_once('-')?;
    let time = Offset::UTC
        .to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?)
        .ok()?;
    Some((entry.parse().ok()?, time.as_millisecond().try_into().ok()?))
}

/// Returns the cluster's name and ID.
fn parse_directory_name(name: &str) -> Option<(&str, &str)> {
    let is_id = |id: &str| id.len() == CLUSTER_ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.rsplit_once('-').filter(|(_, id)| is_id(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Existing buckets have files with these names.
    #[test]
    fn file_names_are_fixed() {
        let name = file_name(62, 1_798_313_650_999, "node-1");
        assert_eq!(name, "20261226T193410Z-62-node-1.backup");
        assert_eq!(parse_file_name(&name), Some((62, 1_798_313_650_000)));
        for other in [
            "prod.backup",
            "2026-62-a.backup",
            "20261226T193410Z-x-a.backup",
            "20261226T193410Z-62-a",
        ] {
            assert_eq!(parse_file_name(other), None, "{other}");
        }
    }

    #[test]
    fn backups_are_found_in_the_order_of_their_index() {
        let directory = tempfile::tempdir().unwrap();
        let id = "a".repeat(CLUSTER_ID_DIGITS);
        let of_cluster = directory.path().join(directory_name("eu-prod", &id));
        fs::create_dir(&of_cluster).unwrap();
        // The clock went back between the two.
        for name in [
            file_name(9, 5_000, "a"),
            file_name(10, 1_000, "b"),
            "notes.backup".to_owned(),
        ] {
            fs::write(of_cluster.join(name), "text").unwrap();
        }
        for path in [directory.path(), &of_cluster] {
            let found = find_backups(&Storage::directory(path.to_owned())).unwrap();
            let found: Vec<_> = found
                .iter()
                .map(|backup| (&*backup.cluster_name, backup.entry))
                .collect();
            assert_eq!(found, [("eu-prod", 9), ("eu-prod", 10)]);
        }
    }
}
