//! The JSON of a key in responses, and the key types.

use conclave_api::state_time;
use conclave_proto::tailnet_permissions::Scope;
use conclave_service::leases::{ApiKey, KeyPermissions, KnownKey};
use conclave_types::name::Tags;
use serde::Serialize;

/// A key in a response. Absent values are omitted, because Go cannot parse an empty string as a time.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct KeyView<'a> {
    id: &'a str,
    key_type: &'static str,
    /// The key's secret. Only in the response to its creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a str>,
    description: &'a str,
    created: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<String>,
    /// The time from creation to expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    expiry_seconds: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revoked: Option<String>,
    invalid: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    capabilities: Option<Capabilities<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    scopes: Option<Vec<String>>,
    #[serde(skip_serializing_if = "has_no_tags")]
    tags: Option<&'a Tags>,
    user_id: &'a str,
}

#[derive(Serialize)]
pub(super) struct KeyList<'a> {
    pub(super) keys: Vec<KeyView<'a>>,
}

#[derive(Serialize)]
struct Capabilities<'a> {
    devices: DeviceCapabilities<'a>,
}

#[derive(Serialize)]
struct DeviceCapabilities<'a> {
    create: CreateCapability<'a>,
}

#[derive(Serialize)]
struct CreateCapability<'a> {
    reusable: bool,
    ephemeral: bool,
    preauthorized: bool,
    #[serde(skip_serializing_if = "Tags::is_empty")]
    tags: &'a Tags,
}

fn has_no_tags(tags: &Option<&Tags>) -> bool {
    tags.is_none_or(Tags::is_empty)
}

/// The key types. Managing each requires its own scope.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyType {
    Auth,
    Api,
    Client,
}

impl KeyType {
    pub(super) const ALL: [Self; 3] = [Self::Auth, Self::Api, Self::Client];

    /// `None` for a Scaleway key.
    pub(super) fn from_key(key: &ApiKey) -> Option<Self> {
        match key.allows {
            KeyPermissions::Project(_) => None,
            KeyPermissions::Machines(_) => Some(Self::Auth),
            KeyPermissions::Tailnet(_) => Some(Self::Api),
            KeyPermissions::Client(_) => Some(Self::Client),
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::Auth => "auth",
            Self::Api => "api",
            Self::Client => "client",
        }
    }

    pub(super) fn scope(self) -> Scope {
        match self {
            Self::Auth => Scope::AuthKeys,
            Self::Api => Scope::ApiAccessTokens,
            Self::Client => Scope::OauthKeys,
        }
    }
}

/// Builds the response for a key. `None` for a Scaleway key.
pub(super) fn render_key<'a>(key: &'a KnownKey, secret: Option<&'a str>) -> Option<KeyView<'a>> {
    let kind = KeyType::from_key(&key.key)?;
    let permissions = match &key.key.allows {
        KeyPermissions::Tailnet(permissions) => Some(permissions),
        KeyPermissions::Client(client) => Some(&client.rights),
        KeyPermissions::Project(_) | KeyPermissions::Machines(_) => None,
    };
    let capabilities = match &key.key.allows {
        KeyPermissions::Machines(capabilities) => Some(Capabilities {
            devices: DeviceCapabilities {
                create: CreateCapability {
                    reusable: capabilities.reusable,
                    ephemeral: capabilities.ephemeral,
                    preauthorized: capabilities.preauthorized,
                    tags: &capabilities.tags,
                },
            },
        }),
        _ => None,
    };
    Some(KeyView {
        id: &key.id,
        key_type: kind.as_str(),
        key: secret,
        description: &key.key.description,
        created: state_time::rfc3339_seconds(key.made_ms),
        expires: key.ends_ms.map(state_time::rfc3339_seconds),
        expiry_seconds: key
            .ends_ms
            .map(|ends_ms| ends_ms.saturating_sub(key.made_ms) / 1_000),
        revoked: key.deleted_ms.map(state_time::rfc3339_seconds),
        invalid: key.living.is_none(),
        capabilities,
        scopes: permissions.map(|permissions| permissions.scopes.texts().collect()),
        tags: permissions.map(|permissions| &permissions.tags),
        user_id: key.key.owner.as_deref().unwrap_or_default(),
    })
}
