//! The types that identify a node: its cluster, its configured name, and the Raft ID of its data directory.
//!
//! A name and its certificate outlive disks, but a Raft ID does not. Each data directory is an incarnation
//! with its own ID, which is assigned through the log and never reused (rule 4 of docs/dev/rules.md).

use serde::{Deserialize, Serialize};
use std::fmt;

/// A Raft id: one data directory's number within its cluster, never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Default)]
pub struct RaftId(pub u64);

/// The random 128-bit id that a cluster gets when it is formed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

/// A node's entry in the Raft membership.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, Default)]
pub struct NodeRecord {
    /// The configured name, which is also the last part of the node certificate's URI name.
    pub name: String,
    /// The `host:port` of its cluster listener, followed by `#standby` for a standby. To connect to the node or
    /// display its address, use [`Self::host_and_port`].
    pub address: String,
}

/// The end of a standby's address. A field of its own would change the encoding of every stored membership.
const STANDBY_MARK: &str = "#standby";

impl NodeRecord {
    /// Marks the node as a standby: a learner that cannot be promoted. Nodes that do not support standbys
    /// cannot connect to such a member.
    #[must_use]
    pub fn into_standby(mut self) -> Self {
        if !self.is_standby() {
            self.address.push_str(STANDBY_MARK);
        }
        self
    }

    /// Whether the node is a standby.
    pub fn is_standby(&self) -> bool {
        self.address.ends_with(STANDBY_MARK)
    }

    /// The `host:port` of its cluster listener.
    pub fn host_and_port(&self) -> &str {
        self.address.strip_suffix(STANDBY_MARK).unwrap_or(&self.address)
    }

    /// Replaces the `host:port`. A standby remains one.
    pub fn set_host_and_port(&mut self, host_and_port: &str) {
        self.address
            .replace_range(..self.host_and_port().len(), host_and_port);
    }
}

impl fmt::Display for NodeRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.host_and_port())
    }
}

impl fmt::Display for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for RaftId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RaftId({})", self.0)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_keeps_its_mark_when_its_address_changes() {
        let learner = NodeRecord {
            name: "a".into(),
            address: "h:1".into(),
        };
        assert!(!learner.is_standby());
        let mut standby = learner.into_standby().into_standby();
        assert_eq!(standby.address, "h:1#standby", "the stored form");
        standby.set_host_and_port("other:2");
        assert!(standby.is_standby());
        assert_eq!(standby.host_and_port(), "other:2");
    }
}
