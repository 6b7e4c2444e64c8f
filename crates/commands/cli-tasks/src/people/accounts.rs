//! `conclave user create`, `password`, `delete` and `enable`.

use super::names::UserName;
use crate::{
    removal::{OnAbsent, require_namespace},
    report::{self, query, run_task},
};
use clap::Args;
use conclave_cli_connection::{
    login::{read_credential, without_line_ending},
    vault::{NamespaceArgs, VaultSession},
};
use conclave_cli_io::{CliError, if_exists::IfExists, input::Confirmation, output::Format};
use conclave_client::ClientError;
use conclave_proto::tasks::{
    SecretText, StepOutcome, TaskReport,
    people::{
        AddUserRequest, EnableRequest, PasswordRequest, PersonResult, RemoveUserRequest, is_record_name,
    },
};
use std::{
    io::{self, IsTerminal},
    path::PathBuf,
};

/// Create a user who logs in with a password
///
/// Enables the userpass auth method if needed. An existing user is never changed. The password comes from a hidden
/// prompt, standard input or --file. A login lasts 8 hours.
#[derive(Args, Debug)]
pub(super) struct Create {
    /// A policy of the user's own. Can be repeated. Teams give access without it
    #[arg(long = "policy", value_name = "NAME")]
    policies: Vec<String>,
    #[command(flatten)]
    password: PasswordArgs,
    /// Show what would be created
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) user: UserArgs,
}

/// Set a user's password
///
/// The password comes from a hidden prompt, standard input or --file. A user from `conclave user create` can change their
/// own with the current one.
#[derive(Args, Debug)]
pub(super) struct Password {
    #[command(flatten)]
    password: PasswordArgs,
    /// Also revoke the tokens of the user's logins
    #[arg(long)]
    revoke_tokens: bool,
    /// To change your own password: read the current one from this file, instead of a prompt
    #[arg(long, value_name = "FILE", conflicts_with = "revoke_tokens")]
    current_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) user: UserArgs,
}

/// Delete a user who logs in with a password, and revoke their tokens
///
/// For someone who leaves, use `conclave user offboard` first: it also finds what they created and read.
#[derive(Args, Debug)]
pub(super) struct Delete {
    #[command(flatten)]
    pub(super) removal: Remove,
    #[command(flatten)]
    pub(super) if_exists: IfExists,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(super) struct Remove {
    /// Show what would be deleted
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    pub(super) user: UserArgs,
}

/// Let an offboarded person log in again
///
/// They keep their groups and policies. Revoked credentials stay revoked.
#[derive(Args, Debug)]
pub(super) struct Enable {
    /// An ID, name, email address or login
    person: String,
    /// Show what would be changed
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) scope: NamespaceArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(super) struct UserArgs {
    /// The user's name
    name: String,
    /// The path of the userpass auth method. Default: the only one, or userpass
    #[arg(long = "auth-mount", alias = "auth-path", value_name = "PATH")]
    auth_path: Option<String>,
    #[command(flatten)]
    pub(super) scope: NamespaceArgs,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
struct PasswordArgs {
    /// Read the password from this file ("-" is standard input). It loses one trailing newline
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Generate a random password, and print it
    #[arg(long, conflicts_with = "file")]
    generate: bool,
}

impl UserArgs {
    async fn resolve(&self, session: &VaultSession) -> Result<Option<UserName>, CliError> {
        UserName::resolve(session, &self.name, self.auth_path.as_deref()).await
    }

    fn invalid_name(&self) -> CliError {
        CliError::Invalid(format!(
            "{:?} is not a user's name, and no user is known by it",
            self.name
        ))
    }
}

impl PasswordArgs {
    /// `None` if the node is to generate it.
    fn read(&self) -> Result<Option<SecretText>, CliError> {
        if self.generate {
            return Ok(None);
        }
        let password = read_credential(self.file.as_deref(), "Password")?;
        if self.file.is_none()
            && io::stdin().is_terminal()
            && read_credential(None, "Password again")? != password
        {
            return Err(CliError::Invalid(
                "the two passwords differ; nothing was done".into(),
            ));
        }
        Ok(Some(SecretText::new(without_line_ending(&password))))
    }
}

impl Create {
    pub(super) async fn run(
        &self,
        session: &VaultSession,
        may_exist: bool,
        format: Format,
    ) -> Result<(), CliError> {
        let request = AddUserRequest {
            name: self.user.name.clone(),
            auth_path: self.user.auth_path.clone(),
            password: if self.dry_run { None } else { self.password.read()? },
            policies: self.policies.clone(),
            dry_run: self.dry_run,
        };
        let result: PersonResult = run_task(session, "users/add", &request).await?;
        if !may_exist
            && result
                .report
                .steps
                .iter()
                .all(|step| step.outcome == StepOutcome::Unchanged)
        {
            return Err(CliError::Invalid(format!(
                "the user {} exists, and was not changed; `conclave user password` sets a password",
                request.name
            )));
        }
        print_result(&result, format)
    }
}

impl Password {
    fn read_current(&self) -> Result<SecretText, CliError> {
        let password = read_credential(self.current_file.as_deref(), "Current password")?;
        Ok(SecretText::new(without_line_ending(&password)))
    }

    pub(super) async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let user = self
            .user
            .resolve(session)
            .await?
            .ok_or_else(|| self.user.invalid_name())?;
        let mut request = PasswordRequest {
            current_password: self
                .current_file
                .is_some()
                .then(|| self.read_current())
                .transpose()?,
            name: user.name.clone(),
            auth_path: user.auth_path.clone(),
            password: self.password.read()?,
            revoke_tokens: self.revoke_tokens,
        };
        let mut result = run_task(session, "users/password", &request).await;
        // A user who may not set passwords usually cannot see the auth method either.
        if matches!(
            result,
            Err(CliError::Client(
                ClientError::Denied(_) | ClientError::NotFound(_)
            ))
        ) && self.current_file.is_none()
            && !self.revoke_tokens
            && user.is_caller(session).await
        {
            if !io::stdin().is_terminal() {
                let message =
                    "to change your own password, give the current one with --current-file".to_owned();
                return Err(match result {
                    Err(CliError::Client(ClientError::NotFound(_))) => ClientError::NotFound(message),
                    _ => ClientError::Denied(message),
                }
                .into());
            }
            request.current_password = Some(self.read_current()?);
            result = run_task(session, "users/password", &request).await;
        }
        if let Err(CliError::Client(ClientError::NotFound(message))) = &result
            && let Some(advice) = user.other_login(session, "password").await?
        {
            return Err(ClientError::NotFound(format!("{message}. {advice}")).into());
        }
        print_result(&result?, format)
    }
}

impl Remove {
    pub(super) async fn run(
        &self,
        session: &VaultSession,
        on_absent: OnAbsent,
        format: Format,
    ) -> Result<(), CliError> {
        let user = match on_absent {
            // A deletion can take the person's other names with it, so the released spelling could not repeat it by those.
            OnAbsent::SucceedIfRepeated if !is_record_name(&self.user.name) => {
                let command = report::command_line(session, &["user", "delete", &self.user.name]);
                return Err(CliError::Invalid(format!(
                    "that is not a user's name; `{command}` also takes a person's"
                )));
            }
            _ => self.user.resolve(session).await?,
        };
        let mut result = match &user {
            Some(user) => self.remove(session, user).await?,
            None => PersonResult {
                report: TaskReport::default(),
                person: None,
                password: None,
            },
        };
        if result.report.steps.is_empty() {
            require_namespace(session).await?;
            if let Some(user) = &user {
                user.require_absent(session, on_absent).await?;
            }
            if on_absent == OnAbsent::Fail {
                return Err(
                    ClientError::NotFound(format!("the user {} does not exist", self.user.name)).into(),
                );
            }
        }
        // A plan without steps is also the result.
        result.report.dry_run = self.dry_run;
        print_result(&result, format)
    }

    async fn remove(&self, session: &VaultSession, user: &UserName) -> Result<PersonResult, CliError> {
        const ROUTE: &str = "users/remove";
        let mut request = RemoveUserRequest {
            name: user.name.clone(),
            auth_path: user.auth_path.clone(),
            dry_run: true,
        };
        let mut result: PersonResult = query(session, ROUTE, &request).await?;
        if let Some(step) = result.report.steps.first().filter(|_| !self.dry_run) {
            self.confirmation
                .require(&format!("Delete {}, and revoke its tokens?", step.path))?;
            request.dry_run = false;
            result = run_task(session, ROUTE, &request).await?;
        }
        Ok(result)
    }
}

impl Enable {
    pub(super) async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        const ROUTE: &str = "people/enable";
        let mut request = EnableRequest {
            person: self.person.clone(),
            dry_run: true,
        };
        let mut result: PersonResult = query(session, ROUTE, &request).await?;
        if let Some(person) = result.person.as_ref().filter(|_| !self.dry_run) {
            (request.person, request.dry_run) = (person.id.clone(), false);
            result = run_task(session, ROUTE, &request).await?;
        }
        print_result(&result, format)
    }
}

/// Prints the steps. A generated password is alone on standard output, so that a script can capture it.
fn print_result(result: &PersonResult, format: Format) -> Result<(), CliError> {
    let task_report = &result.report;
    let Some(password) = result.password.as_ref().filter(|_| format == Format::Text) else {
        let note = task_report
            .steps
            .is_empty()
            .then(|| "There is nothing to do.".to_owned());
        return report::print_result(result, task_report, format, Vec::from_iter(note));
    };
    task_report
        .warnings
        .iter()
        .for_each(|warning| format.warn(warning));
    let steps = report::finished_steps(&task_report.steps);
    format.print_stderr(&format!("{steps}\nThe password, which is not shown again:"));
    format.write_line(password.as_str()).map(drop)
}
