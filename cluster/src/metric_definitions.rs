//! This crate's metrics: names, units and help texts. No label names a secret or a person.

use crate::node::ProposeError;
use metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge,
    histogram,
};
use std::sync::LazyLock;

pub const PROPOSALS: &str = "conclave_proposals_total";
pub const PROPOSALS_FORWARDED: &str = "conclave_proposals_forwarded_total";
pub const PROPOSAL_RETRIES: &str = "conclave_proposal_retries_total";
pub const PROPOSALS_FAILED: &str = "conclave_proposals_failed_total";
pub const PENDING_PROPOSAL_BYTES: &str = "conclave_pending_proposal_bytes";
pub const ENTRY_COMMANDS: &str = "conclave_entry_commands";
pub const ENTRY_BYTES: &str = "conclave_entry_bytes";
pub const ENTRIES_IN_FLIGHT: &str = "conclave_entries_in_flight";
pub const APPLY_LAG: &str = "conclave_apply_lag_entries";
pub const READ_ROUNDS: &str = "conclave_read_rounds_total";
pub const POLLS_SERVED: &str = "conclave_polls_served_total";
pub const STALENESS_SECONDS: &str = "conclave_staleness_seconds";
pub const CLOCK_SKEW_SECONDS: &str = "conclave_clock_skew_seconds";
pub const DIGESTS_COMPARED: &str = "conclave_digests_compared_total";
pub const DIGESTS_DIFFERING: &str = "conclave_digests_differing_total";
pub const STATE_ROWS_READ: &str = "conclave_state_rows_read_total";
pub const SCRUBS: &str = "conclave_scrubs_total";
pub const AUDIT_SEQUENCE: &str = "conclave_audit_sequence";
pub const AUDIT_CHECKPOINT_SECONDS: &str = "conclave_audit_checkpoint_timestamp_seconds";
pub const AUDIT_RECORDS: &str = "conclave_audit_records";
pub const AUDIT_BYTES: &str = "conclave_audit_bytes";
pub const AUDIT_LIMIT_BYTES: &str = "conclave_audit_limit_bytes";
pub const MEMBERS_JOINED: &str = "conclave_members_joined_total";

/// Cached handles of the metrics on the hot path, because a registry lookup costs more than an update. They
/// are first used after the recorder is installed.
pub(crate) struct CachedHandles {
    pub proposals: Counter,
    pub polls_served: Counter,
    pub entry_commands: Histogram,
    pub entry_bytes: Histogram,
    pub entries_in_flight: Gauge,
}

pub(crate) static HANDLES: LazyLock<CachedHandles> = LazyLock::new(|| CachedHandles {
    proposals: counter!(PROPOSALS),
    polls_served: counter!(POLLS_SERVED),
    entry_commands: histogram!(ENTRY_COMMANDS),
    entry_bytes: histogram!(ENTRY_BYTES),
    entries_in_flight: gauge!(ENTRIES_IN_FLIGHT),
});

/// Registers each metric's help text and unit with the installed recorder.
pub fn describe() {
    describe_counter!(
        STATE_ROWS_READ,
        Unit::Count,
        "Rows of the state that were looked up or scanned, except by scrubs and backups"
    );
    describe_counter!(PROPOSALS, Unit::Count, "Commands that this node's edge proposed");
    describe_counter!(
        PROPOSALS_FORWARDED,
        Unit::Count,
        "Commands that travelled from this node to the leader"
    );
    describe_counter!(
        PROPOSAL_RETRIES,
        Unit::Count,
        "Tries of proposals after the first, with the same id"
    );
    describe_counter!(
        PROPOSALS_FAILED,
        Unit::Count,
        "Commands that got no outcome, by reason"
    );
    describe_gauge!(
        PENDING_PROPOSAL_BYTES,
        Unit::Bytes,
        "Bytes of commands of this node's edge that wait for their outcome"
    );
    describe_histogram!(ENTRY_COMMANDS, Unit::Count, "Commands that share one log entry");
    describe_histogram!(ENTRY_BYTES, Unit::Bytes, "Bytes of one log entry's payload");
    describe_gauge!(
        ENTRIES_IN_FLIGHT,
        Unit::Count,
        "Entries proposed by this leader and not yet applied"
    );
    describe_gauge!(
        APPLY_LAG,
        Unit::Count,
        "Entries known to be committed and not yet applied here"
    );
    describe_counter!(
        READ_ROUNDS,
        Unit::Count,
        "Rounds in which a quorum confirmed this leader for reads"
    );
    describe_counter!(
        POLLS_SERVED,
        Unit::Count,
        "Polls that a confirmation within the staleness bound served"
    );
    describe_gauge!(
        STALENESS_SECONDS,
        Unit::Seconds,
        "Age of the last confirmation by a quorum"
    );
    describe_gauge!(
        CLOCK_SKEW_SECONDS,
        Unit::Seconds,
        "How far this node's wall clock is ahead of the voters' median"
    );
    describe_counter!(
        DIGESTS_COMPARED,
        Unit::Count,
        "Digests of this node's state compared with a majority's"
    );
    describe_counter!(
        DIGESTS_DIFFERING,
        Unit::Count,
        "Digests that differed between nodes"
    );
    describe_counter!(SCRUBS, Unit::Count, "Complete rescans of the stored state");
    describe_gauge!(
        AUDIT_SEQUENCE,
        Unit::Count,
        "The number of the last audit record, as streams tell it"
    );
    describe_gauge!(
        AUDIT_CHECKPOINT_SECONDS,
        Unit::Seconds,
        "When the audit's roots were last kept for a checkpoint, in Unix time"
    );
    describe_gauge!(AUDIT_RECORDS, Unit::Count, "Audit records kept");
    describe_gauge!(AUDIT_BYTES, Unit::Bytes, "Bytes of audit records kept");
    describe_gauge!(AUDIT_LIMIT_BYTES, Unit::Bytes, "The limit of those bytes");
    describe_counter!(
        MEMBERS_JOINED,
        Unit::Count,
        "Empty directories that this leader let in as learners"
    );
    // Export counters at zero from the start, so that the first event shows as an increase.
    for name in [
        PROPOSALS,
        PROPOSALS_FORWARDED,
        PROPOSAL_RETRIES,
        READ_ROUNDS,
        POLLS_SERVED,
        DIGESTS_COMPARED,
        DIGESTS_DIFFERING,
        SCRUBS,
        MEMBERS_JOINED,
    ] {
        counter!(name).increment(0);
    }
    let too_large = ProposeError::TooLarge {
        size_bytes: 0,
        limit_bytes: 0,
    };
    for error in [
        ProposeError::OutcomeUnknown,
        ProposeError::NoLeader,
        ProposeError::Overloaded,
        ProposeError::NoSpace,
        too_large,
        ProposeError::Stopping,
    ] {
        failed_proposals(&error).increment(0);
    }
}

pub(crate) fn failed_proposals(error: &ProposeError) -> Counter {
    let reason = match error {
        ProposeError::OutcomeUnknown => "outcome_unknown",
        ProposeError::NoLeader => "no_leader",
        ProposeError::Overloaded => "overloaded",
        ProposeError::NoSpace => "no_space",
        ProposeError::TooLarge { .. } => "too_large",
        ProposeError::Stopping => "stopping",
    };
    counter!(PROPOSALS_FAILED, "reason" => reason)
}
