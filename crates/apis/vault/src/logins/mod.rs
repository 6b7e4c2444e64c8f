//! What all auth methods share. Each method is a crate of its own, `conclave-vault-auth-*`.
//!
//! | module | purpose |
//! |---|---|
//! | `parameters` | the `token_*` settings of roles and users |
//! | `networks` | CIDR restrictions |
//! | `names` | the names of users and roles |
//! | `records` | stores and lists users and roles |
//! | `login_preconditions` | fails a login whose user or role changes before the token is issued |
//! | `issue` | issues tokens and audits failed logins |
//! | `renewal` | checks the user or role again when a token is renewed |
//! | `recheck`, `renewal_secret` | ask an external service again when a token is renewed |
//! | `provider` | bounds the calls to that service |
//! | `role_listing` | lists users and roles with their policies |
//! | `role_mounts`, `user_mounts`, `people_mounts` | select the auth mounts that a search or an offboarding must ask |
//! | `past_roles` | rolls that list back to a past time |
//! | `user_search` | lists the users who have no entity |
//! | `lockout` | user lockout after failed logins |
//! | `method_roles` | role endpoints that several methods share |

mod issue;
pub mod lockout;
pub mod login_preconditions;
pub mod method_roles;
pub mod names;
pub mod networks;
mod parameters;
pub(crate) mod past_roles;
pub(crate) mod people_mounts;
pub mod provider;
pub(crate) mod recheck;
pub mod records;
mod renewal;
pub(crate) mod renewal_secret;
mod role_listing;
pub mod role_mounts;
pub(crate) mod user_mounts;
mod user_search;

pub use crate::errors::into_operation_error;
pub use conclave_vault_permissions::identity::provider_account::ProviderAccount;
pub use issue::{issue, issue_with_secret, reject_login};
pub use parameters::{DeprecatedField, TokenParameters};
pub use recheck::{Recheck, RecheckFuture, Rechecked};
pub(crate) use renewal::limits_from;
pub use renewal::{Renewal, RenewalFuture, renewal_limits};
pub(crate) use role_listing::HolderFilter;
pub use role_listing::{MappingKind, RoleListing, RolePolicies, RolesFuture};
pub use user_search::list_users;

use super::fields::Fields;
use conclave_types::credential;
use std::collections::BTreeMap;

/// A successful authentication, as an auth method reports it.
pub struct AuthResult {
    /// The name of the entity alias, which must be stable: a user name, a role ID or a claim.
    pub alias: String,
    pub account: ProviderAccount,
    /// The alias's metadata, for policy templates.
    pub alias_metadata: BTreeMap<String, String>,
    /// The name of the user or role that allowed the login. The token is renewable only while that exists.
    pub role: String,
    /// The part of the token's display name after the mount's path. Often empty.
    pub display_name: String,
    /// The token's metadata.
    pub metadata: BTreeMap<String, String>,
    /// The token settings of the role or user.
    pub parameters: TokenParameters,
    /// The user's groups, by the auth method's names for them.
    pub groups: Vec<String>,
}

/// A text field of a login, trimmed. `None`: it is missing, empty or malformed.
pub fn login_field(fields: &Fields, name: &'static str) -> Option<String> {
    let value = fields
        .string(name)
        .ok()
        .flatten()
        .filter(|value| !value.is_empty())?;
    Some(credential::trim(&value).to_owned())
}
