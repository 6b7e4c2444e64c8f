//! The checks that need `operate`: the nodes' versions and warnings, and members that the leader does not hear from.

use super::{
    facts::ClusterFacts,
    nodes::IS_LEARNER,
    probe::Probe,
    report::{Check, Finding, Report},
};
use crate::{
    backup::{BackupStatuses, PruningNote},
    standby,
    status::{audit_outage, differing_grants, fetch_standbys, node_warnings, pending_upgrade},
};
use conclave_client::{Client, ClientError};
use conclave_proto::{
    messages::{HealthState, Standbys, Status},
    seal_slots::SealSlots,
};
use conclave_vault_client::Phrase;
use futures::future::join_all;
use std::collections::BTreeSet;

const CLI_VERSION: &str = env!("CARGO_PKG_VERSION");
/// Far above any heartbeat interval.
const SILENCE_MAX_MS: u64 = 10_000;

/// Returns what the nodes reported, unless none did.
pub(super) async fn check(client: &Client, probes: &[Probe], report: &mut Report) -> Option<ClusterFacts> {
    let requests = probes.iter().enumerate().map(|(position, probe)| async move {
        match probe.state() {
            Some(_) => client.at(position).status().await,
            None => Err(ClientError::Unavailable("the probe failed".to_owned())),
        }
    });
    let responses = join_all(requests).await;
    let statuses: Vec<&Status> = responses.iter().flatten().collect();
    if statuses.is_empty() {
        if responses
            .iter()
            .any(|response| matches!(response, Err(ClientError::Denied(_))))
        {
            report.conclude(Finding::skip(Check::Versions, "needs the `operate` permission"));
            report.conclude(Finding::skip(Check::Nodes, "needs the `operate` permission"));
            report.conclude(Finding::skip(Check::Backups, "needs the `operate` permission"));
        }
        return None;
    }
    if let Some(note) = pending_upgrade(client, &responses).await {
        report.add(Finding::warn(
            Check::Versions,
            note,
            "Start or upgrade those members.",
        ));
    }
    report.conclude(compare_versions(&statuses));

    let clusters: BTreeSet<_> = statuses
        .iter()
        .filter_map(|status| status.cluster_id.as_ref())
        .collect();
    if clusters.len() > 1 {
        let advice =
            "List only the nodes of one cluster. `conclave status --json` shows each node's cluster_id.";
        report.add(Finding::fail(
            Check::Nodes,
            "the addresses belong to different clusters",
            advice,
        ));
    }
    if let Some((outage, advice)) = audit_outage(&responses) {
        report.add(Finding::fail(Check::Nodes, outage, advice));
    }
    let addresses: Vec<String> = probes.iter().map(|probe| probe.address.clone()).collect();
    if let Some(note) = differing_grants(&addresses, &responses) {
        let advice = "Copy the same grants file to every node, and reload them.";
        report.add(Finding::warn(Check::Nodes, note, advice));
    }
    for (address, response) in addresses
        .iter()
        .zip(&responses)
        .filter(|(_, response)| response.is_ok())
    {
        for note in node_warnings(response) {
            let advice = "See the node's log, and the page Troubleshooting in the manual.";
            report.add(Finding::warn(Check::Nodes, note, advice).at(address));
        }
    }
    report.conclude(Finding::ok(Check::Nodes, "no warnings, and the same grants"));

    let seal = crate::seal::fetch_slots(client, &responses).await;
    check_standbys(
        &fetch_standbys(client, &responses).await,
        &addresses,
        &responses,
        report,
    );
    let backups = BackupStatuses::fetch(client, &responses).await;
    check_backups(&backups, &addresses, report);
    match backups.pruning_note(client, &responses).await {
        Some(PruningNote::Paused(note)) => {
            let advice = "Run `conclave audit archive` on the archive, and correct what it reports.";
            report.add(Finding::warn(Check::Backups, note, advice));
        }
        Some(PruningNote::Unknown(note)) => report.add(Finding::skip(Check::Backups, &note)),
        None => {}
    }
    if let Some(position) = probes
        .iter()
        .position(|probe| probe.state() == Some(HealthState::Leader))
    {
        check_members(&client.at(position), report).await;
    }
    Some(ClusterFacts::new(client, responses, &backups, seal))
}

/// Reports the warnings about the seal slots. It runs after the recovery test, which may have newer results.
pub(super) fn check_seal(seal: Option<&SealSlots>, report: &mut Report) {
    let advice = "`conclave seal test` checks every slot on every member. See seal-slots.md in the manual.";
    for warning in seal.iter().flat_map(|seal| &seal.warnings) {
        report.add(Finding::warn(Check::Seal, warning, advice));
    }
}

fn compare_versions(statuses: &[&Status]) -> Finding {
    let versions: BTreeSet<&str> = statuses.iter().map(|status| status.version.as_str()).collect();
    if versions.iter().all(|version| *version == CLI_VERSION) {
        return Finding::ok(
            Check::Versions,
            format!("the nodes and this CLI run {CLI_VERSION}"),
        );
    }
    let nodes: Vec<String> = statuses
        .iter()
        .map(|status| format!("{} runs {}", status.node_name, status.version))
        .collect();
    let advice = match versions.len() {
        1 => "Upgrade whichever is older.",
        _ => "Finish the rolling upgrade.",
    };
    Finding::warn(
        Check::Versions,
        format!("{}; this CLI is {CLI_VERSION}", nodes.join(", ")),
        advice,
    )
}

/// Reports the standbys' lag. A health check cannot tell a standby from a learner, so its warning is withdrawn.
fn check_standbys(
    standbys: &Standbys,
    addresses: &[String],
    responses: &[Result<Status, ClientError>],
    report: &mut Report,
) {
    for (address, response) in addresses.iter().zip(responses) {
        let id = response.as_ref().ok().and_then(|status| status.node_id);
        if id.is_some_and(|id| standbys.get(id).is_some()) {
            report.withdraw(address, IS_LEARNER);
        }
    }
    for standby in &standbys.standbys {
        let message = standby::describe(standby);
        report.add(match standby::is_current(standby) {
            true => Finding::ok(Check::Nodes, message),
            false => Finding::warn(
                Check::Nodes,
                message,
                "Start the standby, and check its disk and the cluster port between the regions.",
            ),
        });
    }
}

const STORAGE_ADVICE: &str = "Check the directory or bucket, and the nodes' credentials for it.";

/// What to do about a failed backup or archiving. A node reports the cause only as text.
pub(super) fn storage_advice(failure: &str) -> &'static str {
    match Phrase::ForeignArchive.is_in(failure) {
        true => {
            "The archive is another cluster's, or from before a restore. Leave its files as they are, and set audit.archive to an \
             empty directory or prefix. After a restore, first run `conclave audit archive --begin` on that."
        }
        false => STORAGE_ADVICE,
    }
}

fn check_backups(backups: &BackupStatuses, addresses: &[String], report: &mut Report) {
    match backups.summary() {
        Some(summary) if backups.is_overdue() => {
            report.add(Finding::warn(Check::Backups, summary, STORAGE_ADVICE))
        }
        Some(summary) if backups.is_unknown() => report.add(Finding::skip(Check::Backups, &summary)),
        Some(summary) => report.add(Finding::ok(Check::Backups, summary)),
        None => report.add(Finding::skip(Check::Backups, "no node has a [backup] section")),
    }
    for (address, failure) in backups.failures(addresses) {
        let advice = storage_advice(&failure);
        report.add(Finding::warn(Check::Backups, failure, advice).at(address));
    }
    for (address, warning) in backups.other_histories(addresses) {
        let advice =
            "Stop the copy, or change its backup.to. Then move the other history's files out of backup.to.";
        report.add(Finding::warn(Check::Backups, warning, advice).at(address));
    }
}

/// Finds voters that are down, including those that are not among the addresses.
async fn check_members(leader: &Client, report: &mut Report) {
    let Ok(list) = leader.members().await else { return };
    for member in &list.members {
        // A leader has never heard from a member that stopped before its election.
        let is_silent = member.last_acknowledged_ms.is_none_or(|ms| ms > SILENCE_MAX_MS);
        if member.voter && is_silent && Some(member.id) != list.leader_id {
            report.add(Finding::warn(
                Check::Quorum,
                format!(
                    "the leader does not hear from {}, so the cluster tolerates one failure less",
                    member.name
                ),
                "Start that node, or replace it with `conclave cluster replace`.",
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::tests::status;

    #[test]
    fn a_node_with_another_version_is_named() {
        let (mut current, mut old) = (status("a"), status("a"));
        current.version = CLI_VERSION.to_owned();
        (old.node_name, old.version) = ("node-2".to_owned(), "0.0.9".to_owned());
        let mut report = Report::default();
        report.add(compare_versions(&[&current]));
        report.add(compare_versions(&[&current, &old]));
        let lines = report.lines(Check::Versions);
        assert!(lines[0].starts_with("Passed"), "{lines:?}");
        assert!(
            lines[1].starts_with("Warning") && lines[1].contains("node-2 runs 0.0.9"),
            "{lines:?}"
        );
    }
}
