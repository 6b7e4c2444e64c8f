//! Sends a task to a node, and prints what it did.

use crate::effective::{WIDENS, changes_text};
use conclave_cli_connection::vault::VaultSession;
use conclave_cli_io::{
    CliError,
    output::{Format, escape_invisible, table},
};
use conclave_client::{ClientError, Repetition};
use conclave_proto::tasks::{
    ListPage, ListRequest, ObjectState, SetupState, SetupStatus, Step, StepOutcome, TaskReport,
};
use conclave_types::shell::shell_word;
use conclave_vault_client::Phrase;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;

/// Calls a route below `tasks/` that changes nothing.
pub(crate) async fn query<T: DeserializeOwned>(
    session: &VaultSession,
    route: &str,
    request: &impl Serialize,
) -> Result<T, CliError> {
    match session
        .native(&format!("tasks/{route}"), request, Repetition::Harmless)
        .await
    {
        Err(CliError::Client(error)) => Err(error.of_reading().into()),
        result => result,
    }
}

/// Runs a task. It is not sent again if its response is lost, because the first one may still be running.
pub async fn run_task<T: DeserializeOwned>(
    session: &VaultSession,
    route: &str,
    request: &impl Serialize,
) -> Result<T, CliError> {
    match session
        .native(&format!("tasks/{route}"), request, Repetition::Harmful)
        .await
    {
        Err(CliError::Client(ClientError::OutcomeUnknown(reason)))
            if !Phrase::RepeatAdvice.is_in(&reason) =>
        {
            Err(
                ClientError::OutcomeUnknown(format!("{reason}; repeating the command finishes the task"))
                    .into(),
            )
        }
        result => result,
    }
}

/// All pages of `teams/list` or `apps/list`.
pub(crate) async fn list_all<T: DeserializeOwned>(
    session: &VaultSession,
    route: &str,
) -> Result<Vec<T>, CliError> {
    let (mut items, mut request) = (Vec::new(), ListRequest::default());
    loop {
        let page: ListPage<T> = query(session, route, &request).await?;
        for policy in page.unreadable {
            session.warn(&format!(
                "the policy {policy} is left out: you may not read it, or its header is corrupt"
            ));
        }
        items.extend(page.items);
        request.after = page.next;
        if request.after.is_none() {
            return Ok(items);
        }
    }
}

/// A command for a message to suggest, in the session's namespace.
pub(crate) fn command_line(session: &VaultSession, words: &[&str]) -> String {
    let words: Vec<_> = words.iter().copied().map(shell_word).collect();
    let option = session.namespace_option(session.namespace());
    format!("conclave {}{option}", words.join(" "))
}

pub(crate) fn print_removal(report: &TaskReport, name: &str, format: Format) -> Result<(), CliError> {
    if report.steps.is_empty() {
        format.warn(&format!("{name} does not exist, so nothing was removed"));
    }
    print_result(report, report, format, Vec::new())
}

/// Prints the warnings, and then the result as JSON, or the steps followed by the other paragraphs.
pub fn print_result(
    result: &impl Serialize,
    report: &TaskReport,
    format: Format,
    paragraphs: Vec<String>,
) -> Result<(), CliError> {
    for warning in &report.warnings {
        format.warn(warning);
    }
    format.print(result, || {
        let steps = if report.dry_run {
            planned_steps(&report.steps)
        } else {
            finished_steps(&report.steps)
        };
        let changes = report.access_changes.as_ref();
        let mut paragraphs = [vec![steps, changes_text(changes, report.dry_run)], paragraphs].concat();
        if changes.is_some_and(|changes| changes.widens()) {
            paragraphs.swap(0, 1);
            // A real run has warned of it before the change.
            if report.dry_run {
                paragraphs[0].insert_str(0, &format!("This {WIDENS}.\n"));
            }
        }
        if report.dry_run {
            paragraphs.push("This was a dry run. Nothing was changed.".to_owned());
        }
        paragraphs.retain(|paragraph| !paragraph.is_empty());
        paragraphs.join("\n\n")
    })
}

pub(crate) fn finished_steps(steps: &[Step]) -> String {
    let width = steps.iter().map(|step| step.kind.len()).max().unwrap_or_default();
    let line = |step: &Step| format!("{:9}  {:width$}  {}", step.outcome.as_str(), step.kind, step.path);
    escape_invisible(&steps.iter().map(line).collect::<Vec<_>>().join("\n"))
}

/// Each object as `conclave policy create` or `conclave api write --body` takes it.
fn planned_steps(steps: &[Step]) -> String {
    let paragraph = |step: &Step| {
        let verb = match step.outcome {
            StepOutcome::Created => "create",
            StepOutcome::Updated => "update",
            StepOutcome::Unchanged => "keep",
            StepOutcome::Deleted if step.kind == "tokens" => return "Would revoke the tokens".to_owned(),
            StepOutcome::Deleted => "delete",
        };
        let heading = format!("Would {verb} the {} {}", step.kind, step.path);
        match &step.data {
            None => heading,
            Some(data) => match data["policy"].as_str() {
                Some(text) => format!("{heading}\n{}", text.trim_end()),
                None => format!("{heading}\n{data:#}"),
            },
        }
    };
    escape_invisible(&steps.iter().map(paragraph).collect::<Vec<_>>().join("\n\n"))
}

/// Labels and values in two columns. Further values of a label get a line each, and a label without any is left out.
pub(crate) fn properties(rows: &[(&str, Vec<String>)]) -> String {
    let width = rows
        .iter()
        .map(|(label, _)| label.len())
        .max()
        .unwrap_or_default();
    let mut lines = Vec::new();
    for (label, values) in rows {
        for (index, value) in values.iter().enumerate() {
            lines.push(format!(
                "{:width$}  {value}",
                if index == 0 { *label } else { "" }
            ));
        }
    }
    escape_invisible(&lines.join("\n"))
}

/// The word by which the API reports a state.
pub(crate) fn state_name(state: impl Serialize) -> String {
    json!(state).as_str().unwrap_or_default().to_owned()
}

/// The state of a setup in a list. Released clients reject a new state, so the API reports `complete` with unknown objects.
pub(crate) fn listed_state(status: &SetupStatus) -> String {
    let has_unknown_object = status
        .objects
        .iter()
        .any(|object| object.state == ObjectState::Unknown);
    match status.state {
        SetupState::Complete if has_unknown_object => state_name(ObjectState::Unknown),
        state => state_name(state),
    }
}

pub(crate) fn objects_table(status: &SetupStatus) -> String {
    let rows = status
        .objects
        .iter()
        .map(|object| [object.kind.clone(), object.path.clone(), state_name(object.state)]);
    table(["OBJECT", "PATH", "STATE"], &rows.collect::<Vec<_>>())
}

/// The objects of a setup, and what to do unless it is complete. `finish` and `remove` are the command lines for that.
pub(crate) fn status_text(status: &SetupStatus, finish: &str, remove: &str) -> String {
    let objects = objects_table(status);
    match status.state {
        SetupState::Complete => objects,
        SetupState::Incomplete => format!("{objects}\n\nIt is incomplete. `{finish}` finishes it."),
        SetupState::Removing => {
            format!("{objects}\n\nIts removal was interrupted. `{remove}` finishes it.")
        }
        SetupState::Edited => format!(
            "{objects}\n\nIt was edited outside this command, so the settings above may not be what applies. `{finish}` \
             says how to continue. Removals still work."
        ),
    }
}
