//! The author of a version. It is stored with the version, so it outlives the audit entry.

use serde::{Deserialize, Serialize};

/// Who created a version. It has no token accessor, because anyone who may read the secret's metadata sees it.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct VersionAuthor {
    /// The token's display name, or the principal of any other caller.
    pub actor: String,
    /// `create` for a secret's first write, `update`, `patch` or `import`.
    pub operation: String,
    /// The ID of the token's entity.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entity_id: Option<String>,
    /// The user, role, device or key behind the credential, such as `role:ci via user:ada`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub identity: Option<String>,
}
