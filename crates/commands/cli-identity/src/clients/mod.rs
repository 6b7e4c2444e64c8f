//! `conclave identity client`: the applications at which users sign in with Conclave.
//!
//! | module | purpose |
//! |---|---|
//! | `add` | registers a client, with its assignment and scopes |
//! | `settings` | what an application must be told |

mod add;
mod settings;

use crate::objects;
use clap::{Args, Subcommand};
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, table},
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use settings::SettingsArgs;

const KIND: &str = "client";

/// Register the applications, such as Grafana, at which users sign in with Conclave
#[derive(Args, Debug)]
pub(crate) struct Clients {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Add(add::Add),
    /// List the clients
    ///
    /// A token needs `list` on client.
    List {
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Print the settings to paste into an application
    ///
    /// A token needs `list` on client, or with --secret `read` on client/NAME.
    Show {
        /// The client's name
        name: String,
        /// Also print the client secret, which is audited as a secret read
        #[arg(long)]
        secret: bool,
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Replace a client's secret, and print its settings
    ///
    /// A token needs `update` on client/NAME/rotate-secret, and `read` on client/NAME.
    RotateSecret {
        /// The client's name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
    /// Delete a client, and the assignment that `add` created for it
    ///
    /// Sessions that the application has started do not end. A token needs `list` on client, and `delete` on client/NAME and
    /// assignment/client-NAME.
    Remove {
        /// The client's name
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        scope: NamespaceArgs,
    },
}

#[derive(Deserialize, Serialize)]
struct Client {
    client_id: String,
    /// A list leaves it out, and a public client has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    client_secret: Option<String>,
    client_type: String,
    key: String,
    redirect_uris: Vec<String>,
    assignments: Vec<String>,
}

/// The name of the assignment that says who may sign in at one client.
fn own_assignment(client_name: &str) -> String {
    format!("client-{client_name}")
}

impl Clients {
    pub(crate) async fn run(&self, format: Format) -> Result<(), CliError> {
        let (Action::Add(add::Add { scope, .. })
        | Action::List { scope }
        | Action::Show { scope, .. }
        | Action::RotateSecret { scope, .. }
        | Action::Remove { scope, .. }) = &self.action;
        VaultSession::run(scope, format, async |session| match &self.action {
            Action::Add(command) => command.run(session, format).await,
            Action::List { .. } => list(session, format).await,
            Action::Show {
                name,
                secret,
                settings,
                ..
            } => {
                let client = match secret {
                    true => objects::require(session, KIND, name).await?,
                    false => objects::list(session, KIND)
                        .await?
                        .remove(name)
                        .ok_or_else(|| objects::missing(KIND, name))?,
                };
                settings.print(&settings.endpoints(session).await?, &client, &[], format)
            }
            Action::RotateSecret {
                name,
                confirmation,
                settings,
                ..
            } => rotate_secret(session, name, confirmation, settings, format).await,
            Action::Remove {
                name, confirmation, ..
            } => remove(session, name, confirmation, format).await,
        })
        .await
    }
}

async fn list(session: &VaultSession, format: Format) -> Result<(), CliError> {
    let clients = objects::list::<Client>(session, KIND).await?;
    let row = |(name, client): (&String, &Client)| {
        [
            name.clone(),
            client.client_id.clone(),
            client.client_type.clone(),
            client.assignments.join(", "),
            client.redirect_uris.join(", "),
        ]
    };
    let rows: Vec<[String; 5]> = clients.iter().map(row).collect();
    format.print(&clients, || {
        table(["CLIENT", "ID", "TYPE", "ASSIGNMENTS", "REDIRECT URIS"], &rows)
    })
}

async fn rotate_secret(
    session: &VaultSession,
    name: &str,
    confirmation: &Confirmation,
    settings: &SettingsArgs,
    format: Format,
) -> Result<(), CliError> {
    let path = format!("{}/rotate-secret", objects::path(KIND, name)?);
    // Whatever keeps the new secret from being printed must fail before the old one is gone.
    let endpoints = settings.endpoints(session).await?;
    objects::require::<Client>(session, KIND, name).await?;
    confirmation.require(&format!(
        "Replace the secret of {name}? Sign-ins fail until the application has the new one."
    ))?;
    session.send(VaultRequest::write(&path, &json!({}))).await?;
    let steps = [format!("The client {name} has a new secret.")];
    settings.print(
        &endpoints,
        &objects::require(session, KIND, name).await?,
        &steps,
        format,
    )
}

async fn remove(
    session: &VaultSession,
    name: &str,
    confirmation: &Confirmation,
    format: Format,
) -> Result<(), CliError> {
    let mut clients = objects::list::<Client>(session, KIND).await?;
    let client = clients.remove(name).ok_or_else(|| objects::missing(KIND, name))?;
    confirmation.require(&format!(
        "Delete the client {name}? Nobody can sign in to it afterwards."
    ))?;
    session
        .send(VaultRequest::delete(&objects::path(KIND, name)?).idempotent())
        .await?;
    let mut steps = vec![format!("The client {name} is deleted.")];
    let assignment = own_assignment(name);
    let has_assignment = |client: &Client| client.assignments.contains(&assignment);
    if has_assignment(&client) && !clients.values().any(has_assignment) {
        session
            .send(VaultRequest::delete(&objects::path("assignment", &assignment)?).idempotent())
            .await?;
        steps.push(format!("The assignment {assignment} is deleted."));
    }
    format.print(&json!({ "steps": steps }), || steps.join("\n"))
}
