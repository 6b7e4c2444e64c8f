//! `conclave database password-policy`.

use crate::view;
use clap::{Args, Subcommand};
use conclave_cli_admin::text::{in_namespace, read_text};
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession, path_segment};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, one_line},
};
use conclave_proto::tasks::SecretText;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::path::PathBuf;

const ROUTE: &str = "sys/policies/password";

#[derive(Subcommand, Debug)]
pub(super) enum Action {
    /// List the password policies of the namespace
    ///
    /// A token needs `list` on sys/policies/password.
    List(NamespaceArgs),
    /// Print a password policy
    ///
    /// A token needs `read` on sys/policies/password/NAME.
    Show(PolicyArgs),
    /// Create or replace a password policy, in Vault's syntax
    ///
    /// A token needs `update` on sys/policies/password/NAME.
    Write {
        #[command(flatten)]
        policy: PolicyArgs,
        /// The policy's file ("-" is standard input)
        file: PathBuf,
    },
    /// Print a password that follows a policy
    ///
    /// A token needs `read` on sys/policies/password/NAME/generate.
    Generate(PolicyArgs),
    /// Remove a password policy
    ///
    /// A token needs `delete` on sys/policies/password/NAME.
    #[command(alias = "delete")]
    Remove {
        #[command(flatten)]
        policy: PolicyArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(super) struct PolicyArgs {
    /// The policy's name
    name: String,
    #[command(flatten)]
    scope: NamespaceArgs,
}

#[derive(Deserialize, Serialize)]
struct Generated {
    password: SecretText,
}

impl Action {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        let scope = match self {
            Self::List(scope) => scope,
            Self::Show(policy) | Self::Generate(policy) => &policy.scope,
            Self::Write { policy, .. } | Self::Remove { policy, .. } => &policy.scope,
        };
        VaultSession::run(scope, format, async |session| self.run_in(session, format).await).await
    }

    async fn run_in(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(_) => view::print_names("password_policies", &session.list(ROUTE).await?, format),
            Self::Show(policy) => {
                let data: Value = session.send(VaultRequest::read(&policy.path()?)).await?.data()?;
                format.print(&data, || view::text(&data["policy"]).trim_end().to_owned())
            }
            Self::Write { policy, file } => {
                let body = json!({"policy": read_text(file)?.as_str()});
                session
                    .send(VaultRequest::write(&policy.path()?, &body).idempotent())
                    .await?;
                format.print(&json!({"name": policy.name}), || {
                    format!("The {} is saved.", policy.subject(session))
                })
            }
            Self::Generate(policy) => {
                let request = VaultRequest::read(&format!("{}/generate", policy.path()?));
                let generated: Generated = session.send(request).await?.data()?;
                format.print(&generated, || generated.password.as_str().to_owned())
            }
            Self::Remove { policy, confirmation } => {
                let (request, subject) = (VaultRequest::delete(&policy.path()?), policy.subject(session));
                confirmation.require(&format!(
                    "Remove the {subject}? Connections and roles that use it can then create no passwords."
                ))?;
                session.send(request.idempotent()).await?;
                format.print(&json!({"name": policy.name}), || {
                    format!("The {subject} is removed, if it existed.")
                })
            }
        }
    }
}

impl PolicyArgs {
    fn path(&self) -> Result<String, CliError> {
        Ok(format!("{ROUTE}/{}", path_segment("name", &self.name)?))
    }

    fn subject(&self, session: &VaultSession) -> String {
        format!(
            "password policy {}{}",
            one_line(&self.name),
            in_namespace(session)
        )
    }
}
