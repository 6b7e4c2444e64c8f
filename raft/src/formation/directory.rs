//! Startup handling of a data directory that is marked as reverted (an old copy of the disk) or disproved
//! (corrupt or diverged).

use crate::{
    identity::ClusterId,
    storage::{
        durable_directory::{replace_file, sync_directory},
        engine::LogDisk,
        fatal::OnFatal,
        identity_store::{Evidence, Formation, Identity, IdentityStore},
        record,
    },
};
use serde::{Deserialize, Serialize};
use std::{
    fs, io,
    path::{Path, PathBuf},
};

/// The name of the snapshot directory within a data directory.
pub(crate) const SNAPSHOT_DIRECTORY: &str = "snapshots";
/// The directories that are set aside in addition to the log.
const SET_ASIDE_DIRECTORIES: [&str; 2] = ["state", SNAPSHOT_DIRECTORY];

/// The marker file that records that the data was set aside, and its cluster ID.
const MARKER_FILE: &str = "set-aside";

#[derive(Serialize, Deserialize)]
struct MarkerRecord {
    cluster_id: ClusterId,
}

/// Returns the cluster that this directory belonged to before its data was set aside. Unlike an empty
/// directory, it can only rejoin that cluster. Otherwise, if all nodes set their data aside, they would
/// bootstrap a new, empty cluster.
///
/// # Errors
/// The marker file is unreadable or corrupt.
pub(super) fn previous_cluster_id(data_dir: &Path) -> io::Result<Option<ClusterId>> {
    let bytes = match fs::read(data_dir.join(MARKER_FILE)) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let record: MarkerRecord =
        record::decode_checksummed(&bytes, &data_dir.display().to_string(), "the `set-aside` file")?;
    Ok(Some(record.cluster_id))
}

/// Moves the contents of a reverted directory into a subdirectory, so that the node starts empty and rejoins
/// as a new incarnation. Call it at each start, before opening anything in the directory. Returns the
/// subdirectory, or `None` if the directory is not marked as reverted.
///
/// # Errors
/// An I/O error, or the directory is marked as disproved. Disproved data must not be used, and only an
/// operator may remove it.
pub fn set_aside_if_reverted(data_dir: &Path, disk: &dyn LogDisk) -> io::Result<Option<PathBuf>> {
    if !disk.exists() {
        return Ok(None);
    }
    // Open the whole log only if the quick check cannot rule out a marker.
    if let Ok(Identity::Empty | Identity::Accepted(_) | Identity::Member(_)) = IdentityStore::peek(disk) {
        return Ok(None);
    }
    let identity = IdentityStore::new(disk.open()?, OnFatal::exit()).load()?;
    let (formation, reason) = match identity {
        Identity::Reverted { was, reason } => (was, reason),
        Identity::Disproved { was, reason, by } => {
            let error = corrupt_directory_error(&was, &reason, by);
            return Err(io::Error::new(
                error.kind(),
                format!("{}: {error}", data_dir.display()),
            ));
        }
        Identity::Empty | Identity::Accepted(_) | Identity::Member(_) => return Ok(None),
    };
    let aside = data_dir.join(format!("reverted-{}", formation.raft_id));
    tracing::warn!(%reason, aside = %aside.display(), "setting the reverted disk's data aside");
    let mark = MarkerRecord {
        cluster_id: formation.cluster_id,
    };
    replace_file(data_dir, MARKER_FILE, &record::encode_checksummed(&mark))?;
    fs::create_dir_all(&aside)?;
    for name in SET_ASIDE_DIRECTORIES {
        let path = data_dir.join(name);
        if path.exists() {
            fs::rename(&path, aside.join(name))?;
        }
        // Sync the destination first, so that a power cut cannot lose both directory entries.
        sync_directory(&aside)?;
        sync_directory(data_dir)?;
    }
    // The log moves last, because it contains the "reverted" marker.
    disk.set_aside(&aside)?;
    sync_directory(data_dir)?;
    Ok(Some(aside))
}

/// Clears the marker that a node set after it found its own state corrupt. Call it only after a full scan has
/// found the state intact. Any other marker stays. Returns whether one was cleared.
///
/// # Errors
/// An I/O error, which names the path.
pub fn clear_corruption_marker(disk: &dyn LogDisk) -> io::Result<bool> {
    if !disk.exists() {
        return Ok(false);
    }
    IdentityStore::new(disk.open()?, OnFatal::exit()).clear_corruption_marker()
}

/// The startup error for a disproved directory, with recovery instructions.
pub(crate) fn corrupt_directory_error(formation: &Formation, reason: &str, evidence: Evidence) -> io::Error {
    let raft_id = formation.raft_id;
    let or = match evidence {
        Evidence::Majority => "",
        Evidence::OwnLook => {
            ". If the cause is fixed, `conclave server --rescan` verifies the data and starts the node if \
             it is intact"
        }
    };
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!(
            "the node halted on this data, and no longer serves or votes with it: {reason}. Find the \
             cause (memory, disk or a bug) while the other nodes have a quorum. Then empty the data \
             directory and start the node. It rejoins under a new Raft ID and replaces member {raft_id} \
             automatically or, if `rejoin` is \"manual\", after `conclave cluster replace {raft_id}`{or}"
        ),
    )
}
