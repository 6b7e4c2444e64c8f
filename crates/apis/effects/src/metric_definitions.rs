//! The names, units and help texts of the metrics about external effects. No label names a mount or an account.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const ISSUED: &str = "conclave_dynamic_credentials_issued_total";
const EFFECTS: &str = "conclave_external_accounts";
const DUE: &str = "conclave_clean_ups_due";
const OLDEST_AGE: &str = "conclave_clean_up_oldest_age_seconds";
const CLEAN_UPS: &str = "conclave_clean_ups_total";
const FAILURES: &str = "conclave_clean_up_failures_total";
const FORCED: &str = "conclave_clean_ups_abandoned_total";

/// What a node knows about all effects of the cluster.
pub(crate) struct Backlog {
    pub(crate) effects: usize,
    pub(crate) due: usize,
    pub(crate) oldest_age_ms: u64,
}

pub(crate) fn register() {
    describe_counter!(
        ISSUED,
        Unit::Count,
        "Database and AWS credentials that this node issued"
    );
    describe_gauge!(
        EFFECTS,
        Unit::Count,
        "Database and IAM users that have a lease or await their removal; NaN while this node cannot count them"
    );
    describe_gauge!(
        DUE,
        Unit::Count,
        "Database and IAM users whose leases have ended, and that are not yet removed"
    );
    describe_gauge!(
        OLDEST_AGE,
        Unit::Seconds,
        "Time since the lease of the oldest of those users ended"
    );
    describe_counter!(
        CLEAN_UPS,
        Unit::Count,
        "Database and IAM users that this node removed"
    );
    describe_counter!(
        FAILURES,
        Unit::Count,
        "Failed attempts of this node to remove a database or IAM user"
    );
    describe_counter!(
        FORCED,
        Unit::Count,
        "Database and IAM users that revoke-force could not remove at this node, and that may still exist"
    );
    counter!(ISSUED).increment(0);
    counter!(CLEAN_UPS).increment(0);
    counter!(FAILURES).increment(0);
    counter!(FORCED).increment(0);
    set_backlog(None);
}

pub(crate) fn count_issue() {
    counter!(ISSUED).increment(1);
}

pub(crate) fn count_clean_up() {
    counter!(CLEAN_UPS).increment(1);
}

pub(crate) fn count_failed_clean_up() {
    counter!(FAILURES).increment(1);
}

pub(crate) fn count_forced() {
    counter!(FORCED).increment(1);
}

/// `None`: it is unknown, because this node is sealed or has no quorum.
pub(crate) fn set_backlog(backlog: Option<&Backlog>) {
    gauge!(EFFECTS).set(backlog.map_or(f64::NAN, |backlog| backlog.effects as f64));
    gauge!(DUE).set(backlog.map_or(f64::NAN, |backlog| backlog.due as f64));
    gauge!(OLDEST_AGE).set(backlog.map_or(f64::NAN, |backlog| backlog.oldest_age_ms as f64 / 1_000.0));
}
