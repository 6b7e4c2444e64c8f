//! The capabilities of Tailscale API keys: enrolling devices, or calling APIs within scopes.

use conclave_types::name::Tags;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, str::FromStr};

/// The capabilities of an auth key, which enrolls devices.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuthKeyCapabilities {
    /// Whether more than one device can join with it.
    pub reusable: bool,
    /// Whether its devices are removed after being offline for a while.
    pub ephemeral: bool,
    /// Whether its devices skip approval.
    pub preauthorized: bool,
    /// The tags of its devices.
    pub tags: Tags,
}

/// The permissions of an API key or OAuth client.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TailnetPermissions {
    /// Its scopes.
    pub scopes: Scopes,
    /// Its own tags, which are also the tags that it may assign to keys and devices.
    pub tags: Tags,
}

/// A set of scopes, each with an access level.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(into = "Vec<String>", try_from = "Vec<String>")]
pub struct Scopes(BTreeSet<GrantedScope>);

/// The kind of resource that a scope covers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Scope {
    /// Auth keys, which enroll devices.
    AuthKeys,
    /// OAuth clients.
    OauthKeys,
    /// Devices.
    Devices,
    /// API keys.
    ApiAccessTokens,
    /// Everything in the Tailscale API.
    All,
    /// The other APIs, subject to grants. This scope is specific to Conclave, and `all` does not include it.
    Secrets,
}

/// The access level within a scope. Write includes read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Access {
    Read,
    Write,
}

/// A string is not a valid scope.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "a scope must be secrets, or one of auth_keys, oauth_keys, devices:core, api_access_tokens and all, \
     optionally followed by `:read`"
)]
pub struct InvalidScopeError;

type GrantedScope = (Scope, Access);

impl TailnetPermissions {
    /// Whether `others` includes all these permissions, so that its holder may delegate them.
    pub fn are_within(&self, others: &Self) -> bool {
        self.scopes.are_within(&others.scopes) && self.tags.is_within(&others.tags)
    }
}

impl Scopes {
    /// Creates a set from scopes and access levels.
    pub fn new(scopes: impl IntoIterator<Item = (Scope, Access)>) -> Self {
        Self(scopes.into_iter().collect())
    }

    /// Parses one scope from each string.
    pub fn read<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Result<Self, InvalidScopeError> {
        let read = texts.into_iter().map(|text| parse_scope(text.as_ref()));
        read.collect::<Result<_, _>>().map(Self)
    }

    /// Whether the set allows this access to this scope.
    pub fn allow(&self, scope: Scope, access: Access) -> bool {
        self.0.iter().any(|(granted_scope, max_access)| {
            let includes = *granted_scope == scope || *granted_scope == Scope::All && scope != Scope::Secrets;
            includes && access <= *max_access
        })
    }

    /// Whether `others` allows everything that this set does.
    pub fn are_within(&self, others: &Self) -> bool {
        self.0.iter().all(|(scope, access)| others.allow(*scope, *access))
    }

    /// Whether the set is empty.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an OAuth client with these scopes needs tags, because the keys and devices that it creates
    /// have no other owner.
    pub fn need_tags(&self) -> bool {
        let tag_scopes = [Scope::AuthKeys, Scope::Devices];
        tag_scopes
            .iter()
            .any(|scope| self.0.contains(&(*scope, Access::Write)))
    }

    /// The scopes as strings.
    pub fn texts(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|granted_scope| format_scope(*granted_scope))
    }
}

impl Scope {
    const ALL_SCOPES: [Self; 6] = [
        Self::AuthKeys,
        Self::OauthKeys,
        Self::Devices,
        Self::ApiAccessTokens,
        Self::All,
        Self::Secrets,
    ];

    /// The scope's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::AuthKeys => "auth_keys",
            Self::OauthKeys => "oauth_keys",
            Self::Devices => "devices:core",
            Self::ApiAccessTokens => "api_access_tokens",
            Self::All => "all",
            Self::Secrets => "secrets",
        }
    }
}

const READ_ONLY: &str = ":read";

fn parse_scope(text: &str) -> Result<GrantedScope, InvalidScopeError> {
    let find_scope = |name: &str| Scope::ALL_SCOPES.into_iter().find(|scope| scope.as_str() == name);
    if let Some(scope) = find_scope(text) {
        return Ok((scope, Access::Write));
    }
    let read_only = text.strip_suffix(READ_ONLY).and_then(find_scope);
    // There is no `secrets:read`, because grants determine access to secrets.
    let read_only = read_only.filter(|scope| *scope != Scope::Secrets);
    read_only
        .map(|scope| (scope, Access::Read))
        .ok_or(InvalidScopeError)
}

fn format_scope((scope, access): GrantedScope) -> String {
    let end = match access {
        Access::Read => READ_ONLY,
        Access::Write => "",
    };
    format!("{}{end}", scope.as_str())
}

impl fmt::Display for Scopes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.texts().collect::<Vec<_>>().join(" "))
    }
}

/// Parses a space-separated list of scopes.
impl FromStr for Scopes {
    type Err = InvalidScopeError;

    fn from_str(text: &str) -> Result<Self, InvalidScopeError> {
        Self::read(text.split(' ').filter(|part| !part.is_empty()))
    }
}

impl From<Scopes> for Vec<String> {
    fn from(scopes: Scopes) -> Self {
        scopes.texts().collect()
    }
}

impl TryFrom<Vec<String>> for Scopes {
    type Error = InvalidScopeError;

    fn try_from(texts: Vec<String>) -> Result<Self, InvalidScopeError> {
        Self::read(texts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scopes(text: &str) -> Scopes {
        text.parse().expect("scopes")
    }

    #[test]
    fn all_is_everything_but_secrets() {
        let all = scopes("all");
        for scope in Scope::ALL_SCOPES {
            let is_included = scope != Scope::Secrets;
            assert_eq!(all.allow(scope, Access::Write), is_included, "{scope:?}");
            assert_eq!(scopes("all:read").allow(scope, Access::Read), is_included);
            assert!(!scopes("all:read").allow(scope, Access::Write));
        }
        assert!(scopes("all secrets").allow(Scope::Secrets, Access::Write));
        assert!(!scopes("auth_keys").allow(Scope::Devices, Access::Read));
    }

    #[test]
    fn delegated_scopes_must_be_a_subset() {
        for (delegated_scopes, parent_scopes, is_within) in [
            ("auth_keys:read", "auth_keys", true),
            ("auth_keys", "auth_keys:read", false),
            ("auth_keys devices:core", "all", true),
            (
                "all",
                "auth_keys oauth_keys devices:core api_access_tokens",
                false,
            ),
            ("secrets", "all", false),
            ("", "", true),
        ] {
            assert_eq!(
                scopes(delegated_scopes).are_within(&scopes(parent_scopes)),
                is_within,
                "{delegated_scopes} of {parent_scopes}"
            );
        }
    }

    #[test]
    fn scopes_round_trip() {
        let text = "auth_keys devices:core:read secrets";
        assert_eq!(scopes(text).to_string(), text);
        for wrong in [
            "devices",
            "Auth_keys",
            "secrets:read",
            "all:write",
            "auth_keys:read:read",
        ] {
            assert_eq!(wrong.parse::<Scopes>(), Err(InvalidScopeError), "{wrong}");
        }
        assert!(scopes("auth_keys").need_tags() && scopes("devices:core").need_tags());
        assert!(!scopes("auth_keys:read oauth_keys all").need_tags());
    }
}
