//! `conclave secret update`: changes a secret's metadata and settings.

use crate::{
    CliError,
    connection::Connection,
    location::{Intent, LocationArgs, SecretTarget},
    output::Format,
    units,
};
use clap::{Args, builder::NonEmptyStringValueParser};
use conclave_client::store::MetadataEdit;
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};

/// Change a secret's metadata and settings
///
/// What you do not mention stays as it is, and no version is created. `info` shows the result to anyone with the `info`
/// permission, so do not put secrets into metadata. Requires `put`, and `delete` for the settings that can hide or destroy
/// versions.
#[derive(Args, Debug)]
pub struct Metadata {
    /// The secret's name, or MOUNT//NAME
    name: String,
    /// Set a key of the custom metadata. Can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    set: Vec<(String, String)>,
    /// Remove a key of the custom metadata. Can be repeated
    #[arg(long, value_name = "KEY")]
    unset: Vec<String>,
    /// The description. An empty one removes it
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Replace all tags with these
    #[arg(long, value_name = "TAG,…", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    tags: Vec<String>,
    /// Remove all tags
    #[arg(long, conflicts_with = "tags")]
    no_tags: bool,
    /// Retain the N latest versions and the active one. The next put destroys the others. 0 removes the secret's own
    /// limit, which need not mean all: `conclave mount show` tells what applies then
    #[arg(long, value_name = "N")]
    max_versions: Option<u32>,
    /// Soft-delete each new version after this time, such as 12h or 30d. 0 removes the secret's own TTL
    #[arg(long, value_name = "DURATION", value_parser = parse_ttl)]
    version_ttl: Option<Duration>,
    /// Whether writes need check-and-set
    #[arg(long, value_name = "BOOL")]
    cas_required: Option<bool>,
    /// Whether the secret is protected from deletion
    #[arg(long, value_name = "BOOL")]
    protected: Option<bool>,
    /// Check-and-set: fail unless the metadata version, which `info` shows, is N
    #[arg(long, value_name = "N")]
    cas: Option<u64>,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

impl Metadata {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target = SecretTarget::locate(
            &self.name,
            &self.location,
            &self.connection,
            Intent::Change,
            format,
        )
        .await?;
        let mut edit = self.edit()?;
        if edit == MetadataEdit::default() {
            return Err(CliError::Usage(format!(
                "nothing to change: add an option such as --set KEY=VALUE. To see the metadata: {}",
                target.command("secret show --long")
            )));
        }
        target.check().await?;
        edit.cas = self.cas;
        let edit_result = target.store().edit_metadata(target.name, &edit).await;
        let version = target.explain("put", edit_result).await?.metadata_version;
        format.print(&json!({"name": target.name, "metadata_version": version}), || {
            format!("metadata version {version}")
        })
    }

    /// The requested changes, without the check-and-set.
    fn edit(&self) -> Result<MetadataEdit, CliError> {
        let mut custom = BTreeMap::new();
        let set = self.set.iter().map(|(key, value)| (key, Some(value.clone())));
        for (key, value) in set.chain(self.unset.iter().map(|key| (key, None))) {
            if custom.insert(key.clone(), value).is_some() {
                return Err(CliError::Usage(format!("the key {key:?} is given twice")));
            }
        }
        let mut edit = MetadataEdit::default();
        edit.custom = custom;
        edit.description.clone_from(&self.description);
        edit.tags = (self.no_tags || !self.tags.is_empty()).then(|| self.tags.clone());
        edit.max_versions = self.max_versions;
        edit.version_ttl_ms = self.version_ttl.map(units::to_ms);
        edit.cas_required = self.cas_required;
        edit.is_protected = self.protected;
        Ok(edit)
    }
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE, such as owner=web".to_owned()),
    }
}

fn parse_ttl(text: &str) -> Result<Duration, String> {
    match text {
        "0" | "0s" => Ok(Duration::ZERO),
        text => units::parse_duration(text),
    }
}
