//! `conclave share`: creates a link that works once, and opens one.

use base64::{Engine, engine::general_purpose::STANDARD};
use clap::{
    Args, Command, FromArgMatches, Subcommand,
    builder::{NonEmptyStringValueParser, PathBufValueParser},
};
use conclave_cli_connection::{
    connection::{ClusterSettings, Connection, Sourced, SourcedParser, preferred_trust},
    location::{NameKind, Resolver},
    login::read_credential,
    vault::{NamespaceArgs, VaultSession},
};
use conclave_cli_io::{
    CliError,
    input::ValueSource,
    output::{Format, write_bytes},
    units::seconds,
};
use conclave_client::{
    ClientError, KeyedAnswer, KeyedClient, Repetition, Settings, connector::Trust, store::Location,
};
use conclave_files::fingerprint::Fingerprint;
use conclave_proto::{
    reports::time_cell,
    tasks::{
        SecretText,
        share::{
            CREATION_PATH, LINK_PATH, ShareRequest, ShareResult, SharedSecret, SharedValue, TTL_S_MAX,
            VALUE_BYTES_MAX,
        },
    },
};
use conclave_vault_client::{Reason, VaultRequest};
use futures::{FutureExt, future::LocalBoxFuture};
use serde::{Deserialize, de::DeserializeOwned};
use std::{
    collections::BTreeMap,
    io::{self, IsTerminal},
    path::PathBuf,
    str::FromStr,
};
use zeroize::Zeroizing;

/// Share a value with a link that works once
///
/// The value is a stored secret, or comes from a hidden prompt, standard input or --file. It has at most 64 KiB. Anyone
/// who has the link and can reach the cluster can open it, in a browser or with `conclave share open`.
#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub struct Share {
    #[command(subcommand)]
    action: Option<Action>,
    /// Share a copy of this secret: NAME or MOUNT//NAME. That is an audited read
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    secret: Option<String>,
    /// The path of the secret's KV mount. Default: the default mount, secret/
    #[arg(long, value_name = "PATH", requires = "secret", value_parser = NonEmptyStringValueParser::new())]
    mount: Option<String>,
    /// Take the secret's name literally, even if it starts like a mount
    #[arg(long, requires = "secret")]
    literal: bool,
    /// Share only this field of the secret
    #[arg(long, value_name = "NAME", requires = "secret")]
    field: Option<String>,
    /// Share this version of the secret. Default: the active one
    #[arg(long, value_name = "NUMBER", requires = "secret")]
    version: Option<u32>,
    /// When the link expires; at most 7d
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = seconds(1..=TTL_S_MAX))]
    ttl: u64,
    #[command(flatten)]
    value: ValueSource,
    #[command(flatten)]
    scope: NamespaceArgs,
}

#[derive(Subcommand, Debug)]
enum Action {
    Open(Open),
}

/// Print the value of a link, which spends it
///
/// The link comes from a hidden prompt, standard input or --file. You need no login.
#[derive(Args, Debug)]
struct Open {
    /// Read the link from this file ("-" is standard input)
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Only check that the link is unused, without spending it
    #[arg(long)]
    check: bool,
    /// PEM file of the CA that signs the API certificate at the link's address. Default: that of your context if it has
    /// this address, or the system's CAs
    #[arg(long, env = "CONCLAVE_CA", value_name = "FILE", value_parser = SourcedParser(PathBufValueParser::new()))]
    ca: Option<Sourced<PathBuf>>,
    /// SHA-256 fingerprint of that CA's certificate, in place of --ca or to select one certificate from it
    #[arg(long, env = "CONCLAVE_CA_SHA256", value_name = "HEX", value_parser = SourcedParser(Fingerprint::from_str))]
    ca_sha256: Option<Sourced<Fingerprint>>,
}

#[derive(Deserialize, serde::Serialize)]
struct LinkDescription {
    creation_path: String,
    creation_time: String,
    creation_ttl: u64,
}

impl Share {
    pub fn run(self, format: Format) -> LocalBoxFuture<'static, Result<(), CliError>> {
        let run = async move {
            match &self.action {
                Some(Action::Open(open)) => open.run(format).await,
                None => self.create(format).await,
            }
        };
        run.boxed_local()
    }

    async fn create(&self, format: Format) -> Result<(), CliError> {
        let mut request = ShareRequest {
            ttl_s: Some(self.ttl),
            ..ShareRequest::default()
        };
        let mut secret_scope = None;
        if let Some(text) = &self.secret {
            let base = Location::new(self.scope.namespace()?.as_deref(), self.mount.as_deref());
            let resolver = Resolver::new(self.scope.connection.client()?, base, self.literal)
                .with_explicit_namespace(self.scope.is_explicit());
            let (location, name) = resolver.locate_and_warn(text, NameKind::Secret, format).await?;
            if name != text.as_str() {
                secret_scope = Some(
                    self.scope
                        .with_namespace(location.namespace.as_deref().unwrap_or("root")),
                );
            }
            request.secret = Some(SharedSecret {
                mount: location.mount,
                name: name.to_owned(),
                version: self.version,
                field: self.field.clone(),
            });
        } else {
            let value = self.value.read()?;
            if value.len() > VALUE_BYTES_MAX {
                return Err(CliError::Invalid(format!(
                    "a link holds at most {VALUE_BYTES_MAX} bytes"
                )));
            }
            request.value = Some(SecretText(Zeroizing::new(STANDARD.encode(value.as_slice()))));
            request.is_base64 = true;
        }
        VaultSession::run(
            secret_scope.as_ref().unwrap_or(&self.scope),
            format,
            async |session| {
                let result: ShareResult = session
                    .native("tasks/share/create", &request, Repetition::Harmful)
                    .await?;
                format.print(&result, || result.link.as_str().to_owned())?;
                if format == Format::Text {
                    let (expiry, accessor) = (time_cell(result.expires_ms), &result.accessor);
                    // A link belongs to the namespace of the caller's token.
                    let scope = match result.namespace.as_str() {
                        path if path == session.namespace().unwrap_or_default() => String::new(),
                        "" => ", in the root namespace".to_owned(),
                        path => format!(", in the namespace {path}"),
                    };
                    format.print_stderr(&format!(
                        "The link works once, until {expiry}. Its accessor is {accessor}{scope}."
                    ));
                    result.warnings.iter().for_each(|warning| session.warn(warning));
                }
                Ok(())
            },
        )
        .await
    }
}

impl Open {
    async fn client(&self, origin: &str) -> Result<KeyedClient, CliError> {
        let trust = match preferred_trust(self.ca.as_ref(), self.ca_sha256.as_ref())? {
            None => ca_of_context(origin).await,
            trust => trust,
        };
        let timeout = Settings::DEFAULT_TIMEOUT;
        let ca = match trust {
            Some(trust @ Trust::Fingerprint(_)) => {
                let settings = ClusterSettings::new(vec![origin.to_owned()], trust, timeout);
                return Ok(KeyedClient::of_cluster(&settings.client()?));
            }
            Some(Trust::File(path)) => Some(path),
            Some(Trust::System) | None => None,
        };
        Ok(KeyedClient::of_server(origin, ca.as_deref(), false, timeout)?)
    }

    async fn run(&self, format: Format) -> Result<(), CliError> {
        let text = read_credential(self.file.as_deref(), "Link")?;
        let link = text
            .trim()
            .split_once(LINK_PATH)
            .filter(|(_, token)| !token.is_empty());
        let not_a_link = || CliError::Invalid(format!("a link has the form https://HOST{LINK_PATH}TOKEN"));
        let (origin, token) = link.ok_or_else(not_a_link)?;
        let client = self.client(origin).await?;
        let body = BTreeMap::from([("token", token)]);
        let lookup = VaultRequest::write("sys/wrapping/lookup", &body).idempotent();
        let description: LinkDescription = data(&client.send_vault(&lookup).await?)?;
        if description.creation_path != CREATION_PATH {
            return Err(CliError::Invalid(format!(
                "the token holds a response of {}, not a shared value; it was not spent",
                description.creation_path
            )));
        }
        if self.check {
            let (created, ttl_s) = (&description.creation_time, description.creation_ttl);
            return format.print(&description, || {
                format!("The link is unused. It lasts {ttl_s} s from {created}.")
            });
        }
        let response = client
            .send_vault(&VaultRequest::write("sys/wrapping/unwrap", &body))
            .await?;
        let shared_value = match data::<SharedValue>(&response) {
            // Other clients can wrap any JSON, and the token is spent now.
            Err(_) if response.status.is_success() => return write_bytes(response.body()),
            shared_value => shared_value?,
        };
        print_value(&shared_value, format)
    }
}

/// Prints the exact bytes. A terminal gets text with its control characters escaped, because a stranger may have sent it.
fn print_value(shared_value: &SharedValue, format: Format) -> Result<(), CliError> {
    let text = shared_value.value.as_str();
    if format == Format::Json || io::stdout().is_terminal() {
        if shared_value.is_base64 && format == Format::Text {
            format.print_stderr("The value is binary, so it is shown in base64.");
        }
        return format.print(shared_value, || text.to_owned());
    }
    match STANDARD.decode(text).map(Zeroizing::new) {
        Ok(bytes) if shared_value.is_base64 => write_bytes(&bytes),
        _ => write_bytes(text.as_bytes()),
    }
}

fn data<T: DeserializeOwned>(response: &KeyedAnswer) -> Result<T, CliError> {
    #[derive(Deserialize)]
    struct Envelope<T> {
        data: T,
    }
    if response.status.is_success() {
        return Ok(response.read::<Envelope<T>>()?.data);
    }
    Err(CliError::Client(match response.refusal() {
        _ if response.vault().reason() == Reason::WrappingTokenNotFound => ClientError::NotFound(
            "the link was already opened, has expired or was revoked. If it should still work, tell the sender: someone \
             else may have the value"
                .to_owned(),
        ),
        error => error,
    }))
}

/// The CA of the cluster that other commands would use, if that has this address or this public address.
async fn ca_of_context(origin: &str) -> Option<Trust> {
    let matches = Connection::augment_args(Command::new("conclave")).try_get_matches_from(["conclave"]);
    let settings = Connection::from_arg_matches(&matches.ok()?)
        .ok()?
        .settings()
        .ok()?;
    let has_address = settings
        .base_urls()
        .ok()?
        .iter()
        .any(|url| url.origin().ascii_serialization() == origin);
    if has_address {
        return Some(settings.trust);
    }
    let cluster = settings.describe_cluster().await.ok()?;
    let cluster = cluster.filter(|cluster| cluster.public_address.as_deref() == Some(origin))?;
    Some(settings.at_public_address(&cluster).await.ok()??.trust)
}
