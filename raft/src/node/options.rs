//! The options for starting a node, and its startup error.

use crate::{
    storage::{
        fatal::OnFatal,
        snapshot_policy::SnapshotPolicyOptions,
        space::{EntryClassifier, Reserves},
    },
    transport::tls::TlsFiles,
};
use std::{io, path::PathBuf, time::Duration};

/// The configuration of a Raft node.
#[derive(Clone)]
pub struct RaftOptions {
    /// The configured cluster name, which node certificates must contain.
    pub cluster_name: String,
    /// This node's configured name.
    pub node_name: String,
    /// The `host:port` at which other nodes reach this one.
    pub advertise: String,
    /// All configured nodes, including this one, as (name, `host:port`). The first one bootstraps the
    /// cluster.
    pub nodes: Vec<(String, String)>,
    /// The directory that contains `log` and `snapshots`.
    pub data_dir: PathBuf,
    /// The node certificate, its key and the node CA.
    pub tls: TlsFiles,
    /// Whether a newly bootstrapped cluster is a development cluster.
    pub dev: bool,
    /// The minimum election timeout. The maximum and the leader's lease are twice this, and the heartbeat
    /// interval is a third. A dead leader is replaced after three to four timeouts. `None` derives it from
    /// the round-trip times, starting at 150 ms.
    pub election_timeout: Option<Duration>,
    /// When snapshots are taken, and how much log is kept.
    pub snapshots: SnapshotPolicyOptions,
    /// The free disk space below which entries are rejected.
    pub reserves: Reserves,
    /// Identifies proposals that only free space. They are admitted down to the second reserve.
    pub classify: EntryClassifier,
    /// For tests: a file that contains the number of free bytes, read instead of asking the file system.
    pub free_space_file: Option<PathBuf>,
    /// Whether the log is synced. False only in a test that shows that it matters.
    pub sync: bool,
    /// What happens when the disk fails.
    pub on_fatal: OnFatal,
}

impl RaftOptions {
    /// The maximum size of a proposal. A larger one is rejected before it is appended.
    pub const PROPOSAL_LIMIT_BYTES: usize = 24 * 1024 * 1024;
}

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A file or directory, named in the message, cannot be used.
    #[error("{0}")]
    Storage(#[from] io::Error),
    /// Certificates cannot be used.
    #[error("{0}")]
    Certificate(#[from] crate::transport::tls::CertificateLoadError),
    /// Options that contradict each other.
    #[error("{0}")]
    Options(String),
}
