//! `conclave cluster correct-time`, and what `status` and `doctor` report about the cluster's time.

use crate::{
    CliError,
    connection::{Connection, now_ms},
    input::Confirmation,
    output::Format,
};
use clap::Args;
use conclave_client::ClientError;
use conclave_proto::cluster_time::{self, ClusterTime, TIME_ERROR_MAX_MS, TimeChange, TimeCorrectionPlan};
use conclave_types::time::{format_period_ms, format_time_ms};

pub(crate) const ADVICE: &str =
    "Check NTP on the nodes. When their clocks are right, run `conclave cluster correct-time`.";

const AFTERWARDS: &str = "What was signed with the wrong time keeps its dates: revoke and replace such certificates, \
                          and rotate the keys of such identity tokens. \
                          Then run `conclave doctor`, and take a backup.";

/// Set the cluster's time to that of its hosts, after their clocks were wrong
///
/// Correct the hosts' clocks first. New certificates, tokens and audit entries then get the right date. Nothing that has expired
/// comes back, and no lifetime grows. Requires `operate`.
#[derive(Args, Debug)]
pub struct CorrectTime {
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

impl CorrectTime {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let mut request = cluster_time::CorrectTime {
            dry_run: true,
            ahead_ms: None,
        };
        let plan = client.correct_time(&request).await?;
        let hosts_ahead_ms = plan.hosts_ms as i64 - now_ms() as i64;
        if hosts_ahead_ms.unsigned_abs() > TIME_ERROR_MAX_MS {
            format.warn(&format!(
                "the nodes' clocks are {} this host's; if they are wrong, correct them first",
                difference(hosts_ahead_ms)
            ));
        }
        if self.dry_run || plan.change == TimeChange::None {
            return format.print(&plan, || describe(&plan));
        }
        if format == Format::Text {
            format.print(&plan, || describe(&plan))?;
        }
        self.confirmation
            .require("The cluster's time will be set to its hosts'.")?;
        (request.dry_run, request.ahead_ms) = (false, Some(plan.ahead_ms));
        let result = client.correct_time(&request).await?;
        // Taking a correction back can leave a smaller error.
        if let Some(problem) = problem(&client.cluster_time().await.unwrap_or_default()) {
            return Err(ClientError::Other(format!(
                "the correction was applied, but {problem}; run this command again"
            ))
            .into());
        }
        format.print(&result, || {
            format!("The cluster's time is corrected.\n{AFTERWARDS}")
        })
    }
}

fn describe(plan: &TimeCorrectionPlan) -> String {
    let period = format_period_ms(plan.ahead_ms.unsigned_abs());
    let effect = match plan.change {
        TimeChange::None => "There is nothing to correct.".to_owned(),
        TimeChange::Back => format!(
            "Dates go back by {period}. Tokens, leases and secrets keep their remaining lifetimes, and what has expired stays expired.\n\
             If the wrong time may have discarded revocations, their CRL or KRL is withheld until you settle it.\n\
             `audit export --until` then needs a CLI of 0.5 or later."
        ),
        TimeChange::Forward => format!(
            "The time advances by {period}. Tokens, leases and secrets that expire in that period expire now, permanently."
        ),
        TimeChange::Undo => {
            format!("The last correction is taken back: dates advance by {period}, and no lease expires.")
        }
    };
    format!(
        "Cluster's time: {}\nHosts' time:    {}\n{effect}",
        format_time_ms(plan.cluster_ms),
        format_time_ms(plan.hosts_ms)
    )
}

/// What is wrong with the cluster's time, if anything is known to be.
pub(crate) fn problem(time: &ClusterTime) -> Option<String> {
    let ahead_ms = time
        .ahead_ms
        .filter(|ahead_ms| ahead_ms.unsigned_abs() > TIME_ERROR_MAX_MS)?;
    Some(format!(
        "the cluster's time is {} its hosts' clocks; it dates certificates, tokens and audit entries",
        difference(ahead_ms)
    ))
}

/// The line of `status`.
pub(crate) fn warning(response: &Result<ClusterTime, ClientError>) -> Option<String> {
    match response {
        Ok(time) => problem(time).map(|problem| format!("{problem}. {ADVICE}")),
        Err(error) if error.needs_newer_node() => None,
        Err(error) => Some(format!("the cluster's time is unknown: {error}")),
    }
}

fn difference(ahead_ms: i64) -> String {
    let direction = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("{} {direction}", format_period_ms(ahead_ms.unsigned_abs()))
}
