//! What is kept of the tokens of Vault's API.

use super::{Indexed, Kept, Lease};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr};

/// What is said of a token beside what its lease says.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Token {
    /// What decides its rights, in order.
    pub policies: Vec<String>,
    /// How records call its holder, beside the token's handle.
    pub display_name: String,
    /// By which path it was made.
    pub path: String,
    /// Pairs of the maker's own. `None`: nobody said anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub meta: Option<BTreeMap<String, String>>,
    /// Whether it was made to hang on no other.
    pub is_orphan: bool,
    /// Whether its end can be moved.
    pub is_renewable: bool,
    /// How long it lives in milliseconds, from when it is made and from when it is renewed; 0: it does not end by itself.
    pub ttl_ms: u64,
    /// The same of a token that can be renewed for ever; 0: it cannot.
    #[serde(default)]
    pub period_ms: u64,
    /// The longest that it was allowed to live in all; 0: nobody said.
    #[serde(default)]
    pub explicit_max_ms: u64,
    /// The longest that whoever decides about its renewal let it live in all when it was made; 0: nobody said.
    #[serde(default)]
    pub max_ms: u64,
    /// From where it can be used; none: from everywhere.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bound_to: Vec<IpNet>,
    /// By which record it was made, if by one: that has a say when it is renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// Who holds it: an entity's id. Its policies count beside the token's own, and those of its groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entity: Option<String>,
    /// With whom its holder's requests count: who logged in, or the holder of the topmost token that it hangs on. `None`:
    /// with no others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// The TTL in milliseconds that its last renewal gave it. Unlike a timestamp, this is the same after most renewals,
    /// which therefore need not encrypt the token again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal_ttl_ms: Option<u64>,
}

/// A record by which tokens are made: a user, or a role.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    /// Of which way to get a token: `userpass`, `token`.
    pub method: String,
    /// The accessor of the mount that it belongs to.
    pub accessor: String,
    /// Its name there.
    pub name: String,
}

impl Kept for Token {
    const KIND: &'static str = "token";
    const IS_REMEMBERED: bool = true;
    const IS_INDEXED: bool = true;
}

impl Indexed for Token {
    const IS_SPLIT_BY_SEGMENT: bool = true;

    fn path(&self) -> &str {
        &self.path
    }

    /// Ends before the name of a user or a token role: `auth/userpass/login`, `auth/token/create`. Stored keys depend on
    /// this, so it must never change.
    fn stem(&self) -> &str {
        let segments = self.path.split('/').position(|segment| segment == "login");
        let slash = self.path.match_indices('/').nth(segments.unwrap_or(2));
        slash.map_or(self.path.as_str(), |(at, _)| &self.path[..at])
    }
}

impl Token {
    /// What its text begins with.
    pub const PREFIX: &'static str = "s.";
    /// The policy that allows everything; no other counts beside it.
    pub const ROOT: &'static str = "root";

    /// Whether it may do everything.
    pub fn is_root(&self) -> bool {
        self.policies == [Self::ROOT]
    }

    /// Whether it can be used from there.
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

    /// How records name the token's holder.
    pub fn holder(&self) -> String {
        format!("{}/{}", self.content.display_name, self.handle)
    }

    /// With whom the requests of its holder count, and of those who hold what hangs on it.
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
    fn it_can_be_used_where_it_is_bound_to() {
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
