//! Creates a new single-node cluster from an existing state: a backup, or the data of a lost cluster's last
//! node.
//!
//! Everything is prepared in a staging directory inside the data directory, and one rename commits it. After
//! that, the next user of the data directory finishes moving the files into place. So a crash leaves either
//! the old data or the new, never a mix. The old data is set aside and never deleted.

use super::directory::SNAPSHOT_DIRECTORY;
use crate::{
    identity::ClusterId,
    storage::{
        directory_lock::DirectoryLock,
        durable_directory::sync_directory,
        engine::LogDisk,
        fatal::OnFatal,
        identity_store::{Formation, Identity, IdentityStore},
        log_store::save_first_vote,
        segments::SegmentDisk,
    },
    types::{LeaderId, Vote},
};
use std::{
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

/// The staging directory.
const STAGING_DIRECTORY: &str = "founding.unfinished";
/// The staging directory's name once it is committed, followed by the new cluster's ID.
const COMMITTED_PREFIX: &str = "founding-";
/// The directory for the old data, followed by the new cluster's ID.
const OLD_DATA_PREFIX: &str = "before-";

/// A new cluster that is being staged. Dropping it before the commit removes all its files.
pub struct StagedCluster<'d> {
    directory: &'d DirectoryLock,
    staging_dir: PathBuf,
}

/// The result of creating a cluster in a data directory.
pub struct RestoredCluster {
    /// The new cluster's ID.
    pub cluster_id: ClusterId,
    /// Where the old data was moved, if there was any.
    pub set_aside: Option<PathBuf>,
}

impl<'d> StagedCluster<'d> {
    /// Creates the staging directory. Call [`finish_staged_cluster`] first, so that none exists.
    ///
    /// # Errors
    /// An I/O error, which names the path.
    pub fn begin(directory: &'d DirectoryLock) -> io::Result<Self> {
        let staging_dir = directory.path().join(STAGING_DIRECTORY);
        fs::create_dir(&staging_dir).map_err(with_path(&staging_dir))?;
        Ok(Self {
            directory,
            staging_dir,
        })
    }

    /// The staging directory, whose contents will move to the data directory. This module creates the log and
    /// the snapshot directory in it.
    pub fn folder(&self) -> &Path {
        &self.staging_dir
    }

    /// Commits the new cluster. Its state must be in [`Self::folder`], durable and closed, and `term` is the
    /// term of its last entry. The old data must not be open either.
    ///
    /// # Errors
    /// An I/O error, which names the path.
    pub fn commit(self, formation: Formation, term: u64) -> io::Result<RestoredCluster> {
        let cluster_id = formation.cluster_id;
        self.write_log(formation, term)?;
        fs::create_dir(self.staging_dir.join(SNAPSHOT_DIRECTORY))?;
        sync(&self.staging_dir)?;
        let data_dir = self.directory.path();
        let committed_dir = data_dir.join(format!("{COMMITTED_PREFIX}{cluster_id}"));
        fs::rename(&self.staging_dir, &committed_dir).map_err(with_path(&committed_dir))?;
        sync(data_dir)?;
        let set_aside = finish_staged_cluster(self.directory)?.and_then(|cluster| cluster.set_aside);
        Ok(RestoredCluster {
            cluster_id,
            set_aside,
        })
    }

    /// Writes an empty log that starts where the state ends. The vote tells openraft that the term is taken.
    fn write_log(&self, formation: Formation, term: u64) -> io::Result<()> {
        let engine = SegmentDisk::within(&self.staging_dir).open()?;
        let leader_id = LeaderId {
            term,
            voted_for: formation.raft_id.0,
        };
        let vote = Vote {
            leader_id,
            committed: false,
        };
        save_first_vote(&*engine, &vote)?;
        // A failed sync need not exit the process: the caller gets the error, and the staged files are
        // discarded.
        IdentityStore::new(engine, OnFatal::new(|_| {})).save(&Identity::Member(formation))
    }
}

impl Drop for StagedCluster<'_> {
    fn drop(&mut self) {
        // After a commit the directory does not exist. Leftovers are removed at the next start.
        let _ = fs::remove_dir_all(&self.staging_dir);
    }
}

/// Moves a committed staging directory into place, and removes an uncommitted one. Call it before opening
/// anything in the data directory. Returns the new cluster, if there was one to finish.
///
/// # Errors
/// An I/O error, which names the path.
pub fn finish_staged_cluster(directory: &DirectoryLock) -> io::Result<Option<RestoredCluster>> {
    let data_dir = directory.path();
    let mut committed_cluster = None;
    for name in names_in(data_dir)? {
        if name == STAGING_DIRECTORY {
            let staging_dir = data_dir.join(name);
            fs::remove_dir_all(&staging_dir).map_err(with_path(&staging_dir))?;
        } else if let Some(id) = name.to_str().and_then(|name| name.strip_prefix(COMMITTED_PREFIX)) {
            let candidate = cluster_id_of(id).map(|cluster_id| (data_dir.join(&name), cluster_id));
            committed_cluster = candidate.or(committed_cluster);
        }
    }
    let Some((committed_dir, cluster_id)) = committed_cluster else {
        return Ok(None);
    };
    let aside = data_dir.join(format!("{OLD_DATA_PREFIX}{cluster_id}"));
    fs::create_dir_all(&aside).map_err(with_path(&aside))?;
    for name in names_in(&committed_dir)? {
        let destination = data_dir.join(&name);
        if destination.try_exists()? {
            fs::rename(&destination, aside.join(&name)).map_err(with_path(&destination))?;
            // Sync the destination first, so that a power cut cannot lose both directory entries.
            sync(&aside)?;
            sync(data_dir)?;
        }
        fs::rename(committed_dir.join(&name), &destination).map_err(with_path(&destination))?;
        sync(data_dir)?;
        sync(&committed_dir)?;
    }
    fs::remove_dir(&committed_dir).map_err(with_path(&committed_dir))?;
    // This succeeds only if the directory is empty.
    let was_empty = fs::remove_dir(&aside).is_ok();
    sync(data_dir)?;
    Ok(Some(RestoredCluster {
        cluster_id,
        set_aside: (!was_empty).then_some(aside),
    }))
}

fn names_in(directory: &Path) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(directory).map_err(with_path(directory))?;
    entries.map(|entry| Ok(entry?.file_name())).collect()
}

fn cluster_id_of(text: &str) -> Option<ClusterId> {
    let id = u128::from_str_radix(text, 16).ok()?;
    let cluster_id = ClusterId(id.to_be_bytes());
    (cluster_id.to_string() == text).then_some(cluster_id)
}

fn sync(directory: &Path) -> io::Result<()> {
    sync_directory(directory).map_err(with_path(directory))
}

fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{identity::RaftId, storage::engine::LogEngine};
    use std::{collections::BTreeMap, sync::Arc};

    fn formation() -> Formation {
        Formation {
            cluster_id: ClusterId([7; 16]),
            cluster_name: "c".into(),
            node_name: "a".into(),
            raft_id: RaftId(4),
            members: BTreeMap::from([("a".into(), (RaftId(4), "a:1".into()))]),
            dev: false,
            proposer: false,
            initialised: true,
        }
    }

    /// A data directory with the state, log and identity of another cluster.
    fn used_data_dir() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("state")).unwrap();
        fs::write(directory.path().join("state/old"), "").unwrap();
        let was = Formation {
            cluster_id: ClusterId([1; 16]),
            ..formation()
        };
        identity(directory.path()).save(&Identity::Member(was)).unwrap();
        directory
    }

    fn identity(data_dir: &Path) -> IdentityStore {
        let engine: Arc<dyn LogEngine> = SegmentDisk::within(data_dir).open().unwrap();
        IdentityStore::new(engine, OnFatal::new(|_| {}))
    }

    fn prepare<'d>(lock: &'d DirectoryLock) -> StagedCluster<'d> {
        let founding = StagedCluster::begin(lock).unwrap();
        fs::create_dir(founding.folder().join("state")).unwrap();
        fs::write(founding.folder().join("state/new"), "").unwrap();
        founding
    }

    fn assert_restored(data_dir: &Path) {
        assert_eq!(identity(data_dir).load().unwrap(), Identity::Member(formation()));
        assert!(data_dir.join("state/new").exists() && data_dir.join("snapshots").exists());
        let aside = data_dir.join(format!("before-{}", ClusterId([7; 16])));
        assert!(aside.join("state/old").exists());
        let was = identity(&aside).load().unwrap();
        assert_eq!(was.formation().unwrap().cluster_id, ClusterId([1; 16]));
    }

    #[test]
    fn the_new_cluster_replaces_the_old_data() {
        let directory = used_data_dir();
        let lock = DirectoryLock::take(directory.path()).unwrap();
        let founded = prepare(&lock).commit(formation(), 3).unwrap();
        assert!(founded.set_aside.is_some());
        assert_restored(directory.path());
        assert!(finish_staged_cluster(&lock).unwrap().is_none());
    }

    #[test]
    fn uncommitted_staging_changes_nothing() {
        let directory = used_data_dir();
        let lock = DirectoryLock::take(directory.path()).unwrap();
        drop(prepare(&lock));
        // Simulates a crash.
        std::mem::forget(prepare(&lock));
        assert!(finish_staged_cluster(&lock).unwrap().is_none());
        // The state, the log and the lock.
        assert_eq!(names_in(directory.path()).unwrap().len(), 3);
        let was = identity(directory.path()).load().unwrap();
        assert_eq!(was.formation().unwrap().cluster_id, ClusterId([1; 16]));
    }

    /// Each rename may be the last before a crash.
    #[test]
    fn the_next_start_recovers_from_a_crash_between_renames() {
        let names = ["log", "snapshots", "state"];
        for crashed_after in 0..=2 * names.len() {
            let directory = used_data_dir();
            let data_dir = directory.path();
            let lock = DirectoryLock::take(data_dir).unwrap();
            let founding = prepare(&lock);
            founding.write_log(formation(), 3).unwrap();
            fs::create_dir(founding.folder().join("snapshots")).unwrap();
            let id = ClusterId([7; 16]);
            let (prepared, aside) = (
                data_dir.join(format!("founding-{id}")),
                data_dir.join(format!("before-{id}")),
            );
            fs::rename(founding.folder(), &prepared).unwrap();
            fs::create_dir(&aside).unwrap();
            let renames = names.iter().flat_map(|name| {
                [
                    (data_dir.join(name), aside.join(name)),
                    (prepared.join(name), data_dir.join(name)),
                ]
            });
            for (from, to) in renames.take(crashed_after) {
                if from.exists() {
                    fs::rename(from, to).unwrap();
                }
            }
            let founded = finish_staged_cluster(&lock).unwrap().unwrap();
            assert_eq!(founded.cluster_id, id);
            assert_restored(data_dir);
        }
    }

    #[test]
    fn an_empty_directory_has_no_old_data_to_set_aside() {
        let directory = tempfile::tempdir().unwrap();
        let lock = DirectoryLock::take(directory.path()).unwrap();
        let founded = prepare(&lock).commit(formation(), 3).unwrap();
        assert!(founded.set_aside.is_none());
        // Including the snapshot directory.
        assert_eq!(names_in(directory.path()).unwrap().len(), 4);
    }
}
