//! `conclave list`, `secret show` and `get`: the commands that read secrets.

mod details;
mod tree;

use super::{
    CliError,
    connection::Connection,
    fields,
    location::{self, Intent, LocationArgs, NameKind, SecretTarget},
    omissions,
    output::{Format, is_text, print_stderr, table, write_bytes, write_line},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Args;
use conclave_client::{
    Client, ClientError, Omission, OmissionReason, SecretInfo, SecretValue,
    store::{Location, SecretDescription, SecretSelector, SecretSummary, VersionStatus},
};
use serde::Serialize;
use std::io::{self, IsTerminal};
use zeroize::Zeroizing;

/// List the secrets of a mount for which you have the `info` permission
///
/// With a token it shows the names that Vault's LIST shows, with `?` for versions that you may not see.
#[derive(Args, Debug)]
pub struct List {
    /// List only the names that start with this text, such as app/ or MOUNT//app/
    prefix: Option<String>,
    /// Show the names as a tree. With --json the output is the same list as without it
    #[arg(long)]
    tree: bool,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Show a secret's metadata, and the state, time and author of each version
///
/// In a pipe and with --json, it prints only the name and the version numbers unless you add --long.
#[derive(Args, Debug)]
pub struct Info {
    /// The secret's name, or MOUNT//NAME
    name: String,
    /// Show the details even in a pipe or with --json
    #[arg(long, short)]
    long: bool,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Print a secret's value
///
/// Writes the exact bytes to a pipe or file. On a terminal it adds a newline, and rejects a value with
/// control characters unless you use --raw.
#[derive(Args, Debug)]
pub struct Get {
    /// The secret's name, or MOUNT//NAME
    name: String,
    /// Print only this field of a JSON object: a string without its quotes, and any other type as JSON
    #[arg(long, value_name = "FIELD")]
    field: Option<String>,
    /// The version to read. Default: the active version
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    version: Option<u32>,
    /// Print nothing if this version is still the active one. Such a poll is not audited
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), conflicts_with = "version")]
    unless_version: Option<u32>,
    /// Write the exact bytes even to a terminal
    #[arg(long)]
    raw: bool,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    connection: Connection,
}

/// A secret's name and version numbers, as scripts read them from `list` and `info`.
#[derive(Serialize)]
struct SummaryRow {
    name: String,
    versions: Vec<u32>,
    /// 0 if no version is active.
    active_version: u32,
    /// Whether the versions are unknown, because the token may only list the name.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_metadata_hidden: bool,
}

/// The JSON of `info --long`.
#[derive(Serialize)]
struct LongInfo<'a> {
    #[serde(flatten)]
    summary: SummaryRow,
    details: &'a SecretDescription,
}

const HEADINGS: [&str; 3] = ["NAME", "ACTIVE", "VERSIONS"];
/// How many other mounts `list` names.
const OTHER_MOUNTS_MAX: usize = 5;

impl List {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let mut resolver = self
            .location
            .resolver(&client, &self.location.resolve(&self.connection)?);
        let typed_prefix = self.prefix.as_deref().unwrap_or_default();
        let (location, prefix) = resolver.locate(typed_prefix, NameKind::Prefix).await?;
        if prefix != typed_prefix {
            resolver = resolver.within(&location);
        } else {
            resolver.warn_if_ambiguous(prefix, format).await;
        }
        // A script that gives --mount passes the names on with the same option.
        let shows_mount = prefix != typed_prefix || io::stdout().is_terminal();
        let cells = |secret: &SummaryRow| match shows_mount {
            true => secret.cells(location::printed(&location, &secret.name)),
            false => secret.cells(secret.name.clone()),
        };
        let has_token = self.connection.resolve()?.token.is_some();
        let listing = list(&client, &location, prefix, has_token).await;
        let (secrets, list_omissions) =
            listing.map_err(|error| self.connection.explain_denial(error, "list", None))?;
        format.print(&secrets, || {
            if secrets.is_empty() {
                String::new()
            } else if self.tree {
                let names = secrets.iter().map(|secret| secret.name.as_str());
                tree::draw(&location.to_string(), names)
            } else {
                table(HEADINGS, &secrets.iter().map(cells).collect::<Vec<_>>())
            }
        })?;
        omissions::report(&list_omissions, format);
        if secrets.is_empty() || io::stdout().is_terminal() {
            resolver.warn_if_split(format).await;
        }
        if format == Format::Json {
            return Ok(());
        }
        if secrets.is_empty() {
            // The node returns an empty list in both cases.
            print_stderr("No secrets to list: there are none, or you lack the `info` permission for them.");
            if let Some(hint) = resolver.hint(prefix).await {
                print_stderr(&format!("Note: {hint}."));
            }
        }
        if prefix.is_empty() && location.mount.is_none() && io::stdout().is_terminal() {
            mention_other_mounts(&client, &location).await;
        }
        Ok(())
    }
}

/// The secrets, and the directories that a token may not list.
async fn list(
    client: &Client,
    location: &Location,
    prefix: &str,
    has_token: bool,
) -> Result<(Vec<SummaryRow>, Vec<Omission>), ClientError> {
    // setec's list cannot show a name without its versions.
    if location.is_default() && prefix.is_empty() && !has_token {
        let secrets = client.list().await?.into_iter().map(SummaryRow::from);
        return Ok((secrets.collect(), Vec::new()));
    }
    let listing = client.store(location).listing(prefix).await?;
    let mut list_omissions = Omission::in_listing(prefix, &listing);
    list_omissions.retain(|omission| omission.reason == OmissionReason::ListDenied);
    let secrets = listing.secrets.into_iter().map(SummaryRow::from);
    Ok((secrets.collect(), list_omissions))
}

async fn mention_other_mounts(client: &Client, location: &Location) {
    let mounts = location::kv_mounts(client, location).await;
    let others = mounts.iter().filter(|mount| !location::selects(location, mount));
    let mut paths: Vec<String> = others.map(|mount| location::full_path(mount) + "/").collect();
    if paths.is_empty() {
        return;
    }
    if paths.len() > OTHER_MOUNTS_MAX {
        let more = paths.drain(OTHER_MOUNTS_MAX..).count();
        paths.push(format!("and {more} more"));
    }
    print_stderr(&format!(
        "Other KV mounts, which you can list too: {}",
        paths.join(", ")
    ));
}

impl Info {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target =
            SecretTarget::resolve(&self.name, &self.location, &self.connection, Intent::Read, format).await?;
        let is_long = self.long || (format == Format::Text && io::stdout().is_terminal());
        let print_summary = |summary: SummaryRow| {
            format.print(&summary, || {
                table(HEADINGS, &[summary.cells(target.typed_name().to_owned())])
            })
        };
        if is_long || target.setec().is_none() {
            match target.store().info(target.name).await {
                Err(error) if error.needs_newer_node() && !self.long && target.setec().is_some() => {
                    print_stderr(
                        "The node runs an older version of Conclave, which reports only version numbers.",
                    );
                }
                description => {
                    let details = &target.explain("info", description).await?;
                    let summary = SummaryRow::from(details);
                    if !is_long {
                        return print_summary(summary);
                    }
                    return format.print(&LongInfo { summary, details }, || {
                        details::describe(&target.location, details)
                    });
                }
            }
        }
        let info = target.client.info(target.name).await;
        print_summary(target.explain("info", info).await?.into())
    }
}

impl Get {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let target =
            SecretTarget::resolve(&self.name, &self.location, &self.connection, Intent::Read, format).await?;
        let read = self.read(&target).await;
        let Some(SecretValue { mut value, version }) = target.explain("get", read).await? else {
            if let (Format::Text, Some(version)) = (format, self.unless_version) {
                print_stderr(&format!("version {version} is still the active one"));
            }
            let json = serde_json::json!({"name": target.name, "unchanged": true});
            return format.print(&json, String::new);
        };
        if let Some(field) = &self.field {
            value = fields::select(&value, field)
                .map_err(|error| ClientError::NotFound(format!("version {version} of {target}: {error}")))?;
        }
        match format {
            Format::Json => {
                let value = Zeroizing::new(STANDARD.encode(&value));
                let mut json =
                    serde_json::json!({"name": target.name, "version": version, "value": value.as_str()});
                if let Some(field) = &self.field {
                    json["field"] = field.as_str().into();
                }
                format.print(&json, String::new)
            }
            Format::Text if self.raw || !io::stdout().is_terminal() => write_bytes(&value),
            Format::Text if is_text(&value) => {
                write_bytes(&value)?;
                write_line("")
            }
            Format::Text => Err(CliError::Invalid(
                "the value is not plain text and could control the terminal: redirect it to a file or a \
                 pipe, or add --raw"
                    .to_owned(),
            )),
        }
    }

    /// Reads the value. `None` if `--unless-version` names the active version.
    async fn read(&self, target: &SecretTarget<'_>) -> Result<Option<SecretValue>, ClientError> {
        let selector = match (target.setec(), self.unless_version) {
            (Some(client), Some(version)) => return client.get_if_changed(target.name, version).await,
            (Some(client), None) => return client.get(target.name, self.version).await.map(Some),
            (None, Some(version)) => SecretSelector::if_changed(target.name, version),
            (None, None) => SecretSelector::new(target.name, self.version),
        };
        let values = target.store().get_many(&[selector]).await?;
        Ok(values.first().map(|secret| SecretValue {
            value: Zeroizing::new(secret.bytes().to_vec()),
            version: secret.version,
        }))
    }
}

impl SummaryRow {
    fn cells(&self, name: String) -> [String; 3] {
        if self.is_metadata_hidden {
            return [name, "?".to_owned(), "?".to_owned()];
        }
        let versions: Vec<String> = self.versions.iter().map(u32::to_string).collect();
        let active = match self.active_version {
            0 => "-".to_owned(),
            version => version.to_string(),
        };
        [name, active, versions.join(",")]
    }
}

impl From<SecretInfo> for SummaryRow {
    fn from(info: SecretInfo) -> Self {
        Self {
            name: info.name,
            versions: info.versions,
            active_version: info.active_version,
            is_metadata_hidden: false,
        }
    }
}

impl From<SecretSummary> for SummaryRow {
    fn from(summary: SecretSummary) -> Self {
        Self {
            name: summary.name,
            versions: summary.versions,
            active_version: summary.active.unwrap_or(0),
            is_metadata_hidden: summary.is_metadata_hidden,
        }
    }
}

impl From<&SecretDescription> for SummaryRow {
    fn from(secret: &SecretDescription) -> Self {
        let versions = secret.versions.iter();
        let live_versions = versions
            .filter(|version| matches!(version.state, VersionStatus::Enabled | VersionStatus::Disabled));
        let versions: Vec<u32> = live_versions.map(|version| version.version).collect();
        Self {
            name: secret.name.clone(),
            // As in a listing, a deleted version does not count as active.
            active_version: secret
                .active
                .filter(|active| versions.contains(active))
                .unwrap_or(0),
            versions,
            is_metadata_hidden: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_excludes_terminal_controls() {
        for text in ["", "pässword\t1\n", "-----BEGIN KEY-----\r\nAAAA\r\n"] {
            assert!(is_text(text.as_bytes()), "{text:?}");
        }
        for other in [
            &b"\x1b]0;title\x07\x1b[31mred"[..],
            b"shown\rhidden",
            b"\x9b2J",
            "a\u{202e}b".as_bytes(),
        ] {
            assert!(!is_text(other), "{other:?}");
        }
    }
}
