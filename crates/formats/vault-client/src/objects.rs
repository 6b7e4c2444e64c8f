//! The objects that several clients read. Field names are Vault's, and TTLs are in seconds.

use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The `data` of a list.
#[derive(Default, Deserialize)]
pub struct Keys {
    /// Missing from an empty list that comes with a warning, as Vault's about an unknown `limit`.
    #[serde(default, deserialize_with = "or_empty")]
    pub keys: Vec<String>,
}

/// The `data` of `sys/mounts` or `sys/auth`, by path with a trailing slash.
pub type MountTable = BTreeMap<String, Mount>;

/// A secrets engine or an auth method.
#[derive(Clone, Debug, Deserialize)]
pub struct Mount {
    #[serde(rename = "type")]
    pub kind: String,
    /// Set only by `sys/internal/ui/mounts/PATH`.
    #[serde(default)]
    pub path: String,
    #[serde(default)]
    pub accessor: String,
    /// The default mount's accessor in the native API, if `accessor` is an imported one.
    pub store: Option<String>,
    #[serde(default)]
    pub description: String,
    #[serde(default, deserialize_with = "or_empty")]
    pub options: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "or_empty")]
    pub config: MountConfig,
}

/// A mount's settings. A TTL that is not set is 0.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct MountConfig {
    pub default_lease_ttl: u64,
    pub max_lease_ttl: u64,
    #[serde(deserialize_with = "or_empty")]
    pub listing_visibility: String,
}

impl Mount {
    /// Whether a KV mount has version 2.
    pub fn is_versioned(&self) -> bool {
        self.options.get("version").is_some_and(|version| version == "2")
    }
}

/// A token that was just issued or renewed.
#[derive(Deserialize)]
pub struct Auth {
    #[serde(deserialize_with = "wiped")]
    pub client_token: Zeroizing<String>,
    #[serde(default, deserialize_with = "or_empty")]
    pub policies: Vec<String>,
    /// Zero if the token does not expire.
    pub lease_duration: u64,
}

/// The `data` of a token's lookup, without the token itself.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Token {
    pub accessor: String,
    pub display_name: String,
    pub entity_id: String,
    #[serde(deserialize_with = "or_empty")]
    pub policies: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    pub identity_policies: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    pub meta: BTreeMap<String, String>,
    /// Zero if the token does not expire.
    pub ttl: u64,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct Entity {
    pub id: String,
    pub name: String,
    pub disabled: bool,
    #[serde(default, deserialize_with = "or_empty")]
    pub metadata: BTreeMap<String, String>,
    #[serde(default, deserialize_with = "or_empty")]
    pub policies: Vec<String>,
    #[serde(default, deserialize_with = "or_empty")]
    pub merged_entity_ids: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    pub direct_group_ids: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    pub inherited_group_ids: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    pub aliases: Vec<Alias>,
}

/// An entity's or group's name in one auth method.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Alias {
    pub id: String,
    pub name: String,
    pub canonical_id: String,
    pub mount_accessor: String,
    #[serde(deserialize_with = "or_empty")]
    pub mount_path: String,
    #[serde(deserialize_with = "or_empty")]
    pub mount_type: String,
    #[serde(deserialize_with = "or_empty")]
    pub metadata: BTreeMap<String, String>,
    #[serde(deserialize_with = "or_empty")]
    pub custom_metadata: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Group {
    pub id: String,
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(deserialize_with = "or_empty")]
    pub policies: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    pub member_entity_ids: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    pub member_group_ids: Vec<String>,
    #[serde(deserialize_with = "or_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Its `id` is empty if the group has no alias.
    #[serde(deserialize_with = "or_empty")]
    pub alias: Alias,
}

/// A role or user of any auth method.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Role {
    #[serde(deserialize_with = "or_empty")]
    pub token_policies: Vec<String>,
    pub token_no_default_policy: bool,
    #[serde(deserialize_with = "or_empty")]
    pub alias_metadata: BTreeMap<String, String>,
    /// `jwt` or `oidc` in those auth methods, otherwise empty.
    pub role_type: String,
    /// Only for a userpass user.
    pub password_set: Option<bool>,
}

/// Vault writes an empty list or map as `null`.
fn or_empty<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn wiped<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Zeroizing<String>, D::Error> {
    String::deserialize(deserializer).map(Zeroizing::new)
}
