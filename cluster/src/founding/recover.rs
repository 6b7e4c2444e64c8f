//! Founds a cluster on what the last node of another one has, when that lost its majority for good.
//!
//! Everything in the node's log counts, also what is perhaps on no other: an acknowledged write may be there alone, and
//! of one that was not acknowledged nobody was told that it was not done.

use super::{Founded, Founder, LeaseSelection, read_note};
use crate::state::{self, StateView, Store};
use conclave_raft::{
    formation::{Founding, finish_founding},
    identity::ClusterId,
    state_machine::LogPosition,
    storage::{
        abandoned_log::AbandonedLog,
        directory_lock::DirectoryLock,
        engine::LogDisk,
        fatal::OnFatal,
        identity_store::{Formation, Identity, IdentityStore},
        segments::SegmentDisk,
    },
};
use std::io;

/// The node that is left. Nothing is changed before [`Self::recover`].
pub struct Survivor {
    founder: Founder,
    directory: DirectoryLock,
    was: Formation,
    log: AbandonedLog,
    last: LogPosition,
}

impl Survivor {
    /// Looks at what a node has that does not run.
    ///
    /// # Errors
    /// It runs, was no member of a cluster, must not be believed, or is damaged.
    pub fn find(founder: Founder) -> io::Result<Self> {
        let directory = DirectoryLock::take(&founder.data_dir)?;
        finish_founding(&directory)?;
        let refused = |reason: &str| {
            let reason = format!("{}: {reason}", founder.data_dir.display());
            io::Error::new(io::ErrorKind::InvalidData, reason)
        };
        let disk = SegmentDisk::within(&founder.data_dir);
        if !disk.exists() {
            return Err(refused("there is no node's data"));
        }
        let engine = disk.open_to_read()?;
        let identity = IdentityStore::new(engine.clone(), OnFatal::new(|_| {}))
            .load_for(&founder.cluster_name, &founder.node_name)?;
        let was = match identity {
            Identity::Member(was) => was,
            Identity::Empty | Identity::Accepted(_) => {
                return Err(refused("this node was never part of a cluster that served"));
            }
            Identity::Reverted { reason, .. } | Identity::Disproved { reason, .. } => {
                return Err(refused(&format!(
                    "this node's data is not to be believed ({reason}); recover another node, or restore a backup"
                )));
            }
        };
        let log = AbandonedLog::read(engine)?;
        if log.committed().is_none() && read_note(&founder.data_dir)?.is_some() {
            let cluster_id = was.cluster_id;
            return Err(refused(&format!(
                "cluster {cluster_id} was founded on this node, which has not run since: start it"
            )));
        }
        // After a snapshot was installed the state may be ahead of the log.
        let applied = state::applied(&founder.data_dir.join(state::DIRECTORY))?;
        let last = log.last().max(applied);
        Ok(Self {
            last: last.ok_or_else(|| refused("this node has nothing of its cluster yet"))?,
            log,
            founder,
            directory,
            was,
        })
    }

    /// The cluster that it was a member of.
    pub fn cluster_id(&self) -> ClusterId {
        self.was.cluster_id
    }

    /// The last entry that it has. Of several survivors that with the greatest term is to be recovered, and of one
    /// term that with the greatest index.
    pub fn last_entry(&self) -> LogPosition {
        self.last
    }

    /// The last entry that it knew to be on a majority of the nodes.
    pub fn last_known_committed(&self) -> u64 {
        self.log.committed().map_or(0, |committed| committed.index)
    }

    /// Founds a new cluster on all that it has. Its data is set aside. Only leases without an expiry survive.
    ///
    /// # Errors
    /// Damage, or a directory that cannot be written. It is as before then.
    pub fn recover(self) -> io::Result<Founded> {
        self.recover_reviewed(|_| Ok(LeaseSelection::without_expiry()))
    }

    /// Like [`Self::recover`], but `review` sees a copy of the state with the whole log applied, and selects the leases
    /// that survive.
    ///
    /// # Errors
    /// As for [`Self::recover`], or that of `review`. The directory is unchanged then.
    pub fn recover_reviewed<E: From<io::Error>>(
        self,
        review: impl FnOnce(&StateView) -> Result<LeaseSelection, E>,
    ) -> Result<Founded, E> {
        let Self {
            founder,
            directory,
            was,
            log,
            last,
        } = self;
        let founding = Founding::begin(&directory)?;
        let state = founding.folder().join(state::DIRECTORY);
        state::copy(&founder.data_dir.join(state::DIRECTORY), &state)?;
        let store = Store::open(&state)?;
        log.apply_to(&store)?;
        // Closed before the folder that it lies in is moved.
        drop(log);
        let mut note = format!(
            "recovery of cluster {} up to entry {}",
            was.cluster_id, last.index
        );
        if let Some(before) = read_note(&founder.data_dir)? {
            note = format!("{before}, then {note}");
        }
        let leases = review(&store.view())?;
        Ok(founder.found(founding, store, &leases, was.dev, &note)?)
    }
}
