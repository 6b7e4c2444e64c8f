//! The messages of `tasks/share/create`.
//!
//! A link is `ORIGIN/ui/share#TOKEN`, with a wrapping token. Its recipient needs no credential: `sys/wrapping/lookup` describes
//! the token without spending it, and the `data` of `sys/wrapping/unwrap` is a [`SharedValue`].

use super::SecretText;
use serde::{Deserialize, Serialize};

/// What separates a link's origin from its token.
pub const LINK_PATH: &str = "/ui/share#";
/// The `creation_path` of a link's token. A token with another one holds something else, and should not be spent.
pub const CREATION_PATH: &str = "sys/wrapping/wrap";
pub const VALUE_BYTES_MAX: usize = 64 << 10;
pub const TTL_S_DEFAULT: u64 = 24 * 60 * 60;
pub const TTL_S_MAX: u64 = 7 * TTL_S_DEFAULT;

/// The request, which has either `value` or `secret`. It is not idempotent.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct ShareRequest {
    pub value: Option<SecretText>,
    /// Whether `value` is in base64.
    pub is_base64: bool,
    /// A secret of the task's namespace. The link holds a copy, and the read is audited.
    pub secret: Option<SharedSecret>,
    /// Default: a day. At most a week.
    pub ttl_s: Option<u64>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SharedSecret {
    /// Default: the default mount, or `secret/` of a namespace.
    pub mount: Option<String>,
    pub name: String,
    /// Default: the active one.
    pub version: Option<u32>,
    /// Default: the whole value.
    pub field: Option<String>,
}

#[derive(Clone, Deserialize, Serialize)]
pub struct ShareResult {
    /// It has the origin to which the request was addressed.
    pub link: SecretText,
    /// Names the link in the audit log, and revokes it at `auth/token/revoke-accessor` in `namespace`.
    pub accessor: String,
    /// The namespace of the caller's token.
    pub namespace: String,
    pub expires_ms: u64,
    pub warnings: Vec<String>,
}

/// What a link holds.
#[derive(Clone, Deserialize, Serialize)]
pub struct SharedValue {
    pub value: SecretText,
    /// Set only if the value is not UTF-8.
    #[serde(default)]
    pub is_base64: bool,
}
