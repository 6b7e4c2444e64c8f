//! The stored form of Vault tokens.

use super::{Lease, LeaseContent, PathIndexed};
use conclave_proto::identity::AuditIdentity;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

/// The content of a token's lease.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Token {
    /// Its policy names, sorted.
    pub policies: Vec<String>,
    /// The name that audit entries show together with the token's handle.
    pub display_name: String,
    /// The API path that created it.
    pub path: String,
    /// Metadata from its creator, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<BTreeMap<String, String>>,
    /// Whether it was created as an orphan.
    pub is_orphan: bool,
    /// Whether it can be renewed.
    pub is_renewable: bool,
    /// Whether it substitutes for a batch token, and so creates no tokens. Logins store this at any state machine version,
    /// because it only restricts. Such a token is not renewable, so an older node neither renews nor rewrites it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_batch: bool,
    /// Its TTL in milliseconds, at creation and at renewal. 0: it does not expire.
    pub ttl_ms: u64,
    /// The period of a periodic token in milliseconds. 0: it is not periodic.
    #[serde(default)]
    pub period_ms: u64,
    /// Its explicit maximum TTL. 0: not set.
    #[serde(default)]
    pub explicit_max_ms: u64,
    /// The maximum TTL that its issuer allowed when it was created. 0: not set.
    #[serde(default)]
    pub max_ms: u64,
    /// The networks from which it can be used. Empty: any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bound_to: Vec<IpNet>,
    /// The user or role that issued it, which is checked again at renewal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<IssuingRole>,
    /// The ID of its entity. The policies of the entity and its groups apply in addition to the token's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
    /// The account whose request limits it shares: the user who logged in, or the holder of its topmost
    /// ancestor. `None`: it has its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The TTL in milliseconds that its last renewal gave it. Unlike a timestamp, this is the same after most renewals,
    /// which therefore need not encrypt the token again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal_ttl_ms: Option<u64>,
    /// Who is behind it, as of its creation. Read it with [`Lease::audit_identity`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Arc<AuditIdentity>>,
}

/// The user or role that issued a token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuingRole {
    /// The auth method, such as `userpass` or `token`.
    pub method: String,
    /// The accessor of its mount.
    pub accessor: String,
    /// Its name in that mount.
    pub name: String,
}

impl LeaseContent for Token {
    const KIND: &'static str = "token";
    const IS_REMEMBERED: bool = true;
    const IS_INDEXED: bool = true;

    fn principal(&self, handle: &str) -> Option<String> {
        Some(format!("token:{}/{handle}", self.display_name))
    }

    fn audited_policies(&self) -> &[String] {
        &self.policies
    }
}

impl PathIndexed for Token {
    const IS_SPLIT_BY_SEGMENT: bool = true;

    fn path(&self) -> &str {
        &self.path
    }

    /// Ends before the name of a user or a token role: `auth/userpass/login`, `auth/token/create`. Stored keys depend on
    /// this, so it must never change.
    fn stem(&self) -> &str {
        let segments = self.path.split('/').position(|segment| segment == "login");
        let slash = self.path.match_indices('/').nth(segments.unwrap_or(2));
        slash.map_or(self.path.as_str(), |(offset, _)| &self.path[..offset])
    }
}

impl Token {
    /// The prefix of every token.
    pub const PREFIX: &'static str = "s.";
    /// The name of the root policy, which allows everything and is never combined with another.
    pub const ROOT: &'static str = "root";

    /// Whether it is a root token.
    pub fn is_root(&self) -> bool {
        self.policies == [Self::ROOT]
    }

    /// Whether it has no recorded creator, although it does not come from a login.
    pub fn is_unattributed(&self) -> bool {
        self.identity.is_none() && self.entity.is_none() && self.is_orphan
    }

    /// Whether it can be used from this address.
    pub fn is_usable_from(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.bound_to.is_empty() || self.bound_to.iter().any(|network| network.contains(&address))
    }
}

impl Lease<Token> {
    /// State time in milliseconds of the last renewal. `None`: the token was never renewed.
    pub fn last_renewal_ms(&self) -> Option<u64> {
        let (ends_ms, first_ttl_ms) = (self.ends_ms?, self.content.ttl_ms);
        // A node that does not store the TTL of renewals leaves only a moved expiry. Most clients renew for the first TTL.
        let has_moved = ends_ms != self.made_ms.saturating_add(first_ttl_ms);
        let ttl_ms = self
            .content
            .renewal_ttl_ms
            .or(has_moved.then_some(first_ttl_ms))?;
        Some(ends_ms.saturating_sub(ttl_ms).min(self.seen_ms).max(self.made_ms))
    }

    /// How audit entries name the token's holder.
    pub fn holder(&self) -> String {
        format!("{}/{}", self.content.display_name, self.handle)
    }

    /// The account whose request limits apply to this token and its descendants.
    pub fn account(&self) -> String {
        self.content.account.clone().unwrap_or_else(|| self.holder())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stem_ends_before_a_user_or_role() {
        for (path, stem) in [
            ("auth/token/create", "auth/token/create"),
            ("auth/token/create/ci/v1", "auth/token/create"),
            ("auth/approle/login", "auth/approle/login"),
            ("auth/team/people/login/ada", "auth/team/people/login"),
            ("auth/people/login/login", "auth/people/login"),
            ("auth/oidc/oidc/callback", "auth/oidc/oidc"),
            ("", ""),
        ] {
            let token = Token {
                path: path.to_owned(),
                ..Token::default()
            };
            assert_eq!(token.stem(), stem);
        }
    }

    #[test]
    fn a_token_is_usable_only_from_its_bound_networks() {
        let token = |bound_to: &[&str]| Token {
            bound_to: bound_to.iter().map(|network| network.parse().unwrap()).collect(),
            ..Token::default()
        };
        let bound = token(&["10.0.0.0/8", "::1/128"]);
        for (address, is_usable) in [
            ("10.1.2.3", true),
            ("::ffff:10.1.2.3", true),
            ("11.1.2.3", false),
            ("::1", true),
            ("::2", false),
        ] {
            assert_eq!(
                bound.is_usable_from(address.parse().unwrap()),
                is_usable,
                "{address}"
            );
            assert!(token(&[]).is_usable_from(address.parse().unwrap()));
        }
    }
}
