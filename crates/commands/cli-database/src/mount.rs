//! A mount during a command, and the commands that its connections and roles share.

use crate::view;
use clap::Args;
use conclave_cli_admin::text::{in_namespace, namespace_option};
use conclave_cli_connection::{
    location::shell_word,
    vault::{Lookup, NamespaceArgs, VaultRequest, VaultSession, path_segment},
};
use conclave_cli_io::{
    CliError,
    input::Confirmation,
    output::{Format, one_line},
};
use conclave_client::ClientError;
use serde_json::{Value, json};
use std::{fmt, marker::PhantomData};

/// A secrets engine with a command of its own.
pub(crate) trait Engine: fmt::Debug {
    /// Its mount type, which is also its command and its default path.
    const NAME: &'static str;
    /// The arguments of the command that creates a mount.
    const SETUP: &'static str;
    /// How many leftovers one request drops. The API accepts 100.
    const DROPS_MAX: usize = 100;
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct MountArgs<E: Engine> {
    /// The path of the mount
    #[arg(long, value_name = "PATH", default_value = E::NAME)]
    pub mount: String,
    #[command(flatten)]
    pub scope: NamespaceArgs,
    #[arg(skip)]
    engine: PhantomData<E>,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct NamedArgs<E: Engine> {
    /// Its name
    pub name: String,
    #[command(flatten)]
    pub mount: MountArgs<E>,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub(crate) struct ConfirmedArgs<E: Engine> {
    #[command(flatten)]
    pub object: NamedArgs<E>,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

pub(crate) struct Mount<'a> {
    pub session: &'a VaultSession,
    /// Without slashes around it.
    pub path: &'a str,
    pub drops_max: usize,
    engine: &'static str,
}

/// A kind of object in a mount.
pub(crate) struct Kind {
    pub noun: &'static str,
    /// The route that lists them.
    pub route: &'static str,
    /// The key of the list in `--json`.
    pub list_key: &'static str,
    /// What `show` prints: labels and fields.
    pub labels: &'static [(&'static str, &'static str)],
    /// What a removal means, as a sentence.
    pub removal_note: &'static str,
}

impl<E: Engine> MountArgs<E> {
    /// The mount, which need not exist.
    pub(crate) fn open<'a>(&'a self, session: &'a VaultSession) -> Mount<'a> {
        Mount {
            session,
            path: self.mount.trim_matches('/'),
            drops_max: E::DROPS_MAX,
            engine: E::NAME,
        }
    }

    /// Runs `work` with a session, unless another kind of mount is at the path.
    pub(crate) async fn run<T>(
        &self,
        format: Format,
        work: impl AsyncFnOnce(&Mount<'_>) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        VaultSession::run(&self.scope, format, async |session| {
            let mount = self.open(session);
            mount.check_type().await?;
            work(&mount).await.map_err(|error| match error {
                CliError::Client(ClientError::NotFound(reason))
                    if reason.contains("no handler for route") =>
                {
                    let (engine, command) = (E::NAME, mount.command(E::SETUP));
                    ClientError::NotFound(format!(
                        "there is no {engine} mount at {mount}; `{command}` creates one"
                    ))
                    .into()
                }
                error => error,
            })
        })
        .await
    }
}

impl Mount<'_> {
    /// The path of a route that ends in the name of an object.
    pub(crate) fn route(&self, route: &str, name: &str) -> Result<String, CliError> {
        Ok(format!("{}/{route}/{}", self.path, path_segment("name", name)?))
    }

    /// A suggested command for this mount.
    pub(crate) fn command(&self, arguments: &str) -> String {
        let mount = (self.path != self.engine).then(|| format!(" --mount {}", shell_word(self.path)));
        let (mount, namespace) = (mount.unwrap_or_default(), namespace_option(self.session));
        format!("conclave {} {arguments}{mount}{namespace}", self.engine)
    }

    /// A KV mount would store a role or a rotation as a secret, and report success. This request needs no capability.
    async fn check_type(&self) -> Result<(), CliError> {
        let request = VaultRequest::read(&format!("sys/internal/ui/mounts/{}", self.path));
        match self.session.find::<Value>(request).await {
            Ok(Some(entry)) if entry["type"] != self.engine => Err(CliError::Invalid(format!(
                "{self} is a mount of the type {}, not {}",
                view::text(&entry["type"]),
                self.engine
            ))),
            // The command's own request gets the better message.
            Ok(_) | Err(CliError::Client(ClientError::Denied(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl fmt::Display for Mount<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.path, in_namespace(self.session))
    }
}

impl Kind {
    pub(crate) async fn list<E: Engine>(&self, mount: &MountArgs<E>, format: Format) -> Result<(), CliError> {
        let list = async |mount: &Mount<'_>| {
            mount
                .session
                .list(&format!("{}/{}", mount.path, self.route))
                .await
        };
        view::print_names(self.list_key, &mount.run(format, list).await?, format)
    }

    pub(crate) async fn show<E: Engine>(
        &self,
        object: &NamedArgs<E>,
        format: Format,
    ) -> Result<(), CliError> {
        let read = async |mount: &Mount<'_>| {
            let data: Option<Value> = mount
                .session
                .read(&mount.route(self.route, &object.name)?)
                .await?;
            data.ok_or_else(|| self.missing(mount, &object.name))
        };
        let data = object.mount.run(format, read).await?;
        format.print(&data, || view::fields(&data, self.labels))
    }

    /// Creates an object, or changes the fields that are not `null`.
    pub(crate) async fn set<E: Engine>(
        &self,
        object: &NamedArgs<E>,
        fields: Value,
        format: Format,
    ) -> Result<(), CliError> {
        let write = async |mount: &Mount<'_>| self.write(mount, &object.name, fields, format).await;
        object.mount.run(format, write).await
    }

    /// Does the work of [`Self::set`] in an open mount.
    pub(crate) async fn write(
        &self,
        mount: &Mount<'_>,
        name: &str,
        mut fields: Value,
        format: Format,
    ) -> Result<(), CliError> {
        if let Some(fields) = fields.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        let request = VaultRequest::write(&mount.route(self.route, name)?, &fields);
        mount.session.send(request.long_running()).await?;
        format.print(&json!({"mount": mount.path, "name": name}), || {
            format!("The {} {} of {mount} is saved.", self.noun, one_line(name))
        })
    }

    pub(crate) async fn remove<E: Engine>(
        &self,
        command: &ConfirmedArgs<E>,
        format: Format,
    ) -> Result<(), CliError> {
        let (noun, name) = (self.noun, &command.object.name);
        let remove = async |mount: &Mount<'_>| {
            let path = mount.route(self.route, name)?;
            // The route succeeds for what does not exist.
            let qualifier = match mount.session.look_up::<Value>(VaultRequest::read(&path)).await? {
                Lookup::Found(_) => "",
                Lookup::Denied => ", if it existed",
                Lookup::Missing => return Err(self.missing(mount, name)),
            };
            let subject = format!("{noun} {} of {mount}", one_line(name));
            let question = format!("Remove the {subject}? {}", self.removal_note);
            command.confirmation.require(&question)?;
            mount
                .session
                .send(VaultRequest::delete(&path).idempotent())
                .await?;
            format.print(&json!({"mount": mount.path, "name": name}), || {
                format!("The {subject} is removed{qualifier}.")
            })
        };
        command.object.mount.run(format, remove).await
    }

    fn missing(&self, mount: &Mount<'_>, name: &str) -> CliError {
        ClientError::NotFound(format!("{mount} has no {} {name:?}", self.noun)).into()
    }
}
