//! `conclave database connection`.

use super::{
    ConfirmedArgs, DeleteArgs, Kind, Mount, MountArgs, NameKind, NamedArgs, connect::Connect, roles::ROLE,
    static_roles::STATIC_ROLE,
};
use clap::{ArgGroup, Args, Subcommand};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{CliError, output::Format, units, write_mode::WriteMode};
use conclave_client::ClientError;
use conclave_vault_client::Reason;
use serde_json::json;

pub(super) const CONNECTION: Kind = Kind {
    noun: "connection",
    name: NameKind {
        noun: "connection name",
        directories: &["config"],
        has_key_id: false,
    },
    route: "config",
    list_key: "connections",
    labels: &[
        ("Plugin", "plugin_name"),
        ("URL", "connection_details/connection_url"),
        ("Host", "connection_details/host"),
        ("Port", "connection_details/port"),
        ("TLS", "connection_details/tls"),
        ("Administrator", "connection_details/username"),
        ("Allowed roles", "allowed_roles"),
        ("Password policy", "password_policy"),
        ("Rotation period", "rotation_period"),
        ("Rotation schedule", "rotation_schedule"),
        ("Rotation window", "rotation_window"),
        ("Last rotation", "last_vault_rotation"),
        ("Last error", "last_error"),
        ("Reconciliation", "disable_reconciliation"),
    ],
    removal_note: "Its roles stop working. Users that it has issued are still dropped when their leases end.",
};

#[derive(Subcommand, Debug)]
pub(super) enum Action {
    Create(Box<Connect>),
    /// List the connections
    ///
    /// A token needs `list` on config.
    List(MountArgs),
    /// Show a connection's settings, without its password
    ///
    /// A token needs `read` on config/NAME.
    Show(NamedArgs),
    /// Change a connection's allowed roles, password policy, rotation or reconciliation
    ///
    /// `conclave database connection create --update` changes its URL and password. A token needs `update` on config/NAME.
    #[command(alias = "set")]
    Update(Update),
    /// Give the connection's administrator a new password, which no one can read
    ///
    /// Use it only with an account that belongs to Conclave alone. A token needs `update` on rotate-root/NAME.
    Rotate(ConfirmedArgs),
    /// Delete a connection
    ///
    /// A token needs `delete` on config/NAME.
    #[command(alias = "remove")]
    Delete(DeleteArgs),
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("settings").required(true).multiple(true))]
pub(super) struct Update {
    #[command(flatten)]
    object: NamedArgs,
    /// A role that may use the connection. * matches any characters. Can be repeated, and replaces the list
    #[arg(long, value_name = "ROLE", group = "settings")]
    allowed_role: Vec<String>,
    /// The password policy for its users. An empty name selects the default
    #[arg(long, value_name = "NAME", group = "settings")]
    password_policy: Option<String>,
    /// Rotate the administrator's password this often. 0 turns that off
    #[arg(long = "rotate-every", value_name = "DURATION", group = "settings", value_parser = units::seconds(0..=u32::MAX.into()))]
    period_s: Option<u64>,
    /// Whether a job compares the database's accounts with the leases
    #[arg(long, value_name = "BOOL", group = "settings")]
    reconcile: Option<bool>,
}

impl Action {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        match self {
            Self::Create(command) => command.run(format).await,
            Self::List(mount) => CONNECTION.list(mount, format).await,
            Self::Show(object) => CONNECTION.show(object, format).await,
            Self::Update(command) => update(command, format).await,
            Self::Rotate(command) => rotate(command, format).await,
            Self::Delete(command) => CONNECTION.delete(command, format).await,
        }
    }
}

async fn update(command: &Update, format: Format) -> Result<(), CliError> {
    let write = async |mount: &Mount<'_>, name: &str| {
        let mut roles = Vec::new();
        for role in &command.allowed_role {
            roles.push(
                mount
                    .own_name(STATIC_ROLE.name, role)
                    .or_else(|_| mount.own_name(ROLE.name, role))?,
            );
        }
        let fields = json!({
            "allowed_roles": (!roles.is_empty()).then_some(&roles),
            "password_policy": command.password_policy,
            "rotation_period": command.period_s,
            "disable_reconciliation": command.reconcile.map(|is_on| !is_on),
        });
        match CONNECTION
            .write(mount, name, fields, WriteMode::CreateOrUpdate, format)
            .await
        {
            // The route requires a plugin only for a new connection. A read beforehand would need another capability.
            Err(error) if error.reason() == Reason::PluginRequired => {
                let (subject, command) = (
                    CONNECTION.subject(mount, name),
                    mount.command("connection create NAME URL"),
                );
                Err(
                    ClientError::NotFound(format!("the {subject} does not exist; `{command}` creates one"))
                        .into(),
                )
            }
            result => result,
        }
    };
    command.object.run(&CONNECTION, format, write).await
}

async fn rotate(command: &ConfirmedArgs, format: Format) -> Result<(), CliError> {
    let rotate = async |mount: &Mount<'_>, name: &str| {
        let request = VaultRequest::write(&mount.object_route("rotate-root", name)?, &json!({}));
        let subject = format!("the administrator of the {}", CONNECTION.subject(mount, name));
        command.confirmation.require(&format!(
            "Rotate the password of {subject}? Afterwards only Conclave can log in as that user."
        ))?;
        mount.session.send(request.long_running()).await?;
        format.print(&json!({"mount": mount.path, "name": name}), || {
            format!("The password of {subject} is rotated.")
        })
    };
    command.object.run(&CONNECTION, format, rotate).await
}
