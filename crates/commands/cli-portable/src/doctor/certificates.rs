//! Reports the nodes' evaluation of their own chains, and of the issuers, roles, lists and certificates of PKI and SSH mounts.

use super::{
    facts::{ClusterFacts, NodeFacts},
    report::{Check, Finding, Report},
};
use crate::certificates::{failure_warning, problems};
use conclave_proto::certificates::CertificateProblem;
use conclave_types::{plural::counted, time::format_time_ms};
use futures::future::join_all;

pub(super) async fn check(facts: Option<&ClusterFacts>, report: &mut Report) {
    let Some(facts) = facts.filter(|facts| facts.unsealed().next().is_some()) else {
        return report.add(Finding::skip(Check::Issuers, "could not be checked"));
    };
    let requests = facts.unsealed().map(|node| node.client.certificate_health());
    let responses = join_all(requests).await;
    let (mut healths, mut failure) = (Vec::new(), None);
    for (node, response) in facts.unsealed().zip(responses) {
        match response {
            Ok(mut health) => {
                for problem in health
                    .problems
                    .extract_if(.., |problem| problem.kind == CertificateProblem::TLS)
                {
                    report_own_chain(node, problem, report);
                }
                healths.push(health);
            }
            Err(error) if error.needs_newer_node() => {}
            Err(error) => failure = Some(failure_warning(&error)),
        }
    }
    // The probes saw only the API's certificates. `None` is the minimum if a node did not report.
    if healths.len() == facts.nodes.len()
        && let Some(Some(time_ms)) = healths.iter().map(|health| health.tls_expiry_ms).min()
    {
        report.withdraw_summary(Check::Tls);
        let message = format!("the certificates are valid until {}", format_time_ms(time_ms));
        report.conclude(Finding::ok(Check::Tls, message));
    }
    // Any node can respond for the mounts, but an older one finds less, and each knows only its own address.
    let Some(health) = healths
        .iter()
        .max_by_key(|health| (health.tls_expiry_ms.is_some(), health.problems.len()))
    else {
        if let Some(warning) = failure {
            report.add(Finding::warn(
                Check::Issuers,
                warning,
                "It needs an unsealed node with a quorum.",
            ));
        }
        return;
    };
    for problem in problems(health) {
        report.add(Finding::warn(Check::Issuers, problem.message, &problem.advice));
    }
    if health.status.mounts > 0 {
        let mounts = counted(health.status.mounts, "CA mount");
        let message = format!("{mounts}: nothing is about to expire, and the revocation lists are complete");
        report.conclude(Finding::ok(Check::Issuers, message));
    }
}

fn report_own_chain(node: &NodeFacts, problem: CertificateProblem, report: &mut Report) {
    let address = node
        .client
        .addresses()
        .next()
        .map_or("", |url| url.as_str().trim_end_matches('/'));
    // The probe may have found the same.
    report.withdraw(address, &problem.message);
    report.withdraw_summary(Check::Tls);
    report.add(Finding::warn(Check::Tls, problem.message, &problem.advice).at(address));
}
