//! Builds openraft's configuration. Every option is set explicitly.

use super::{
    options::{RaftOptions, StartError},
    peer_rtt::NEAR_ELECTION_TIMEOUT,
};
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use std::sync::Arc;

/// Returns the options that openraft runs with.
///
/// A follower starts an election after it has heard nothing for the lease (twice the election timeout) plus
/// its own random timeout (one to two times), so after three to four times the configured timeout. With 150
/// ms, a killed leader is replaced after 450 to 600 ms. All these are times on openraft's clock, which runs
/// slower if the nodes are far apart ([`crate::runtime::ScaledClock`]).
pub(super) fn raft_config(options: &RaftOptions) -> Result<Arc<Config>, StartError> {
    let election_timeout = options.election_timeout.unwrap_or(NEAR_ELECTION_TIMEOUT);
    let election_ms = election_timeout.as_millis() as u64;
    let config = Config {
        cluster_name: options.cluster_name.clone(),
        election_timeout_min: election_ms,
        election_timeout_max: election_ms * 2,
        // Six heartbeats per lease, so that one lost or late heartbeat causes no election.
        heartbeat_interval: (election_ms / 3).max(1),
        // Never skip a heartbeat: its response reports the follower's disk space, and it is cheap compared with
        // an append.
        heartbeat_min_interval: Some(0),
        // Applies to each step of a transfer (a chunk, or a progress report of the installation), not to the
        // whole.
        install_snapshot_timeout: 60_000,
        // The log reader limits an append in bytes; this only limits the number of entries.
        max_payload_entries: 4096,
        // Likewise for one write to the follower's log.
        max_append_entries: Some(4096),
        // Send a snapshot only if the entries that a follower needs were purged. This crate purges by bytes,
        // and considers followers that are catching up.
        replication_lag_threshold: u64::MAX,
        // Snapshots are triggered by bytes of log and time (`storage::snapshot_policy`).
        snapshot_policy: SnapshotPolicy::Never,
        // Only a hint to the transport, which has its own chunk size.
        snapshot_max_chunk_size: crate::transport::sending_snapshot::CHUNK_BYTES as u64,
        // Never purge by count: `storage::snapshot_policy` purges by bytes.
        max_in_snapshot_log_to_keep: u64::MAX,
        purge_batch_size: 1,
        // Proposals are limited in bytes before they get here; these only limit their number.
        api_channel_size: Some(4096),
        api_batch_capacity: Some(1024),
        // Take whatever is queued immediately, without waiting to fill a batch.
        api_batch_linger_ms: Some(0),
        notification_channel_size: Some(65_536),
        state_machine_channel_size: Some(1024),
        // `transport::commit_gate` keeps that queue short.
        enable_unbounded_state_machine_buffer: Some(false),
        // Only used with a feature that is off.
        log_stage_capacity: None,
        // Followers write while the leader syncs, so a commit takes one round trip.
        broadcast_submitted_on_append: Some(true),
        enable_tick: true,
        enable_heartbeat: true,
        enable_elect: true,
        // A read is confirmed by a quorum, and waits for everything that was committed before it (rule 6).
        enable_local_lease_read: Some(false),
        enable_relaxed_read: Some(false),
        // A leader that removed itself steps down once its followers have had time to learn of it.
        removed_leader_step_down: StepDownPolicy::After(election_ms),
        // A leader without a quorum stays silent for this long, so that followers it still reaches elect a
        // new one. This is the smallest value allowed.
        quorum_loss_probe_interval: Some(election_ms * 4),
        // A node that cannot win an election does not disrupt the cluster.
        enable_pre_vote: Some(true),
        // Unused: the transport supplies its own backoff, with jitter.
        backoff: Some("20ms 40ms ...1s".to_owned()),
        // Contact the target of a leadership transfer immediately.
        reset_backoff_on_transfer_leader: Some(true),
        // A log that lost acknowledged entries is never refilled under the same Raft ID.
        allow_log_reversion: Some(false),
        // A restarted leader must win a new election.
        enable_leader_restore: Some(false),
    };
    config
        .validate()
        .map(Arc::new)
        .map_err(|error| StartError::Options(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        storage::{
            fatal::OnFatal,
            snapshot_policy::SnapshotPolicyOptions,
            space::{EntryClass, Reserves},
        },
        transport::tls::{Revocations, TlsFiles},
    };
    use std::path::PathBuf;

    /// Covers the options whose openraft default differs or means "off".
    #[test]
    fn safety_critical_options_are_set() {
        let options = RaftOptions {
            cluster_name: "c".into(),
            node_name: "n1".into(),
            advertise: "127.0.0.1:1".into(),
            nodes: vec![],
            data_dir: PathBuf::new(),
            tls: TlsFiles {
                certificate: PathBuf::new(),
                private_key: PathBuf::new(),
                authority: PathBuf::new(),
                revocations: Revocations::default(),
                is_alone: false,
            },
            dev: false,
            election_timeout: None,
            snapshots: SnapshotPolicyOptions::default(),
            reserves: Reserves {
                ordinary_bytes: 2,
                relieving_bytes: 1,
            },
            classify: Arc::new(|_| EntryClass::Ordinary),
            free_space_file: None,
            sync: true,
            on_fatal: OnFatal::exit(),
        };
        let config = raft_config(&options).unwrap();
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(config.enable_local_lease_read, Some(false));
        assert_eq!(config.enable_relaxed_read, Some(false));
        assert_eq!(config.allow_log_reversion, Some(false));
        assert_eq!(config.enable_leader_restore, Some(false));
        assert_eq!(config.quorum_loss_probe_interval, Some(600));
        assert!(matches!(config.snapshot_policy, SnapshotPolicy::Never));
    }
}
