//! The names, units and help texts of the metrics about issued certificates. No label names a mount, an issuer or a host.

use crate::CertificateKind;
use conclave_proto::certificates::{CertificateHealth, CertificateProblem, CertificateStatus};
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

const ISSUED: &str = "conclave_certificates_issued_total";
const REVOKED: &str = "conclave_certificates_revoked_total";
const PUBLISHED: &str = "conclave_revocation_lists_published_total";
const STORED: &str = "conclave_certificates_stored";
const REVOCATIONS: &str = "conclave_revocations_stored";
const WITHOUT_SUCCESSOR: &str = "conclave_certificates_without_successor";
const EXPIRING_ISSUERS: &str = "conclave_issuers_expiring";
const PROBLEMS: &str = "conclave_certificate_problems";
const STALE_LISTS: &str = "conclave_revocation_lists_stale";
const UNCONFIRMED_LISTS: &str = "conclave_revocation_lists_unconfirmed";

pub(crate) fn register() {
    describe_counter!(
        ISSUED,
        Unit::Count,
        "Certificates that this node issued from PKI and SSH mounts, by kind"
    );
    describe_counter!(
        REVOKED,
        Unit::Count,
        "Certificates of PKI and SSH mounts that this node revoked"
    );
    describe_counter!(PUBLISHED, Unit::Count, "CRLs and KRLs that this node published");
    describe_gauge!(
        STORED,
        Unit::Count,
        "Certificates that PKI and SSH mounts store, including recently expired ones; NaN while this node \
         cannot count them"
    );
    describe_gauge!(
        REVOCATIONS,
        Unit::Count,
        "Revocations that PKI and SSH mounts store"
    );
    describe_gauge!(
        WITHOUT_SUCCESSOR,
        Unit::Count,
        "Issued certificates that expire soon or expired recently, and that their requester has not renewed"
    );
    describe_gauge!(
        EXPIRING_ISSUERS,
        Unit::Count,
        "Issuers of PKI mounts whose chain is revoked, or will soon be too short-lived for their roles"
    );
    describe_gauge!(
        PROBLEMS,
        Unit::Count,
        "PKI roles that cannot issue, URLs without a route, CAs imported without their revocations, and this \
         node's own chains that expire soon"
    );
    describe_gauge!(STALE_LISTS, Unit::Count, "CRLs whose renewal is overdue");
    describe_gauge!(
        UNCONFIRMED_LISTS,
        Unit::Count,
        "CRLs and KRLs that may lack revocations since a restore or recovery"
    );
    counter!(ISSUED, "kind" => CertificateKind::Leaf.name()).increment(0);
    counter!(PUBLISHED).increment(0);
    count_revocations(0);
    set_status(None);
}

pub(crate) fn count_issuance(kind: CertificateKind) {
    counter!(ISSUED, "kind" => kind.name()).increment(1);
}

pub(crate) fn count_revocations(count: usize) {
    counter!(REVOKED).increment(count as u64);
}

pub(crate) fn count_publication() {
    counter!(PUBLISHED).increment(1);
}

/// Without a status, the gauges are `NaN`.
pub(crate) fn set_status(health: Option<&CertificateHealth>) {
    // Issuers have their own gauge.
    let is_counted = |problem: &&CertificateProblem| problem.kind != CertificateProblem::ISSUER;
    let count = health.map(|health| health.problems.iter().filter(is_counted).count());
    gauge!(PROBLEMS).set(count.map_or(f64::NAN, |count| count as f64));
    let status = health.map(|health| &health.status);
    let set = |name: &'static str, value: fn(&CertificateStatus) -> u64| {
        gauge!(name).set(status.map_or(f64::NAN, |status| value(status) as f64));
    };
    set(STORED, |status| status.certificates);
    set(REVOCATIONS, |status| status.revocations);
    set(WITHOUT_SUCCESSOR, |status| status.without_successor_count);
    set(EXPIRING_ISSUERS, |status| status.expiring_issuers.len() as u64);
    set(STALE_LISTS, |status| status.stale_lists.len() as u64);
    set(UNCONFIRMED_LISTS, |status| {
        status.missing_revocations.len() as u64
    });
}
