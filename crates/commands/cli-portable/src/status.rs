//! `conclave status`: shows the status and warnings of each configured node.

use super::{
    CliError,
    backup::{BackupStatuses, PruningNote},
    certificates, cluster_time,
    connection::Connection,
    engine_keys, external_effects,
    output::{Format, table},
};
use clap::Args;
use conclave_audit_retention::AuditLimitAction;
use conclave_client::{Client, ClientError};
use conclave_proto::messages::{NodeRole, Standbys, Status as NodeStatus};
use serde_json::json;
use std::collections::BTreeMap;

/// The newest state machine version of this release. `conclave-cli` asserts that at compile time.
pub const NEWEST_STATE_MACHINE_VERSION: u32 = 15;

/// Show each node's status
#[derive(Args, Debug)]
pub struct Status {
    #[command(flatten)]
    connection: Connection,
}

impl Status {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let requests = (0..client.addresses().len()).map(|position| {
            // A node that is down must not delay the output for long.
            let node = client
                .at(position)
                .with_timeout(self.connection.timeout().min(NODE_TIMEOUT));
            async move { node.status().await }
        });
        let responses = futures::future::join_all(requests).await;
        let addresses: Vec<String> = client
            .addresses()
            .map(|url| url.as_str().trim_end_matches('/').to_owned())
            .collect();
        let standbys = fetch_standbys(&client, &responses).await;
        let backups = BackupStatuses::fetch(&client, &responses).await;
        let (keys, certificates, effects, time) = match engine_keys::newest_node(&client, &responses) {
            Some(node) => futures::join!(
                node.engine_key_status(),
                node.certificate_health(),
                node.external_effects_report(),
                node.cluster_time()
            ),
            None => (
                Ok(Default::default()),
                Ok(Default::default()),
                Ok(Default::default()),
                Ok(Default::default()),
            ),
        };
        let find_standby = |response: &Result<NodeStatus, ClientError>| {
            let id = response.as_ref().ok()?.node_id?;
            standbys.get(id)
        };
        match format {
            Format::Json => {
                for (position, (address, response)) in addresses.iter().zip(&responses).enumerate() {
                    let mut line = match response {
                        Ok(status) => json!({"address": address, "status": status}),
                        Err(error) => json!({"address": address, "error": error.to_string()}),
                    };
                    if let Some(standby) = find_standby(response) {
                        line["standby"] = json!(standby);
                    }
                    if let Some(backups) = backups.of_node(position) {
                        line["backups"] = json!(backups);
                    }
                    match &keys {
                        _ if response.is_err() => {}
                        Ok(keys) if keys.keys == 0 && keys.lost_periods.is_empty() => {}
                        Ok(keys) => line["engine_keys"] = json!(keys),
                        Err(error) => line["engine_keys"] = json!({"error": error.to_string()}),
                    }
                    match &certificates {
                        _ if response.is_err() => {}
                        Ok(certificates)
                            if certificates.status.mounts == 0 && certificates.problems.is_empty() => {}
                        Ok(certificates) => line["engine_certificates"] = json!(certificates),
                        Err(error) => line["engine_certificates"] = json!({"error": error.to_string()}),
                    }
                    match &effects {
                        _ if response.is_err() => {}
                        Ok(effects) if effects.status.in_use => line["external_effects"] = json!(effects),
                        Err(error) if !error.needs_newer_node() => {
                            line["external_effects"] = json!({"error": error.to_string()})
                        }
                        _ => {}
                    }
                    if let (Ok(_), Ok(time)) = (response, &time) {
                        line["time"] = json!(time);
                    }
                    format.print(&line, String::new)?;
                }
            }
            Format::Text => {
                let rows: Vec<_> = addresses
                    .iter()
                    .zip(&responses)
                    .map(|(address, response)| row(address, response, find_standby(response).is_some()))
                    .collect();
                super::output::write_line(&table(HEADINGS, &rows))?;
                if let Some((outage, advice)) = audit_outage(&responses) {
                    super::output::write_line(&format!("{outage}. {advice}"))?;
                }
                for (address, notes) in addresses.iter().zip(responses.iter().map(node_warnings)) {
                    for note in notes {
                        super::output::write_line(&format!("{address}: {note}"))?;
                    }
                }
                for standby in &standbys.standbys {
                    super::output::write_line(&super::standby::describe(standby))?;
                }
                if let Some(seal) = super::seal::fetch_slots(&client, &responses).await {
                    for line in super::seal::summarize_slots(&seal, seal.slots.len() > 1) {
                        super::output::write_line(&line)?;
                    }
                }
                if let Some(summary) = backups.summary() {
                    super::output::write_line(&summary)?;
                }
                match backups.pruning_note(&client, &responses).await {
                    Some(PruningNote::Paused(note)) => super::output::write_line(note)?,
                    Some(PruningNote::Unknown(note)) => super::output::write_line(&note)?,
                    None => {}
                }
                let failures = backups.failures(&addresses).into_iter();
                for (address, failure) in failures.chain(backups.other_histories(&addresses)) {
                    super::output::write_line(&format!("{address}: {failure}"))?;
                }
                for warning in [
                    Vec::from_iter(cluster_time::warning(&time)),
                    engine_keys::warnings(&keys),
                    certificates::warnings(&certificates),
                    external_effects::warnings(&effects),
                ]
                .concat()
                {
                    super::output::write_line(&warning)?;
                }
                if let Some(note) = differing_grants(&addresses, &responses) {
                    super::output::write_line(&note)?;
                }
                if let Some(note) = pending_upgrade(&client, &responses).await {
                    super::output::write_line(&note)?;
                }
            }
        }
        overall_result(responses).map_err(CliError::from)
    }
}

/// The standbys according to the leader, or otherwise to the first node that responded.
pub(super) async fn fetch_standbys(
    client: &Client,
    responses: &[Result<NodeStatus, ClientError>],
) -> Standbys {
    let is_leader = |response: &Result<NodeStatus, ClientError>| {
        response
            .as_ref()
            .is_ok_and(|status| status.role == NodeRole::Leader)
    };
    let leader = responses.iter().position(is_leader);
    match leader.or_else(|| responses.iter().position(Result::is_ok)) {
        Some(position) => super::standby::fetch(&client.at(position)).await,
        None => Standbys::default(),
    }
}

/// Succeeds if any node responded. Otherwise returns the most informative error.
fn overall_result(responses: Vec<Result<NodeStatus, ClientError>>) -> Result<(), ClientError> {
    let mut errors = Vec::with_capacity(responses.len());
    for response in responses {
        match response {
            Ok(_) => return Ok(()),
            Err(error) => errors.push(error),
        }
    }
    // An error response says more than no response.
    let priority = |error: &ClientError| match error {
        ClientError::Denied(_) | ClientError::Invalid(_) | ClientError::NotFound(_) => 3,
        ClientError::Other(_) => 2,
        ClientError::OutcomeUnknown(_) => 1,
        ClientError::Unavailable(_) => 0,
    };
    errors.sort_by_key(priority);
    errors.pop().map_or(Ok(()), |error| Err(error.of_reading()))
}

/// Names the members that keep the state machine version from being raised. Only upgraded nodes can tell.
pub(super) async fn pending_upgrade(
    client: &Client,
    responses: &[Result<NodeStatus, ClientError>],
) -> Option<String> {
    for (position, response) in responses.iter().enumerate() {
        if response
            .as_ref()
            .is_ok_and(|status| status.rules_version < NEWEST_STATE_MACHINE_VERSION)
        {
            let node = client
                .at(position)
                .with_timeout(client.timeout().min(NODE_TIMEOUT));
            if let Ok(versions) = node.cluster_versions().await {
                return versions.waiting_for();
            }
        }
    }
    None
}

/// Reports nodes with different grants. The digest reveals a node that missed an update, even if it reports
/// no error.
pub(super) fn differing_grants(
    addresses: &[String],
    responses: &[Result<NodeStatus, ClientError>],
) -> Option<String> {
    let mut addresses_by_digest: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (address, status) in addresses.iter().zip(responses) {
        if let Ok(status) = status {
            addresses_by_digest
                .entry(&status.grants_digest)
                .or_default()
                .push(address);
        }
    }
    if addresses_by_digest.len() < 2 {
        return None;
    }
    let sides: Vec<String> = addresses_by_digest
        .iter()
        .map(|(digest, addresses)| format!("{} on {}", short_digest(digest), addresses.join(", ")))
        .collect();
    Some(format!("the grants differ: {}", sides.join("; ")))
}

/// Shortens a digest for display.
fn short_digest(digest: &str) -> &str {
    digest.get(..8).unwrap_or(digest)
}

const NODE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// Warn this long before the audit log is full.
const AUDIT_WARNING_MS: u64 = 30 * DAY_MS;

const HEADINGS: [&str; 11] = [
    "ADDRESS",
    "NODE",
    "ID",
    "ROLE",
    "LEADER",
    "TERM",
    "APPLIED",
    "SEAL",
    "GRANTS",
    "VERSION",
    "STATE-MACHINE",
];

fn row(address: &str, response: &Result<NodeStatus, ClientError>, is_standby: bool) -> [String; 11] {
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |number| number.to_string());
    match response {
        Err(error) => {
            let mut row: [String; 11] = std::array::from_fn(|_| "-".to_owned());
            address.clone_into(&mut row[0]);
            failure_label(error).clone_into(&mut row[3]);
            row
        }
        Ok(status) => [
            address.to_owned(),
            status.node_name.clone(),
            number(status.node_id),
            if status.removed {
                "removed"
            } else if is_standby {
                "standby"
            } else {
                role(status.role)
            }
            .to_owned(),
            number(status.leader_id),
            status.term.to_string(),
            number(status.applied_index),
            super::seal::seal_state(
                status.sealed,
                status.sealed_reason.as_ref(),
                status.waits_for.as_ref(),
            )
            .to_owned(),
            short_digest(&status.grants_digest).to_owned(),
            status.version.clone(),
            status.rules_version.to_string(),
        ],
    }
}

/// A node that rejects a request is running, so it must not look like one that is down.
pub(super) fn failure_label(error: &ClientError) -> &'static str {
    match error {
        ClientError::Denied(_) => "denied",
        ClientError::Invalid(_) | ClientError::NotFound(_) | ClientError::Other(_) => "error",
        ClientError::Unavailable(_) | ClientError::OutcomeUnknown(_) => "unavailable",
    }
}

fn role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Unformed => "unformed",
        NodeRole::Learner => "learner",
        NodeRole::Follower => "follower",
        NodeRole::Candidate => "candidate",
        NodeRole::Leader => "leader",
    }
}

/// The message and the advice if a full audit log rejects secret reads, according to the node with the newest state.
pub(super) fn audit_outage(responses: &[Result<NodeStatus, ClientError>]) -> Option<(String, &'static str)> {
    let newest = responses
        .iter()
        .flatten()
        .max_by_key(|status| status.applied_index);
    let status = newest.filter(|status| status.audit_full_in_ms == Some(0))?;
    let mut message = format!(
        "the audit log is full, so all secret reads are rejected now: it has reached {}",
        audit_usage(status)
    );
    if status.audit_at_limit == AuditLimitAction::PruneArchived {
        message += "; pruning is paused until the archive is written and passes its check";
    }
    Some((
        message,
        "`conclave audit limit --max-size SIZE` raises the limit.",
    ))
}

fn audit_usage(status: &NodeStatus) -> String {
    format!(
        "its limit of {} bytes ({} used; {} of {} entries are archived)",
        status.audit_limit_bytes, status.audit_bytes, status.audit_archived_records, status.audit_records
    )
}

/// The warnings to print below the table for one node.
pub(super) fn node_warnings(response: &Result<NodeStatus, ClientError>) -> Vec<String> {
    let status = match response {
        Err(error) => return vec![error.to_string()],
        Ok(status) => status,
    };
    let mut notes = Vec::new();
    notes.extend(status.halted.as_ref().map(|reason| format!("halted: {reason}")));
    if status.removed {
        notes.push("this node was removed from the cluster and no longer takes part in Raft".to_owned());
    } else if status.quorum_lost {
        notes.push(
            "no majority of the nodes is reachable or can write to its disk, so this node has no quorum and cannot serve requests"
                .to_owned(),
        );
    }
    notes.extend(
        status
            .sealed_reason
            .as_ref()
            .map(|reason| format!("sealed: {reason}")),
    );
    notes.extend(
        status
            .waits_for
            .as_ref()
            .map(|dependency| format!("waits: {dependency}")),
    );
    notes.extend(status.seal_warning.clone());
    notes.extend(
        status
            .grants_error
            .as_ref()
            .map(|error| format!("the grants could not be reloaded: {error}")),
    );
    notes.extend(status.grants_warning.clone());
    notes.extend(status.reload_errors.iter().cloned());
    if let Some(progress) = status.verification {
        let (scanned_bytes, total) = (progress.scanned_bytes, progress.total_bytes);
        notes.push(format!("verifying: {scanned_bytes} of about {total} bytes read"));
    }
    if status.joint && !status.removed {
        notes.push("a membership change is in progress (joint consensus)".to_owned());
    }
    if let Some(full_in_ms) = status
        .audit_full_in_ms
        .filter(|ms| (1..AUDIT_WARNING_MS).contains(ms))
    {
        let (days, usage) = (full_in_ms as f64 / DAY_MS as f64, audit_usage(status));
        notes.push(if status.audit_bytes >= status.audit_limit_bytes {
            format!("the audit log has reached {usage}; secret reads continue only while archived entries can be pruned")
        } else {
            format!("secret reads are rejected in {days:.1} days, when the audit log reaches {usage}")
        });
    }
    if status.out_of_space {
        notes.push(format!("no space: {} bytes are free", status.free_bytes));
    }
    if status.clock_refuses_lead {
        let skew_ms = status.clock_skew_ms.unwrap_or_default();
        notes.push(format!(
            "its clock is {skew_ms} ms from the voters' median, so it will not become the leader"
        ));
    }
    notes
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A sample status response.
    pub(crate) fn status(grants_digest: &str) -> NodeStatus {
        let json = json!({
            "cluster_id": "c", "cluster_name": "dev", "node_id": 1, "node_name": "node-1", "role": "leader",
            "leader_id": 1, "term": 2, "last_log_index": 3, "committed_index": 3, "applied_index": 3,
            "snapshot_index": null, "purged_index": null, "sealed": false, "sealed_reason": null,
            "state_digest": null, "state_digest_index": null, "staleness_ms": 1, "version": "1",
            "rules_version": 1, "dev": true, "state_time_ms": 1, "clock_skew_ms": 0,
            "clock_refuses_lead": false, "joint": false, "grants_digest": grants_digest, "grants_error": null,
            "audit_bytes": 0, "audit_limit_bytes": 1, "free_bytes": 1, "out_of_space": false, "halted": null
        });
        serde_json::from_value(json).expect("a status")
    }

    #[test]
    fn status_succeeds_if_any_node_responds() {
        let down = || Err(ClientError::Unavailable("refused".into()));
        let hangs = || Err(ClientError::OutcomeUnknown("timed out".into()));
        let denied = || Err(ClientError::Denied("no grant".into()));
        assert_eq!(
            overall_result(vec![down(), Ok(status("a")), hangs(), denied()]),
            Ok(())
        );
        assert!(matches!(
            overall_result(vec![down(), down()]),
            Err(ClientError::Unavailable(_))
        ));
        assert!(matches!(
            overall_result(vec![hangs(), down()]),
            Err(ClientError::Unavailable(_))
        ));
        assert!(matches!(
            overall_result(vec![down(), denied(), hangs()]),
            Err(ClientError::Denied(_))
        ));
    }

    #[test]
    fn leader_without_quorum_is_reported() {
        let mut alone = status("a");
        assert_eq!(node_warnings(&Ok(alone.clone())), Vec::<String>::new());
        alone.quorum_lost = true;
        let warnings = node_warnings(&Ok(alone));
        assert!(warnings[0].contains("no majority"), "{warnings:?}");
    }

    #[test]
    fn only_the_newest_state_shows_that_the_audit_log_is_full() {
        let node = |applied_index, full_in_ms| {
            let mut node = status("a");
            (node.applied_index, node.audit_full_in_ms) = (Some(applied_index), Some(full_in_ms));
            node
        };
        assert!(audit_outage(&[Ok(node(4, 0)), Ok(node(3, 1))]).is_some());
        assert_eq!(audit_outage(&[Ok(node(3, 0)), Ok(node(4, 1))]), None);
        let warnings = [0, 1].map(|full_in_ms| node_warnings(&Ok(node(3, full_in_ms))).len());
        assert_eq!(warnings, [0, 1]);
    }

    #[test]
    fn an_audit_log_over_its_limit_gets_no_forecast() {
        let mut node = status("a");
        (node.audit_bytes, node.audit_full_in_ms) = (2, Some(1));
        let warnings = node_warnings(&Ok(node));
        assert!(warnings[0].contains("has reached its limit"), "{warnings:?}");
    }

    #[test]
    fn a_node_with_different_grants_is_reported() {
        let addresses = ["https://a:1", "https://b:1", "https://c:1"].map(str::to_owned);
        let (old, new) = ("0123456789ab", "ba9876543210");
        let alike = [
            Ok(status(new)),
            Ok(status(new)),
            Err(ClientError::Other(String::new())),
        ];
        assert_eq!(differing_grants(&addresses, &alike), None);
        let behind = [Ok(status(new)), Ok(status(old)), Ok(status(new))];
        assert_eq!(
            differing_grants(&addresses, &behind).as_deref(),
            Some("the grants differ: 01234567 on https://b:1; ba987654 on https://a:1, https://c:1")
        );
        assert_eq!(row("https://a:1", &Ok(status(new)), false)[8], "ba987654");
    }
}
