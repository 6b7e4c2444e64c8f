//! `conclave external-effects`, and the lines about them in `status` and `doctor`.

use super::{CliError, connection::Connection, input::confirm_on_terminal, output::Format};
use clap::{Args, Subcommand};
use conclave_client::ClientError;
use conclave_proto::external_effects::{ExternalEffectsStatus, Failures, PauseCause};
use conclave_types::time::format_time_ms;

const NAMED_FAILURES_MAX: usize = 5;
pub(crate) const RESUME_ADVICE: &str = "If no other copy of this cluster can reach its databases and AWS accounts, run `conclave external-effects resume`.";

/// Show, pause or resume what database and AWS mounts do outside the cluster
///
/// A restored, recovered or copied cluster starts paused, so that it cannot drop the original's database users or change its
/// passwords. Requires `operate`.
#[derive(Args, Debug)]
pub struct ExternalEffects {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show the pause, overdue clean-ups and failing rotations
    Status(Connection),
    /// Stop issuing, renewing, dropping and rotating on all nodes
    ///
    /// Leases still expire. Their accounts are dropped after the pause.
    Pause(Connection),
    /// End the pause
    ///
    /// The cluster then drops every account whose lease has ended, and rotates the passwords that are due. After a restore, that
    /// is every account in the backup. First stop any other copy of the cluster, and never resume a rehearsal.
    Resume(Connection),
}

impl ExternalEffects {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let status = match self.action {
            Action::Status(connection) => connection.client()?.external_effects().await?,
            Action::Pause(connection) => connection.client()?.pause_external_effects().await?,
            Action::Resume(connection) => {
                let client = connection.client()?;
                let pause = client.external_effects().await?.pause;
                if let Some(pause) = pause.filter(|pause| pause.cause != PauseCause::Operator) {
                    confirm_on_terminal(&format!(
                        "External effects are paused, because {pause}. Resuming drops accounts and changes passwords that \
                         another copy of this cluster may still use."
                    ))?;
                }
                client.resume_external_effects().await?
            }
        };
        format.print(&status, || describe(&status))
    }
}

fn describe(status: &ExternalEffectsStatus) -> String {
    let mut lines = problems(status);
    match (&status.pause, status.in_use) {
        (Some(_), _) => lines.insert(1, RESUME_ADVICE.to_owned()),
        (None, true) => lines.insert(0, "external effects are active".to_owned()),
        (None, false) => lines.insert(0, "the cluster has no database or AWS mount".to_owned()),
    }
    lines.join("\n")
}

/// The lines of `status`. A cluster without such mounts has none, and neither has one whose nodes are too old for them.
pub(crate) fn warnings(response: &Result<ExternalEffectsStatus, ClientError>) -> Vec<String> {
    match response {
        Ok(status) if !status.in_use => Vec::new(),
        Ok(status) => {
            let mut lines = problems(status);
            if status.pause.is_some() {
                lines.insert(1, RESUME_ADVICE.to_owned());
            }
            lines
        }
        Err(error) if error.needs_newer_node() => Vec::new(),
        Err(error) => vec![unknown_warning(error)],
    }
}

fn problems(status: &ExternalEffectsStatus) -> Vec<String> {
    let warnings = [
        pause_warning(status),
        clean_up_warning(status),
        rotation_warning(status),
    ];
    warnings
        .into_iter()
        .flatten()
        .chain(status.unknown.iter().map(unknown_warning))
        .collect()
}

pub(crate) fn unknown_warning(reason: impl std::fmt::Display) -> String {
    format!("the state of external effects is unknown: {reason}")
}

pub(crate) fn pause_warning(status: &ExternalEffectsStatus) -> Option<String> {
    let pause = status.pause.as_ref()?;
    let detail = match (pause.since_ms, pause.detail.as_str()) {
        (_, "") => String::new(),
        (Some(since_ms), detail) => format!(" ({detail}, at {})", format_time_ms(since_ms)),
        (None, detail) => format!(" ({detail})"),
    };
    Some(format!(
        "external effects are paused, because {pause}{detail}: database and AWS mounts issue, renew, drop and rotate nothing"
    ))
}

pub(crate) fn clean_up_warning(status: &ExternalEffectsStatus) -> Option<String> {
    Some(format!(
        "accounts whose clean-up is overdue: {}",
        list(&status.overdue_clean_ups)?
    ))
}

pub(crate) fn rotation_warning(status: &ExternalEffectsStatus) -> Option<String> {
    Some(format!(
        "rotations that fail or are overdue: {}",
        list(&status.failing_rotations)?
    ))
}

fn list(failures: &Failures) -> Option<String> {
    let oldest = failures.oldest.first()?;
    let named = failures.oldest.iter().take(NAMED_FAILURES_MAX);
    let mut names: Vec<String> = named
        .map(|failure| format!("{} in {}", failure.name, failure.mount))
        .collect();
    let unnamed = failures.count.saturating_sub(names.len() as u64);
    names.extend((unnamed > 0).then(|| format!("and {unnamed} more")));
    let error = oldest
        .error
        .as_ref()
        .map(|error| format!(": {error}"))
        .unwrap_or_default();
    Some(format!(
        "{}; the first since {}{error}",
        names.join(", "),
        format_time_ms(oldest.since_ms)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_proto::external_effects::{Failure, Pause};

    #[test]
    fn a_cluster_without_mounts_gets_no_warning() {
        let mut status = ExternalEffectsStatus {
            pause: Some(Pause::default()),
            ..ExternalEffectsStatus::default()
        };
        assert!(warnings(&Ok(status.clone())).is_empty());
        status.in_use = true;
        assert_eq!(warnings(&Ok(status))[1], RESUME_ADVICE);
    }

    #[test]
    fn the_oldest_failures_are_named_and_the_others_counted() {
        let mut failures = Failures::default();
        for since_ms in (0..200).rev() {
            failures.add(Failure {
                mount: "database/".to_owned(),
                name: format!("v-{since_ms}"),
                since_ms,
                error: Some(format!("error {since_ms}")),
            });
        }
        let text = list(&failures).unwrap();
        assert!(
            text.starts_with("v-0 in database/, v-1 in") && text.contains("and 195 more"),
            "{text}"
        );
        assert!(text.ends_with(": error 0"), "{text}");
    }
}
