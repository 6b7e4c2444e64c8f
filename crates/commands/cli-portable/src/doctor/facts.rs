//! What the nodes have reported to an operator, for the checklist and the recovery test.

use crate::backup::BackupStatuses;
use conclave_client::{Client, ClientError};
use conclave_proto::{backups::BackupStatus, messages::Status, seal_slots::SealSlots};

/// A node with a full audit log rejects audited reads, which the client would retry for its whole timeout.
pub(super) const FULL_LOG_TIMEOUT_S: u64 = 2;

pub(super) struct ClusterFacts {
    /// The nodes that responded, in the order of their addresses.
    pub nodes: Vec<NodeFacts>,
    /// `None` if the request failed.
    pub seal: Option<SealSlots>,
}

pub(super) struct NodeFacts {
    /// Sends requests to this node only.
    pub client: Client,
    pub status: Status,
    pub backups: BackupStatus,
    pub external_archive_ms: Option<u64>,
}

impl ClusterFacts {
    pub(super) fn new(
        client: &Client,
        responses: Vec<Result<Status, ClientError>>,
        backups: &BackupStatuses,
        seal: Option<SealSlots>,
    ) -> Self {
        let nodes = responses
            .into_iter()
            .enumerate()
            .filter_map(|(position, response)| {
                let health = backups.of_node(position).cloned().unwrap_or_default();
                Some(NodeFacts {
                    client: client.at(position),
                    status: response.ok()?,
                    backups: health.status,
                    external_archive_ms: health.external_archive_ms,
                })
            });
        Self {
            nodes: nodes.collect(),
            seal,
        }
    }

    pub(super) fn node(&self, name: &str) -> Option<&NodeFacts> {
        self.nodes.iter().find(|node| node.status.node_name == name)
    }

    pub(super) fn is_audit_log_full(&self) -> bool {
        let mut nodes = self.nodes.iter();
        nodes.any(|node| node.status.audit_full_in_ms == Some(0))
    }

    pub(super) fn unsealed(&self) -> impl Iterator<Item = &NodeFacts> {
        self.nodes.iter().filter(|node| !node.status.sealed)
    }
}
