//! The names, units and help texts of this crate's metrics. No label names a secret or a person.

use conclave_identity::CallerAuthError;
use conclave_raft::metric_definitions::{BYTES_BUCKETS, ENTRIES_BUCKETS, HISTOGRAM_BUCKETS, SECONDS_BUCKETS};
use hyper::StatusCode;
use metrics::{
    Counter, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram,
};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

const REQUESTS: &str = "conclave_requests_total";
const REQUEST_SECONDS: &str = "conclave_request_seconds";
const UNIDENTIFIED: &str = "conclave_unidentified_callers_total";
const OPEN_CONNECTIONS: &str = "conclave_open_connections";
const OPEN_STREAMS: &str = "conclave_open_streams";
const STREAM_LAG: &str = "conclave_stream_lag_records";
const STREAM_WAKEUPS: &str = "conclave_stream_wakeups_total";
const STREAMS_ENDED: &str = "conclave_streams_ended_total";
const LOG_DROPPED_LINES: &str = "conclave_log_dropped_lines_total";
const REFUSED_CONNECTIONS: &str = "conclave_refused_connections_total";
const SEALED: &str = "conclave_sealed";
const SEAL_WARNING: &str = "conclave_seal_warning";
const SEAL_SLOT_USABLE: &str = "conclave_seal_slot_usable";
const KEY_TERM: &str = "conclave_seal_key_term";
const DATA_KEY_MADE_SECONDS: &str = "conclave_seal_data_key_made_timestamp_seconds";
const CERTIFICATE_EXPIRY_SECONDS: &str = "conclave_api_certificate_expiry_timestamp_seconds";
const GRANTS_DIGEST: &str = "conclave_grants_digest";
const GRANTS_LOAD_ERROR: &str = "conclave_grants_load_error";
const RELOADS: &str = "conclave_reloads_total";
const RELOAD_ERRORS: &str = "conclave_reload_errors_total";
const RELOAD_FAILED: &str = "conclave_reload_failed";
const AUDIT_FORKS: &str = "conclave_audit_forks_total";
const AUDIT_ARCHIVED_RECORDS: &str = "conclave_audit_archived_records";
const AUDIT_ARCHIVE_MISSING_RECORDS: &str = "conclave_audit_archive_missing_records";
const AUDIT_ARCHIVE_CHECK_FAILED: &str = "conclave_audit_archive_check_failed";
const AUDIT_ARCHIVE_FAILURES: &str = "conclave_audit_archive_failures_total";
const AUDIT_PRUNING_PAUSED: &str = "conclave_audit_pruning_paused";
const AUDIT_STAYING_BYTES: &str = "conclave_audit_staying_bytes";
const AUDIT_FULL_IN_SECONDS: &str = "conclave_audit_full_in_seconds";
const AUDIT_KEPT_SECONDS: &str = "conclave_audit_kept_seconds";
const WITHOUT_PATH: &str = "conclave_secrets_without_path";
const LEADER: &str = "conclave_leader";
const HAS_LEADER: &str = "conclave_has_leader";
const VOTERS: &str = "conclave_voters";
const LEARNERS: &str = "conclave_learners";
const STANDBYS: &str = "conclave_standbys";
const LEADER_CHANGES: &str = "conclave_leader_changes_total";
const ELECTIONS: &str = "conclave_elections_total";
const TERM: &str = "conclave_term";
const INFO: &str = "conclave_build_info";

/// The outcome label for an outage: no quorum, sealed, out of disk space or overloaded.
pub const UNAVAILABLE: &str = "unavailable";

/// Installs the exporter for this process, with buckets for every histogram by its unit.
pub fn install() -> Result<PrometheusHandle, BuildError> {
    let handle = with_buckets(PrometheusBuilder::new())?.install_recorder()?;
    conclave_raft::metric_definitions::describe();
    conclave_cluster::metric_definitions::describe();
    conclave_operations::metric_definitions::register();
    describe();
    gauge!(INFO, "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    Ok(handle)
}

/// Sets histogram buckets: by full name if a crate defines them, otherwise by the name's unit suffix.
fn with_buckets(builder: PrometheusBuilder) -> Result<PrometheusBuilder, BuildError> {
    let mut builder = builder
        .set_buckets(ENTRIES_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), SECONDS_BUCKETS)?
        .set_buckets_for_metric(Matcher::Suffix("_bytes".to_owned()), BYTES_BUCKETS)?;
    for (name, buckets) in HISTOGRAM_BUCKETS {
        builder = builder.set_buckets_for_metric(Matcher::Full((*name).to_owned()), buckets)?;
    }
    Ok(builder)
}

fn describe() {
    describe_requests();
    describe_seal();
    describe_reloads();
    describe_audit_log();
    describe_node();
    // Export counters from the start, so that the first event shows as an increase.
    for name in [
        REFUSED_CONNECTIONS,
        LOG_DROPPED_LINES,
        RELOADS,
        RELOAD_ERRORS,
        AUDIT_FORKS,
        AUDIT_ARCHIVE_FAILURES,
        LEADER_CHANGES,
        ELECTIONS,
    ] {
        counter!(name).increment(0);
    }
    gauge!(RELOAD_FAILED).set(0.0);
    set_archive_check(false, Some(0));
}

fn describe_requests() {
    describe_counter!(REQUESTS, Unit::Count, "Requests by API, action and outcome");
    describe_histogram!(
        REQUEST_SECONDS,
        Unit::Seconds,
        "Time from receiving a request's headers to its response"
    );
    describe_counter!(
        UNIDENTIFIED,
        Unit::Count,
        "Requests rejected because the caller could not be authenticated, by reason"
    );
    describe_gauge!(
        OPEN_CONNECTIONS,
        Unit::Count,
        "Open connections of the API listener"
    );
    describe_gauge!(OPEN_STREAMS, Unit::Count, "Open audit and change streams");
    describe_gauge!(
        STREAM_LAG,
        Unit::Count,
        "Audit entries by which the slowest open stream lags"
    );
    describe_counter!(
        STREAM_WAKEUPS,
        Unit::Count,
        "Times that a stream checked its caller, for new entries or a heartbeat"
    );
    describe_counter!(
        STREAMS_ENDED,
        Unit::Count,
        "Streams that closed, by reason; disconnected means that the client hung up or stopped reading"
    );
    describe_counter!(
        REFUSED_CONNECTIONS,
        Unit::Count,
        "Connections rejected by a limit or in the TLS handshake"
    );
    describe_gauge!(
        WITHOUT_PATH,
        Unit::Count,
        "Secrets of a project and region that Scaleway's API cannot show because their names are not valid \
         paths, as of its last listing"
    );
}

fn describe_seal() {
    describe_gauge!(SEALED, Unit::Count, "1 while this node is sealed");
    describe_gauge!(
        SEAL_WARNING,
        Unit::Count,
        "1 while this node is unsealed but could not unseal after a restart, because its seal key or the \
         stored keyring is gone"
    );
    describe_gauge!(
        SEAL_SLOT_USABLE,
        Unit::Count,
        "By slot: 1 if this node opened the seal slot at its last check, and 0 if it failed to. NaN once the slot \
         was removed from the keyring or from this node's configuration"
    );
    describe_gauge!(
        KEY_TERM,
        Unit::Count,
        "The newest data-key term that this node knows"
    );
    describe_gauge!(
        DATA_KEY_MADE_SECONDS,
        Unit::Seconds,
        "When the newest data key was created, in Unix time"
    );
}

fn describe_reloads() {
    describe_gauge!(
        CERTIFICATE_EXPIRY_SECONDS,
        Unit::Seconds,
        "When this node's API certificate expires, in Unix time"
    );
    describe_gauge!(
        GRANTS_DIGEST,
        Unit::Count,
        "The first 48 bits of the digest of the loaded grants; nodes with different grants have different \
         values"
    );
    describe_gauge!(
        GRANTS_LOAD_ERROR,
        Unit::Count,
        "1 while the last reload of grants failed"
    );
    describe_counter!(RELOADS, Unit::Count, "Reloads requested by SIGHUP");
    describe_counter!(
        RELOAD_ERRORS,
        Unit::Count,
        "Reloads in which something could not be read"
    );
    describe_gauge!(
        RELOAD_FAILED,
        Unit::Count,
        "1 while the last reload could not read something"
    );
}

fn describe_audit_log() {
    describe_counter!(
        AUDIT_FORKS,
        Unit::Count,
        "Conflicting audit histories that this node detected, in another node's signature or in its own \
         state"
    );
    describe_counter!(
        AUDIT_ARCHIVE_FAILURES,
        Unit::Count,
        "Attempts of this node to archive the audit log that failed"
    );
    describe_gauge!(
        AUDIT_ARCHIVE_MISSING_RECORDS,
        Unit::Count,
        "Audit entries that were missing or corrupt in the archive at this node's last complete check"
    );
    describe_gauge!(
        AUDIT_ARCHIVE_CHECK_FAILED,
        Unit::Count,
        "1 if this node could not read the audit archive at its last check"
    );
    describe_gauge!(
        AUDIT_PRUNING_PAUSED,
        Unit::Count,
        "1 if this node has no audit archive, and pruning waits for an archiver; that is normal if another node has an archive"
    );
    describe_gauge!(
        AUDIT_ARCHIVED_RECORDS,
        Unit::Count,
        "Audit entries that are archived, counted from the start of the log"
    );
    describe_gauge!(
        AUDIT_STAYING_BYTES,
        Unit::Bytes,
        "Size of the audit entries that cannot be pruned yet; at the audit log's limit, secret reads are \
         rejected"
    );
    describe_gauge!(
        AUDIT_FULL_IN_SECONDS,
        Unit::Seconds,
        "Estimated time until the audit log is full and secret reads are rejected, if archiving stops; \
         infinite if the oldest entries are pruned instead"
    );
    describe_gauge!(
        AUDIT_KEPT_SECONDS,
        Unit::Seconds,
        "Estimated time for which unarchived audit entries are retained at the recent rate before the size \
         limit prunes them; infinite if the size limit prunes none"
    );
}

fn describe_node() {
    describe_gauge!(LEADER, Unit::Count, "1 on the leader while it has a quorum");
    describe_gauge!(
        HAS_LEADER,
        Unit::Count,
        "1 while this node knows of a leader that has a quorum"
    );
    describe_gauge!(VOTERS, Unit::Count, "Voting members, as this node knows them");
    describe_gauge!(LEARNERS, Unit::Count, "Non-voting members, except standbys");
    describe_gauge!(STANDBYS, Unit::Count, "Standbys, which never vote");
    describe_counter!(
        LEADER_CHANGES,
        Unit::Count,
        "Leader changes that this node observed"
    );
    describe_counter!(
        ELECTIONS,
        Unit::Count,
        "Raft terms that began since this node started"
    );
    describe_gauge!(TERM, Unit::Count, "The current Raft term");
    describe_counter!(
        LOG_DROPPED_LINES,
        Unit::Count,
        "Log lines dropped because standard error was not being read"
    );
    describe_gauge!(INFO, Unit::Count, "Always 1, with the version as a label");
}

/// Counts an open connection of the API listener until it is dropped.
pub struct OpenConnection(());

impl OpenConnection {
    pub fn count() -> Self {
        gauge!(OPEN_CONNECTIONS).increment(1.0);
        Self(())
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        gauge!(OPEN_CONNECTIONS).decrement(1.0);
    }
}

/// The counter of streams that closed for this reason.
pub(crate) fn closed_streams_counter(reason: &'static str) -> Counter {
    counter!(STREAMS_ENDED, "reason" => reason)
}

pub(crate) fn count_stream_wakeup() {
    counter!(STREAM_WAKEUPS).increment(1);
}

pub fn set_stream_gauges(open: usize, lag_records: u64) {
    gauge!(OPEN_STREAMS).set(open as f64);
    gauge!(STREAM_LAG).set(lag_records as f64);
}

pub fn set_dropped_log_lines(dropped_lines: u64) {
    counter!(LOG_DROPPED_LINES).absolute(dropped_lines);
}

pub fn count_rejected_connection() {
    counter!(REFUSED_CONNECTIONS).increment(1);
}

pub fn count_request(api: &'static str, action: &'static str, outcome: &'static str, elapsed: Duration) {
    REQUEST_HANDLES.with_borrow_mut(|handles| {
        let requests = handles
            .entry([api, action, outcome])
            .or_insert_with(|| RequestHandles {
                count: counter!(REQUESTS, "api" => api, "action" => action, "outcome" => outcome),
                seconds: histogram!(REQUEST_SECONDS, "api" => api, "action" => action),
            });
        requests.count.increment(1);
        requests.seconds.record(elapsed.as_secs_f64());
    });
}

thread_local! {
    /// A per-thread cache of metric handles, because a registry lookup costs more than the update. Its size
    /// is bounded by the routes and outcomes.
    static REQUEST_HANDLES: RefCell<BTreeMap<[&'static str; 3], RequestHandles>> = const { RefCell::new(BTreeMap::new()) };
}

/// Requests of one API, action and outcome.
struct RequestHandles {
    count: Counter,
    seconds: Histogram,
}

pub fn count_authentication_failure(reason: &CallerAuthError) {
    counter!(UNIDENTIFIED, "reason" => reason.kind()).increment(1);
}

pub fn count_reload(is_success: bool) {
    counter!(RELOADS).increment(1);
    gauge!(RELOAD_FAILED).set(f64::from(u8::from(!is_success)));
    if !is_success {
        counter!(RELOAD_ERRORS).increment(1);
    }
}

pub(crate) fn count_archive_failure() {
    counter!(AUDIT_ARCHIVE_FAILURES).increment(1);
}

pub(crate) fn set_archive_check(is_unreadable: bool, missing_records: Option<u64>) {
    gauge!(AUDIT_ARCHIVE_CHECK_FAILED).set(f64::from(u8::from(is_unreadable)));
    if let Some(missing_records) = missing_records {
        gauge!(AUDIT_ARCHIVE_MISSING_RECORDS).set(missing_records as f64);
    }
}

pub(crate) fn count_audit_fork() {
    counter!(AUDIT_FORKS).increment(1);
}

pub fn set_grants_gauges(status: &conclave_types::grants::GrantsStatus) {
    let first_48_bits = status
        .digest
        .get(..12)
        .and_then(|digits| u64::from_str_radix(digits, 16).ok());
    gauge!(GRANTS_DIGEST).set(first_48_bits.unwrap_or_default() as f64);
    gauge!(GRANTS_LOAD_ERROR).set(f64::from(u8::from(status.load_error.is_some())));
}

pub fn set_seal_gauges(status: &conclave_seal::SealStatus, data_key_made_ms: Option<u64>) {
    let is_sealed = status.sealed.as_ref().is_some_and(|reason| !reason.is_awaited());
    gauge!(SEALED).set(f64::from(u8::from(is_sealed)));
    gauge!(SEAL_WARNING).set(f64::from(u8::from(status.warning.is_some())));
    gauge!(KEY_TERM).set(f64::from(status.key_term.unwrap_or_default()));
    if let Some(created_ms) = data_key_made_ms {
        gauge!(DATA_KEY_MADE_SECONDS).set(created_ms as f64 / 1000.0);
    }
}

pub fn set_seal_slot_gauges(checks: &[conclave_seal::SlotCheck]) {
    use conclave_seal::CheckOutcome;
    use std::sync::{Mutex, PoisonError};
    // The recorder cannot drop a series, so a slot that is gone must stop reporting its last result.
    static EXPORTED: Mutex<BTreeMap<String, f64>> = Mutex::new(BTreeMap::new());
    let mut slot_values = EXPORTED.lock().unwrap_or_else(PoisonError::into_inner);
    slot_values.values_mut().for_each(|value| *value = f64::NAN);
    for check in checks {
        match check.outcome {
            CheckOutcome::Usable => slot_values.insert(check.slot.clone(), 1.0),
            CheckOutcome::Failed(_) => slot_values.insert(check.slot.clone(), 0.0),
            CheckOutcome::NotConfigured | CheckOutcome::NotAdded(_) => None,
        };
    }
    for (slot, value) in slot_values.iter() {
        gauge!(SEAL_SLOT_USABLE, "slot" => slot.clone()).set(*value);
    }
}

pub fn set_certificate_expiry(expires: SystemTime) {
    let since_1970 = expires.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    gauge!(CERTIFICATE_EXPIRY_SECONDS).set(since_1970.as_secs_f64());
}

pub fn set_audit_gauges(capacity: &conclave_audit::AuditCapacity) {
    gauge!(AUDIT_ARCHIVED_RECORDS).set(capacity.archived as f64);
    gauge!(AUDIT_STAYING_BYTES).set(capacity.staying_bytes as f64);
    let full_in_seconds = capacity.full_in_ms.map(|ms| ms as f64 / 1000.0);
    gauge!(AUDIT_FULL_IN_SECONDS).set(full_in_seconds.unwrap_or(f64::INFINITY));
    let retention_seconds = capacity.kept_ms.map(|ms| ms as f64 / 1000.0);
    gauge!(AUDIT_KEPT_SECONDS).set(retention_seconds.unwrap_or(f64::INFINITY));
}

pub fn set_pruning_paused(is_paused: bool) {
    gauge!(AUDIT_PRUNING_PAUSED).set(f64::from(u8::from(is_paused)));
}

pub fn set_node_gauges(status: &conclave_cluster::node::ClusterStatus) {
    let raft = &status.raft;
    let is_leader = raft.role == conclave_raft::node::Role::Leader && !status.quorum_lost;
    let has_leader = raft.leader.is_some() && !status.quorum_lost;
    gauge!(LEADER).set(f64::from(u8::from(is_leader)));
    gauge!(HAS_LEADER).set(f64::from(u8::from(has_leader)));
    let voters = raft.members.values().filter(|member| member.voter).count();
    gauge!(VOTERS).set(voters as f64);
    let others = raft.members.values().filter(|member| !member.voter);
    let standbys = others.filter(|member| member.record.is_standby()).count();
    gauge!(STANDBYS).set(standbys as f64);
    gauge!(LEARNERS).set((raft.members.len() - voters - standbys) as f64);
    gauge!(TERM).set(raft.term as f64);
}

/// Sets the number of secrets in a Scaleway project and region whose names are not valid paths and so are not
/// listed.
pub fn set_secrets_without_path(project: impl std::fmt::Display, region: &str, secrets: usize) {
    let labels = [("project", project.to_string()), ("region", region.to_owned())];
    gauge!(WITHOUT_PATH, &labels).set(secrets as f64);
}

/// Counts elections and leader changes until the node stops.
pub async fn follow_elections(cluster: conclave_cluster::node::Cluster) {
    let mut topology = cluster.topology();
    let (mut term, mut leader) = {
        let raft = topology.borrow();
        (raft.term, raft.leader)
    };
    while let Ok(raft) = topology
        .wait_for(|raft| (raft.term, raft.leader) != (term, leader))
        .await
    {
        // The first term comes from storage, not from an election.
        if term > 0 {
            counter!(ELECTIONS).increment(raft.term.saturating_sub(term));
        }
        if raft.leader.is_some() && raft.leader != leader {
            counter!(LEADER_CHANGES).increment(1);
        }
        (term, leader) = (raft.term, raft.leader);
    }
}

/// The outcome label for an HTTP status.
pub fn outcome(status: StatusCode) -> &'static str {
    match status.as_u16() {
        200..=299 => "ok",
        304 => "not_modified",
        300..=399 => "redirected",
        401 | 403 => "denied",
        404 | 410 => "not_found",
        408 => "too_slow",
        409 | 412 => "refused",
        421 => "unknown_host",
        429 => "rate_limited",
        400..=499 | 501 => "invalid",
        502 => "upstream_failed",
        503 | 504 | 507 => UNAVAILABLE,
        _ => "error",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString};
    use std::{collections::BTreeSet, sync::Mutex};

    #[test]
    fn only_failures_of_the_node_feed_the_alert() {
        let alerting = (200..=507).filter(|status| {
            let status = StatusCode::from_u16(*status).unwrap();
            ["error", UNAVAILABLE].contains(&outcome(status))
        });
        assert_eq!(alerting.collect::<Vec<u16>>(), [500, 503, 504, 505, 506, 507]);
    }

    #[test]
    fn histograms_have_buckets() {
        let recorder = with_buckets(PrometheusBuilder::new()).unwrap().build_recorder();
        let handle = recorder.handle();
        metrics::with_local_recorder(&recorder, || {
            describe();
            count_request("setec", "get", outcome(StatusCode::OK), Duration::from_millis(3));
        });
        let text = handle.render();
        assert!(
            text.contains("conclave_request_seconds_bucket{api=\"setec\",action=\"get\",le=\"0.005\"} 1"),
            "{text}"
        );
        assert!(
            text.contains("# HELP conclave_requests_total Requests by API"),
            "{text}"
        );
        assert!(!text.contains("quantile"), "{text}");
    }

    /// A recorder that collects the described names, units and help texts.
    #[derive(Default)]
    struct DescriptionRecorder(Mutex<Vec<(String, Option<Unit>, String)>>);

    impl DescriptionRecorder {
        fn add(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
            let described = (name.as_str().to_owned(), unit, help.into_owned());
            self.0.lock().unwrap().push(described);
        }
    }

    impl Recorder for DescriptionRecorder {
        fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
            assert!(name.as_str().ends_with("_total"), "{}", name.as_str());
            self.add(name, unit, help);
        }

        fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
            assert!(!name.as_str().ends_with("_total"), "{}", name.as_str());
            self.add(name, unit, help);
        }

        fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
            assert!(!name.as_str().ends_with("_total"), "{}", name.as_str());
            self.add(name, unit, help);
        }

        fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
            Counter::noop()
        }

        fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::noop()
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    /// The exporter writes no units, so that names must show them.
    #[test]
    fn every_metric_has_help_and_shows_its_unit_in_its_name() {
        let described = DescriptionRecorder::default();
        metrics::with_local_recorder(&described, || {
            conclave_raft::metric_definitions::describe();
            conclave_cluster::metric_definitions::describe();
            describe();
        });
        let described = described.0.into_inner().unwrap();
        assert!(described.len() > 40, "{}", described.len());
        for (name, unit, help) in &described {
            assert!(
                name.starts_with("conclave_") && !help.is_empty(),
                "{name}: {help}"
            );
            let has_suffix =
                ["_seconds", "_bytes"].map(|suffix| name.trim_end_matches("_total").ends_with(suffix));
            let expected = match unit {
                Some(Unit::Seconds) => [true, false],
                Some(Unit::Bytes) => [false, true],
                Some(Unit::Count) => [false, false],
                other => panic!("{name} has the unit {other:?}"),
            };
            assert_eq!(has_suffix, expected, "{name}: {unit:?}");
        }
        let names: BTreeSet<&String> = described.iter().map(|(name, ..)| name).collect();
        assert_eq!(names.len(), described.len(), "a name is described twice");
    }
}
