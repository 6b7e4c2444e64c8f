//! Founds a new cluster of one node on the state of another cluster: on a backup's, or on what the last node of one
//! that lost its majority has. The node must not run, and no key is needed.
//!
//! The new cluster has an id of its own, so that no node of the old one comes into it by mistake, and begins with one
//! entry after the old one's last: it makes this node the only member, under a Raft id that none had. Everything
//! before stays as it was: secrets, numbers, the audit and its tree; but for leases, which may have ended since. Other
//! nodes join with empty directories.
//!
//! | file      | idea                                                             |
//! |-----------|------------------------------------------------------------------|
//! | `restore` | on a backup                                                      |
//! | `recover` | on what the last node has                                        |
//! | `selection` | which leases survive                                           |
//! | `note`    | what was done, until the node has keys and records it            |

mod note;
mod recover;
mod restore;
mod selection;
#[cfg(test)]
mod tests;

pub use recover::Survivor;
pub use selection::LeaseSelection;

pub(crate) use note::{read_note, remove_note};

use crate::state::Store;
use conclave_raft::{
    formation::{Founding, finish_founding},
    identity::{ClusterId, NodeRecord, RaftId},
    runtime::Runtime,
    state_machine::{CommittedEntry, CommittedPayload, LogPosition, StateMachine},
    storage::{directory_lock::DirectoryLock, identity_store::Formation},
    types::{Membership, encode_membership},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    time::{SystemTime, UNIX_EPOCH},
};

/// The node that founds a cluster, as it is configured.
#[derive(Clone, Debug)]
pub struct Founder {
    /// Its data directory, which must be there.
    pub data_dir: PathBuf,
    /// The configured cluster name.
    pub cluster_name: String,
    /// Its configured name.
    pub node_name: String,
    /// `host:port` under which other nodes reach it.
    pub address: String,
}

/// A cluster that was founded on a state.
#[derive(Clone, Debug)]
pub struct Founded {
    /// Its id.
    pub cluster_id: ClusterId,
    /// The last entry of the state that it was founded on.
    pub entry: u64,
    /// That state's time in milliseconds.
    pub time_ms: u64,
    /// The digest of that state, by a scan of what is stored now.
    pub digest: [u8; 32],
    /// How many leases survive, including internal ones.
    pub living_leases: u64,
    /// Where lies what the data directory held before, if that was anything.
    pub set_aside: Option<PathBuf>,
}

impl Founder {
    /// Finishes what an earlier run had prepared wholly when it broke off, if there is something: then the cluster with
    /// this id is founded.
    ///
    /// # Errors
    /// A process uses the directory, or it cannot be read or written.
    pub fn finish_earlier(&self) -> io::Result<Option<ClusterId>> {
        let directory = DirectoryLock::take(&self.data_dir)?;
        Ok(finish_founding(&directory)?.map(|founded| founded.cluster_id))
    }

    /// Founds a cluster on a state that lies in the folder of `founding`.
    fn found(
        &self,
        founding: Founding<'_>,
        store: Store,
        leases: &LeaseSelection,
        dev: bool,
        note: &str,
    ) -> io::Result<Founded> {
        let (last, raft_id, digest, time_ms) = {
            let view = store.view();
            view.check_digest()?;
            let last = view.meta().applied;
            let last =
                last.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the state is empty"))?;
            (
                last,
                RaftId(view.meta().next_raft_id),
                view.running_digest()?,
                view.time_ms(),
            )
        };
        let position = follows(last)?;
        let founding_entry = CommittedEntry {
            position,
            payload: CommittedPayload::Membership(encode_membership(&self.alone(raft_id)?)),
            answered: false,
        };
        store.apply(vec![founding_entry])?;
        let mut revoked = 0_u64;
        leases.preview(&store.view(), time_ms, |_, _, survives| {
            revoked += u64::from(!survives);
            Ok(())
        })?;
        let living_leases = store.keep_selected_leases(&*leases.0)?;
        let cluster_id = ClusterId(Runtime::random_16_bytes());
        store.note_founding(cluster_id, now_us())?;
        store.flush()?;
        drop(store);
        // Whoever was refused since then may be let in again: that has to be looked at.
        let revived = match (revoked, living_leases) {
            (0, 0) => String::new(),
            _ => format!("; leases revoked: {revoked}; leases that live as they did then: {living_leases}"),
        };
        note::leave(founding.folder(), &format!("{note}{revived}"))?;
        let formation = Formation {
            cluster_id,
            cluster_name: self.cluster_name.clone(),
            node_name: self.node_name.clone(),
            raft_id,
            members: BTreeMap::from([(self.node_name.clone(), (raft_id, self.address.clone()))]),
            dev,
            proposer: false,
            initialised: true,
        };
        let committed = founding.commit(formation, position.term)?;
        Ok(Founded {
            cluster_id: committed.cluster_id,
            entry: last.index,
            time_ms,
            digest,
            living_leases,
            set_aside: committed.set_aside,
        })
    }

    /// The membership of which this node is the only part.
    fn alone(&self, raft_id: RaftId) -> io::Result<Membership> {
        let record = NodeRecord {
            name: self.node_name.clone(),
            address: self.address.clone(),
        };
        let (voters, nodes) = (BTreeSet::from([raft_id.0]), BTreeMap::from([(raft_id.0, record)]));
        Membership::new(vec![voters], nodes).map_err(io::Error::other)
    }
}

/// Later than at any founding before, if the clock is not far wrong.
fn now_us() -> u64 {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX)
}

/// The position after another, in the next term.
fn follows(last: LogPosition) -> io::Result<LogPosition> {
    let next = |number: u64| {
        let next = number.checked_add(1);
        next.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "no entry can follow the last"))
    };
    Ok(LogPosition {
        term: next(last.term)?,
        index: next(last.index)?,
    })
}
