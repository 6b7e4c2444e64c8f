//! The configuration of a node, and the errors that keep it from starting.

use crate::{command::AuditRetention, propose::low_disk_exemptions};
use conclave_raft::{
    node::RaftOptions,
    storage::{fatal::OnFatal, snapshot_policy::SnapshotPolicyOptions, space::Reserves},
    transport::tls::{Revocations, TlsFiles},
};
use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

/// A node's cluster settings. The defaults are in `conclave-config`.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The configured cluster name (the CLUSTER of certificates).
    pub cluster_name: String,
    /// This node's configured name.
    pub node_name: String,
    /// Where the cluster listener binds.
    pub listen: SocketAddr,
    /// The `host:port` at which other nodes reach this one.
    pub advertise: String,
    /// Every configured node, including this one, as (name, `host:port`). The first bootstraps the cluster.
    pub nodes: Vec<(String, String)>,
    /// The directory for the log, the state and snapshots.
    pub data_dir: PathBuf,
    /// PEM files of the node certificate chain, its key, and the node CA.
    pub certificate: PathBuf,
    pub private_key: PathBuf,
    pub authority: PathBuf,
    /// Certificates that are rejected even though that CA signed them.
    pub revocations: Revocations,
    /// Marks a newly bootstrapped cluster as a development cluster.
    pub dev: bool,
    /// Whether a node with an empty directory replaces its predecessor automatically.
    pub rejoin: RejoinPolicy,
    /// The staleness bound of polls. Default 2 s.
    pub staleness_bound: Duration,
    /// Maximum skew of the leader's wall clock from the voters' median. Default 5 s.
    pub clock_skew_bound: Duration,
    /// Minimum election timeout; the maximum is twice that, and the heartbeat interval a third. `None`
    /// derives it from the round-trip time between nodes, starting at 150 ms.
    pub election_timeout: Option<Duration>,
    /// Maximum size of the commands queued on this node; further proposals are rejected.
    pub proposal_queue_bytes: usize,
    /// Maximum size of one Raft entry's batch.
    pub batch_bytes: usize,
    /// Log bytes after which a snapshot is taken.
    pub snapshot_log_bytes: u64,
    /// Minimum log size retained behind a snapshot. For lagging followers, the log can grow to four times the
    /// sum of this and `snapshot_log_bytes`.
    pub snapshot_keep_log_bytes: u64,
    /// Below this much free disk space, only commands that free space or keep the cluster running are
    /// accepted.
    pub reserve_bytes: u64,
    /// Below this much free disk space, only votes are accepted. Less than `reserve_bytes`.
    pub last_reserve_bytes: u64,
    /// Whether the log is synced. False only in a test that shows that it matters.
    pub sync: bool,
    /// The audit log's size limit for a newly bootstrapped cluster.
    pub audit_retention: AuditRetention,
    /// Interval between audit checkpoints, if there are new audit entries.
    pub checkpoint_every: Duration,
    /// The audit log's age limit for a newly bootstrapped cluster; `None`: only the size limit applies.
    pub audit_keep_ms: Option<u64>,
    /// How fast the scrub rescans the state, in bytes per second.
    pub scrub_bytes_per_s: u64,
}

/// What a node with an empty data directory does if the cluster already exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RejoinPolicy {
    /// Joins under a new ID and replaces its predecessor, at most once every ten minutes per name.
    #[default]
    Automatic,
    /// Joins as a learner and waits for `conclave cluster replace`.
    Manual,
}

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A file or directory, named in the message, cannot be used.
    #[error("{0}")]
    Storage(String),
    /// Certificates or addresses, named in the message, cannot be used.
    #[error("{0}")]
    Configuration(String),
}

pub(crate) fn tls_files(options: &ClusterOptions) -> TlsFiles {
    TlsFiles {
        certificate: options.certificate.clone(),
        private_key: options.private_key.clone(),
        authority: options.authority.clone(),
        revocations: options.revocations.clone(),
        is_alone: options.nodes.len() == 1,
    }
}

pub(super) fn raft_options(options: &ClusterOptions, on_fatal: OnFatal) -> RaftOptions {
    let after_log_bytes = options.snapshot_log_bytes;
    let keep_log_bytes = options.snapshot_keep_log_bytes;
    RaftOptions {
        cluster_name: options.cluster_name.clone(),
        node_name: options.node_name.clone(),
        advertise: options.advertise.clone(),
        nodes: options.nodes.clone(),
        data_dir: options.data_dir.clone(),
        tls: tls_files(options),
        dev: options.dev,
        election_timeout: options.election_timeout,
        snapshots: SnapshotPolicyOptions {
            after_log_bytes,
            keep_log_bytes,
            log_limit_bytes: after_log_bytes.saturating_add(keep_log_bytes).saturating_mul(4),
            ..SnapshotPolicyOptions::default()
        },
        reserves: Reserves {
            ordinary_bytes: options.reserve_bytes,
            relieving_bytes: options.last_reserve_bytes,
        },
        classify: Arc::new(low_disk_exemptions::classify),
        free_space_file: None,
        sync: options.sync,
        on_fatal,
    }
}
