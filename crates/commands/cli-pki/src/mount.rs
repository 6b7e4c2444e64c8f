//! The options that select a PKI or SSH mount.

use clap::Args;
use conclave_cli_admin::text::{in_namespace, namespace_option};
use conclave_cli_connection::{
    location::shell_word,
    vault::{NamespaceArgs, VaultRequest, VaultSession},
};
use conclave_cli_io::{CliError, output::Format};
use conclave_client::ClientError;
use serde_json::Value;
use std::fmt;

/// A secrets engine that issues certificates.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    Pki,
    Ssh,
}

// No doc comment: clap would make it the description of a command.
#[derive(Args, Debug)]
pub struct MountArgs {
    /// The path of the mount. Default: pki for `conclave pki`, and ssh for `conclave ssh`
    #[arg(long, value_name = "PATH")]
    pub mount: Option<String>,
    #[command(flatten)]
    pub scope: NamespaceArgs,
}

/// A mount during a command. It need not exist.
pub struct Mount<'a> {
    pub session: &'a VaultSession,
    /// Without slashes around it.
    pub path: &'a str,
    pub(crate) engine: Engine,
}

impl Engine {
    /// Its mount type, which is also its command and its default path.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Pki => "pki",
            Self::Ssh => "ssh",
        }
    }

    /// The name of its revocation list in routes and fields.
    pub(crate) fn list(self) -> &'static str {
        match self {
            Self::Pki => "crl",
            Self::Ssh => "krl",
        }
    }
}

impl MountArgs {
    /// Runs `work` with a session, unless another kind of mount is at the path.
    pub async fn run<T>(
        &self,
        engine: Engine,
        format: Format,
        work: impl AsyncFnOnce(&Mount<'_>) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        VaultSession::run(&self.scope, format, async |session| {
            let mount = self.mount(engine, session);
            mount.check_type().await?;
            work(&mount).await.map_err(|error| match error {
                CliError::Client(ClientError::NotFound(reason))
                    if reason.contains("no handler for route") =>
                {
                    mount.missing()
                }
                error => error,
            })
        })
        .await
    }

    /// Like [`Self::run`], for the routes that need no token. Without one, any other path is denied.
    pub async fn run_without_token<T>(
        &self,
        engine: Engine,
        format: Format,
        work: impl AsyncFnOnce(&Mount<'_>) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let session = VaultSession::without_token(&self.scope, format)?;
        let mount = self.mount(engine, &session);
        work(&mount).await.map_err(|error| match error {
            CliError::Client(ClientError::Denied(_)) => mount.missing(),
            error => error,
        })
    }

    fn mount<'a>(&'a self, engine: Engine, session: &'a VaultSession) -> Mount<'a> {
        let path = self.mount.as_deref().unwrap_or(engine.name()).trim_matches('/');
        Mount {
            session,
            path,
            engine,
        }
    }
}

impl Mount<'_> {
    /// The path of one of the mount's routes.
    pub fn route(&self, route: &str) -> String {
        format!("{}/{route}", self.path)
    }

    /// A suggested command for this mount.
    pub fn command(&self, arguments: &str) -> String {
        let name = self.engine.name();
        let mount = (self.path != name).then(|| format!(" --mount {}", shell_word(self.path)));
        format!(
            "conclave {name} {arguments}{}{}",
            mount.unwrap_or_default(),
            namespace_option(self.session)
        )
    }

    /// A KV mount would store a revocation as a secret, and report success. This request needs no capability, and spends no use
    /// of a token.
    async fn check_type(&self) -> Result<(), CliError> {
        let request = VaultRequest::read(&format!("sys/internal/ui/mounts/{}", self.path));
        match self.session.find::<Value>(request).await {
            Ok(Some(entry)) if entry["type"] != self.engine.name() => Err(CliError::Invalid(format!(
                "{self} is a mount of the type {}, not {}",
                entry["type"].as_str().unwrap_or_default(),
                self.engine.name()
            ))),
            // The command's own request gets the better message.
            Ok(_) | Err(CliError::Client(ClientError::Denied(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn missing(&self) -> CliError {
        let (name, command) = (self.engine.name(), self.command("setup"));
        ClientError::NotFound(format!(
            "there is no {name} mount at {self}; `{command}` creates one"
        ))
        .into()
    }
}

impl fmt::Display for Mount<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.path, in_namespace(self.session))
    }
}
