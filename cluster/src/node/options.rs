//! The configuration of a node, and the errors that keep it from starting.

use crate::{command::AuditRetention, propose::relief};
use conclave_raft::{
    node::RaftOptions,
    storage::{fatal::OnFatal, snapshot_policy::SnapshotPolicyOptions, space::Reserves},
    transport::tls::{Revocations, TlsFiles},
};
use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

/// How a node takes part in its cluster. Every limit has a default in the edge's configuration.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The configured cluster name (the CLUSTER of certificates).
    pub cluster_name: String,
    /// This node's configured name.
    pub node_name: String,
    /// Where the cluster listener binds.
    pub listen: SocketAddr,
    /// `host:port` under which other nodes reach it.
    pub advertise: String,
    /// Every configured node (this one included) as (name, `host:port`), the first one first.
    pub nodes: Vec<(String, String)>,
    /// Where `log`, `state` and snapshots lie.
    pub data_dir: PathBuf,
    /// PEM files of the node certificate chain, its key, and the node CA.
    pub certificate: PathBuf,
    pub private_key: PathBuf,
    pub authority: PathBuf,
    /// Which certificates are refused although that CA vouches for them.
    pub revocations: Revocations,
    /// Marks a cluster that is formed now as one for development.
    pub dev: bool,
    /// Whether an empty directory joins by itself in its predecessor's place.
    pub rejoin: Rejoin,
    /// The bound on staleness of follower polling. Default 2 s.
    pub staleness_bound: Duration,
    /// The greatest distance of a leader's wall clock from the median of the voters'. Default 5 s.
    pub clock_skew_bound: Duration,
    /// Election time-out, lower end; the upper end is twice it. Heartbeats go out every third. `None` lets it
    /// follow the distance between the nodes, from 150 ms.
    pub election_timeout: Option<Duration>,
    /// Bytes of commands that may wait on this node before proposals are refused.
    pub proposal_queue_bytes: usize,
    /// Bytes of one entry's batch.
    pub batch_bytes: usize,
    /// Log bytes after which a snapshot is taken.
    pub snapshot_log_bytes: u64,
    /// The log kept at least behind a snapshot, in bytes; up to four times the sum of both for followers
    /// that are behind.
    pub snapshot_keep_log_bytes: u64,
    /// Free disk below which proposals and appends with entries are refused.
    pub reserve_bytes: u64,
    /// Free disk below which only nothing but votes is accepted; less than `reserve_bytes`.
    pub last_reserve_bytes: u64,
    /// Whether the log is synced. False only in a test that shows that it matters.
    pub sync: bool,
    /// Bytes of audit kept, and what happens at that limit, in a cluster that is formed now.
    pub audit_retention: AuditRetention,
    /// After so long the audit's roots are kept anew, if there were records since.
    pub checkpoint_every: Duration,
    /// For how many milliseconds audit is kept there; `None`: for as long as there is room.
    pub audit_keep_ms: Option<u64>,
    /// How fast the scrub rescans the state, in bytes per second.
    pub scrub_bytes_per_s: u64,
}

/// What an empty data directory does when the cluster already exists.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Rejoin {
    /// Joins under a new id in its predecessor's place, at most once every ten minutes per name.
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

pub(super) fn raft_options(options: &ClusterOptions, on_fatal: OnFatal) -> RaftOptions {
    let after_log_bytes = options.snapshot_log_bytes;
    let keep_log_bytes = options.snapshot_keep_log_bytes;
    RaftOptions {
        cluster_name: options.cluster_name.clone(),
        node_name: options.node_name.clone(),
        advertise: options.advertise.clone(),
        nodes: options.nodes.clone(),
        data_dir: options.data_dir.clone(),
        tls: TlsFiles {
            certificate: options.certificate.clone(),
            private_key: options.private_key.clone(),
            authority: options.authority.clone(),
            revocations: options.revocations.clone(),
            is_alone: options.nodes.len() == 1,
        },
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
        classify: Arc::new(relief::classify),
        free_space_file: None,
        sync: options.sync,
        on_fatal,
    }
}
