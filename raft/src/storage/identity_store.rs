//! Durable storage of a data directory's identity: its cluster, its Raft ID, and whether it may be used.
//!
//! Invariant: an identity only moves forward (empty, accepted, member, reverted, disproved), and never
//! changes its cluster or Raft ID. Each step is synced before the call returns. A directory that is not empty
//! never bootstraps another cluster (rule 4 of docs/dev/rules.md). The only step back is an operator's: a
//! disproved state that a rescan finds intact becomes a member again.

use super::{
    engine::{Batch, Durability, LogDisk, LogEngine},
    fatal::OnFatal,
    record,
};
use crate::identity::{ClusterId, RaftId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, io, sync::Arc};

/// The state of a data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Identity {
    /// Not part of a cluster. It neither initializes Raft nor votes.
    Empty,
    /// It accepted a bootstrap proposal, but does not know whether the bootstrap completed.
    Accepted(Formation),
    /// A member of a bootstrapped cluster.
    Member(Formation),
    /// Its disk lost writes that it had acknowledged. It no longer takes part in Raft. Its data is set aside,
    /// and the node rejoins as a new incarnation.
    Reverted {
        /// The previous identity.
        was: Formation,
        /// How the loss was detected.
        reason: String,
    },
    /// Its state is corrupt or differs from the majority's. It no longer takes part in Raft. Its data is not
    /// set aside automatically, because a hardware fault or bug would recur, and the data is needed for the
    /// investigation.
    Disproved {
        /// The previous identity.
        was: Formation,
        /// How the problem was detected.
        reason: String,
        /// Who detected it.
        by: Evidence,
    },
}

/// Who detected that a state is wrong.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Evidence {
    /// A majority of the nodes has a different state.
    Majority,
    /// This node found corruption in its own data. No other node can confirm it.
    OwnLook,
}

/// A data directory's record of its cluster and of its own role in it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Formation {
    /// The cluster's random id.
    pub cluster_id: ClusterId,
    /// The cluster's configured name.
    pub cluster_name: String,
    /// This node's configured name.
    pub node_name: String,
    /// This data directory's Raft id.
    pub raft_id: RaftId,
    /// The members that the cluster was formed with, or that were known when this node joined:
    /// name to Raft id and address (`host:port`).
    pub members: BTreeMap<String, (RaftId, String)>,
    /// Whether the cluster was bootstrapped as a development cluster.
    pub dev: bool,
    /// Whether this node proposed the formation, and so is the one that initialises.
    pub proposer: bool,
    /// Whether openraft was told to initialise here.
    pub initialised: bool,
}

/// The stored form of an [`Identity`] that is not empty.
#[derive(Serialize, Deserialize)]
pub(super) enum IdentityRecord {
    Accepted(Formation),
    Member(Formation),
    Reverted {
        was: Formation,
        reason: String,
    },
    Disproved {
        was: Formation,
        reason: String,
        by: Evidence,
    },
}

/// Stores the [`Identity`] in the log's storage engine.
#[derive(Clone)]
pub struct IdentityStore {
    engine: Arc<dyn LogEngine>,
    on_fatal: OnFatal,
}

impl IdentityStore {
    pub(super) const KEY: &[u8] = b"identity";

    /// A store over the engine that also holds the log.
    pub fn new(engine: Arc<dyn LogEngine>, on_fatal: OnFatal) -> Self {
        Self { engine, on_fatal }
    }

    /// Reads the identity. Does blocking I/O.
    ///
    /// # Errors
    /// The record is corrupt.
    pub fn load(&self) -> io::Result<Identity> {
        Self::read(self.engine.get(Self::KEY)?, &self.engine.location())
    }

    /// Reads the identity from a log that is not open, without reading the whole log. The result is
    /// provisional until the log is opened.
    ///
    /// # Errors
    /// The record is corrupt.
    pub fn peek(disk: &dyn LogDisk) -> io::Result<Identity> {
        Self::read(disk.look(Self::KEY)?, "the log")
    }

    fn read(stored_bytes: Option<Bytes>, location: &str) -> io::Result<Identity> {
        let Some(bytes) = stored_bytes else {
            return Ok(Identity::Empty);
        };
        Ok(
            match record::decode_checksummed(&bytes, location, "the identity record")? {
                IdentityRecord::Accepted(formation) => Identity::Accepted(formation),
                IdentityRecord::Member(formation) => Identity::Member(formation),
                IdentityRecord::Reverted { was, reason } => Identity::Reverted { was, reason },
                IdentityRecord::Disproved { was, reason, by } => Identity::Disproved { was, reason, by },
            },
        )
    }

    /// Reads the identity, and rejects the disk of another cluster or node.
    ///
    /// # Errors
    /// The error names the disk's owner.
    pub fn load_for(&self, cluster_name: &str, node_name: &str) -> io::Result<Identity> {
        let identity = self.load()?;
        if let Some(formation) = identity.formation() {
            for (kind, stored_name, configured_name) in [
                ("cluster", &formation.cluster_name, cluster_name),
                ("node", &formation.node_name, node_name),
            ] {
                if stored_name != configured_name {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!(
                            "the data directory {} belongs to {kind} {stored_name:?} (cluster id {}), but \
                             this node is configured as {kind} {configured_name:?}; fix the configuration \
                             or use this node's own data directory",
                            self.engine.location(),
                            formation.cluster_id,
                        ),
                    ));
                }
            }
        }
        Ok(identity)
    }

    /// Stores the next identity, and blocks until it is synced.
    ///
    /// # Errors
    /// The step goes backwards, or changes the cluster or Raft ID. A failed sync is fatal.
    pub fn save(&self, next: &Identity) -> io::Result<()> {
        check_transition(&self.load()?, next).map_err(|reason| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                format!("the data directory {}: {reason}", self.engine.location()),
            )
        })?;
        let record = match next.clone() {
            Identity::Empty => return Ok(()),
            Identity::Accepted(formation) => IdentityRecord::Accepted(formation),
            Identity::Member(formation) => IdentityRecord::Member(formation),
            Identity::Reverted { was, reason } => IdentityRecord::Reverted { was, reason },
            Identity::Disproved { was, reason, by } => IdentityRecord::Disproved { was, reason, by },
        };
        self.write(&record)
    }

    /// Clears a corruption marker that this node set itself, after its state was found intact. Blocks until
    /// that is synced. Returns false if there is no such marker.
    ///
    /// # Errors
    /// The record is corrupt. A failed sync is fatal.
    pub fn clear_corruption_marker(&self) -> io::Result<bool> {
        let Identity::Disproved {
            was,
            by: Evidence::OwnLook,
            ..
        } = self.load()?
        else {
            return Ok(false);
        };
        self.write(&IdentityRecord::Member(was))?;
        Ok(true)
    }

    fn write(&self, record: &IdentityRecord) -> io::Result<()> {
        let mut batch = Batch::default();
        batch.put(Self::KEY, record::encode_checksummed(record));
        self.engine.write(batch, Durability::Synced).inspect_err(|error| {
            self.on_fatal
                .call(&format!("the identity could not be synced: {error}"));
        })
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `peek`")]
    pub fn look(disk: &dyn LogDisk) -> io::Result<Identity> {
        Self::peek(disk)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `clear_corruption_marker`")]
    pub fn acquit(&self) -> io::Result<bool> {
        self.clear_corruption_marker()
    }
}

impl Identity {
    /// The cluster record, unless the directory is empty.
    pub fn formation(&self) -> Option<&Formation> {
        match self {
            Self::Empty => None,
            Self::Accepted(formation)
            | Self::Member(formation)
            | Self::Reverted { was: formation, .. }
            | Self::Disproved { was: formation, .. } => Some(formation),
        }
    }

    /// The position in the order of identities, which never decreases.
    fn stage(&self) -> u8 {
        match self {
            Self::Empty => 0,
            Self::Accepted(_) => 1,
            Self::Member(_) => 2,
            Self::Reverted { .. } => 3,
            Self::Disproved { .. } => 4,
        }
    }
}

fn check_transition(current: &Identity, next: &Identity) -> Result<(), String> {
    if next.stage() < current.stage() {
        return Err("its identity cannot go back to an earlier stage".to_owned());
    }
    let (Some(old_formation), Some(new_formation)) = (current.formation(), next.formation()) else {
        return Ok(());
    };
    if old_formation.cluster_id != new_formation.cluster_id {
        return Err(format!(
            "it belongs to cluster {}, not to {}",
            old_formation.cluster_id, new_formation.cluster_id
        ));
    }
    if old_formation.raft_id != new_formation.raft_id {
        return Err(format!(
            "its Raft id is {}, not {}",
            old_formation.raft_id, new_formation.raft_id
        ));
    }
    if old_formation.initialised && !new_formation.initialised {
        return Err("it is initialised already".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::simulated_engine::SimulatedEngine;

    fn formation() -> Formation {
        Formation {
            cluster_id: ClusterId([7; 16]),
            cluster_name: "c".into(),
            node_name: "a".into(),
            raft_id: RaftId(1),
            members: BTreeMap::from([("a".into(), (RaftId(1), "h:1".into()))]),
            dev: false,
            proposer: true,
            initialised: false,
        }
    }

    fn store(engine: &SimulatedEngine) -> IdentityStore {
        IdentityStore::new(Arc::new(engine.clone()), OnFatal::new(|_| {}))
    }

    #[test]
    fn a_saved_identity_survives_a_power_cut() {
        let mut engine = SimulatedEngine::default();
        assert_eq!(store(&engine).load().unwrap(), Identity::Empty);
        for identity in [
            Identity::Accepted(formation()),
            Identity::Member(formation()),
            Identity::Member(Formation {
                initialised: true,
                ..formation()
            }),
        ] {
            store(&engine).save(&identity).unwrap();
            engine = engine.crash();
            assert_eq!(store(&engine).load().unwrap(), identity);
        }
    }

    #[test]
    fn golden_records() {
        let stored = |identity: Identity| {
            let engine = SimulatedEngine::default();
            store(&engine).save(&identity).unwrap();
            let bytes = engine.get(IdentityStore::KEY).unwrap().unwrap();
            bytes[..bytes.len() - 4].to_vec()
        };
        let mut formation_bytes = vec![7; 16];
        formation_bytes.extend([1, b'c', 1, b'a', 1, 1, 1, b'a', 1, 3, b'h', b':', b'1', 0, 1, 0]);
        let record = |tag: u8| [&[1, tag][..], &formation_bytes].concat();
        assert_eq!(stored(Identity::Accepted(formation())), record(0));
        assert_eq!(stored(Identity::Member(formation())), record(1));
        let reverted = Identity::Reverted {
            was: formation(),
            reason: "r".into(),
        };
        assert_eq!(stored(reverted), [&record(2)[..], &[1, b'r']].concat());
        for (by, tag) in [(Evidence::Majority, 0), (Evidence::OwnLook, 1)] {
            let disproved = Identity::Disproved {
                was: formation(),
                reason: "r".into(),
                by,
            };
            assert_eq!(stored(disproved), [&record(3)[..], &[1, b'r', tag]].concat());
        }
    }

    #[test]
    fn transitions_only_go_forward_within_one_incarnation() {
        let engine = SimulatedEngine::default();
        let store = store(&engine);
        store.save(&Identity::Member(formation())).unwrap();
        let other_cluster = Formation {
            cluster_id: ClusterId([8; 16]),
            ..formation()
        };
        let other_id = Formation {
            raft_id: RaftId(2),
            ..formation()
        };
        for refused in [
            Identity::Empty,
            Identity::Accepted(formation()),
            Identity::Member(other_cluster),
            Identity::Member(other_id),
        ] {
            assert_eq!(
                store.save(&refused).unwrap_err().kind(),
                io::ErrorKind::InvalidInput
            );
        }
        let reverted = Identity::Reverted {
            was: formation(),
            reason: "older than acknowledged".into(),
        };
        store.save(&reverted).unwrap();
        assert_eq!(store.load().unwrap(), reverted);
    }

    #[test]
    fn only_a_locally_set_corruption_marker_can_be_cleared() {
        for (by, taken_back) in [(Evidence::Majority, false), (Evidence::OwnLook, true)] {
            let engine = SimulatedEngine::default();
            let disproved = Identity::Disproved {
                was: formation(),
                reason: "r".into(),
                by,
            };
            store(&engine).save(&disproved).unwrap();
            assert_eq!(store(&engine).clear_corruption_marker().unwrap(), taken_back);
            let left = store(&engine.crash()).load().unwrap();
            let member = Identity::Member(formation());
            assert_eq!(left, if taken_back { member } else { disproved });
        }
        let empty = SimulatedEngine::default();
        assert!(!store(&empty).clear_corruption_marker().unwrap());
    }

    #[test]
    fn a_foreign_disk_is_rejected_and_its_owner_named() {
        let engine = SimulatedEngine::default();
        let store = store(&engine);
        store.save(&Identity::Member(formation())).unwrap();
        assert!(store.load_for("c", "a").is_ok());
        let error = store.load_for("other", "a").unwrap_err().to_string();
        assert!(error.contains("belongs to cluster \"c\""), "{error}");
        let error = store.load_for("c", "b").unwrap_err().to_string();
        assert!(error.contains("belongs to node \"a\""), "{error}");
    }

    #[test]
    fn a_corrupt_record_is_rejected() {
        let engine = SimulatedEngine::default();
        store(&engine).save(&Identity::Accepted(formation())).unwrap();
        assert!(engine.damage(IdentityStore::KEY));
        let error = store(&engine).load().unwrap_err().to_string();
        assert!(error.contains("identity record"), "{error}");
    }

    #[test]
    fn a_failed_sync_is_fatal() {
        let engine = SimulatedEngine::default();
        let (sender, receiver) = std::sync::mpsc::channel();
        let store = IdentityStore::new(
            Arc::new(engine.clone()),
            OnFatal::new(move |reason| sender.send(reason.to_owned()).unwrap()),
        );
        engine.fail_next_sync();
        assert!(store.save(&Identity::Accepted(formation())).is_err());
        assert!(receiver.recv().unwrap().contains("could not be synced"));
    }
}
