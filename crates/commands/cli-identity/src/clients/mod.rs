//! `conclave identity client`: the applications at which users sign in with Conclave.
//!
//! | module | purpose |
//! |---|---|
//! | `write` | creates or updates a client, with its assignment and scopes |
//! | `scopes` | the scopes that most applications request |
//! | `settings` | what an application must be told |

mod scopes;
mod settings;
mod write;

use crate::objects::{self, CLIENT, DeleteArgs, NamedArgs};
use clap::{Args, Subcommand};
use conclave_cli_admin::engine::Mount;
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest};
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
    #[command(alias = "add")]
    Create(write::Create),
    Update(write::Update),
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
        /// Also print the client secret, which is audited as a secret read
        #[arg(long)]
        secret: bool,
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        object: NamedArgs,
    },
    /// Replace a client's secret, and print its settings
    ///
    /// A token needs `update` on client/NAME/rotate-secret, and `read` on client/NAME.
    RotateSecret {
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        settings: SettingsArgs,
        #[command(flatten)]
        object: NamedArgs,
    },
    /// Delete a client, and the assignment that `create` created for it
    ///
    /// Sessions that the application has started do not end. A token needs `list` on client, and `delete` on client/NAME and
    /// assignment/client-NAME.
    #[command(alias = "remove")]
    Delete(DeleteArgs),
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
        match &self.action {
            Action::Create(command) => command.run(format).await,
            Action::Update(command) => command.run(format).await,
            Action::List { scope } => {
                objects::select(scope)
                    .run(format, async |mount| list(mount, format).await)
                    .await
            }
            Action::Show {
                secret,
                settings,
                object,
            } => {
                let work =
                    async |mount: &Mount<'_>, name: &str| show(mount, name, *secret, settings, format).await;
                object.run(CLIENT, format, work).await
            }
            Action::RotateSecret {
                confirmation,
                settings,
                object,
            } => {
                let work = async |mount: &Mount<'_>, name: &str| {
                    rotate_secret(mount, name, confirmation, settings, format).await
                };
                object.run(CLIENT, format, work).await
            }
            Action::Delete(command) => {
                let work = async |mount: &Mount<'_>, name: &str| delete(mount, name, command, format).await;
                command.object.run(CLIENT, format, work).await
            }
        }
    }
}

async fn show(
    mount: &Mount<'_>,
    name: &str,
    with_secret: bool,
    settings: &SettingsArgs,
    format: Format,
) -> Result<(), CliError> {
    let client: Client = match with_secret {
        true => objects::require(mount, KIND, name).await?,
        false => objects::list(mount, KIND)
            .await?
            .remove(name)
            .ok_or_else(|| mount.missing_object(KIND, name))?,
    };
    settings.print(&settings.endpoints(mount).await?, &client, &[], format)
}

async fn list(mount: &Mount<'_>, format: Format) -> Result<(), CliError> {
    let clients = objects::list::<Client>(mount, KIND).await?;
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
    mount: &Mount<'_>,
    name: &str,
    confirmation: &Confirmation,
    settings: &SettingsArgs,
    format: Format,
) -> Result<(), CliError> {
    let path = format!("{}/rotate-secret", objects::path(mount, KIND, name)?);
    // Whatever keeps the new secret from being printed must fail before the old one is gone.
    let endpoints = settings.endpoints(mount).await?;
    objects::require::<Client>(mount, KIND, name).await?;
    confirmation.require(&format!(
        "Replace the secret of {name}? Sign-ins fail until the application has the new one."
    ))?;
    mount.session.send(VaultRequest::write(&path, &json!({}))).await?;
    let steps = [format!("The client {name} has a new secret.")];
    settings.print(
        &endpoints,
        &objects::require(mount, KIND, name).await?,
        &steps,
        format,
    )
}

async fn delete(mount: &Mount<'_>, name: &str, command: &DeleteArgs, format: Format) -> Result<(), CliError> {
    let mut clients = objects::list::<Client>(mount, KIND).await?;
    let Some(client) = clients.remove(name) else {
        return command
            .if_exists
            .on_missing(mount.missing_object(KIND, name), format);
    };
    command.confirmation.require(&format!(
        "Delete the client {name}? Nobody can sign in to it afterwards, but the application's own sessions do not end."
    ))?;
    mount
        .session
        .send(VaultRequest::delete(&objects::path(mount, KIND, name)?).idempotent())
        .await?;
    let mut steps = vec![format!("The client {name} is deleted.")];
    let assignment = own_assignment(name);
    let has_assignment = |client: &Client| client.assignments.contains(&assignment);
    if has_assignment(&client) && !clients.values().any(has_assignment) {
        mount
            .session
            .send(VaultRequest::delete(&objects::path(mount, "assignment", &assignment)?).idempotent())
            .await?;
        steps.push(format!("The assignment {assignment} is deleted."));
    }
    format.print(&json!({ "steps": steps }), || steps.join("\n"))
}
