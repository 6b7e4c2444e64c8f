//! Evaluates the production checklist in `docs/production-checklist.md`. What could not be checked counts as missing.

use super::{
    facts::{ClusterFacts, NodeFacts},
    operator::storage_advice,
    recovery,
    report::{Check, Finding, Report},
};
use crate::{audit::check as archive, version::UNOPTIMIZED_ADVICE};
use conclave_client::ClientError;
use conclave_proto::{
    archive_check::CheckArchive,
    backups::BackupStatus,
    doctor::NodeChecklist,
    messages::ClusterMembers,
    seal_slots::{MemberSlots, SealSlots, SlotState},
};
use conclave_types::{plural::counted, time::format_time_ms};
use futures::future::join_all;
use std::collections::BTreeSet;

/// What only a person can check.
const MANUAL_ITEMS: [(&str, &str); 12] = [
    ("failure-domains", "the voters run in separate failure domains"),
    ("key-holders", "different people hold the recovery keys"),
    (
        "ca-keys",
        "the CAs' private keys are offline, and separate from the backups",
    ),
    ("backup-location", "the backups are in another account or region"),
    (
        "audit-keys",
        "the output of `conclave audit key` is saved outside the cluster",
    ),
    (
        "rehearsal",
        "a restore was rehearsed with the recovery keys alone: `conclave restore rehearse`",
    ),
    (
        "credentials",
        "the credentials for the KMS and the bucket are not stored only in Conclave",
    ),
    (
        "archive-encryption",
        "the audit archive has server-side encryption and its own readers",
    ),
    (
        "standby",
        "if you must survive the loss of a region, a standby runs and its failover was rehearsed",
    ),
    (
        "metrics-port",
        "on Kubernetes, a NetworkPolicy lets only Prometheus reach the metrics port",
    ),
    ("alerts", "the alerts reach a person"),
    ("certificates", "the expiry of client certificates is tracked"),
];

/// What an item lacks.
struct Shortfall {
    message: String,
    advice: &'static str,
}

/// What was verified, or all that is missing.
type Evaluation = Result<String, Vec<Shortfall>>;

/// A node, and its response to the request for its checklist.
type NodeResponse<'a> = (&'a NodeFacts, Result<NodeChecklist, ClientError>);

/// With `is_strict`, a missing item is a failure instead of a warning, and the manual items are listed.
pub(super) async fn check(facts: &ClusterFacts, is_strict: bool, report: &mut Report) {
    if !is_strict && facts.nodes.iter().all(|node| node.status.dev) {
        return report.add(Finding::skip(Check::Checklist, "this is a development cluster"));
    }
    let Some(first) = facts.unsealed().next().or(facts.nodes.first()) else {
        return;
    };
    let members = first.client.members().await;
    let requests = facts
        .nodes
        .iter()
        .map(|node| async move { (node, node.client.checklist().await) });
    let responses: Vec<NodeResponse<'_>> = join_all(requests).await;
    let mut items = vec![
        ("voters", voters(&members)),
        ("configuration", configuration(&members, &responses)),
        ("auto-unseal", auto_unseal(facts, &responses)),
        ("recovery-keys", recovery_keys(facts.seal.as_ref())),
        ("backups", backups(facts, &members, is_strict).await),
        ("audit-archive", audit_archive(facts, &members, report).await),
        ("root-token", root_tokens(&responses)),
    ];
    if is_strict {
        items.push(("warnings", other_warnings(report)));
    }
    for (item, evaluation) in items {
        for finding in to_findings(evaluation, is_strict) {
            report.add(finding.about(item));
        }
    }
    if !is_strict {
        let message = format!(
            "`conclave doctor --production` lists {} items that only a person can check",
            MANUAL_ITEMS.len()
        );
        return report.add(Finding::skip(Check::Checklist, &message));
    }
    for (node, response) in &responses {
        let is_optimized = response.as_ref().ok().and_then(|checklist| checklist.optimized);
        report.add(build_finding(&node.status.node_name, is_optimized).about("build"));
    }
    for (item, message) in MANUAL_ITEMS {
        report.add(Finding::manual(Check::Checklist, message).about(item));
    }
}

/// Never a failure: an unoptimized node is only slower, and scripts rely on the exit code.
fn build_finding(name: &str, is_optimized: Option<bool>) -> Finding {
    match is_optimized {
        Some(true) => Finding::ok(Check::Checklist, format!("{name} runs an optimized build")),
        Some(false) => Finding::warn(
            Check::Checklist,
            format!("{name} runs an unoptimized build"),
            UNOPTIMIZED_ADVICE,
        ),
        None => Finding::skip(
            Check::Checklist,
            &format!("unknown: {name} did not report whether its build is optimized"),
        ),
    }
}

fn to_findings(evaluation: Evaluation, is_strict: bool) -> Vec<Finding> {
    let to_finding = |Shortfall { message, advice }: Shortfall| match is_strict {
        true => Finding::fail(Check::Checklist, message, advice),
        false => Finding::warn(Check::Checklist, message, advice),
    };
    match evaluation {
        Ok(summary) => vec![Finding::ok(Check::Checklist, summary)],
        Err(shortfalls) => shortfalls.into_iter().map(to_finding).collect(),
    }
}

fn shortfall(message: impl Into<String>, advice: &'static str) -> Shortfall {
    let message = message.into();
    Shortfall { message, advice }
}

fn missing(message: impl Into<String>, advice: &'static str) -> Evaluation {
    Err(vec![shortfall(message, advice)])
}

fn unknown(reason: impl std::fmt::Display) -> Shortfall {
    shortfall(
        format!("unknown: {reason}"),
        "List every member in the addresses. Each must run this version, be unsealed and have a quorum.",
    )
}

fn conclude(shortfalls: Vec<Shortfall>, summary: &str) -> Evaluation {
    match shortfalls.is_empty() {
        true => Ok(summary.to_owned()),
        false => Err(shortfalls),
    }
}

fn voters(members: &Result<ClusterMembers, ClientError>) -> Evaluation {
    let list = members.as_ref().map_err(|error| vec![unknown(error)])?;
    let voters = list.members.iter().filter(|member| member.voter).count();
    let summary = format!("the cluster has {}", counted(voters, "voter"));
    match voters >= 3 && voters % 2 == 1 {
        true => Ok(summary),
        false => missing(
            summary,
            "Run three or five: `conclave cluster add`, then `conclave cluster promote`.",
        ),
    }
}

fn configuration(
    members: &Result<ClusterMembers, ClientError>,
    responses: &[NodeResponse<'_>],
) -> Evaluation {
    const ADVICE: &str = "Correct it on that node, until `conclave config check` reports nothing.";
    let list = members.as_ref().map_err(|error| vec![unknown(error)])?;
    let mut shortfalls = Vec::new();
    for (node, response) in responses {
        let name = &node.status.node_name;
        if node.status.dev {
            shortfalls.push(shortfall(
                format!("{name} is a development node"),
                "Install a new cluster for production.",
            ));
        }
        match response {
            Ok(checklist) => {
                let problems = checklist.config_problems.iter();
                shortfalls.extend(problems.map(|problem| shortfall(format!("{name}: {problem}"), ADVICE)));
            }
            Err(error) => shortfalls.push(unknown(format!("{name}: {error}"))),
        }
    }
    for member in &list.members {
        if !responses
            .iter()
            .any(|(node, _)| node.status.node_name == member.name)
        {
            shortfalls.push(unknown(format!(
                "{} is not among the nodes that responded",
                member.name
            )));
        }
    }
    conclude(shortfalls, "no member's configuration has a warning")
}

fn auto_unseal(facts: &ClusterFacts, responses: &[NodeResponse<'_>]) -> Evaluation {
    const ADVICE: &str =
        "Give the nodes a KMS or an HSM, and run `conclave seal create`. See seal-slots.md in the manual.";
    let seal = facts
        .seal
        .as_ref()
        .ok_or_else(|| vec![unknown("no node listed the seal slots")])?;
    if seal.slots.iter().all(|slot| slot.threshold.is_some()) {
        return missing("no seal slot opens without key holders", ADVICE);
    }
    let mut shortfalls = Vec::new();
    for member in &seal.members {
        let name = &member.name;
        let response = responses.iter().find(|(node, _)| node.status.node_name == *name);
        let is_beside_data = response.and_then(|(_, response)| response.as_ref().ok()?.seal_key_beside_data);
        shortfalls.extend(
            match (
                opens_automatically(member, seal, facts.node(name)),
                is_beside_data,
            ) {
                (Some(false), _) => Some(shortfall(
                    format!("{name} opens no seal slot"),
                    "`conclave seal test` shows why.",
                )),
                (_, Some(true)) => Some(shortfall(
                    format!("{name} has the seal key on the file system that holds the data"),
                    ADVICE,
                )),
                (Some(true), Some(false)) => None,
                _ => Some(unknown(format!("{name} did not report on its seal"))),
            },
        );
    }
    conclude(
        shortfalls,
        "every member unseals automatically, and has no key file on the file system of its data",
    )
}

/// `None` if it is unknown. With a key file alone the members report only on request, so the node's own status counts too.
fn opens_automatically(member: &MemberSlots, seal: &SealSlots, node: Option<&NodeFacts>) -> Option<bool> {
    if matches!(seal.slots.as_slice(), [only] if only.kind == "file") {
        let has_failed = member.checks.iter().any(|check| check.state == SlotState::Failed);
        return node.map(|node| !has_failed && !node.status.sealed && node.status.seal_warning.is_none());
    }
    if node.is_some_and(|node| node.status.sealed) {
        return Some(false);
    }
    let has_usable_slot = member.checks.iter().any(|check| check.state == SlotState::Usable);
    member.checked_ms.map(|_| has_usable_slot)
}

fn recovery_keys(seal: Option<&SealSlots>) -> Evaluation {
    let seal = seal.ok_or_else(|| vec![unknown("no node listed the seal slots")])?;
    let Some((threshold, shares)) = seal.slots.iter().find_map(|slot| slot.threshold.zip(slot.shares)) else {
        return missing(
            "there are no recovery keys",
            "Create them with `conclave seal create shares`.",
        );
    };
    match seal.unseal_keys_entered {
        _ if shares == 1 => missing(
            "there is only one recovery key",
            "Replace it with several, by a rekey.",
        ),
        Some(true) => Ok(format!(
            "{threshold} of the {shares} recovery keys were entered at least once"
        )),
        Some(false) => missing(
            "there is no record that the recovery keys were ever entered",
            "Their holders run `conclave seal test --unseal-keys`.",
        ),
        None => Err(vec![unknown(
            "the node cannot tell whether the recovery keys were ever entered",
        )]),
    }
}

/// The voters that lack a setting, and so could not take over from the others.
fn voters_without(
    setting: &str,
    is_set: fn(&BackupStatus) -> bool,
    facts: &ClusterFacts,
    members: &Result<ClusterMembers, ClientError>,
) -> Vec<Shortfall> {
    let members = members.iter().flat_map(|list| &list.members);
    members
        .filter(|member| {
            member.voter
                && facts
                    .node(&member.name)
                    .is_some_and(|node| !is_set(&node.backups))
        })
        .map(|member| {
            shortfall(
                format!("{} reports no {setting}", member.name),
                "Set it on every voter, and restart the node.",
            )
        })
        .collect()
}

/// Only `is_strict` reads the newest backup, which can be large.
async fn backups(
    facts: &ClusterFacts,
    members: &Result<ClusterMembers, ClientError>,
    is_strict: bool,
) -> Evaluation {
    const ADVICE: &str = "Check the directory or bucket, and the nodes' credentials for it.";
    let statuses = || facts.nodes.iter().map(|node| &node.backups);
    let Some(schedule) = statuses().find_map(|status| status.schedule.as_ref()) else {
        return missing(
            "no node reports a backup schedule",
            "Set backup.to and backup.every on every voter.",
        );
    };
    if facts.unsealed().next().is_none() {
        Err(vec![unknown("only an unsealed node knows the last backup")])
    } else if statuses().all(|status| status.last_success.is_none()) {
        missing(format!("there is no verified backup in {}", schedule.to), ADVICE)
    } else if statuses().any(|status| status.overdue) {
        missing(format!("the backups to {} are overdue", schedule.to), ADVICE)
    } else {
        let mut shortfalls = voters_without("backup.to", |status| status.schedule.is_some(), facts, members);
        let mut summary = format!("backups to {} are on schedule", schedule.to);
        if is_strict {
            shortfalls.extend(newest_backup(facts).await);
            summary += ", and the newest is intact";
        }
        conclude(shortfalls, &summary)
    }
}

async fn newest_backup(facts: &ClusterFacts) -> Option<Shortfall> {
    const ADVICE: &str = "Check the directory or bucket. If you move that file away, the nodes take a new backup within five minutes.";
    let Some(node) = recovery::backup_reader(facts) else {
        return Some(unknown("no unsealed node can read the newest backup"));
    };
    match recovery::read_backup(node)
        .await
        .map(|test| (test.backup, test.error))
    {
        Ok((Some(backup), error)) => {
            error.map(|error| shortfall(format!("the newest backup, {}: {error}", backup.location), ADVICE))
        }
        Ok((None, _)) => Some(shortfall("there is no verified backup", ADVICE)),
        Err(error) => Some(unknown(format!("the newest backup was not read: {error}"))),
    }
}

async fn audit_archive(
    facts: &ClusterFacts,
    members: &Result<ClusterMembers, ClientError>,
    report: &mut Report,
) -> Evaluation {
    let statuses = || facts.nodes.iter().map(|node| &node.backups);
    let Some(address) = statuses().find_map(|status| status.archive.as_ref()) else {
        return external_archive(facts);
    };
    if let Some(failure) = statuses().find_map(|status| status.archive_failure.as_ref()) {
        let message = format!("archiving to {address} fails: {}", failure.message);
        return missing(message, storage_advice(&failure.message));
    }
    // Each node has its own mount or credentials.
    let nodes = || {
        facts
            .unsealed()
            .filter(|node| node.backups.archive.is_some() && !node.status.quorum_lost)
    };
    let request = CheckArchive::default();
    let responses = join_all(nodes().map(|node| node.client.check_archive(&request))).await;
    let mut shortfalls = voters_without("audit.archive", |status| status.archive.is_some(), facts, members);
    shortfalls.extend(
        responses
            .is_empty()
            .then(|| unknown("no node could check the archive")),
    );
    let mut summary = "no node reports a failure".to_owned();
    let mut problems = BTreeSet::new();
    for (node, response) in nodes().zip(responses) {
        let name = &node.status.node_name;
        match response {
            Ok(check) => {
                let new_problems = archive::problems(&check)
                    .into_iter()
                    .filter(|problem| problems.insert(problem.clone()));
                shortfalls.extend(
                    new_problems
                        .map(|problem| shortfall(format!("{name}: {problem}"), archive::advice(&check))),
                );
                summary = archive::summary(&check);
            }
            Err(error) if error.needs_newer_node() => {
                let message =
                    format!("unknown: {name} is too old to look for holes; run `conclave audit verify`");
                report.add(Finding::skip(Check::Checklist, &message).about("audit-archive"));
            }
            Err(error) => shortfalls.push(unknown(format!("{name}: {error}"))),
        }
    }
    conclude(shortfalls, &format!("audit.archive is {address}; {summary}"))
}

/// The nodes cannot read such an archive, so they only know what the archiver reported.
fn external_archive(facts: &ClusterFacts) -> Evaluation {
    let runs = facts.nodes.iter().map(|node| node.external_archive_ms);
    match runs.max().flatten() {
        Some(run_ms) => Ok(format!(
            "`conclave audit archive` last succeeded at {}; the nodes cannot check its archive",
            format_time_ms(run_ms)
        )),
        None => missing(
            "no node reports an audit archive, or a successful last run of `conclave audit archive` within 26 hours",
            "Set audit.archive on every voter, or run that command regularly. Otherwise entries that reach the log's size limit are \
             lost.",
        ),
    }
}

fn root_tokens(responses: &[NodeResponse<'_>]) -> Evaluation {
    let counts = responses
        .iter()
        .filter_map(|(_, response)| response.as_ref().ok()?.root_tokens);
    match counts.max() {
        None => Err(vec![unknown("no node counted the root tokens")]),
        Some(0) => Ok("no root token from setup is valid".to_owned()),
        Some(tokens) => missing(
            format!("{} from setup still valid", counted(tokens, "root token")),
            "Find them with `conclave token list --policy root`, and revoke each with `conclave token revoke ACCESSOR`. An \
             administrator's certificate needs no root token.",
        ),
    }
}

fn other_warnings(report: &Report) -> Evaluation {
    match report.checks_with_warnings().as_slice() {
        [] => Ok("no other check has a warning".to_owned()),
        names => missing(
            format!("these checks have warnings: {}", names.join(", ")),
            "Follow the advice above.",
        ),
    }
}
