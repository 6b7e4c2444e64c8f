//! Checks that database and AWS mounts are not paused, and that their clean-ups and rotations succeed. It reports nothing if
//! there are no such mounts.

use super::{
    facts::ClusterFacts,
    report::{Check, Finding, Report},
};
use crate::external_effects::{
    RESUME_ADVICE, clean_up_warning, pause_warning, rotation_warning, unknown_warning,
};
use conclave_proto::external_effects::ExternalEffectsStatus;

const UNKNOWN_ADVICE: &str = "It needs an unsealed node with a quorum.";

pub(super) async fn check(facts: &ClusterFacts, report: &mut Report) {
    let mut failure = None;
    // Any node can respond for the cluster, but some may be too old.
    for node in facts.unsealed() {
        match node.client.external_effects().await {
            Ok(status) => return evaluate(&status, report),
            Err(error) if error.needs_newer_node() => {}
            Err(error) => failure = Some(error),
        }
    }
    if let Some(error) = failure {
        report.add(Finding::warn(
            Check::Effects,
            unknown_warning(error),
            UNKNOWN_ADVICE,
        ));
    }
}

fn evaluate(status: &ExternalEffectsStatus, report: &mut Report) {
    if !status.in_use {
        return;
    }
    let warnings = [
        (pause_warning(status), RESUME_ADVICE),
        (
            clean_up_warning(status),
            "These accounts may still log in. See ConclaveCleanUpOverdue on the page Troubleshooting in the manual.",
        ),
        (
            rotation_warning(status),
            "See ConclavePasswordRotationFailing on the page Troubleshooting in the manual.",
        ),
    ];
    let unknown = status
        .unknown
        .iter()
        .map(|reason| (Some(unknown_warning(reason)), UNKNOWN_ADVICE));
    for (warning, advice) in warnings.into_iter().chain(unknown) {
        if let Some(warning) = warning {
            report.add(Finding::warn(Check::Effects, warning, advice));
        }
    }
    report.conclude(Finding::ok(
        Check::Effects,
        "not paused; no clean-up or rotation is overdue",
    ));
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_proto::external_effects::Failure;

    #[test]
    fn only_a_complete_status_without_failures_passes() {
        let lines = |change: fn(&mut ExternalEffectsStatus)| {
            let (mut status, mut report) = (ExternalEffectsStatus::default(), Report::default());
            status.in_use = true;
            change(&mut status);
            evaluate(&status, &mut report);
            report.lines(Check::Effects).join("\n")
        };
        assert_eq!(lines(|status| status.in_use = false), "");
        assert!(lines(|_| ()).starts_with("Passed"));
        for text in [
            lines(|status| status.pause = Some(Default::default())),
            lines(|status| status.overdue_clean_ups.add(Failure::default())),
            lines(|status| status.failing_rotations.add(Failure::default())),
            lines(|status| status.unknown.push("no quorum".to_owned())),
        ] {
            assert!(text.starts_with("Warning") && !text.contains("Passed"), "{text}");
        }
    }
}
