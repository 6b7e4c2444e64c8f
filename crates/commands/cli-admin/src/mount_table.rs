//! What secrets engines and auth methods share: their paths, and the requests that read and change them.

use crate::{auth::LockoutConfig, text::in_namespace};
use conclave_cli_connection::vault::{Lookup, VaultRequest, VaultSession};
use conclave_cli_io::CliError;
use conclave_client::ClientError;
use conclave_proto::views::DEFAULT_ACCESSOR;
use conclave_types::shell::shell_word;
use conclave_vault_client::Reason;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

const AUTH_PREFIX: &str = "auth/";

/// Where a secrets engine or an auth method is mounted. It is displayed as `team/` or `auth/userpass/`.
pub(crate) struct MountPath {
    is_auth: bool,
    /// Without `auth/`, and without slashes around it.
    name: String,
}

/// A mount as Vault's API describes it.
#[derive(Deserialize, Serialize)]
pub(crate) struct MountEntry {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) accessor: String,
    /// The name of its store, if that is not its accessor.
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<String>,
    pub(crate) description: String,
    options: Option<BTreeMap<String, String>>,
    pub(crate) config: MountConfig,
}

/// The TTLs are in seconds, and 0 if they are not set.
#[derive(Deserialize, Serialize)]
pub(crate) struct MountConfig {
    pub(crate) default_lease_ttl: u64,
    pub(crate) max_lease_ttl: u64,
    listing_visibility: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) user_lockout_config: Option<LockoutConfig>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) repeated_read_window: Option<u64>,
    /// `login`, or seconds as in `28800s`. `None` is unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) group_max_age: Option<String>,
}

impl MountPath {
    /// The path of a secrets engine.
    pub(crate) fn engine(text: &str) -> Result<Self, CliError> {
        let path = Self::any(text)?;
        if path.is_auth {
            return Err(CliError::Usage(format!(
                "{path} is the path of an auth method: use `conclave auth`"
            )));
        }
        Ok(path)
    }

    /// The path of an auth method, with or without `auth/`.
    pub(crate) fn auth(text: &str) -> Result<Self, CliError> {
        Ok(Self {
            is_auth: true,
            ..Self::any(text)?
        })
    }

    /// The path of an auth method if it starts with `auth/`, and otherwise that of a secrets engine.
    pub(crate) fn any(text: &str) -> Result<Self, CliError> {
        let path = text.trim_matches('/');
        let name = path.strip_prefix(AUTH_PREFIX).unwrap_or(path);
        // The routes take a final `/tune` for the settings of the mount before it.
        if name.is_empty() || name.ends_with("/tune") {
            return Err(CliError::Usage(format!("{text:?} is not the path of a mount")));
        }
        Ok(Self {
            is_auth: name != path,
            name: name.to_owned(),
        })
    }

    pub(crate) fn is_auth(&self) -> bool {
        self.is_auth
    }

    /// The route that enables, reads and disables the mount.
    pub(crate) fn route(&self) -> String {
        format!("{}/{}", self.table_route(), self.name)
    }

    fn table_route(&self) -> &'static str {
        if self.is_auth { "sys/auth" } else { "sys/mounts" }
    }

    /// Reads the mount from its table, or otherwise from its own route.
    pub(crate) async fn look_up(&self, session: &VaultSession) -> Result<Lookup<MountEntry>, CliError> {
        let mut request = VaultRequest::read(self.table_route());
        if !self.is_auth {
            // A node of release 0.4 ignores the filter, and returns the whole table.
            request = request.query("mount", &self.name);
        }
        let table = session.look_up::<BTreeMap<String, MountEntry>>(request);
        if let Lookup::Found(mut table) = table.await? {
            return Ok(table
                .remove(&format!("{}/", self.name))
                .map_or(Lookup::Missing, Lookup::Found));
        }
        match session.look_up(VaultRequest::read(&self.route())).await {
            Err(error) if error.reason() == Reason::MountNotFound => Ok(Lookup::Missing),
            lookup => lookup,
        }
    }

    /// The path of the mount whose accessor this is, if the caller may read its table.
    pub(crate) async fn find_by_accessor(&self, session: &VaultSession) -> Result<Option<String>, CliError> {
        let table = session.look_up::<BTreeMap<String, MountEntry>>(VaultRequest::read(self.table_route()));
        let Lookup::Found(table) = table.await? else {
            return Ok(None);
        };
        let mount = table.into_iter().find(|(_, entry)| entry.accessor == self.name);
        let prefix = if self.is_auth { AUTH_PREFIX } else { "" };
        Ok(mount.map(|(path, _)| format!("{prefix}{path}")))
    }

    /// Reads the mount. `None`: the caller may read neither it nor its table.
    ///
    /// # Errors
    /// `NotFound`: nothing is mounted at the path.
    pub(crate) async fn find(&self, session: &VaultSession) -> Result<Option<MountEntry>, CliError> {
        match self.look_up(session).await? {
            Lookup::Found(entry) => Ok(Some(entry)),
            Lookup::Denied => Ok(None),
            Lookup::Missing => Err(self.not_found(session)),
        }
    }

    pub(crate) fn not_found(&self, session: &VaultSession) -> CliError {
        ClientError::NotFound(format!("nothing is mounted at {self}{}", in_namespace(session))).into()
    }

    /// Like [`Self::find`], for a command that cannot continue without the mount's details.
    pub(crate) async fn require(&self, session: &VaultSession) -> Result<MountEntry, CliError> {
        let denied = || {
            ClientError::Denied(format!(
                "the token may not read {} or {}",
                self.table_route(),
                self.route()
            ))
        };
        Ok(self.find(session).await?.ok_or_else(denied)?)
    }

    /// Changes the settings that `settings` has.
    pub(crate) async fn tune(
        &self,
        session: &VaultSession,
        settings: &impl Serialize,
    ) -> Result<(), CliError> {
        let request = VaultRequest::write(&format!("{}/tune", self.route()), settings);
        session.send(request.idempotent()).await.map(drop)
    }

    /// The command that restores the mount after its removal.
    pub(crate) fn restore_command(&self, session: &VaultSession) -> String {
        let namespace = session
            .namespace()
            .map(|path| format!("{path}/"))
            .unwrap_or_default();
        let path = format!("{namespace}{self}");
        format!("conclave mount restore {}", shell_word(&path))
    }
}

impl fmt::Display for MountPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = if self.is_auth { AUTH_PREFIX } else { "" };
        write!(formatter, "{prefix}{}/", self.name)
    }
}

impl MountEntry {
    /// `None` for a mount of another type.
    pub(crate) fn kv_version(&self) -> Option<u8> {
        let version = self.options.as_ref().and_then(|options| options.get("version"));
        (self.kind == "kv").then(|| {
            if version.is_some_and(|version| version == "2") {
                2
            } else {
                1
            }
        })
    }

    /// Whether it is the default mount, whose store has a fixed name.
    pub(crate) fn is_default(&self) -> bool {
        self.store.as_ref().unwrap_or(&self.accessor) == DEFAULT_ACCESSOR
    }

    /// Whether callers without a token see it, as the console's login page does.
    pub(crate) fn is_listed(&self) -> bool {
        self.config.listing_visibility.as_deref() == Some("unauth")
    }
}
