//! `undo`, which reverses a change or returns objects to an earlier time.
//!
//! | module | purpose |
//! |---|---|
//! | `timeline` | reads the events of the objects to undo |
//! | `selection` | checks the time, mount and name of a return to a time |
//! | `mounts` | checks that a mount is the one of that time |
//! | `namespaces` | checks that a namespace is the one of that time |
//! | `advice` | the commands that bring a mount or a namespace back |
//! | `memberships` | lists the memberships that an undo of users or people leaves changed |
//! | `secrets` | plans and executes the steps for secrets |
//! | `configuration` | the same for policies, groups, people, roles and settings |
//!
//! A plan leads from what exists now to what existed before, and nothing else is stored. So an object that is already as it
//! was needs no step, and repeating an interrupted undo finishes it.
//!
//! May depend on `conclave-tasks`, `conclave-proto` and `conclave-types`, never on an API or on the service layer.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod advice;
mod configuration;
mod memberships;
mod mounts;
mod namespaces;
mod secrets;
mod selection;
mod timeline;

use conclave_proto::tasks::undo::{UndoObstacle, UndoReport, UndoRequest, UndoStep, UndoStepState};
use conclave_tasks::{Api, TaskError, digest_text};
use conclave_types::time::format_time_ms;
use futures::{FutureExt, future::BoxFuture};
use serde_json::json;
use timeline::Timelines;

pub fn undo(api: Api, mut request: UndoRequest) -> BoxFuture<'static, Result<UndoReport, TaskError>> {
    async move {
        let api = api.titled(title(&request)?);
        api.facts().require_version_15("undo")?;
        let mut report = UndoReport {
            dry_run: request.dry_run,
            ..UndoReport::default()
        };
        selection::resolve_location(&api, &mut request).boxed().await?;
        let mut timelines = Timelines::read(&api, &request, &mut report).boxed().await?;
        configuration::join_restored_groups(&mut timelines);
        let deletes_new = request.delete_new || request.change.is_some();
        let objects = configuration::plan(&api, &timelines, deletes_new, &mut report)
            .boxed()
            .await?;
        let secrets = secrets::plan(&api, &timelines.secrets, deletes_new, &mut report)
            .boxed()
            .await?;
        drop(timelines);
        let writes = configuration::order_writes(&api, &objects, &mut report)
            .boxed()
            .await?;
        report.plan = digest(&objects, &secrets);
        report
            .steps
            .extend(objects.iter().map(configuration::ObjectStep::describe));
        report
            .steps
            .extend(secrets.iter().map(secrets::SecretStep::describe));
        if request.skip_changed && report.steps.is_empty() && !report.conflicts.is_empty() {
            let warning =
                "Nothing was changed, because no step is left without the objects that changed since.";
            report.warnings.push(warning.to_owned());
        }
        if request.dry_run {
            if !objects.is_empty() {
                report.access_changes = Some(configuration::access_changes(&api, &objects).await);
            }
            return Ok(report);
        }
        check_approval(&request, &report)?;

        let (object_results, secret_results) = report.steps.split_at_mut(objects.len());
        configuration::execute(&api, &objects, writes, object_results)
            .boxed()
            .await;
        if object_results.iter().all(is_done) {
            secrets::execute(&api, &secrets, secret_results).boxed().await;
            let (done, rest) =
                secret_results.split_at(secret_results.iter().take_while(|step| is_done(step)).count());
            if !rest.is_empty() && rest.iter().all(|step| step.state == UndoStepState::Planned) {
                report.next = Some(digest(&[], &secrets[done.len()..]));
            }
        }
        report.is_complete = report.obstacles.is_empty() && report.steps.iter().all(is_done);
        Ok(report)
    }
    .boxed()
}

/// Checks the request, and returns the title of the change that it makes.
fn title(request: &UndoRequest) -> Result<String, TaskError> {
    if !request.dry_run && request.plan.is_none() {
        return Err(TaskError::invalid("plan: it is missing; a dry run returns it"));
    }
    let has_filter = request.secrets.is_some() || request.configuration.is_some();
    match (&request.change, request.to_ms) {
        (Some(change), None) if !request.delete_new => Ok(format!("undo {change}")),
        (Some(_), None) => Err(TaskError::invalid("delete_new: it needs to_ms")),
        (None, Some(to_ms)) if has_filter => Ok(format!("undo to {}", format_time_ms(to_ms))),
        _ => Err(TaskError::invalid(
            "give either change, or to_ms with secrets or configuration",
        )),
    }
}

/// Covers all that the steps write, and their conditions.
fn digest(objects: &[configuration::ObjectStep], secrets: &[secrets::SecretStep]) -> String {
    digest_text(&json!([objects, secrets]).to_string())
}

fn check_approval(request: &UndoRequest, report: &UndoReport) -> Result<(), TaskError> {
    if let Some(conflict) = report.conflicts.first().filter(|_| !request.skip_changed) {
        return Err(TaskError::conflict(format!(
            "nothing was changed, because {}: {}",
            conflict.subject, conflict.reason
        )));
    }
    if let Some(reason) = &report.refusal {
        return Err(TaskError::conflict(format!(
            "nothing was changed, because {reason}"
        )));
    }
    match request.plan.as_ref() == Some(&report.plan) {
        true => Ok(()),
        false => Err(TaskError::conflict(
            "nothing was changed, because the plan is no longer the one that was approved; review it again",
        )),
    }
}

fn is_done(step: &UndoStep) -> bool {
    step.state == UndoStepState::Done
}

fn record_failure(step: &mut UndoStep, message: &str) {
    (step.state, step.error) = (UndoStepState::Failed, Some(message.to_owned()));
}

fn obstacle(subject: &str, reason: impl Into<String>) -> UndoObstacle {
    UndoObstacle {
        subject: subject.to_owned(),
        reason: reason.into(),
        change: None,
    }
}

/// Advice to run these commands in order.
fn run_in_order(commands: &[String]) -> String {
    format!("run `{}`", commands.join("`, then `"))
}

/// Says that objects stay, because the request has no `delete_new`.
fn warn_of_new(report: &mut UndoReport, subjects: &[String]) {
    let Some(first) = subjects.first() else { return };
    let subject = match subjects.len() - 1 {
        0 => first.clone(),
        count => format!("{first} and {count} more"),
    };
    let warning = format!("{subject} did not exist at that time. Only --delete-new deletes what is new.");
    report.warnings.push(warning);
}
