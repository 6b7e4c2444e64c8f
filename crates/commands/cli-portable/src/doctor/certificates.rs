//! Checks the issuers, revocation lists and certificates of PKI and SSH mounts. It reports nothing if there are no such mounts,
//! or if the nodes are too old to have any.

use super::{
    facts::ClusterFacts,
    report::{Check, Finding, Report},
};
use crate::certificates::{failure_warning, problems};
use conclave_proto::certificates::CertificateStatus;
use conclave_types::plural::counted;

pub(super) async fn check(facts: Option<&ClusterFacts>, report: &mut Report) {
    let Some(facts) = facts.filter(|facts| facts.unsealed().next().is_some()) else {
        return report.add(Finding::skip(Check::Issuers, "could not be checked"));
    };
    // Any node can respond for the cluster, but some may be too old.
    let mut failure = None;
    for node in facts.unsealed() {
        match node.client.certificate_status().await {
            Ok(status) => return evaluate(&status, report),
            Err(error) if error.needs_newer_node() => {}
            Err(error) => failure = Some(failure_warning(&error)),
        }
    }
    if let Some(warning) = failure {
        report.add(Finding::warn(
            Check::Issuers,
            warning,
            "It needs an unsealed node with a quorum.",
        ));
    }
}

fn evaluate(status: &CertificateStatus, report: &mut Report) {
    for problem in problems(status) {
        report.add(Finding::warn(Check::Issuers, problem.message, &problem.advice));
    }
    if status.mounts > 0 {
        let mounts = counted(status.mounts, "CA mount");
        let message = format!("{mounts}: nothing is about to expire, and the revocation lists are complete");
        report.conclude(Finding::ok(Check::Issuers, message));
    }
}
