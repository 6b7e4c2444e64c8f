//! `conclave whoami`: shows the identity and the permissions that other commands have here.

use crate::{
    CliError,
    connection::{Connection, ResolvedConnection, now_ms},
    output::Format,
};
use clap::Args;
use conclave_client::views::{CallerDescription, GrantRule, TokenDescription};
use conclave_files::certificate::{CertificateInfo, seconds_to_ms};
use conclave_types::time::format_time_ms;
use serde::Serialize;

const LABEL_WIDTH: usize = 12;

/// Show who you are to the cluster: identity, policies or grants, and when the credential expires
///
/// It uses the same credential as any other command with these options and variables, and says where that comes from.
#[derive(Args, Debug)]
pub struct Whoami {
    #[command(flatten)]
    connection: Connection,
}

/// The node's description of the caller, and what only the CLI knows.
#[derive(Serialize)]
struct CallerView<'a> {
    #[serde(flatten)]
    caller: &'a CallerDescription,
    credential: String,
    context: Option<&'a str>,
    namespace: Option<&'a str>,
    addresses: &'a [String],
    expires_at: Option<String>,
}

impl Whoami {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let connection = self.connection.resolve()?;
        let caller = connection.client()?.whoami().await?;
        let expires_at_ms = match &caller.token {
            Some(token) => token.expires_ms,
            None => certificate_expiry_ms(&connection),
        };
        let view = CallerView {
            caller: &caller,
            credential: connection.source.to_string(),
            context: connection.context.as_deref(),
            namespace: connection.namespace.as_deref(),
            addresses: &connection.settings.addresses,
            expires_at: expires_at_ms.map(format_time_ms),
        };
        format.print(&view, || view.text(expires_at_ms))
    }
}

impl CallerView<'_> {
    fn text(&self, expires_at_ms: Option<u64>) -> String {
        let caller = self.caller;
        let token = caller.token.as_ref();
        let grants: Vec<String> = caller.grants.iter().map(describe_rule).collect();
        let permissions = [
            ("audit", caller.can_audit),
            ("operate", caller.can_operate),
            ("administrator", caller.is_administrator),
        ];
        let permissions: Vec<&str> = permissions
            .iter()
            .filter(|(_, is_granted)| *is_granted)
            .map(|(name, _)| *name)
            .collect();
        let rows = [
            ("Principal", Some(caller.principal.clone())),
            ("Identity", caller.identity.as_ref().map(ToString::to_string)),
            ("Credential", Some(self.credential.clone())),
            ("Context", self.context.map(str::to_owned)),
            ("Addresses", Some(self.addresses.join(","))),
            ("Namespace", self.namespace.map(str::to_owned)),
            ("Policies", token.map(|token| list_or_none(&all_policies(token)))),
            (
                "Grants",
                (token.is_none() && grants.is_empty()).then(|| "none".to_owned()),
            ),
            ("Grants", Some(grants.join(&format!("\n{:LABEL_WIDTH$}", "")))),
            ("Cluster", Some(permissions.join(", "))),
            (
                "Uses left",
                token
                    .and_then(|token| token.uses_left)
                    .map(|uses| uses.to_string()),
            ),
            (
                "Expires",
                (token.is_some() || expires_at_ms.is_some()).then(|| describe_expiry(expires_at_ms)),
            ),
        ];
        let lines = rows.into_iter().filter_map(|(label, value)| {
            let value = value.filter(|value| !value.is_empty())?;
            let label = format!("{label}:");
            Some(format!("{label:LABEL_WIDTH$}{value}"))
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// A rule in one line, such as `get, info on app/* (mount ci)`.
fn describe_rule(rule: &GrantRule) -> String {
    let mut text = rule.action.join(", ");
    if !rule.secret.is_empty() {
        text = format!("{text} on {}", rule.secret.join(", "));
    }
    for (key, value) in [
        ("namespace", &rule.namespace),
        ("mount", &rule.mount),
        ("store", &rule.store),
    ] {
        if let Some(value) = value {
            text = format!("{text} ({key} {value})");
        }
    }
    text
}

fn certificate_expiry_ms(connection: &ResolvedConnection) -> Option<u64> {
    let (path, _) = connection.settings.identity.as_ref()?;
    Some(seconds_to_ms(CertificateInfo::from_file(path)?.not_after_s))
}

/// A token's own policies and those of its identity, in order.
pub(super) fn all_policies(token: &TokenDescription) -> Vec<String> {
    let mut policies = [&token.policies[..], &token.identity_policies[..]].concat();
    policies.sort();
    policies.dedup();
    policies
}

pub(super) fn list_or_none(names: &[String]) -> String {
    if names.is_empty() {
        "none".to_owned()
    } else {
        names.join(", ")
    }
}

/// The time of an expiry, and how far away it is by this host's clock.
pub(super) fn describe_expiry(expires_at_ms: Option<u64>) -> String {
    let Some(time_ms) = expires_at_ms else {
        return "never".to_owned();
    };
    let remaining = match time_ms.saturating_sub(now_ms()).div_ceil(1_000) {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", (seconds + 30) / 60),
        seconds @ 7_200..172_800 => format!("{} h", (seconds + 1_800) / 3_600),
        seconds => format!("{} days", (seconds + 43_200) / 86_400),
    };
    format!("{} (in {remaining})", format_time_ms(time_ms))
}
