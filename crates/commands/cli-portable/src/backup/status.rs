//! Fetches and describes the state of scheduled backups and of the audit archive, for `status` and `doctor`.

use super::format_size;
use conclave_client::{Client, ClientError};
use conclave_proto::{
    backups::{BackupHealth, BackupStatus},
    messages::Status,
};
use conclave_types::time::format_time_ms;
use futures::future::join_all;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(4);

/// Each node's status, in the order of the client's addresses. It is empty for a node that does not respond or is too old.
pub(crate) struct BackupStatuses(Vec<BackupHealth>);

/// A sentence about pruning that waits for an archiver.
pub(crate) enum PruningNote {
    Paused(&'static str),
    Unknown(String),
}

impl BackupStatuses {
    /// Asks the nodes that returned their status.
    pub(crate) async fn fetch(client: &Client, responses: &[Result<Status, ClientError>]) -> Self {
        let requests = responses
            .iter()
            .enumerate()
            .map(|(position, response)| async move {
                let node = client.at(position).with_timeout(client.timeout().min(TIMEOUT));
                match response {
                    Ok(node_status) => {
                        let mut health = node.backup_health().await.unwrap_or_default();
                        // Older nodes do not set it.
                        health.status.last_success_unknown |=
                            node_status.sealed && health.status.schedule.is_some();
                        health
                    }
                    Err(_) => BackupHealth::default(),
                }
            });
        Self(join_all(requests).await)
    }

    /// One node's status, unless there is nothing to report.
    pub(crate) fn of_node(&self, position: usize) -> Option<&BackupHealth> {
        self.0
            .get(position)
            .filter(|health| **health != BackupHealth::default())
    }

    fn statuses(&self) -> impl Iterator<Item = &BackupStatus> {
        self.0.iter().map(|health| &health.status)
    }

    pub(crate) fn is_overdue(&self) -> bool {
        self.statuses().any(|status| status.overdue)
    }

    /// Whether no node can tell if there is a backup.
    pub(crate) fn is_unknown(&self) -> bool {
        let is_known = |status: &BackupStatus| {
            status.last_success.is_some() || (status.schedule.is_some() && !status.last_success_unknown)
        };
        !self.statuses().any(is_known)
    }

    /// A sentence about the last backup. `None` if no node has a schedule.
    pub(crate) fn summary(&self) -> Option<String> {
        let schedule = self.statuses().find_map(|status| status.schedule.as_ref())?;
        let successes = self.statuses().filter_map(|status| status.last_success.as_ref());
        let mut text = match successes.max_by_key(|backup| backup.entry) {
            None if self.is_unknown() => format!(
                "the last verified backup is unknown while the nodes are sealed; `conclave backup list` shows the files in {}",
                schedule.to
            ),
            None => format!("no verified backup yet in {}", schedule.to),
            Some(last) => format!(
                "last verified backup: {}, {}, {}",
                format_time_ms(last.time_ms),
                format_size(last.bytes),
                last.location
            ),
        };
        if self.is_overdue() {
            text = format!("backups are overdue; {text}");
        }
        if let Some(running_backup) = self.statuses().find_map(|status| status.running.as_ref()) {
            text += &format!(
                "; one is running, with {} written",
                format_size(running_backup.written_bytes)
            );
        }
        Some(text)
    }

    /// Whether an external archiver has paused pruning. A node without an archive reports the same while another node writes
    /// one, so it takes every member's report to tell.
    pub(crate) async fn pruning_note(
        &self,
        client: &Client,
        responses: &[Result<Status, ClientError>],
    ) -> Option<PruningNote> {
        let position = self.0.iter().position(|health| health.pruning_paused)?;
        if self.statuses().any(|status| status.archive.is_some()) {
            return None;
        }
        let node = client.at(position).with_timeout(client.timeout().min(TIMEOUT));
        let reason = match node.members().await {
            Ok(list) => {
                let has_reported = |id: u64| {
                    self.0.iter().zip(responses).any(|(health, response)| {
                        health.pruning_paused
                            && response.as_ref().is_ok_and(|status| status.node_id == Some(id))
                    })
                };
                let others = list.members.iter().filter(|member| !has_reported(member.id));
                let names: Vec<&str> = others.map(|member| member.name.as_str()).collect();
                if names.is_empty() {
                    return Some(PruningNote::Paused(
                        "pruning is paused until `conclave audit archive` succeeds, so secret reads fail when the audit log is full",
                    ));
                }
                let advice = if responses.len() < list.members.len() {
                    "; list every member in the addresses"
                } else {
                    ""
                };
                format!("{} did not report{advice}", names.join(", "))
            }
            Err(error) => format!("the members could not be listed: {error}"),
        };
        Some(PruningNote::Unknown(format!(
            "the state of audit log pruning is unknown: it waits for `conclave audit archive` unless another member has an \
             audit.archive, and {reason}"
        )))
    }

    /// Each failure, with the address of the node that reports it.
    pub(crate) fn failures<'a>(&self, addresses: &'a [String]) -> Vec<(&'a str, String)> {
        let mut failures = Vec::new();
        for (address, status) in addresses.iter().zip(self.statuses()) {
            for (operation, failure) in [
                ("the backup", &status.last_failure),
                ("deleting old backups", &status.retention_failure),
                ("archiving the audit log", &status.archive_failure),
            ] {
                failures.extend(failure.as_ref().map(|failure| {
                    let time = format_time_ms(failure.time_ms);
                    (
                        address.as_str(),
                        format!("{operation} failed at {time}: {}", failure.message),
                    )
                }));
            }
        }
        failures
    }

    /// Each warning about backups of another history, with the address of the node that reports it.
    pub(crate) fn other_histories<'a>(&self, addresses: &'a [String]) -> Vec<(&'a str, String)> {
        let statuses = addresses.iter().zip(self.statuses());
        let warnings = statuses.filter_map(|(address, status)| {
            let other = status.other_history.as_ref()?;
            let newest = other.locations.first().map_or("", String::as_str);
            let text = format!(
                "backups of another history: {}, the newest is {newest}. This cluster's disks were copied or rolled \
                 back; see ConclaveBackupsDiverged in the troubleshooting guide",
                other.count
            );
            Some((address.as_str(), text))
        });
        warnings.collect()
    }
}
