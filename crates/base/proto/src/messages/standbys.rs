//! Standbys: members that receive every write and never vote.

use serde::{Deserialize, Serialize};

/// The cluster's standbys. [`super::ClusterMembers`] lists them too, as members that do not vote.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Standbys {
    /// In the order of their IDs.
    pub standbys: Vec<Standby>,
}

/// One standby.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Standby {
    /// Its Raft ID.
    pub id: u64,
    /// The node's name.
    pub name: String,
    /// The age of the oldest committed write that it has not acknowledged, or the time since its last
    /// response if that is longer, in milliseconds. `None`: no leader responded.
    pub lag_ms: Option<u64>,
}

impl Standbys {
    /// `standbys` has each one's ID, name and lag in milliseconds.
    pub fn new(standbys: impl IntoIterator<Item = (u64, String, Option<u64>)>) -> Self {
        let standbys = standbys
            .into_iter()
            .map(|(id, name, lag_ms)| Standby { id, name, lag_ms });
        Self {
            standbys: standbys.collect(),
        }
    }

    /// The standby with this Raft ID, if that member is one.
    pub fn get(&self, id: u64) -> Option<&Standby> {
        self.standbys.iter().find(|standby| standby.id == id)
    }
}
