//! Names the files of scheduled backups, and finds the backups at an address.
//!
//! ```text
//! ADDRESS/prod-41e4d6940e6f8e4755ee7dff427f806b/20261226T193410Z-62-id.5c0e91b7a3d4-node-1.backup
//!         cluster name and ID                   time, Raft index, file ID, node
//! ```

use crate::{SkippedBackup, history::FileId};
use conclave_cluster::backup::{self, Header};
use conclave_object_storage::{Listing, Storage};
use conclave_types::time::saturating_timestamp;
use jiff::{civil::DateTime, tz::Offset};
use std::io::{self, Read};

/// What is stored at an address.
#[derive(Default, Debug)]
pub struct Catalog {
    /// Ordered by cluster and Raft index.
    pub backups: Vec<FoundBackup>,
    /// The objects that could have been backups, but cannot be read or are none.
    pub skipped: Vec<SkippedBackup>,
}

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

/// What the name of a scheduled backup says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ScheduledName {
    pub(crate) entry: u64,
    /// Rounded down to whole seconds.
    pub(crate) time_ms: u64,
    pub(crate) id: Option<FileId>,
}

/// A parsed name, and the name itself.
pub(crate) type ScheduledFile = (ScheduledName, String);

/// No node's name has a dot.
const ID_START: &str = "id.";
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

impl Catalog {
    /// Finds the backups in `storage` and in its clusters' subdirectories. Files that end in `.backup` but have another form
    /// of name are opened; any other file is ignored.
    pub fn read(storage: &Storage) -> io::Result<Self> {
        let mut catalog = Self::default();
        for name in catalog.add_files(storage)? {
            if parse_directory_name(&name).is_some() {
                let add_result = catalog.add_files(&storage.child(&name));
                add_result.map_err(|error| named_error(&name, &error))?;
            }
        }
        catalog.backups.sort_by(|a, b| {
            (&a.cluster_name, &a.cluster_id, a.entry).cmp(&(&b.cluster_name, &b.cluster_id, b.entry))
        });
        Ok(catalog)
    }

    /// Adds the backups that are directly in `directory`, and returns its subdirectories.
    fn add_files(&mut self, directory: &Storage) -> io::Result<Vec<String>> {
        let path = directory.address().to_path();
        let cluster = path
            .file_name()
            .and_then(|name| parse_directory_name(name.to_str()?));
        let listing = directory.list()?;
        for reason in listing.skipped {
            self.skip(directory, reason);
        }
        for entry in listing.files.iter().filter(|entry| is_packed_backup(&entry.name)) {
            let reason = "it is compressed or encrypted again; unpack it to use it";
            self.skip(&directory.child(&entry.name), reason.to_owned());
        }
        for entry in listing
            .files
            .iter()
            .filter(|entry| entry.name.ends_with(EXTENSION))
        {
            let file = directory.child(&entry.name);
            let (cluster_name, cluster_id, index, time_ms) = match cluster.zip(parse_file_name(&entry.name)) {
                Some(((name, id), file_name)) => {
                    (name.to_owned(), id.to_owned(), file_name.entry, file_name.time_ms)
                }
                None => {
                    let header = self.header_of_unscheduled(&file);
                    let Some(header) = header.map_err(|error| named_error(&entry.name, &error))? else {
                        continue;
                    };
                    let id = header.cluster_id.to_string();
                    (header.cluster_name, id, header.position.index, header.time_ms)
                }
            };
            self.backups.push(FoundBackup {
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

    /// `None` if the file is skipped. A network problem is an error, because it must not select an older backup.
    fn header_of_unscheduled(&mut self, file: &Storage) -> io::Result<Option<Header>> {
        match read_header(file) {
            Ok(Some(header)) => return Ok(Some(header)),
            Ok(None) => self.skip(file, "it does not start like a backup".to_owned()),
            Err(error) if is_permanent(&error) => self.skip(file, error.to_string()),
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    fn skip(&mut self, storage: &Storage, reason: String) {
        let location = storage.address().to_string();
        self.skipped.push(SkippedBackup { location, reason });
    }
}

/// The backups of [`Catalog::read`].
pub fn find_backups(storage: &Storage) -> io::Result<Vec<FoundBackup>> {
    Ok(Catalog::read(storage)?.backups)
}

/// `None` if the file does not start like a backup.
pub(crate) fn read_header(file: &Storage) -> io::Result<Option<Header>> {
    let mut start = Vec::new();
    file.open()?.take(HEADER_BYTES_MAX).read_to_end(&mut start)?;
    Ok(backup::parse_header(&start))
}

/// Whether reading the file again would fail too. S3 denies access to an object in Glacier.
pub(crate) fn is_permanent(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, PermissionDenied};
    matches!(
        error.kind(),
        InvalidData | InvalidInput | NotFound | PermissionDenied
    )
}

fn named_error(name: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{name}: {error}"))
}

/// The files with a scheduled backup's form of name, in the order of their times.
pub(crate) fn scheduled_files(listing: &Listing) -> Vec<ScheduledFile> {
    let files = listing.files.iter();
    files
        .filter_map(|file| Some((parse_file_name(&file.name)?, file.name.clone())))
        .collect()
}

pub(crate) fn directory_name(cluster_name: &str, cluster_id: &str) -> String {
    format!("{cluster_name}-{cluster_id}")
}

/// The node is part of the name, because the backups of two nodes can end at the same Raft entry. There is no ID before
/// state machine version 13.
pub(crate) fn file_name(entry: u64, time_ms: u64, id: Option<FileId>, node: &str) -> String {
    let time = saturating_timestamp(time_ms).strftime(TIME_FORMAT);
    let id = id
        .map(|FileId(id)| format!("{ID_START}{id:012x}-"))
        .unwrap_or_default();
    format!("{time}-{entry}-{id}{node}{EXTENSION}")
}

pub(crate) fn parse_file_name(name: &str) -> Option<ScheduledName> {
    let (time, rest) = name.strip_suffix(EXTENSION)?.split_once('-')?;
    let (entry, rest) = rest.split_once('-')?;
    let time = Offset::UTC
        .to_timestamp(DateTime::strptime(TIME_FORMAT, time).ok()?)
        .ok()?;
    let id = match rest.strip_prefix(ID_START) {
        Some(rest) => Some(FileId(u64::from_str_radix(rest.split_once('-')?.0, 16).ok()?)),
        None => None,
    };
    Some(ScheduledName {
        entry: entry.parse().ok()?,
        time_ms: time.as_millisecond().try_into().ok()?,
        id,
    })
}

/// Parses the last part of a path or `s3://` address.
pub(crate) fn parse_location(location: &str) -> Option<ScheduledName> {
    parse_file_name(location.rsplit('/').next()?)
}

/// Returns the cluster's name and ID.
fn parse_directory_name(name: &str) -> Option<(&str, &str)> {
    let is_id = |id: &str| id.len() == CLUSTER_ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.rsplit_once('-').filter(|(_, id)| is_id(id))
}

/// Whether a name is that of a backup after another program has packed it, such as `prod.backup.gz`.
fn is_packed_backup(name: &str) -> bool {
    const PACKED_EXTENSIONS: [&str; 8] = ["age", "bz2", "gpg", "gz", "lz4", "xz", "zip", "zst"];
    name.rsplit_once('.')
        .is_some_and(|(stem, extension)| stem.ends_with(EXTENSION) && PACKED_EXTENSIONS.contains(&extension))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Existing buckets have files with these names.
    #[test]
    fn file_names_are_fixed() {
        for (id, name) in [
            (None, "20261226T193410Z-62-node-1.backup"),
            (
                Some(FileId(0xab)),
                "20261226T193410Z-62-id.0000000000ab-node-1.backup",
            ),
        ] {
            assert_eq!(file_name(62, 1_798_313_650_999, id, "node-1"), name);
            let (entry, time_ms) = (62, 1_798_313_650_000);
            assert_eq!(parse_file_name(name), Some(ScheduledName { entry, time_ms, id }));
        }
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
            file_name(9, 5_000, None, "a"),
            file_name(10, 1_000, None, "b"),
            "notes.backup".to_owned(),
        ] {
            fs::write(of_cluster.join(name), "text").unwrap();
        }
        for path in [directory.path(), &of_cluster] {
            let backups = find_backups(&Storage::directory(path.to_owned())).unwrap();
            let backups: Vec<_> = backups
                .iter()
                .map(|backup| (&*backup.cluster_name, backup.entry))
                .collect();
            assert_eq!(backups, [("eu-prod", 9), ("eu-prod", 10)]);
        }
    }
}
