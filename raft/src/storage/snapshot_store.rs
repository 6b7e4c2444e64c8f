//! Stores a node's snapshots, each as a directory of files.
//!
//! The file `current` names the current snapshot, and is replaced atomically. Older snapshots are deleted
//! once they are no longer being sent, and leftovers of a crash are deleted at startup.
//!
//! Invariant: the snapshot that `current` names is complete and synced. A snapshot is only a copy of the
//! state, so a corrupt one is logged, discarded and replaced.

use super::{
    durable_directory::{create_directory_durably, replace_file, sync_directory},
    record,
};
use crate::{
    state_machine::{Checkpoint, LogPosition},
    types::{SnapshotMeta, stored_membership},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    io::Read,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// A directory of snapshots. Clones share it.
#[derive(Clone)]
pub struct SnapshotStore {
    shared: Arc<Shared>,
}

struct Shared {
    directory: PathBuf,
    /// Async tasks take this lock, so it is never held during I/O.
    snapshots: Mutex<RetainedSnapshots>,
    /// Held while the current snapshot is replaced, so that the file and the memory agree.
    replace_lock: Mutex<()>,
    /// A counter that makes directory names unique within this process.
    name_counter: AtomicU64,
}

#[derive(Default)]
struct RetainedSnapshots {
    current: Option<(SnapshotMeta, SnapshotData)>,
    /// Previous snapshots that may still be being sent.
    superseded: Vec<(LogPosition, Weak<SnapshotDirectory>)>,
}

/// The content of the file `current`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct CurrentRecord {
    directory_name: String,
    position: LogPosition,
    membership: Option<(LogPosition, Bytes)>,
    files: Vec<SnapshotFile>,
}

/// A file of a snapshot, as it was when the snapshot was recorded.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Its name in the snapshot's directory.
    pub name: String,
    /// Its size in bytes.
    pub size_bytes: u64,
    /// The CRC-32C of its content.
    pub crc32c: u32,
}

/// A reference-counted handle to a snapshot's directory. This is the snapshot data that openraft passes
/// around.
#[derive(Clone, Debug)]
pub struct SnapshotData {
    directory: Arc<SnapshotDirectory>,
    files: Arc<Vec<SnapshotFile>>,
}

/// Deletes its directory with the last handle, unless it is the current snapshot's.
#[derive(Debug)]
struct SnapshotDirectory {
    path: PathBuf,
    keep: AtomicBool,
    /// Shared with the previous snapshot, because the two may have hard-linked files in common.
    is_corrupt: Arc<AtomicBool>,
    is_verified: AtomicBool,
    is_outdated: AtomicBool,
}

impl SnapshotStore {
    const CURRENT: &str = "current";

    /// Opens or creates the snapshot directory, and deletes leftovers of a crash. Does blocking I/O.
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn open(directory: &Path) -> io::Result<Self> {
        create_directory_durably(directory)?;
        let current = match read_current(directory) {
            Ok(current) => current,
            Err(error) => {
                tracing::error!(%error, "discarding the current snapshot; a new one will be taken");
                fs::remove_file(directory.join(Self::CURRENT))?;
                None
            }
        };
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let name = entry.file_name();
            let is_current = name == Self::CURRENT
                || current
                    .as_ref()
                    .is_some_and(|current| name == current.directory_name.as_str());
            if !is_current {
                if entry.file_type()?.is_dir() {
                    fs::remove_dir_all(entry.path())?;
                } else {
                    fs::remove_file(entry.path())?;
                }
            }
        }
        let current = current
            .map(|record| {
                let path = directory.join(&record.directory_name);
                record.into_snapshot(SnapshotDirectory::new(path, true))
            })
            .transpose()?;
        let snapshots = Mutex::new(RetainedSnapshots {
            current,
            ..RetainedSnapshots::default()
        });
        Ok(Self {
            shared: Arc::new(Shared {
                directory: directory.to_owned(),
                snapshots,
                replace_lock: Mutex::default(),
                name_counter: AtomicU64::new(0),
            }),
        })
    }

    /// Creates an empty directory to receive a snapshot into. It is deleted with the last handle, so
    /// installation links or copies its files. Does blocking I/O.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn incoming(&self) -> io::Result<SnapshotData> {
        let path = self.unused_path("incoming");
        fs::create_dir(&path)?;
        Ok(SnapshotData {
            directory: Arc::new(SnapshotDirectory::new(path, false)),
            files: Arc::default(),
        })
    }

    /// The current snapshot, even if it is known to be corrupt.
    pub fn current(&self) -> Option<(SnapshotMeta, SnapshotData)> {
        self.lock().current.clone()
    }

    /// Whether the current snapshot is corrupt and must be replaced.
    pub(super) fn is_current_corrupt(&self) -> bool {
        self.current().is_some_and(|(_, data)| data.is_damaged())
    }

    /// Whether a more recent snapshot was requested.
    pub(super) fn is_current_outdated(&self) -> bool {
        self.current().is_some_and(|(_, data)| data.is_outdated())
    }

    /// How large the current snapshot is, in bytes.
    pub(super) fn current_bytes(&self) -> u64 {
        self.current().map_or(0, |(_, data)| data.size_bytes())
    }

    /// The positions of previous snapshots that are still being sent. Their receivers need the log from
    /// there.
    pub fn superseded_in_use(&self) -> Vec<LogPosition> {
        let mut snapshots = self.lock();
        snapshots
            .superseded
            .retain(|(_, directory)| directory.strong_count() > 0);
        snapshots
            .superseded
            .iter()
            .map(|(position, _)| *position)
            .collect()
    }

    /// An unused path for a new checkpoint.
    pub(super) fn checkpoint_path(&self) -> PathBuf {
        self.unused_path("snapshot")
    }

    /// Copies a received snapshot to a new directory, with hard links if possible.
    pub(super) fn copy_received(&self, snapshot: &SnapshotData) -> io::Result<PathBuf> {
        let path = self.checkpoint_path();
        fs::create_dir(&path)?;
        link_files(snapshot.directory(), &path)?;
        Ok(path)
    }

    /// Makes a temporary copy of a snapshot for verification, which creates files in it. Does blocking I/O.
    pub(crate) fn copy_for_verification(&self, snapshot: &SnapshotData) -> io::Result<SnapshotData> {
        let copy = self.incoming()?;
        link_files(snapshot.directory(), copy.directory())?;
        Ok(copy)
    }

    /// Syncs a complete checkpoint in this store and makes it the current snapshot, unless a later one was
    /// installed in the meantime. Does blocking I/O.
    pub(super) fn record(&self, checkpoint: &Checkpoint) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let base_snapshot = self.current().map(|(_, data)| data);
        self.record_linked(checkpoint, base_snapshot)
    }

    /// Like [`Self::record`]. Files that are hard links to those of `base_snapshot` are neither read nor
    /// synced again.
    pub(super) fn record_linked(
        &self,
        checkpoint: &Checkpoint,
        base_snapshot: Option<SnapshotData>,
    ) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let base_snapshot = base_snapshot.filter(|snapshot| !snapshot.is_damaged());
        let record = CurrentRecord {
            directory_name: name_of(&checkpoint.directory)?,
            position: checkpoint.position,
            membership: checkpoint.membership.clone(),
            files: sync_files(&checkpoint.directory, base_snapshot.as_ref())?,
        };
        let record_bytes = record::encode_checksummed(&record);
        let mut directory = SnapshotDirectory::new(checkpoint.directory.clone(), false);
        if let Some(base_snapshot) = &base_snapshot {
            directory.is_corrupt = Arc::clone(&base_snapshot.directory.is_corrupt);
        }
        let (meta, data) = record.into_snapshot(directory)?;

        let _guard = self
            .shared
            .replace_lock
            .lock()
            .expect("no holder of the lock panics");
        let is_late = self
            .current()
            .is_some_and(|(current, _)| current.last_log_id > meta.last_log_id);
        if !is_late {
            // Keep it even if the replacement fails halfway. The next start deletes whichever is not current.
            data.directory.keep.store(true, Ordering::Relaxed);
            replace_file(&self.shared.directory, Self::CURRENT, &record_bytes)?;
            let mut snapshots = self.lock();
            if let Some((former_meta, former_data)) = snapshots.current.replace((meta.clone(), data.clone()))
            {
                former_data.directory.keep.store(false, Ordering::Relaxed);
                let position = former_meta.last_log_id.map(LogPosition::from);
                let directory = Arc::downgrade(&former_data.directory);
                snapshots
                    .superseded
                    .extend(position.map(|position| (position, directory)));
                // Deleting thousands of files takes time, and async tasks wait for the lock.
                drop(snapshots);
            }
        }
        Ok((meta, data))
    }

    fn unused_path(&self, kind: &str) -> PathBuf {
        loop {
            let number = self.shared.name_counter.fetch_add(1, Ordering::Relaxed);
            let path = self.shared.directory.join(format!("{kind}-{number}"));
            if !path.exists() {
                return path;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, RetainedSnapshots> {
        self.shared
            .snapshots
            .lock()
            .expect("no holder of the lock panics")
    }
}

impl SnapshotData {
    /// The directory that holds the files.
    pub fn directory(&self) -> &Path {
        &self.directory.path
    }

    /// The files to send, with their expected sizes and checksums. Empty for a snapshot that is being
    /// received.
    pub fn files(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Completes a received snapshot with its files, which must be synced and sorted by name.
    pub(crate) fn with_files(self, files: Vec<SnapshotFile>) -> Self {
        Self {
            files: Arc::new(files),
            ..self
        }
    }

    /// Sum of the files' sizes in bytes.
    pub fn size_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.size_bytes).sum()
    }

    /// This snapshot's record of the file to which `path` is a hard link, if there is one.
    fn same_file(&self, path: &Path) -> Option<&SnapshotFile> {
        let name = path.file_name()?.to_str()?;
        // `sync_files` sorted them, and there can be thousands.
        let position = self.files.binary_search_by(|file| file.name.as_str().cmp(name));
        let recorded_file = &self.files[position.ok()?];
        let identity = |path: &Path| {
            let metadata = fs::metadata(path).ok()?;
            Some((metadata.dev(), metadata.ino(), metadata.len()))
        };
        let file_identity = identity(path)?;
        (identity(&self.directory.path.join(name)) == Some(file_identity)
            && file_identity.2 == recorded_file.size_bytes)
            .then_some(recorded_file)
    }

    /// Marks the snapshot as corrupt because a file does not match its checksum. It is never sent again, and
    /// a new one is taken.
    pub fn report_damage(&self, file_name: &str) {
        let file = self.directory.path.join(file_name);
        tracing::error!(file = %file.display(), "the snapshot file is damaged; a new snapshot will be taken");
        self.directory.is_corrupt.store(true, Ordering::Relaxed);
    }

    /// Marks the snapshot as corrupt because verification failed, although its files match their checksums.
    pub fn report_disproved(&self) {
        self.directory.is_corrupt.store(true, Ordering::Relaxed);
    }

    /// Whether the snapshot is corrupt and must not be sent.
    pub fn is_damaged(&self) -> bool {
        self.directory.is_corrupt.load(Ordering::Relaxed)
    }

    /// Requests a more recent snapshot. Transfers of this one continue, but no further one begins.
    pub(crate) fn mark_outdated(&self) {
        self.directory.is_outdated.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.directory.is_outdated.load(Ordering::Relaxed)
    }

    /// Whether the snapshot has passed verification.
    pub(crate) fn is_verified(&self) -> bool {
        self.directory.is_verified.load(Ordering::Acquire)
    }

    pub(crate) fn mark_verified(&self) {
        self.directory.is_verified.store(true, Ordering::Release);
    }
}

impl SnapshotDirectory {
    fn new(path: PathBuf, keep: bool) -> Self {
        Self {
            path,
            keep: AtomicBool::new(keep),
            is_corrupt: Arc::default(),
            is_verified: AtomicBool::new(false),
            is_outdated: AtomicBool::new(false),
        }
    }
}

impl Drop for SnapshotDirectory {
    fn drop(&mut self) {
        if !self.keep.load(Ordering::Relaxed)
            && let Err(error) = fs::remove_dir_all(&self.path)
        {
            // The next start deletes it.
            tracing::warn!(directory = %self.path.display(), %error, "could not delete an old snapshot");
        }
    }
}

fn link_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if fs::hard_link(entry.path(), &to).is_err() {
            fs::copy(entry.path(), &to)?;
        }
    }
    Ok(())
}

impl CurrentRecord {
    /// Converts the record to a snapshot in `directory`. Fails if the membership cannot be decoded.
    fn into_snapshot(self, directory: SnapshotDirectory) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let last_membership = stored_membership(self.membership.as_ref()).map_err(|error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("a snapshot's membership: {error}"),
            )
        })?;
        let meta = SnapshotMeta {
            last_log_id: Some(self.position.into()),
            last_membership,
        };
        let data = SnapshotData {
            directory: Arc::new(directory),
            files: Arc::new(self.files),
        };
        Ok((meta, data))
    }
}

fn read_current(directory: &Path) -> io::Result<Option<CurrentRecord>> {
    let path = directory.join(SnapshotStore::CURRENT);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let record: CurrentRecord = record::decode_checksummed(
        &bytes,
        &directory.display().to_string(),
        "the record of the snapshot",
    )?;
    for file in &record.files {
        let path = directory.join(&record.directory_name).join(&file.name);
        let actual_size = fs::metadata(&path).map(|metadata| metadata.len());
        if actual_size.as_ref().ok() != Some(&file.size_bytes) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!(
                    "snapshot file {} should have {} bytes: {}",
                    path.display(),
                    file.size_bytes,
                    actual_size.map_or_else(|error| error.to_string(), |bytes| format!("it has {bytes}")),
                ),
            ));
        }
    }
    Ok(Some(record))
}

/// Syncs a snapshot's files and directory, and returns their sizes and checksums. A hard link to a file of
/// the previous snapshot is immutable and already synced, so it is skipped. The work is proportional to the
/// new data, not to the size of the state.
fn sync_files(directory: &Path, base_snapshot: Option<&SnapshotData>) -> io::Result<Vec<SnapshotFile>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if let Some(same) = base_snapshot.and_then(|snapshot| snapshot.same_file(&path)) {
            files.push(same.clone());
            continue;
        }
        let mut file = fs::File::open(&path)?;
        if !file.metadata()?.is_file() {
            return Err(io::Error::other(format!("{} is not a file", path.display())));
        }
        let (size_bytes, crc32c) = checksum(&mut file)?;
        file.sync_all()?;
        files.push(SnapshotFile {
            name: name_of(&path)?,
            size_bytes,
            crc32c,
        });
    }
    files.sort_by(|file, other| file.name.cmp(&other.name));
    sync_directory(directory)?;
    Ok(files)
}

fn checksum(file: &mut fs::File) -> io::Result<(u64, u32)> {
    let mut buffer = vec![0; 256 * 1024];
    let (mut size_bytes, mut checksum) = (0, 0);
    loop {
        let read = file.read(&mut buffer)?;
        if read == 0 {
            return Ok((size_bytes, checksum));
        }
        size_bytes += read as u64;
        checksum = crc32c::crc32c_append(checksum, &buffer[..read]);
    }
}

fn name_of(path: &Path) -> io::Result<String> {
    path.file_name()
        .and_then(|name| name.to_str())
        .map(str::to_owned)
        .ok_or_else(|| io::Error::other(format!("{} has no valid UTF-8 file name", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(store: &SnapshotStore, index: u64) -> SnapshotData {
        take_with(store, index, |directory| {
            fs::write(directory.join("state"), format!("state at {index}")).unwrap();
        })
    }

    fn take_with(store: &SnapshotStore, index: u64, write: impl FnOnce(&Path)) -> SnapshotData {
        let directory = store.checkpoint_path();
        fs::create_dir(&directory).unwrap();
        write(&directory);
        let checkpoint = Checkpoint {
            directory,
            position: LogPosition { term: 1, index },
            membership: None,
            size_bytes: 0,
        };
        store.record(&checkpoint).unwrap().1
    }

    fn current_index(store: &SnapshotStore) -> Option<u64> {
        store.current().map(|(meta, _)| meta.last_log_id.unwrap().index)
    }

    fn directories(folder: &Path) -> usize {
        fs::read_dir(folder)
            .unwrap()
            .filter(|entry| entry.as_ref().unwrap().path().is_dir())
            .count()
    }

    #[test]
    fn golden_record() {
        let record = CurrentRecord {
            directory_name: "snapshot-1".into(),
            position: LogPosition { term: 2, index: 9 },
            membership: Some((LogPosition { term: 1, index: 3 }, Bytes::from_static(b"m"))),
            files: vec![SnapshotFile {
                name: "f".into(),
                size_bytes: 5,
                crc32c: 7,
            }],
        };
        let sealed = record::encode_checksummed(&record);
        let golden = [
            &[1, 10][..],
            b"snapshot-1",
            &[2, 9, 1, 1, 3, 1, b'm', 1, 1, b'f', 5, 7],
        ]
        .concat();
        assert_eq!(sealed[..sealed.len() - 4], golden);
    }

    #[test]
    fn linked_files_are_reread_only_if_the_previous_snapshot_is_corrupt() {
        let folder = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(folder.path()).unwrap();
        let first = take(&store, 5);
        let link = |index| {
            take_with(&store, index, |directory| {
                fs::hard_link(first.directory().join("state"), directory.join("state")).unwrap();
                fs::write(directory.join("new"), "new").unwrap();
            })
        };
        // The file is corrupted on disk. The original checksum carries over, so a sender detects that.
        fs::write(first.directory().join("state"), "state at 6").unwrap();
        let second = link(6);
        assert_eq!(second.files()[0].name, "new");
        assert_eq!(second.files()[1], first.files()[0]);
        // A sender of the first snapshot detects it, which also marks the second.
        first.report_damage("state");
        assert!(second.is_damaged() && store.is_current_corrupt());
        let third = link(7);
        assert!(!third.is_damaged());
        assert_ne!(third.files()[1], first.files()[0]);
        // A different file with the same name and size gets its own checksum.
        let fourth = take(&store, 8);
        assert_eq!(fourth.files()[0].size_bytes, third.files()[1].size_bytes);
        assert_ne!(fourth.files()[0], third.files()[1]);
    }

    #[test]
    fn the_current_snapshot_survives_a_restart_and_leftovers_do_not() {
        let folder = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(folder.path()).unwrap();
        assert_eq!(current_index(&store), None);
        drop(take(&store, 5));
        fs::create_dir(folder.path().join("snapshot-99")).unwrap();
        fs::write(folder.path().join("current.new"), "half").unwrap();
        drop(store);

        let store = SnapshotStore::open(folder.path()).unwrap();
        assert_eq!(current_index(&store), Some(5));
        assert_eq!(directories(folder.path()), 1);
        assert!(!folder.path().join("current.new").exists());
        let (_, data) = store.current().unwrap();
        assert_eq!(
            fs::read_to_string(data.directory().join("state")).unwrap(),
            "state at 5"
        );
        assert_eq!(data.files()[0].crc32c, crc32c::crc32c(b"state at 5"));
    }

    #[test]
    fn a_slow_snapshot_does_not_replace_a_later_one() {
        let folder = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(folder.path()).unwrap();
        drop(take(&store, 7));
        let late = take(&store, 5);
        assert_eq!(current_index(&store), Some(7));
        drop(late);
        assert_eq!(directories(folder.path()), 1);
        assert_eq!(
            current_index(&SnapshotStore::open(folder.path()).unwrap()),
            Some(7)
        );
    }

    #[test]
    fn a_snapshot_is_retained_while_it_is_being_sent() {
        let folder = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(folder.path()).unwrap();
        let sending = take(&store, 5);
        drop(take(&store, 6));
        assert_eq!(current_index(&store), Some(6));
        assert_eq!(store.superseded_in_use(), [LogPosition { term: 1, index: 5 }]);
        assert!(sending.directory().join("state").exists());
        drop(sending);
        assert_eq!(store.superseded_in_use(), []);
        assert_eq!(directories(folder.path()), 1);
    }

    #[test]
    fn a_truncated_or_corrupt_snapshot_is_discarded() {
        let folder = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(folder.path()).unwrap();
        let file = take(&store, 5).directory().join("state");
        fs::write(&file, "short").unwrap();
        assert!(
            read_current(folder.path())
                .err()
                .unwrap()
                .to_string()
                .contains(file.to_str().unwrap())
        );
        assert_eq!(current_index(&SnapshotStore::open(folder.path()).unwrap()), None);

        let store = SnapshotStore::open(folder.path()).unwrap();
        take(&store, 7).report_damage("state");
        assert!(store.is_current_corrupt());
        drop(take(&store, 8));
        assert!(!store.is_current_corrupt());

        let current = folder.path().join("current");
        let mut bytes = fs::read(&current).unwrap();
        bytes[3] ^= 1;
        fs::write(&current, bytes).unwrap();
        assert_eq!(current_index(&SnapshotStore::open(folder.path()).unwrap()), None);
    }

    #[test]
    fn a_received_snapshot_is_not_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(folder.path()).unwrap();
        let received = store.incoming().unwrap();
        fs::write(received.directory().join("state"), "theirs").unwrap();
        // Reading the file would give another checksum.
        let files = vec![SnapshotFile {
            name: "state".into(),
            size_bytes: 6,
            crc32c: 7,
        }];
        let received = received.with_files(files.clone());
        let checkpoint = Checkpoint {
            directory: store.copy_received(&received).unwrap(),
            position: LogPosition { term: 1, index: 5 },
            membership: None,
            size_bytes: 6,
        };
        let (_, recorded) = store.record_linked(&checkpoint, Some(received)).unwrap();
        assert_eq!(recorded.files(), files);
        assert_eq!(directories(folder.path()), 1);
    }

    #[test]
    fn a_received_snapshot_is_deleted_with_its_last_handle() {
        let folder = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(folder.path()).unwrap();
        let received = store.incoming().unwrap();
        fs::write(received.directory().join("state"), "theirs").unwrap();
        let copy = store.copy_received(&received).unwrap();
        drop(received);
        assert_eq!(directories(folder.path()), 1);
        assert_eq!(fs::read_to_string(copy.join("state")).unwrap(), "theirs");
    }
}
