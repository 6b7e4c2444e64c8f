//! Checks that the audit devices keep up. It reports nothing if there are none, or if the nodes are too old to have any.

use super::{
    facts::ClusterFacts,
    report::{Check, Finding, Report},
};
use crate::connection::now_ms;
use conclave_cli_admin::AuditDevice;
use conclave_client::ClientError;
use conclave_proto::audit_devices::{AuditDeviceList, AuditDeviceState, AuditDeviceStatus};
use conclave_types::shell::shell_word;
use futures::future::join_all;

/// The threshold of the alert `ConclaveAuditDeviceBehind`.
const LAG_MAX_MS: u64 = 5 * 60 * 1_000;
/// A gap cannot be repaired, so an older one must not fail `--production` permanently.
const GAP_WARNING_MS: u64 = 24 * 60 * 60 * 1_000;

pub(super) async fn check(facts: Option<&ClusterFacts>, report: &mut Report) {
    let Some(facts) = facts else {
        let reason = "the state of audit devices is unknown without `operate` and a node that responds";
        return report.add(Finding::skip(Check::Audit, reason));
    };
    // Any node can respond for the cluster, but some may be too old.
    let requests = facts.unsealed().map(|node| AuditDevice::fetch_all(&node.client));
    for finding in evaluate(&join_all(requests).await, now_ms()) {
        report.add(finding);
    }
}

fn evaluate(responses: &[Result<AuditDeviceList, ClientError>], now_ms: u64) -> Vec<Finding> {
    if let Some(list) = responses.iter().flatten().next() {
        let findings = list
            .devices
            .iter()
            .flat_map(|device| evaluate_device(device, now_ms));
        return findings.collect();
    }
    if responses.is_empty() {
        let reason = "the state of audit devices is unknown while the nodes are sealed";
        return vec![Finding::skip(Check::Audit, reason)];
    }
    let mut errors = responses.iter().filter_map(|response| response.as_ref().err());
    let unknown = errors.find(|error| !error.needs_newer_node()).map(|error| {
        let message = format!("the state of audit devices is unknown: {error}");
        let advice = "It needs an unsealed node with a quorum, and room in the audit log.";
        Finding::warn(Check::Audit, message, advice)
    });
    unknown.into_iter().collect()
}

fn evaluate_device(device: &AuditDeviceStatus, now_ms: u64) -> Vec<Finding> {
    let subject = format!("the device {} ({})", device.path, device.destination);
    let warn =
        |problem: &str, advice: &str| Finding::warn(Check::Audit, format!("{subject} {problem}"), advice);
    let mut findings = vec![match device.state {
        AuditDeviceState::Failing => warn(
            &device.last_error.as_ref().map_or_else(
                || "fails".to_owned(),
                |failure| format!("fails on {}: {}", failure.node, failure.message),
            ),
            "Check its destination, and [audit_devices] in that node's configuration. It then catches up automatically.",
        ),
        AuditDeviceState::Paused => warn(
            "is paused since a restore or recovery",
            &format!(
                "Unless this cluster is a rehearsal, run `conclave audit device resume {}`.",
                shell_word(&device.path)
            ),
        ),
        AuditDeviceState::Unknown => warn("is in an unknown state", "Upgrade this CLI."),
        AuditDeviceState::Active if device.lag_ms > LAG_MAX_MS => warn(
            &format!("is {} minutes behind", device.lag_ms / 60_000),
            "Check that its destination keeps up. `conclave audit device list` shows the node that writes.",
        ),
        AuditDeviceState::Active => {
            let writer = device.writer.as_deref().unwrap_or("no node yet");
            let lag_s = device.lag_ms / 1_000;
            Finding::ok(
                Check::Audit,
                format!("{subject} is {lag_s} s behind, written by {writer}"),
            )
        }
    }];
    let newest_gap = device.gaps.last();
    if newest_gap.is_some_and(|gap| now_ms.saturating_sub(gap.time_ms) < GAP_WARNING_MS) {
        findings.push(warn(
            "skipped entries in the last 24 hours, because they were pruned or lost",
            "`conclave audit device list` shows the gaps. Raise `conclave audit limit`, so that the log outlasts an outage.",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    const NOW_MS: u64 = 10 * GAP_WARNING_MS;

    fn lines(responses: &[Result<AuditDeviceList, ClientError>]) -> String {
        let mut report = Report::default();
        for finding in evaluate(responses, NOW_MS) {
            report.add(finding);
        }
        report.lines(Check::Audit).join("\n")
    }

    fn list(state: &str, lag_ms: u64, gaps: &Value) -> AuditDeviceList {
        let device = json!({
            "path": "file/", "type": "file", "description": "", "destination": "stdout", "state": state, "writer": "a",
            "position": 0, "lag_entries": 1, "lag_ms": lag_ms, "last_error": null, "skipped_entries": 0, "gaps": gaps,
        });
        serde_json::from_value(json!({ "devices": [device] })).expect("a list")
    }

    #[test]
    fn lag_pauses_unknown_states_and_recent_gaps_are_warnings() {
        let gap = |time_ms: u64| json!([{"time_ms": time_ms, "first": 1, "last": 2, "entries": 2}]);
        for (state, lag_ms, gaps, warning) in [
            ("active", LAG_MAX_MS, gap(0), None),
            ("active", 2 * LAG_MAX_MS, json!([]), Some("is 10 minutes behind")),
            ("active", 0, gap(NOW_MS - 1), Some("skipped entries")),
            ("paused", 0, json!([]), Some("is paused")),
            ("newer", 0, json!([]), Some("is in an unknown state")),
        ] {
            let text = lines(&[Ok(list(state, lag_ms, &gaps))]);
            assert_eq!(text.contains("Warning"), warning.is_some(), "{text}");
            assert!(text.contains(warning.unwrap_or("Passed")), "{text}");
        }
    }

    #[test]
    fn only_older_nodes_and_an_empty_list_are_quiet() {
        let older = ClientError::Other("the node returned 404 Not Found".to_owned());
        let silent = ClientError::Unavailable("no quorum".to_owned());
        assert_eq!(lines(&[Err(older.clone())]), "");
        assert_eq!(lines(&[Err(silent.clone()), Ok(AuditDeviceList::default())]), "");
        assert!(lines(&[Err(older), Err(silent)]).contains("unknown: unavailable"));
        assert!(lines(&[]).contains("unknown"));
    }
}
