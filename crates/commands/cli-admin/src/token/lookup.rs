//! A token's details, and `conclave token list`.

use crate::{
    policy::normalize_name,
    text::{details, duration, list_or_none},
};
use conclave_cli_connection::vault::{VaultRequest, VaultSession};
use conclave_cli_io::{
    CliError,
    output::{Format, one_line, table},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The response to a lookup, without the token itself. Durations are in seconds.
#[derive(Deserialize, Serialize)]
pub(super) struct TokenDetails {
    pub(super) accessor: String,
    pub(super) display_name: String,
    policies: Vec<String>,
    #[serde(default)]
    identity_policies: Vec<String>,
    path: String,
    entity_id: String,
    issue_time: Option<String>,
    expire_time: Option<String>,
    ttl: u64,
    period: Option<u64>,
    renewable: bool,
    orphan: bool,
    num_uses: u32,
    #[serde(default)]
    bound_cidrs: Vec<String>,
    meta: Option<BTreeMap<String, String>>,
}

impl TokenDetails {
    /// Its own policies and those of its entity, in order.
    pub(super) fn all_policies(&self) -> Vec<String> {
        let mut policies = [&self.policies[..], &self.identity_policies].concat();
        policies.sort();
        policies.dedup();
        policies
    }

    pub(super) fn describe(&self) -> String {
        let expiry = self.expire_time.as_deref();
        let expiry = expiry.map(|time| format!("{} (in {})", whole_seconds(time), duration(self.ttl)));
        let metadata = self
            .meta
            .iter()
            .flatten()
            .map(|(key, value)| format!("{key}={value}"));
        details(&[
            ("Accessor", self.accessor.clone()),
            ("Name", self.display_name.clone()),
            ("Policies", list_or_none(&self.policies)),
            ("Entity", self.entity_id.clone()),
            ("Entity's policies", self.identity_policies.join(", ")),
            ("Created by", self.path.clone()),
            (
                "Created",
                self.issue_time.as_deref().map(whole_seconds).unwrap_or_default(),
            ),
            ("Expires", expiry.unwrap_or_else(|| "never".to_owned())),
            ("Period", self.period.map(duration).unwrap_or_default()),
            ("Renewable", self.renewable.to_string()),
            ("Orphan", self.orphan.to_string()),
            (
                "Uses left",
                if self.num_uses > 0 {
                    self.num_uses.to_string()
                } else {
                    String::new()
                },
            ),
            ("Networks", self.bound_cidrs.join(", ")),
            ("Metadata", metadata.collect::<Vec<_>>().join("\n")),
        ])
    }

    fn row(&self) -> [String; 5] {
        [
            self.accessor.clone(),
            one_line(&self.display_name),
            one_line(&self.path),
            self.expire_time
                .as_deref()
                .map_or_else(|| "never".to_owned(), whole_seconds),
            self.all_policies().join(","),
        ]
    }
}

/// Lists the tokens, oldest first, without the one that exists only for this command.
pub(super) async fn list(
    session: &VaultSession,
    policy: Option<&str>,
    format: Format,
) -> Result<(), CliError> {
    #[derive(Deserialize)]
    struct Page {
        key_info: BTreeMap<String, TokenDetails>,
        next: Option<String>,
    }
    let (policy, mut tokens, mut after) = (policy.map(normalize_name), Vec::new(), Some(String::new()));
    while let Some(cursor) = after.take() {
        let request = VaultRequest::list("auth/token/accessors").query("detailed", "true");
        let Some(page) = session.find::<Page>(request.query("after", &cursor)).await? else {
            break;
        };
        let own_accessor = session.temporary_accessor().await;
        tokens.extend(page.key_info.into_values().filter(|token| {
            own_accessor.as_ref() != Some(&token.accessor)
                && policy
                    .as_ref()
                    .is_none_or(|policy| token.all_policies().contains(policy))
        }));
        after = page.next;
    }
    tokens.sort_by_cached_key(|token| token.issue_time.as_deref().map(whole_seconds));
    format.print(&tokens, || {
        let rows: Vec<_> = tokens.iter().map(TokenDetails::row).collect();
        table(["ACCESSOR", "NAME", "CREATED BY", "EXPIRES", "POLICIES"], &rows)
    })
}

/// A time in UTC without its fraction of a second.
fn whole_seconds(time: &str) -> String {
    match time.split_once('.') {
        Some((seconds, _)) => format!("{seconds}Z"),
        None => time.to_owned(),
    }
}
