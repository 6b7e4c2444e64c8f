//! A plugin's description, and the checks of its settings. Nothing here does I/O.

use crate::{ConnectionDetails, ConnectionField, Connector, InvalidInput, Target};
use serde_json::{Map, Value};
use std::sync::Arc;

/// One of Vault's database plugins.
pub trait Driver: Send + Sync {
    fn descriptor(&self) -> &Descriptor;

    /// Validates a connection's settings.
    fn check_connection(&self, details: &ConnectionDetails) -> Result<ConnectionSummary, InvalidInput>;

    /// Validates a role's statements. An empty list selects the default, and is an error if there is none.
    fn check_statements(&self, kind: StatementKind, statements: &[String]) -> Result<(), InvalidInput>;

    /// Rejects an account name that the database would truncate, or that could be more than text in a statement.
    fn check_name(&self, name: &str) -> Result<(), InvalidInput>;

    /// Rejects a new password that could be more than text in a statement.
    fn check_password(&self, password: &str) -> Result<(), InvalidInput>;

    /// Returns a target that connects on first use. Dropping it closes its connections.
    fn open(
        &self,
        details: &ConnectionDetails,
        connector: Connector,
    ) -> Result<Arc<dyn Target>, InvalidInput>;
}

/// The constants of a plugin.
#[derive(Clone, Copy, Debug)]
pub struct Descriptor {
    /// Vault's name, such as `postgresql-database-plugin`.
    pub plugin_name: &'static str,
    /// The name for people, such as `PostgreSQL`.
    pub product: &'static str,
    /// The accepted settings. They include `username_template`, which the engine interprets.
    pub fields: &'static [ConnectionField],
    pub default_username_template: &'static str,
    pub name_bytes_max: usize,
    /// Whether every account gets its mark in the step that creates it. The caller then need not check that a name is free.
    pub marks_atomically: bool,
}

/// What a role's list of statements is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StatementKind {
    Creation,
    Revocation,
    Rollback,
    Renewal,
    /// Of a static role, or of the connection's own user.
    Rotation,
}

/// What valid settings amount to.
#[derive(Clone, PartialEq, Debug)]
pub struct ConnectionSummary {
    /// Each server as `host:port`.
    pub hosts: Vec<String>,
    /// How the servers are authenticated. Compare it, do not parse it.
    pub server_trust: String,
    /// The connection's own user.
    pub username: String,
    /// Whether the connection logs in with the `password` field, and not with a password in its URL or with none. Root
    /// rotation requires it.
    pub uses_password_field: bool,
    /// The settings to return: no secret field, and no password in the URL.
    pub public_details: Map<String, Value>,
}

impl ConnectionSummary {
    /// Whether these settings could send the password to a server that `previous` would not send it to.
    pub fn redirects(&self, previous: &Self) -> bool {
        self.server_trust != previous.server_trust
            || self.hosts.iter().any(|host| !previous.hosts.contains(host))
    }
}
