//! `conclave database connection`.

use super::{ConfirmedArgs, Kind, Mount, MountArgs, NamedArgs};
use clap::{ArgGroup, Args, Subcommand};
use conclave_cli_connection::vault::VaultRequest;
use conclave_cli_io::{
    CliError,
    output::{Format, one_line},
    units,
};
use conclave_client::ClientError;
use serde_json::json;

const CONNECTION: Kind = Kind {
    noun: "connection",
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
    ],
    removal_note: "Its roles stop working. Users that it has issued are still dropped when their leases end.",
};

#[derive(Subcommand, Debug)]
pub(super) enum Action {
    /// List the connections
    ///
    /// A token needs `list` on config.
    List(MountArgs),
    /// Show a connection's settings, without its password
    ///
    /// A token needs `read` on config/NAME.
    Show(NamedArgs),
    /// Change a connection's allowed roles, password policy or rotation
    ///
    /// `conclave database connect --update` changes its URL and password. A token needs `update` on config/NAME.
    Set(Set),
    /// Give the connection's administrator a new password, which no one can read
    ///
    /// Use it only with an account that belongs to Conclave alone. A token needs `update` on rotate-root/NAME.
    Rotate(ConfirmedArgs),
    /// Remove a connection
    ///
    /// A token needs `delete` on config/NAME.
    #[command(alias = "delete")]
    Remove(ConfirmedArgs),
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("settings").required(true).multiple(true))]
pub(super) struct Set {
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
}

impl Action {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(mount) => CONNECTION.list(mount, format).await,
            Self::Show(object) => CONNECTION.show(object, format).await,
            Self::Set(command) => set(command, format).await,
            Self::Rotate(command) => rotate(command, format).await,
            Self::Remove(command) => CONNECTION.remove(command, format).await,
        }
    }
}

async fn set(command: &Set, format: Format) -> Result<(), CliError> {
    let name = &command.object.name;
    let fields = json!({
        "allowed_roles": (!command.allowed_role.is_empty()).then_some(&command.allowed_role),
        "password_policy": command.password_policy,
        "rotation_period": command.period_s,
    });
    let write = async |mount: &Mount<'_>| match CONNECTION.write(mount, name, fields, format).await {
        // The route requires this field only for a new connection. A read beforehand would need another capability.
        Err(CliError::Client(ClientError::Invalid(reason))) if reason.contains("plugin_name") => {
            let command = mount.command("connect NAME URL");
            let message =
                format!("the connection {name:?} does not exist in {mount}; `{command}` creates one");
            Err(ClientError::NotFound(message).into())
        }
        result => result,
    };
    command.object.mount.run(format, write).await
}

async fn rotate(command: &ConfirmedArgs, format: Format) -> Result<(), CliError> {
    let name = &command.object.name;
    let rotate = async |mount: &Mount<'_>| {
        let request = VaultRequest::write(&mount.route("rotate-root", name)?, &json!({}));
        let subject = format!(
            "the administrator of the connection {} of {mount}",
            one_line(name)
        );
        command.confirmation.require(&format!(
            "Rotate the password of {subject}? Afterwards only Conclave can log in as that user."
        ))?;
        mount.session.send(request.long_running()).await?;
        format.print(&json!({"mount": mount.path, "name": name}), || {
            format!("The password of {subject} is rotated.")
        })
    };
    command.object.mount.run(format, rotate).await
}
