//! `conclave token create`.

use crate::{
    policy,
    text::{details, duration, list_or_none, namespace_option},
};
use clap::{Args, builder::NonEmptyStringValueParser, value_parser};
use conclave_cli_connection::vault::{NamespaceArgs, VaultRequest, VaultSession, path_segment};
use conclave_cli_io::{
    CliError,
    output::{Format, print_stderr},
    units,
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::time::Duration;

/// A node accepts 512 bytes.
const DEFAULT_NAME_CHARACTERS_MAX: usize = 128;

/// Create a token, and print it
///
/// Only the token goes to standard output. If you are logged in with a token, the new one is its child, and ends when
/// yours expires or is revoked; use --orphan for one that outlives your login. A token needs `update` on
/// auth/token/create, create-orphan or create/ROLE, and `sudo` there to give policies that it does not have.
#[derive(Args, Debug)]
pub(super) struct Create {
    /// A policy of the token. Can be repeated
    // A token without a policy would get all of its creator's.
    #[arg(
        long = "policy",
        value_name = "NAME",
        value_delimiter = ',',
        required_unless_present = "role",
        value_parser = policy::parse_name
    )]
    policies: Vec<String>,
    /// Create it from this token role
    #[arg(long, value_name = "NAME", conflicts_with = "orphan")]
    role: Option<String>,
    /// Its name in the audit log, after "token-". Default for a root token that you create with a certificate: your principal
    #[arg(long, value_name = "TEXT", value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// How long it is valid unless it is renewed. Default: that of auth/token/, 32 days unless it is tuned
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    ttl: Option<Duration>,
    /// The longest that it can be renewed for
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    max_ttl: Option<Duration>,
    /// Each renewal gives this TTL, with no maximum unless --max-ttl sets one. Needs `sudo`
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration, conflicts_with = "ttl")]
    period: Option<Duration>,
    /// How many requests it can make
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    uses: Option<u32>,
    /// Give it no parent, so that it outlives your own token
    #[arg(long)]
    orphan: bool,
    /// Do not add the policy `default`, which lets a token look up, renew and revoke itself
    #[arg(long)]
    no_default_policy: bool,
    /// Print a wrapping token instead, which can be exchanged for the token once within this time
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    wrap_ttl: Option<Duration>,
    #[command(flatten)]
    pub(super) scope: NamespaceArgs,
}

/// The response. Its tokens stay in the response's buffer, which is wiped.
#[derive(Deserialize)]
struct Response<'a> {
    #[serde(borrow)]
    auth: Option<NewToken<'a>>,
    #[serde(borrow)]
    wrap_info: Option<WrappingToken<'a>>,
}

#[derive(Deserialize, Serialize)]
struct NewToken<'a> {
    #[serde(rename(deserialize = "client_token"))]
    token: &'a str,
    accessor: &'a str,
    policies: Vec<String>,
    #[serde(default, skip_serializing)]
    identity_policies: Option<Vec<String>>,
    #[serde(rename(deserialize = "lease_duration"))]
    ttl: u64,
    orphan: bool,
}

#[derive(Deserialize, Serialize)]
struct WrappingToken<'a> {
    #[serde(rename(serialize = "wrapping_token"))]
    token: &'a str,
    #[serde(rename(serialize = "wrapping_ttl"))]
    ttl: u64,
    #[serde(rename(serialize = "accessor"))]
    wrapped_accessor: &'a str,
}

impl Create {
    pub(super) async fn run(&self, session: &VaultSession, format: Format) -> Result<(), CliError> {
        let has_end = self.ttl.or(self.max_ttl).or(self.period).is_some() || self.role.is_some();
        let is_administrators_own = session.is_temporary() && self.policies.iter().any(|name| name == "root");
        if is_administrators_own && !has_end {
            return Err(CliError::Usage(
                "a root token needs --ttl; `conclave vault root-token` creates one that does not expire"
                    .to_owned(),
            ));
        }
        let route = match &self.role {
            Some(role) => format!("auth/token/create/{}", path_segment("role name", role)?),
            None if self.orphan => "auth/token/create-orphan".to_owned(),
            None => "auth/token/create".to_owned(),
        };
        let mut body = self.body();
        // It has no entity or user, so only its name can show whose it is.
        if is_administrators_own && self.name.is_none() {
            let principal = session.client().whoami().await?.principal;
            let name: String = principal.chars().take(DEFAULT_NAME_CHARACTERS_MAX).collect();
            body.insert("display_name".to_owned(), name.into());
        }
        let request = VaultRequest::write(&route, &body).wrapped(self.wrap_ttl);
        let response = session.send(request).await?;
        let summary = match response.parse::<Response<'_>>()? {
            Response {
                auth: Some(token), ..
            } => {
                format.print(&token, || token.token.to_owned())?;
                self.warn_about_inherited_policies(&token, format);
                token.describe()
            }
            Response {
                wrap_info: Some(wrapping),
                ..
            } => {
                format.print(&wrapping, || wrapping.token.to_owned())?;
                format!(
                    "This wraps the token {}. Unwrap it within {} with `conclave api write --no-token sys/wrapping/unwrap \
                     token=- --field token{}`.",
                    wrapping.wrapped_accessor,
                    duration(wrapping.ttl),
                    namespace_option(session)
                )
            }
            _ => return Err(CliError::Other("the node's response has no token".to_owned())),
        };
        if format == Format::Text {
            print_stderr(&summary);
        }
        Ok(())
    }

    /// A child token belongs to its creator's entity, so `--policy` does not limit it.
    fn warn_about_inherited_policies(&self, token: &NewToken<'_>, format: Format) {
        let mut inherited = token.identity_policies.clone().unwrap_or_default();
        inherited.retain(|name| name != "default" && !self.policies.contains(name));
        if !self.policies.is_empty() && !inherited.is_empty() && self.role.is_none() {
            format.warn(&format!(
                "the token acts as you, so it also has the policies of your entity and groups: {}. A token \
                 created with --orphan does not",
                inherited.join(", ")
            ));
        }
    }

    /// Only the fields that are set, because a policy can restrict which ones a request may have.
    fn body(&self) -> Map<String, Value> {
        let seconds = |duration: Option<Duration>| duration.map(|duration| json!(duration.as_secs()));
        let fields = [
            (
                "policies",
                (!self.policies.is_empty()).then(|| json!(self.policies)),
            ),
            ("display_name", self.name.as_ref().map(|name| json!(name))),
            ("ttl", seconds(self.ttl)),
            ("explicit_max_ttl", seconds(self.max_ttl)),
            ("period", seconds(self.period)),
            ("num_uses", self.uses.map(Value::from)),
            (
                "no_default_policy",
                self.no_default_policy.then_some(Value::Bool(true)),
            ),
        ];
        let fields = fields.into_iter();
        fields
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .collect()
    }
}

impl NewToken<'_> {
    fn describe(&self) -> String {
        let expiry = match (self.ttl, self.orphan) {
            (0, true) => "never".to_owned(),
            (0, false) => "with your own token (see --orphan)".to_owned(),
            (ttl, true) => format!("in {}", duration(ttl)),
            (ttl, false) => format!(
                "in {}, or earlier with your own token (see --orphan)",
                duration(ttl)
            ),
        };
        details(&[
            ("Accessor", self.accessor.to_owned()),
            ("Policies", list_or_none(&self.policies)),
            ("Expires", expiry),
        ])
    }
}
