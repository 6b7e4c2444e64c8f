//! The names, units and help texts of this crate's metrics.
//!
//! No label may identify a secret or a person.

use metrics::{
    Counter, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use std::{
    sync::LazyLock,
    time::{Duration, SystemTime},
};

/// Index of the last entry in the log.
pub const LAST_LOG_INDEX: &str = "conclave_raft_last_log_index";
/// Index of the last entry known to be committed.
pub const COMMITTED_INDEX: &str = "conclave_raft_committed_index";
/// Index of the last applied entry.
pub const APPLIED_INDEX: &str = "conclave_raft_applied_index";
/// Entries by which a follower lags, as seen by the leader.
pub const FOLLOWER_LAG: &str = "conclave_raft_follower_lag_entries";
/// Time since a follower last answered its leader.
pub const FOLLOWER_SILENCE_SECONDS: &str = "conclave_raft_follower_silence_seconds";
/// Seconds of writes that a standby could be missing, as seen by the leader.
pub const STANDBY_LAG_SECONDS: &str = "conclave_standby_lag_seconds";
/// Round-trip time to another member.
pub const ROUND_TRIP_SECONDS: &str = "conclave_raft_round_trip_seconds";
/// The effective election timeout.
pub const ELECTION_TIMEOUT_SECONDS: &str = "conclave_raft_election_timeout_seconds";
/// When the node's certificate expires.
pub const CERTIFICATE_EXPIRY_SECONDS: &str = "conclave_raft_certificate_expiry_timestamp_seconds";
/// When the first revocation list expires.
pub const REVOCATION_LISTS_EXPIRY_SECONDS: &str = "conclave_revocation_lists_expiry_timestamp_seconds";
/// Synced writes of the log.
pub const LOG_SYNCS: &str = "conclave_raft_log_syncs_total";
/// How long a synced write of the log took.
pub const LOG_SYNC_SECONDS: &str = "conclave_raft_log_sync_seconds";
/// Entries that shared one synced write.
pub const LOG_BATCH_ENTRIES: &str = "conclave_raft_log_batch_entries";
/// Bytes of entries that shared one synced write.
pub const LOG_BATCH_BYTES: &str = "conclave_raft_log_batch_bytes";
/// Size of the log on disk.
pub const LOG_BYTES: &str = "conclave_raft_log_bytes";
/// Snapshots that were taken.
pub const SNAPSHOTS_TAKEN: &str = "conclave_raft_snapshots_taken_total";
/// Snapshots of another node that were installed.
pub const SNAPSHOTS_INSTALLED: &str = "conclave_raft_snapshots_installed_total";
/// How long it took to take a snapshot.
pub const SNAPSHOT_SECONDS: &str = "conclave_raft_snapshot_seconds";
/// How long it took to install a verified snapshot.
pub const SNAPSHOT_INSTALL_SECONDS: &str = "conclave_raft_snapshot_install_seconds";
/// Bytes of snapshots that were sent.
pub const SNAPSHOT_SENT_BYTES: &str = "conclave_raft_snapshot_sent_bytes_total";
/// Bytes of snapshots that were received.
pub const SNAPSHOT_RECEIVED_BYTES: &str = "conclave_raft_snapshot_received_bytes_total";
/// Received snapshots that were rejected: for lack of space, corrupted in transit, or invalid.
pub const SNAPSHOTS_REJECTED: &str = "conclave_raft_snapshots_refused_total";
/// Bytes of entries that were sent to followers.
pub const APPEND_SENT_BYTES: &str = "conclave_raft_append_sent_bytes_total";
/// Connections to other nodes that were made.
pub const CONNECTIONS_MADE: &str = "conclave_raft_connections_made_total";
/// Connections to other nodes that replace one that broke.
pub const RECONNECTS: &str = "conclave_raft_reconnects_total";
/// Attempts to connect to another node that failed or were refused.
pub const CONNECTIONS_FAILED: &str = "conclave_raft_connections_failed_total";
/// Free space on the data directory's file system.
pub const SPACE_FREE_BYTES: &str = "conclave_raft_space_free_bytes";
/// The disk reserve. Below it, the node accepts only entries that free space.
pub const SPACE_RESERVE_BYTES: &str = "conclave_raft_space_reserve_bytes";
/// Whether free space is below the reserve.
pub const SPACE_BELOW_RESERVE: &str = "conclave_raft_space_below_reserve";
/// Proposals and appends that were rejected for lack of space.
pub const SPACE_REJECTIONS: &str = "conclave_raft_space_refusals_total";
/// Entries that were applied.
pub const APPLIED_ENTRIES: &str = "conclave_raft_applied_entries_total";
/// How long one batch took to apply.
pub const APPLY_SECONDS: &str = "conclave_raft_apply_seconds";

/// Bytes of table files, by database and column family.
pub const TABLE_BYTES: &str = "conclave_storage_table_bytes";
/// Bytes in memtables.
pub const MEMORY_BYTES: &str = "conclave_storage_memory_bytes";
/// Bytes pending compaction.
pub const UNCOMPACTED_BYTES: &str = "conclave_storage_uncompacted_bytes";
/// Completed flushes and compactions.
pub const COMPACTIONS: &str = "conclave_storage_compactions_total";
/// Running compactions.
pub const RUNNING_COMPACTIONS: &str = "conclave_storage_running_compactions";
/// How often writes were slowed or stopped until compaction or the disk had caught up.
pub const WRITE_STALLS: &str = "conclave_storage_write_stalls_total";

/// Upper bounds of histogram buckets for durations in seconds: 50 µs to 10 s.
pub const SECONDS_BUCKETS: &[f64] = &[
    0.000_05, 0.000_1, 0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];
/// Upper bounds of histogram buckets for long durations in seconds: 10 ms to 10 minutes.
pub const LONG_SECONDS_BUCKETS: &[f64] = &[
    0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0,
];
/// Upper bounds of histogram buckets for counts of entries.
pub const ENTRIES_BUCKETS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0];
/// Upper bounds of histogram buckets for bytes: 256 B to 16 MiB.
pub const BYTES_BUCKETS: &[f64] = &[
    256.0,
    1024.0,
    4096.0,
    16384.0,
    65536.0,
    262_144.0,
    1_048_576.0,
    4_194_304.0,
    16_777_216.0,
];

/// The buckets of every histogram of this crate, for the exporter.
pub const HISTOGRAM_BUCKETS: &[(&str, &[f64])] = &[
    (LOG_SYNC_SECONDS, SECONDS_BUCKETS),
    (LOG_BATCH_ENTRIES, ENTRIES_BUCKETS),
    (LOG_BATCH_BYTES, BYTES_BUCKETS),
    (APPLY_SECONDS, SECONDS_BUCKETS),
    (SNAPSHOT_SECONDS, LONG_SECONDS_BUCKETS),
    (SNAPSHOT_INSTALL_SECONDS, LONG_SECONDS_BUCKETS),
];

/// Gives the recorder every metric's unit and help. Called once, after it is installed.
pub fn describe() {
    describe_snapshots();
    describe_connections();
    describe_storage();
    describe_replication();
    export_zeros();
}

fn describe_snapshots() {
    describe_counter!(SNAPSHOTS_TAKEN, Unit::Count, "Snapshots that this node took.");
    describe_counter!(
        SNAPSHOTS_INSTALLED,
        Unit::Count,
        "Snapshots from other nodes that this node installed."
    );
    describe_histogram!(
        SNAPSHOT_SECONDS,
        Unit::Seconds,
        "How long it took to take a snapshot."
    );
    describe_histogram!(
        SNAPSHOT_INSTALL_SECONDS,
        Unit::Seconds,
        "How long it took to install a verified snapshot."
    );
    describe_counter!(
        SNAPSHOT_SENT_BYTES,
        Unit::Bytes,
        "Bytes of snapshots sent to other nodes."
    );
    describe_counter!(
        SNAPSHOT_RECEIVED_BYTES,
        Unit::Bytes,
        "Bytes of snapshots received from other nodes."
    );
    describe_counter!(
        SNAPSHOTS_REJECTED,
        Unit::Count,
        "Snapshots from other nodes that were rejected: for lack of space, corrupted in transit, or \
         invalid."
    );
}

fn describe_connections() {
    describe_gauge!(
        ROUND_TRIP_SECONDS,
        Unit::Seconds,
        "Round-trip time to another member; NaN if it does not respond."
    );
    describe_gauge!(
        CERTIFICATE_EXPIRY_SECONDS,
        Unit::Seconds,
        "Expiry of this node's cluster certificate, in Unix time."
    );
    describe_gauge!(
        REVOCATION_LISTS_EXPIRY_SECONDS,
        Unit::Seconds,
        "Earliest expiry among the revocation lists of the client or node CA, in Unix time; NaN if there \
         is none."
    );
    describe_counter!(
        CONNECTIONS_MADE,
        Unit::Count,
        "Connections opened to other nodes, including reconnects."
    );
    describe_counter!(
        RECONNECTS,
        Unit::Count,
        "Reconnects to other nodes after a connection broke."
    );
    describe_counter!(
        CONNECTIONS_FAILED,
        Unit::Count,
        "Attempts to connect to another node that failed or were refused."
    );
}

fn describe_storage() {
    describe_counter!(LOG_SYNCS, Unit::Count, "Synced writes of the log.");
    describe_histogram!(
        LOG_SYNC_SECONDS,
        Unit::Seconds,
        "How long a synced write of the log took."
    );
    describe_histogram!(
        LOG_BATCH_ENTRIES,
        Unit::Count,
        "Entries per synced write of the log."
    );
    describe_histogram!(
        LOG_BATCH_BYTES,
        Unit::Bytes,
        "Bytes of entries per synced write of the log."
    );
    describe_gauge!(LOG_BYTES, Unit::Bytes, "Size of the entries in the log.");
    describe_gauge!(
        SPACE_FREE_BYTES,
        Unit::Bytes,
        "Free space on the data directory's file system."
    );
    describe_gauge!(
        SPACE_RESERVE_BYTES,
        Unit::Bytes,
        "The disk reserve. With less free space, this node accepts only entries that free space."
    );
    describe_gauge!(
        SPACE_BELOW_RESERVE,
        Unit::Count,
        "1 while free space is below the reserve, otherwise 0."
    );
    describe_counter!(
        SPACE_REJECTIONS,
        Unit::Count,
        "Proposals and appends rejected for lack of disk space."
    );
    describe_gauge!(
        TABLE_BYTES,
        Unit::Bytes,
        "Bytes of table files, by database and column family."
    );
    describe_gauge!(
        MEMORY_BYTES,
        Unit::Bytes,
        "Bytes in memtables, by database and column family."
    );
    describe_gauge!(
        UNCOMPACTED_BYTES,
        Unit::Bytes,
        "Bytes pending compaction, by database and column family."
    );
    describe_counter!(
        COMPACTIONS,
        Unit::Count,
        "Completed flushes and compactions, by database."
    );
    describe_gauge!(
        RUNNING_COMPACTIONS,
        Unit::Count,
        "Running compactions, by database."
    );
    describe_counter!(
        WRITE_STALLS,
        Unit::Count,
        "How often writes were slowed or stopped until flushes or compactions had caught up, by database."
    );
}

fn describe_replication() {
    describe_gauge!(LAST_LOG_INDEX, Unit::Count, "Index of the last entry in the log.");
    describe_gauge!(
        COMMITTED_INDEX,
        Unit::Count,
        "Index of the last entry that this node knows to be committed."
    );
    describe_gauge!(
        APPLIED_INDEX,
        Unit::Count,
        "Index of the last entry applied on this node."
    );
    describe_gauge!(
        FOLLOWER_LAG,
        Unit::Count,
        "Entries of the leader's log that are not yet durable on a follower; NaN if this node is not the \
         leader."
    );
    describe_gauge!(
        FOLLOWER_SILENCE_SECONDS,
        Unit::Seconds,
        "Time since a follower last responded, infinite if it never did; NaN if this node is not the \
         leader."
    );
    describe_gauge!(
        STANDBY_LAG_SECONDS,
        Unit::Seconds,
        "Age of the oldest committed entry that a standby has not acknowledged, or the time since its last \
         response if that is longer; NaN if this node is not the leader."
    );
    describe_gauge!(
        ELECTION_TIMEOUT_SECONDS,
        Unit::Seconds,
        "Effective election timeout: as configured, or derived from the round-trip time to the farthest \
         voter."
    );
    describe_counter!(
        APPEND_SENT_BYTES,
        Unit::Bytes,
        "Bytes of log entries sent to followers."
    );
    describe_counter!(APPLIED_ENTRIES, Unit::Count, "Entries applied to the state.");
    describe_histogram!(
        APPLY_SECONDS,
        Unit::Seconds,
        "How long one batch of entries took to apply."
    );
}

/// Registers counters and rare events up front, so that the first event shows as an increase.
fn export_zeros() {
    for name in [SNAPSHOT_SECONDS, SNAPSHOT_INSTALL_SECONDS] {
        let _ = histogram!(name);
    }
    for name in [
        LOG_SYNCS,
        SNAPSHOTS_TAKEN,
        SNAPSHOTS_INSTALLED,
        SNAPSHOT_SENT_BYTES,
        SNAPSHOT_RECEIVED_BYTES,
        SNAPSHOTS_REJECTED,
        APPEND_SENT_BYTES,
        CONNECTIONS_MADE,
        RECONNECTS,
        CONNECTIONS_FAILED,
        SPACE_REJECTIONS,
        APPLIED_ENTRIES,
    ] {
        counter!(name).increment(0);
    }
}

/// Records this node's log indexes.
pub(crate) fn log_indexes(last: Option<u64>, committed: Option<u64>, applied: Option<u64>) {
    for (name, index) in [
        (LAST_LOG_INDEX, last),
        (COMMITTED_INDEX, committed),
        (APPLIED_INDEX, applied),
    ] {
        gauge!(name).set(index.unwrap_or(0) as f64);
    }
}

/// Records a follower's lag and silence. NaN means unknown.
pub(crate) fn follower(name: &str, lag_entries: f64, silence_s: f64) {
    gauge!(FOLLOWER_LAG, "follower" => name.to_owned()).set(lag_entries);
    gauge!(FOLLOWER_SILENCE_SECONDS, "follower" => name.to_owned()).set(silence_s);
}

pub(crate) fn standby_lag(name: &str, seconds: f64) {
    gauge!(STANDBY_LAG_SECONDS, "standby" => name.to_owned()).set(seconds);
}

pub(crate) fn round_trip(name: &str, seconds: f64) {
    gauge!(ROUND_TRIP_SECONDS, "member" => name.to_owned()).set(seconds);
}

pub(crate) fn election_timeout(timeout: Duration) {
    gauge!(ELECTION_TIMEOUT_SECONDS).set(timeout.as_secs_f64());
}

pub(crate) fn certificate_expires(expiry: SystemTime) {
    let since_1970 = expiry.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    gauge!(CERTIFICATE_EXPIRY_SECONDS).set(since_1970.as_secs_f64());
}

/// Records when the first revocation list of a CA ("clients" or "nodes") expires, or NaN if no list has an
/// expiry.
pub fn revocation_lists_expire(ca: &'static str, expiry: Option<SystemTime>) {
    let since_1970 = expiry.and_then(|expiry| expiry.duration_since(SystemTime::UNIX_EPOCH).ok());
    gauge!(REVOCATION_LISTS_EXPIRY_SECONDS, "of" => ca)
        .set(since_1970.map_or(f64::NAN, |duration| duration.as_secs_f64()));
}

/// The sizes of a column family.
pub(crate) struct ColumnFamilySizes {
    pub table_bytes: u64,
    pub memory_bytes: u64,
    pub uncompacted_bytes: u64,
}

pub(crate) fn column_family(database: &'static str, family: &'static str, sizes: &ColumnFamilySizes) {
    for (name, bytes) in [
        (TABLE_BYTES, sizes.table_bytes),
        (MEMORY_BYTES, sizes.memory_bytes),
        (UNCOMPACTED_BYTES, sizes.uncompacted_bytes),
    ] {
        gauge!(name, "database" => database, "column_family" => family).set(bytes as f64);
    }
}

/// Records a database's background work. `compactions` and `stalls` are increments since the last call.
pub(crate) fn background_work(
    database: &'static str,
    running_compactions: u64,
    compactions: u64,
    stalls: u64,
) {
    gauge!(RUNNING_COMPACTIONS, "database" => database).set(running_compactions as f64);
    counter!(COMPACTIONS, "database" => database).increment(compactions);
    counter!(WRITE_STALLS, "database" => database).increment(stalls);
}

pub(crate) fn log_synced(duration: Duration, entries: usize, bytes: usize) {
    counter!(LOG_SYNCS).increment(1);
    histogram!(LOG_SYNC_SECONDS).record(duration.as_secs_f64());
    if entries > 0 {
        histogram!(LOG_BATCH_ENTRIES).record(entries as f64);
        histogram!(LOG_BATCH_BYTES).record(bytes as f64);
    }
}

pub(crate) fn log_bytes(bytes: u64) {
    gauge!(LOG_BYTES).set(bytes as f64);
}

pub(crate) fn applied(entries: usize, duration: Duration) {
    counter!(APPLIED_ENTRIES).increment(entries as u64);
    histogram!(APPLY_SECONDS).record(duration.as_secs_f64());
}

pub(crate) fn snapshot_taken(duration: Duration) {
    counter!(SNAPSHOTS_TAKEN).increment(1);
    histogram!(SNAPSHOT_SECONDS).record(duration.as_secs_f64());
}

pub(crate) fn snapshot_installed(duration: Duration) {
    counter!(SNAPSHOTS_INSTALLED).increment(1);
    histogram!(SNAPSHOT_INSTALL_SECONDS).record(duration.as_secs_f64());
}

pub(crate) fn snapshot_rejected() {
    counter!(SNAPSHOTS_REJECTED).increment(1);
}

pub(crate) fn snapshot_sent_bytes(bytes: usize) {
    counter!(SNAPSHOT_SENT_BYTES).increment(bytes as u64);
}

pub(crate) fn snapshot_received_bytes(bytes: usize) {
    counter!(SNAPSHOT_RECEIVED_BYTES).increment(bytes as u64);
}

pub(crate) fn append_sent_bytes(bytes: usize) {
    /// Cached, because the registry lookup costs more than the increment.
    static CACHED_COUNTER: LazyLock<Counter> = LazyLock::new(|| counter!(APPEND_SENT_BYTES));
    CACHED_COUNTER.increment(bytes as u64);
}

pub(crate) fn connected(is_reconnect: bool) {
    counter!(CONNECTIONS_MADE).increment(1);
    if is_reconnect {
        counter!(RECONNECTS).increment(1);
    }
}

pub(crate) fn connection_failed() {
    counter!(CONNECTIONS_FAILED).increment(1);
}

pub(crate) fn space(free_bytes: u64, reserve_bytes: u64, below_reserve: bool) {
    gauge!(SPACE_FREE_BYTES).set(free_bytes as f64);
    gauge!(SPACE_RESERVE_BYTES).set(reserve_bytes as f64);
    gauge!(SPACE_BELOW_RESERVE).set(f64::from(u8::from(below_reserve)));
}

pub(crate) fn space_rejected() {
    counter!(SPACE_REJECTIONS).increment(1);
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{SNAPSHOTS_REJECTED as SNAPSHOTS_REFUSED, SPACE_REJECTIONS as SPACE_REFUSALS};
