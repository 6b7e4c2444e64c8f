//! `conclave put`, `create-version`, `activate`, `delete` and `delete-version`: the commands that change
//! secrets.

use super::{
    CliError,
    connection::Connection,
    input::{Confirmation, ValueSource},
    output::Format,
};
use clap::Args;
use serde_json::json;

/// Add a version to a secret
///
/// A secret's first version becomes active. Later ones are staged until you `activate` them. A value that
/// equals the active or the latest version creates no new version.
#[derive(Args, Debug)]
pub struct Put {
    /// The secret's name
    name: String,
    #[command(flatten)]
    value: ValueSource,
    #[command(flatten)]
    connection: Connection,
}

/// Create and activate a version with this exact number. Fails if the number was ever used
#[derive(Args, Debug)]
pub struct CreateVersion {
    /// The secret's name
    name: String,
    /// The version number
    #[arg(value_name = "VERSION")]
    number: u32,
    #[command(flatten)]
    value: ValueSource,
    #[command(flatten)]
    connection: Connection,
}

/// Make a version the active one
#[derive(Args, Debug)]
pub struct Activate {
    /// The secret's name
    name: String,
    /// The version number
    #[arg(value_name = "VERSION")]
    number: u32,
    #[command(flatten)]
    connection: Connection,
}

/// Permanently destroy a secret and all its versions
#[derive(Args, Debug)]
pub struct Delete {
    /// The secret's name
    name: String,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

/// Permanently destroy one inactive version
#[derive(Args, Debug)]
pub struct DeleteVersion {
    /// The secret's name
    name: String,
    /// The version number
    #[arg(value_name = "VERSION")]
    number: u32,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

impl Put {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let value = self.value.read_for(&self.name)?;
        let explain = |error| {
            self.connection
                .explain_denial(error, "put", Some(self.name.as_str()))
        };
        let version = client.put(&self.name, &value).await.map_err(explain)?;
        self.value.warn_if_empty(&value, version, format);
        format.print(&json!({"name": self.name, "version": version}), || {
            format!("version {version}")
        })
    }
}

impl CreateVersion {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let value = self.value.read_for(&self.name)?;
        let explain = |error| {
            self.connection
                .explain_denial(error, "create-version", Some(self.name.as_str()))
        };
        client
            .create_version(&self.name, self.number, &value)
            .await
            .map_err(explain)?;
        self.value.warn_if_empty(&value, self.number, format);
        format.print(&json!({"name": self.name, "version": self.number}), || {
            format!("version {} is active", self.number)
        })
    }
}

impl Activate {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let explain = |error| {
            self.connection
                .explain_denial(error, "activate", Some(self.name.as_str()))
        };
        self.connection
            .client()?
            .activate(&self.name, self.number)
            .await
            .map_err(explain)?;
        format.print(&json!({"name": self.name, "active_version": self.number}), || {
            format!("version {} is active", self.number)
        })
    }
}

impl Delete {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        self.confirmation
            .require(&format!("Every version of {:?} will be destroyed.", self.name))?;
        let explain = |error| {
            self.connection
                .explain_denial(error, "delete", Some(self.name.as_str()))
        };
        let deleted = client.delete_if_exists(&self.name).await.map_err(explain)?;
        let text = match deleted {
            Some(true) => "deleted",
            Some(false) if self.name.contains('*') => {
                "nothing was deleted: no secret has this name, and `delete` takes no patterns"
            }
            Some(false) => "nothing was deleted: no secret has this name",
            None => "no secret has this name now; whether one had it before is unknown",
        };
        format.print(&json!({"name": self.name, "deleted": deleted}), || {
            text.to_owned()
        })
    }
}

impl DeleteVersion {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        self.confirmation.require(&format!(
            "Version {} of {:?} will be destroyed.",
            self.number, self.name
        ))?;
        let explain = |error| {
            self.connection
                .explain_denial(error, "delete-version", Some(self.name.as_str()))
        };
        client
            .delete_version(&self.name, self.number)
            .await
            .map_err(explain)?;
        format.print(
            &json!({"name": self.name, "version": self.number, "deleted": true}),
            || format!("version {} is deleted", self.number),
        )
    }
}
