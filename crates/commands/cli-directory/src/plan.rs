//! The review of a command's steps, and their execution with check-and-set.

use crate::{
    CONCURRENCY,
    consumers::Consumers,
    scope::{Scope, Secret},
};
use clap::Args;
use conclave_cli_io::{
    CliError,
    exit::with_context,
    input::Confirmation,
    output::{Format, one_line, print_stderr, table, write_line},
    progress::Progress,
};
use conclave_client::{ClientError, PutOptions};
use futures::stream::{self, StreamExt};
use serde::Serialize;
use serde_json::json;
use std::{
    cell::Cell,
    collections::BTreeMap,
    io::{self, IsTerminal},
};

// No doc comment: clap would make it the description of each command.
#[derive(Args, Clone, Copy, Debug)]
pub struct ReviewArgs {
    /// Only show the plan
    #[arg(long)]
    pub dry_run: bool,
    /// Leave out the secrets that the plan shows as blocked. Default: change nothing if there are any
    #[arg(long)]
    pub skip_blocked: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

/// What a step does. Each write applies only to the secret as it was reviewed.
pub(crate) enum Operation<'a> {
    /// Activates a value in place of this secret's, or in a new secret.
    Put(&'a [u8], Option<&'a Secret>),
    Move(&'a Secret, String),
    SoftDelete(&'a Secret),
    Destroy(&'a Secret),
    /// The secret is already as it should be.
    Unchanged,
    /// The command cannot do what was asked.
    Blocked,
}

/// What happens to one secret.
#[derive(Serialize)]
pub(crate) struct Step<'a> {
    /// The printed name.
    name: String,
    action: &'static str,
    note: String,
    outcome: Outcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip)]
    name_in_mount: String,
    #[serde(skip)]
    operation: Operation<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Outcome {
    /// It was not started.
    Planned,
    Skipped,
    Done,
    Failed,
    /// The request may or may not have been executed.
    Unknown,
}

/// The steps of a command, which all change the same scope.
pub(crate) struct Plan<'a> {
    scope: &'a Scope,
    steps: Vec<Step<'a>>,
    pub(crate) consumers: Option<Consumers>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(scope: &'a Scope) -> Self {
        Self {
            scope,
            steps: Vec::new(),
            consumers: None,
        }
    }

    pub(crate) fn add(&mut self, relative: &str, operation: Operation<'a>, note: impl Into<String>) {
        let (operation, note) = match operation {
            Operation::Put(_, Some(secret))
            | Operation::Move(secret, _)
            | Operation::SoftDelete(secret)
            | Operation::Destroy(secret)
                if secret.info.is_locked =>
            {
                (
                    Operation::Blocked,
                    "a static role publishes its password to it".to_owned(),
                )
            }
            operation => (operation, note.into()),
        };
        let (action, outcome) = match operation {
            Operation::Put(_, None) => ("create", Outcome::Planned),
            Operation::Put(_, Some(_)) => ("update", Outcome::Planned),
            Operation::Move(..) => ("move", Outcome::Planned),
            Operation::SoftDelete(_) => ("soft-delete", Outcome::Planned),
            Operation::Destroy(_) => ("destroy", Outcome::Planned),
            Operation::Unchanged => ("unchanged", Outcome::Skipped),
            Operation::Blocked => ("blocked", Outcome::Skipped),
        };
        self.steps.push(Step {
            name: self.scope.printed(relative),
            action,
            note,
            outcome,
            error: None,
            name_in_mount: self.scope.name(relative),
            operation,
        });
    }

    /// Shows the plan, asks, and executes it.
    pub(crate) async fn run(mut self, review: ReviewArgs, format: Format) -> Result<(), CliError> {
        match format {
            Format::Text => write_line(&self.text())?,
            Format::Json if !review.yes && !review.dry_run && io::stdin().is_terminal() => {
                print_stderr(&self.text())
            }
            Format::Json => {}
        }
        let result = self.confirm_and_execute(review, format).await;
        let mut report = json!({"dry_run": review.dry_run, "steps": self.steps});
        if let Some(consumers) = &self.consumers {
            report["consumers"] = json!(consumers);
        }
        if format == Format::Json || result.is_ok() {
            format.print(&report, || match self.count(Outcome::Done) {
                _ if review.dry_run => "Dry run: nothing was changed.".to_owned(),
                0 => "Nothing to do.".to_owned(),
                count => format!("Done: {} changed.", secret_count(count)),
            })?;
        }
        result
    }

    async fn confirm_and_execute(&mut self, review: ReviewArgs, format: Format) -> Result<(), CliError> {
        let mut blocked = self
            .steps
            .iter()
            .filter(|step| matches!(step.operation, Operation::Blocked));
        if let Some(first) = blocked.next().filter(|_| !review.skip_blocked) {
            return Err(CliError::Invalid(format!(
                "nothing was done, because the plan has {} blocked ({:?}: {}); --skip-blocked leaves those out",
                secret_count(blocked.count() + 1),
                first.name,
                one_line(&first.note)
            )));
        }
        let total = self.count(Outcome::Planned);
        if review.dry_run || total == 0 {
            return Ok(());
        }
        let is_permanent = self
            .steps
            .iter()
            .any(|step| matches!(step.operation, Operation::Destroy(_)));
        let effect = if is_permanent {
            "permanently destroyed"
        } else {
            "changed"
        };
        Confirmation::new(review.yes).require(&format!("{} will be {effect}.", secret_count(total)))?;
        let Some(error) = self.execute(total, format).await else {
            return Ok(());
        };
        if format == Format::Text {
            let failures = self
                .steps
                .iter()
                .filter_map(|step| Some([one_line(&step.name), one_line(step.error.as_ref()?)]));
            write_line(&format!(
                "\n{}",
                table(["SECRET", "ERROR"], &failures.collect::<Vec<_>>())
            ))?;
        }
        let context = format!(
            "{} of {total} steps are done, and the command is safe to run again",
            self.count(Outcome::Done)
        );
        Err(with_context(&context, error).into())
    }

    /// Returns the first error. One that concerns a single secret does not stop the others.
    async fn execute(&mut self, total: usize, format: Format) -> Option<ClientError> {
        let (scope, is_stopped) = (self.scope, &Cell::new(false));
        let progress = Progress::start(format, "changing".to_owned());
        let steps = self
            .steps
            .iter_mut()
            .filter(|step| step.outcome == Outcome::Planned);
        let attempts = steps.take_while(|_| !is_stopped.get()).map(|step| async move {
            let error = match step.execute(scope).await {
                Ok(()) => None,
                Err(error) => Some(scope.explain_denial(error).await),
            };
            step.outcome = match error {
                None => Outcome::Done,
                Some(ClientError::OutcomeUnknown(_)) => Outcome::Unknown,
                Some(_) => Outcome::Failed,
            };
            step.error = error.as_ref().map(ToString::to_string);
            if !matches!(
                error,
                None | Some(ClientError::Invalid(_) | ClientError::NotFound(_) | ClientError::Denied(_))
            ) {
                is_stopped.set(true);
            }
            error.map(|error| with_context(&format!("{:?}", step.name), error))
        });
        let mut attempts = stream::iter(attempts).buffer_unordered(CONCURRENCY).enumerate();
        let mut first_error = None;
        while let Some((position, error)) = attempts.next().await {
            first_error = first_error.or(error);
            progress.set_position(position as u64 + 1, total as u64);
        }
        first_error
    }

    fn count(&self, outcome: Outcome) -> usize {
        self.steps.iter().filter(|step| step.outcome == outcome).count()
    }

    fn text(&self) -> String {
        let (mut rows, mut counts) = (Vec::new(), BTreeMap::<_, usize>::new());
        for step in &self.steps {
            *counts.entry(step.action).or_default() += 1;
            if !matches!(step.operation, Operation::Unchanged) || !step.note.is_empty() {
                rows.push([step.action.to_owned(), one_line(&step.name), one_line(&step.note)]);
            }
        }
        let counts: Vec<String> = counts
            .iter()
            .map(|(action, count)| format!("{count} {action}"))
            .collect();
        let mut blocks = Vec::new();
        blocks.extend((!rows.is_empty()).then(|| table(["ACTION", "SECRET", "NOTE"], &rows)));
        blocks.extend(self.consumers.as_ref().map(Consumers::text));
        blocks.push(format!(
            "Plan: {}.",
            if counts.is_empty() {
                "no change".to_owned()
            } else {
                counts.join(", ")
            }
        ));
        blocks.join("\n\n")
    }
}

impl Step<'_> {
    async fn execute(&self, scope: &Scope) -> Result<(), ClientError> {
        let (store, name) = (&scope.store, self.name_in_mount.as_str());
        match &self.operation {
            Operation::Put(value, secret) => {
                let options = PutOptions::new(true, Some(secret.map_or(0, Secret::cas)));
                store.put(name, value, options).await.map(drop)
            }
            Operation::Move(secret, to) => store.move_secret(name, to, Some(&secret.info.state)).await,
            Operation::SoftDelete(secret) => store
                .soft_delete_checked(name, &[], &secret.info.state)
                .await
                .map(drop),
            Operation::Destroy(secret) => store.delete_checked(name, &secret.info.state).await,
            Operation::Unchanged | Operation::Blocked => Ok(()),
        }
    }
}

fn secret_count(count: usize) -> String {
    format!("{count} {}", if count == 1 { "secret" } else { "secrets" })
}
