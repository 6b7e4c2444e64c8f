//! The `auth` object in the response to a login or renewal.

use conclave_service::leases::{Lease, Token};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The only token type.
pub const SERVICE: &str = "service";

/// Returns a token's expiry and remaining TTL in milliseconds. An expiry that is only inherited from the
/// parent is not reported.
pub fn expiry_and_ttl_ms(token: &Lease<Token>) -> Option<(u64, u64)> {
    let ends_ms = token.ends_ms.filter(|_| token.content.ttl_ms > 0)?;
    Some((ends_ms, ends_ms.saturating_sub(token.seen_ms)))
}

/// The `auth` object for a token that was created or renewed.
#[derive(Serialize)]
pub struct Auth<'a> {
    client_token: &'a str,
    accessor: &'a str,
    policies: Vec<&'a str>,
    token_policies: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    identity_policies: &'a [String],
    metadata: Option<&'a BTreeMap<String, String>>,
    lease_duration: u64,
    renewable: bool,
    entity_id: &'a str,
    token_type: &'a str,
    orphan: bool,
    mfa_requirement: Option<()>,
    num_uses: u32,
}

impl<'a> Auth<'a> {
    /// `id` is the token itself. It is empty for a renewal by accessor.
    pub fn new(token: &'a Lease<Token>, id: &'a str, identity_policies: &'a [String]) -> Self {
        let (content, end) = (&token.content, expiry_and_ttl_ms(token));
        let policies = content.policies.iter().chain(identity_policies);
        let policies: BTreeSet<&str> = policies.map(String::as_str).collect();
        Self {
            client_token: id,
            accessor: &token.handle,
            policies: policies.into_iter().collect(),
            token_policies: &content.policies,
            identity_policies,
            metadata: content.meta.as_ref(),
            lease_duration: end.map_or(0, |(_, remaining_ms)| remaining_ms / 1_000),
            renewable: content.is_renewable,
            entity_id: content.entity.as_deref().unwrap_or_default(),
            token_type: SERVICE,
            orphan: content.is_orphan,
            mfa_requirement: None,
            num_uses: token.uses_left.unwrap_or(0),
        }
    }
}
