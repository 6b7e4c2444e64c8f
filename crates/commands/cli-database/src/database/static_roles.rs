//! `conclave database static-role`.

use super::{
    DeleteArgs, Kind, Mount, MountArgs, NameKind, NamedArgs, connections::CONNECTION, roles::read_statements,
};
use crate::view::{self, text};
use clap::{ArgGroup, Args, Subcommand};
use conclave_cli_admin::engine::split_at_mount;
use conclave_cli_connection::vault::{Lookup, VaultRequest};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, one_line},
    units,
    write_mode::{Create, WriteMode},
};
use conclave_proto::printed_name;
use serde_json::{Value, json};
use std::path::PathBuf;

pub(super) const STATIC_ROLE: Kind = Kind {
    noun: "static role",
    name: NameKind {
        noun: "static role name",
        directories: &["static-roles", "static-creds"],
        has_key_id: false,
    },
    route: "static-roles",
    list_key: "static_roles",
    labels: &[
        ("Connection", "db_name"),
        ("User", "username"),
        ("Alternate user", "alternate_username"),
        ("Period", "rotation_period"),
        ("Schedule", "rotation_schedule"),
        ("Window", "rotation_window"),
        ("Published to", "publish_to"),
        ("Password policy", "credential_config/password_policy"),
        ("Statements", "rotation_statements"),
        ("State", "rotation_state"),
        ("Not verified", "unverified_reason"),
        ("Last error", "last_error"),
        ("Last rotation", "last_vault_rotation"),
        ("Next rotation", "next_vault_rotation"),
    ],
    removal_note: "The user remains, with a password that can then no longer be read from this role.",
};

#[derive(Subcommand, Debug)]
pub(super) enum Action {
    /// List the static roles
    ///
    /// A token needs `list` on static-roles.
    List(MountArgs),
    /// Show a static role's settings, and the state of its rotation
    ///
    /// `conclave database credentials NAME --static` shows its password. A token needs `read` on static-roles/NAME.
    Show(NamedArgs),
    /// Create a static role
    ///
    /// It replaces the user's password immediately. The connection must allow the role: see
    /// `conclave database connection update`. A token needs `read` and `create` on static-roles/NAME; with --replace, `create`
    /// or `update`.
    Create(Box<Create<Settings>>),
    /// Change the settings of a static role that you name
    ///
    /// A token needs `read` and `update` on static-roles/NAME.
    Update(Box<Settings>),
    /// Create or update a static role
    #[command(hide = true)]
    Set(Box<Settings>),
    /// Rotate a static role's password now
    ///
    /// A token needs `update` on rotate-role/NAME.
    Rotate(NamedArgs),
    /// Start the rotations that an import has put on hold, in the whole mount
    ///
    /// Stop the source's rotations first. A token needs `update` and `sudo` on start-rotation.
    StartRotation(StartRotation),
    /// Delete a static role
    ///
    /// A token needs `delete` on static-roles/NAME.
    #[command(alias = "remove")]
    Delete(DeleteArgs),
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("settings").required(true).multiple(true))]
pub(super) struct Settings {
    #[command(flatten)]
    object: NamedArgs,
    /// The connection that sets the password. A new role needs it
    #[arg(long = "connection", value_name = "NAME", group = "settings")]
    connection_name: Option<String>,
    /// The existing user. A new role needs it
    #[arg(long, value_name = "USER", group = "settings")]
    username: Option<String>,
    /// A second user with the same privileges. Rotations alternate between the two, so the previous password stays valid.
    /// An empty name removes it
    #[arg(long, value_name = "USER", group = "settings")]
    alternate_username: Option<String>,
    /// Rotate this often. A new role needs this or --schedule
    #[arg(long = "period", value_name = "DURATION", group = "settings", conflicts_with = "schedule", value_parser = units::seconds(1..=u32::MAX.into()))]
    period_s: Option<u64>,
    /// Rotate at these times: five cron fields, in UTC
    #[arg(long, value_name = "CRON", group = "settings")]
    schedule: Option<String>,
    /// How long after a scheduled time a rotation may still happen
    #[arg(long = "window", value_name = "DURATION", group = "settings", conflicts_with = "period_s", value_parser = units::seconds(0..=u32::MAX.into()))]
    window_s: Option<u64>,
    /// Also write the user and password to this KV secret, such as secret/app/db. An empty path stops that
    #[arg(long, value_name = "MOUNT/NAME", group = "settings")]
    publish_to: Option<String>,
    /// The password policy. Default: that of the connection
    #[arg(long, value_name = "NAME", group = "settings")]
    password_policy: Option<String>,
    /// Read the statements that set the password from this file ("-" is standard input)
    #[arg(long, value_name = "FILE", group = "settings")]
    rotation_file: Option<PathBuf>,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(super) struct StartRotation {
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    mount: MountArgs,
}

impl Action {
    pub(super) async fn run(&self, format: Format) -> Result<(), CliError> {
        match self {
            Self::List(mount) => STATIC_ROLE.list(mount, format).await,
            Self::Show(object) => show(object, format).await,
            Self::Create(command) => command.options.write(command.mode(), format).await,
            Self::Update(settings) => settings.write(WriteMode::Update, format).await,
            Self::Set(settings) => settings.write(WriteMode::CreateOrUpdate, format).await,
            Self::Rotate(object) => rotate(object, format).await,
            Self::StartRotation(command) => command.run(format).await,
            Self::Delete(command) => STATIC_ROLE.delete(command, format).await,
        }
    }
}

impl Settings {
    async fn write(&self, mode: WriteMode, format: Format) -> Result<(), CliError> {
        let mut fields = json!({
            "username": self.username,
            "alternate_username": self.alternate_username,
            "rotation_period": self.period_s,
            "rotation_schedule": self.schedule,
            "rotation_window": self.window_s,
            "credential_config": self.password_policy.as_ref().map(|name| json!({"password_policy": name})),
            "rotation_statements": read_statements(self.rotation_file.as_deref())?,
        });
        let write = async |mount: &Mount<'_>, name: &str| {
            if let Some(connection) = &self.connection_name {
                fields["db_name"] = mount.own_name(CONNECTION.name, connection)?.into();
            }
            if let Some(secret) = &self.publish_to {
                fields["publish_to"] = secret_path(mount, secret).await?.into();
            }
            STATIC_ROLE.write(mount, name, fields, mode, format).await
        };
        self.object.run(&STATIC_ROLE, format, write).await
    }
}

impl StartRotation {
    async fn run(&self, format: Format) -> Result<(), CliError> {
        let start = async |mount: &Mount<'_>| {
            self.confirmation.require(&format!(
                "Start all rotations of {mount}? No other system may rotate these passwords afterwards."
            ))?;
            let request = VaultRequest::write(&format!("{}/start-rotation", mount.path), &json!({}));
            mount.session.send(request.long_running()).await?.data::<Value>()
        };
        let started = self.mount.selection().run(format, start).await?;
        format.print(&started, || {
            let mut lines = Vec::new();
            for (key, noun) in [("static_roles", "static role"), ("connections", "connection")] {
                let names = started[key].as_array().into_iter().flatten();
                lines.extend(names.map(|name| format!("Started the {noun} {}.", one_line(&text(name)))));
            }
            match lines.is_empty() {
                true => "No rotation was on hold.".to_owned(),
                false => lines.join("\n"),
            }
        })
    }
}

async fn show(object: &NamedArgs, format: Format) -> Result<(), CliError> {
    let data = STATIC_ROLE.read(object, format).await?;
    format.print(&data, || {
        let mut data = data.clone();
        // The API's state describes only the rotation.
        if data["rotation_state"] == "ok" && data["unverified_reason"].is_string() {
            data["rotation_state"] = "unverified".into();
        }
        view::fields(&data, STATIC_ROLE.labels)
    })
}

async fn rotate(object: &NamedArgs, format: Format) -> Result<(), CliError> {
    let rotate = async |mount: &Mount<'_>, name: &str| {
        let request = VaultRequest::write(&mount.object_route("rotate-role", name)?, &json!({}));
        mount.session.send(request.long_running()).await?;
        format.print(&json!({"mount": mount.path, "name": name}), || {
            format!(
                "The password of the {} is rotated.",
                STATIC_ROLE.subject(mount, name)
            )
        })?;
        // The token need not be allowed to read the role.
        let role = VaultRequest::read(&mount.object_route(STATIC_ROLE.route, name)?);
        let advice = match mount.session.look_up::<Value>(role).await {
            Ok(Lookup::Found(role)) if text(&role["alternate_username"]).is_empty() => {
                "Open sessions stay open. After a leak, close them on the primary and on every replica."
            }
            _ => {
                "With two users, the previous password stays valid until the next rotation. After a leak, rotate twice, and \
                 close the sessions of both on the primary and on every replica."
            }
        };
        view::advise(format, advice);
        Ok::<_, CliError>(())
    };
    object.run(&STATIC_ROLE, format, rotate).await
}

/// Converts a secret's printed name to its path in the namespace of the role's mount.
async fn secret_path(mount: &Mount<'_>, secret: &str) -> Result<String, CliError> {
    let Some((mut path, name)) = printed_name::split(secret) else {
        return Ok(secret.to_owned());
    };
    let child = split_at_mount(mount.session, mount.path)
        .await?
        .map(|parts| parts.namespace);
    for namespace in mount
        .session
        .namespace()
        .into_iter()
        .chain(child.filter(|child| !child.is_empty()))
    {
        path = path
            .strip_prefix(&format!("{namespace}/"))
            .ok_or_else(|| CliError::Usage(format!("{secret:?} is not in the role's namespace")))?;
    }
    Ok(format!("{path}/{name}"))
}
