//! The names, units and help texts of the LDAP metrics. No label names a mount, a server or a user.

use crate::protocol::LdapError;
use metrics::{Unit, counter, describe_counter};

const AUTHENTICATIONS: &str = "conclave_ldap_authentications_total";
const SERVER_FAILURES: &str = "conclave_ldap_server_failures_total";

/// How a login or renewal ended at the directory.
#[derive(Clone, Copy)]
pub(crate) enum Verdict {
    Accepted,
    Rejected,
    /// No server could be used.
    Failed,
}

const VERDICTS: [&str; 3] = ["accepted", "rejected", "failed"];
const CAUSES: [&str; 5] = ["connection", "tls", "timeout", "response", "operation"];

/// Describes the metrics, and exports them at zero, so that the first failure shows as an increase.
pub fn register_metrics() {
    describe_counter!(
        AUTHENTICATIONS,
        Unit::Count,
        "LDAP logins and renewals that this node checked against a directory, by outcome"
    );
    describe_counter!(
        SERVER_FAILURES,
        Unit::Count,
        "Times that a login or renewal could not use an LDAP server, by reason; it then tries the next server"
    );
    for verdict in VERDICTS {
        counter!(AUTHENTICATIONS, "outcome" => verdict).increment(0);
    }
    for cause in CAUSES {
        counter!(SERVER_FAILURES, "reason" => cause).increment(0);
    }
}

pub(crate) fn count_authentication(verdict: Verdict) {
    counter!(AUTHENTICATIONS, "outcome" => VERDICTS[verdict as usize]).increment(1);
}

pub(crate) fn count_server_failure(error: &LdapError) {
    let [connection, tls, timeout, response, operation] = CAUSES;
    let cause = match error {
        LdapError::Connect(_) | LdapError::Interrupted(_) => connection,
        LdapError::Tls(_) => tls,
        LdapError::Timeout => timeout,
        LdapError::Malformed | LdapError::TooLarge => response,
        LdapError::Failed { .. } | LdapError::Mismatch(_) => operation,
    };
    counter!(SERVER_FAILURES, "reason" => cause).increment(1);
}
