//! `conclave undo`: shows the plan of the task, and has it executed.

use crate::effective::changes_text;
use clap::Args;
use conclave_cli_connection::{
    connection::Connection,
    vault::{NamespaceArgs, VaultSession},
};
use conclave_cli_history::{Selection, difference_lines, post};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, Stream, one_line},
    period::{parse_time, to_unix_ms},
    progress::Progress,
};
use conclave_client::{ClientError, Repetition};
use conclave_proto::tasks::undo::{UndoObstacle, UndoReport, UndoRequest, UndoStepState};
use conclave_types::time::format_time_ms;
use futures::{FutureExt, future::LocalBoxFuture};

const ROUTE: &str = "tasks/undo";
/// A node ends a task after 120 seconds.
const TIMEOUT_S: u64 = 130;

/// Reverse a change, or return secrets or configuration to an earlier time
///
/// It shows its plan and asks first. It uses only your own permissions, and is itself a change that can be undone. It never
/// revives a credential, a user or an offboarded person, and changes no other system. It lists what it cannot undo, and then
/// fails. Repeating it finishes an interrupted one.
#[derive(Args, Debug)]
pub struct Undo {
    /// The change's ID, from `conclave history`
    #[arg(required_unless_present = "to", conflicts_with = "to")]
    change: Option<String>,
    /// Reverse everything since this time: 09:00, "2026-01-31 12:00", yesterday or 2h. It needs --prefix, --mount or --kind
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = |text: &str| parse_time(text).map(to_unix_ms))]
    to: Option<u64>,
    #[command(flatten)]
    selection: Selection,
    /// With --to, also delete what did not exist then. Secrets are soft-deleted
    #[arg(long, conflicts_with = "change")]
    delete_new: bool,
    /// Leave the objects alone that changed since, and undo the others
    #[arg(long)]
    skip_changed: bool,
    /// Only print the plan
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

impl Undo {
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        async move {
            let (secrets, configuration) = self.selection.filters(&self.connection).await?;
            if self.to.is_some() && secrets.is_none() && configuration.is_none() {
                return Err(CliError::Usage(
                    "--to needs --prefix, --mount or --kind".to_owned(),
                ));
            }
            let request = UndoRequest {
                change: self.change.clone(),
                to_ms: self.to,
                secrets,
                configuration,
                delete_new: self.delete_new,
                skip_changed: self.skip_changed,
                dry_run: true,
                plan: None,
            };
            let connection = self.connection.with_timeout_of_at_least(TIMEOUT_S);
            let client = connection.client()?;
            let send =
                async |request: &UndoRequest| Ok(post(&client, ROUTE, request, repetition(request)).await?);
            let plan: UndoReport = send(&request).await?;
            if !plan.needs_token {
                return self.review_and_execute(send, request, plan, format).await;
            }
            VaultSession::run(&NamespaceArgs::root(connection), format, async |session| {
                let send =
                    async |request: &UndoRequest| session.native(ROUTE, request, repetition(request)).await;
                let plan = send(&request).await?;
                self.review_and_execute(send, request, plan, format).await
            })
            .await
        }
        .boxed_local()
    }

    async fn review_and_execute(
        &self,
        send: impl AsyncFn(&UndoRequest) -> Result<UndoReport, CliError>,
        mut request: UndoRequest,
        mut plan: UndoReport,
        format: Format,
    ) -> Result<(), CliError> {
        plan.warnings.iter().for_each(|warning| format.warn(warning));
        let is_blocked = !plan.conflicts.is_empty() && !self.skip_changed;
        if self.dry_run || is_blocked || plan.refusal.is_some() || plan.steps.is_empty() {
            format.print(&plan, || plan_text(&plan, self.to))?;
            if is_blocked {
                return Err(ClientError::Invalid(format!(
                    "nothing was changed, because {} changed since. Undo the later change first, or add --skip-changed",
                    objects(plan.conflicts.len())
                ))
                .into());
            }
            if let Some(reason) = &plan.refusal {
                return Err(ClientError::Invalid(format!("nothing was changed, because {reason}")).into());
            }
            return require_complete(&plan);
        }
        // With JSON, standard output has only the result.
        let stream = if format == Format::Text {
            Stream::Output
        } else {
            Stream::Error
        };
        format.print_to(stream, &plan, || plan_text(&plan, self.to))?;
        self.confirmation
            .require(&format!("Change {}?", objects(plan.steps.len())))?;

        (request.dry_run, request.plan) = (false, Some(plan.plan.clone()));
        let (total, mut steps) = (plan.steps.len(), Vec::new());
        let progress = Progress::start(format, "undoing".to_owned());
        let mut report = loop {
            let mut report = send(&request)
                .await
                .map_err(|error| after_steps(error, steps.len()))?;
            let Some(next) = report.next.take() else {
                break report;
            };
            steps.extend(
                report
                    .steps
                    .into_iter()
                    .filter(|step| step.state == UndoStepState::Done),
            );
            progress.set_position(steps.len() as u64, total as u64);
            request.plan = Some(next);
        };
        drop(progress);
        report.steps.splice(..0, steps);
        (report.plan, report.access_changes) = (plan.plan, plan.access_changes.take());
        format.print(&report, || result_text(&report))?;
        require_complete(&report)
    }
}

fn repetition(request: &UndoRequest) -> Repetition {
    if request.dry_run {
        Repetition::Harmless
    } else {
        Repetition::Harmful
    }
}

/// An error of a later request must not claim that nothing was done.
fn after_steps(error: CliError, done_count: usize) -> CliError {
    let advice = "repeat the command to finish it";
    match error {
        CliError::Client(ClientError::OutcomeUnknown(reason)) => {
            ClientError::OutcomeUnknown(format!("{reason}; {advice}")).into()
        }
        error if done_count == 0 => error,
        error => CliError::Other(format!(
            "stopped after {}, so {advice}: {error}",
            objects(done_count)
        )),
    }
}

fn require_complete(report: &UndoReport) -> Result<(), CliError> {
    let unfinished_count = report
        .steps
        .iter()
        .filter(|step| step.state != UndoStepState::Done)
        .count();
    if !report.dry_run && unfinished_count > 0 {
        return Err(CliError::Other(format!(
            "the undo is incomplete for {}; repeat the command to try again",
            objects(unfinished_count)
        )));
    }
    match &report.obstacles[..] {
        [] => Ok(()),
        [obstacle] => Err(CliError::Other(format!(
            "not everything can be undone: {}",
            obstacle_line(obstacle)
        ))),
        obstacles => Err(CliError::Other(format!(
            "not everything can be undone: {}, and {} more",
            obstacle_line(&obstacles[0]),
            obstacles.len() - 1
        ))),
    }
}

fn plan_text(plan: &UndoReport, to_ms: Option<u64>) -> String {
    let mut lines = Vec::new();
    for step in &plan.steps {
        lines.push(format!(
            "  {}",
            one_line(&format!("{}: {}", step.subject, step.action))
        ));
        let differences = step.difference.iter().flat_map(difference_lines);
        lines.extend(differences.map(|line| format!("    {line}")));
    }
    let obstacle_lines = |obstacles: &[UndoObstacle]| {
        Vec::from_iter(
            obstacles
                .iter()
                .map(|obstacle| format!("  {}", obstacle_line(obstacle))),
        )
    };
    let section = |heading: &str, lines: Vec<String>| match lines.is_empty() {
        true => String::new(),
        false => format!("{heading}\n{}", lines.join("\n")),
    };
    let mut paragraphs = vec![
        section("Plan:", lines),
        changes_text(plan.access_changes.as_ref(), true),
        section("Changed since:", obstacle_lines(&plan.conflicts)),
        section("Cannot be undone:", obstacle_lines(&plan.obstacles)),
    ];
    paragraphs.retain(|paragraph| !paragraph.is_empty());
    if paragraphs.is_empty() {
        let since = to_ms.map(|to_ms| format!(" since {}", format_time_ms(to_ms)));
        return format!("There is nothing to undo{}.", since.unwrap_or_default());
    }
    paragraphs.join("\n\n")
}

fn result_text(report: &UndoReport) -> String {
    let done_count = report
        .steps
        .iter()
        .filter(|step| step.state == UndoStepState::Done)
        .count();
    let mut lines = vec![format!("Changed {}.", objects(done_count))];
    for step in &report.steps {
        let failure = step
            .error
            .iter()
            .map(|error| format!("Failed: {}: {error}", step.subject));
        lines.extend(failure.map(|line| one_line(&line)));
    }
    lines.join("\n")
}

fn obstacle_line(obstacle: &UndoObstacle) -> String {
    one_line(&format!("{}: {}", obstacle.subject, obstacle.reason))
}

fn objects(count: usize) -> String {
    format!("{count} object{}", if count == 1 { "" } else { "s" })
}
