//! The messages of `tasks/sso/`. A namespace has at most one setup for OIDC, and one for LDAP.

use super::{SecretText, SetupStatus, TaskReport, teams::TeamUser};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The request of `sso/setup`, which also changes an existing setup. It describes the whole setup.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SsoRequest {
    /// Exactly as the provider's discovery document has it.
    pub issuer: String,
    /// The provider's CA in PEM. Default: the system's CAs.
    #[serde(default)]
    pub issuer_ca: Option<String>,
    pub client_id: String,
    /// Optional while the issuer, its CA and the client ID stay the same.
    #[serde(default)]
    pub client_secret: Option<SecretText>,
    /// The provider's groups whose members administer the namespace.
    #[serde(default)]
    pub admin_groups: Vec<String>,
    /// The people who administer the namespace, named as a team's users are. `None` keeps them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_users: Option<Vec<String>>,
    /// The addresses at which people open the console, such as `https://secrets.example.org:8200`. Default: that of this
    /// request.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// The scopes in addition to `openid`. Default: those of `profile`, `email` and `groups` that the provider offers.
    #[serde(default)]
    pub scopes: Option<Vec<String>>,
    /// Default: `groups`.
    #[serde(default)]
    pub groups_claim: Option<String>,
    /// The claim with a person's readable name. Default: `email`. If it is absent or unverified, `preferred_username` is used.
    #[serde(default)]
    pub name_claim: Option<String>,
    /// Claims that a login must have, such as Google's `hd`.
    #[serde(default)]
    pub required_claims: BTreeMap<String, String>,
    /// The path of the auth method. Default: `oidc`.
    #[serde(default)]
    pub path: Option<String>,
    /// Allows a new issuer, or a new client with pairwise subjects. Set it only if that gives everyone the same `sub` as the old one.
    #[serde(default)]
    pub same_subjects: bool,
    /// Whether it repeats a removal that worked, so that an edit by hand must not make it fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeats_removal: bool,
    /// Fail unless this is still the setup's revision.
    #[serde(default)]
    pub revision: Option<String>,
    #[serde(default)]
    pub dry_run: bool,
}

/// The settings of single sign-on. [`SsoRequest`] describes the fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
pub struct SsoSettings {
    pub issuer: String,
    pub issuer_ca: Option<String>,
    pub client_id: String,
    pub admin_groups: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub admin_users: Vec<TeamUser>,
    pub addresses: Vec<String>,
    pub scopes: Vec<String>,
    pub groups_claim: String,
    pub name_claim: String,
    pub required_claims: BTreeMap<String, String>,
    pub path: String,
}

/// The response of `sso/show`, which is 404 if there is no setup.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Sso {
    #[serde(flatten)]
    pub settings: SsoSettings,
    /// The redirect addresses to register at the provider.
    pub redirect_uris: Vec<String>,
    #[serde(flatten)]
    pub status: SetupStatus,
}

/// The response of `sso/setup`. A dry run checks the discovery document too, and needs no client secret.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SsoResult {
    #[serde(flatten)]
    pub report: TaskReport,
    pub sso: Sso,
}

/// The request of `sso/remove` and `sso/ldap/remove`, whose response is a [`TaskReport`].
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SsoRemoveRequest {
    pub dry_run: bool,
}

/// The request of `sso/block-offboarded`, whose response is a [`TaskReport`] with only warnings.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct BlockOffboardedRequest {
    /// The path below `auth/` of an OIDC, JWT, LDAP or GitHub auth method.
    pub auth_path: String,
}

/// The request of `sso/test`. The client completes an ordinary OIDC or LDAP login, and hands over its token, which is then revoked.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct SsoTestRequest {
    pub token: SecretText,
}

/// Who a test login was, and what it got.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SsoTestResult {
    /// The readable name, or the subject if the provider sent none.
    pub name: String,
    /// The `sub` claim or the directory's name, which identifies the person.
    pub subject: Option<String>,
    pub entity_id: String,
    /// The groups that the provider reported. `None` if it sent no groups claim.
    pub groups: Option<Vec<String>>,
    /// The policies of the token, its entity and their groups.
    pub policies: Vec<String>,
    /// The teams among those policies.
    pub teams: Vec<String>,
    /// Whether the login has the policy of the administrators' groups.
    pub is_administrator: bool,
    pub warnings: Vec<String>,
}

/// The kind of an LDAP directory, which decides how users and groups are found.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum DirectoryPreset {
    #[default]
    Openldap,
    ActiveDirectory,
}

/// The request of `sso/ldap/setup`, which also changes an existing setup. It describes the whole setup.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct DirectoryRequest {
    pub preset: DirectoryPreset,
    /// The servers, in the order in which they are tried. `ldap://` uses StartTLS.
    pub urls: Vec<String>,
    /// The directory's CA in PEM. Default: the system's CAs.
    #[serde(default)]
    pub ca: Option<String>,
    /// The account that searches for users and groups.
    pub bind_dn: String,
    /// Optional while only the administrators change.
    #[serde(default)]
    pub bind_password: Option<SecretText>,
    /// Where users are searched.
    pub user_dn: String,
    /// Where groups are searched.
    pub group_dn: String,
    /// The attribute with the name that people type, which also identifies them. Default: the preset's.
    #[serde(default)]
    pub user_attribute: Option<String>,
    /// Vault's `userfilter`. Default: the preset's.
    #[serde(default)]
    pub user_filter: Option<String>,
    /// Vault's `groupfilter`. Default: the preset's.
    #[serde(default)]
    pub group_filter: Option<String>,
    /// The `cn` of each group whose members administer the namespace.
    #[serde(default)]
    pub admin_groups: Vec<String>,
    /// The people who administer the namespace, named as a team's users are. `None` keeps them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_users: Option<Vec<String>>,
    /// The path of the auth method. Default: `ldap`.
    #[serde(default)]
    pub path: Option<String>,
    /// Allows other servers, or another place or attribute of users. Set it only if each name still means the same person.
    #[serde(default)]
    pub same_users: bool,
    /// Whether it repeats a removal that worked, so that an edit by hand must not make it fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repeats_removal: bool,
    /// Fail unless this is still the setup's revision.
    #[serde(default)]
    pub revision: Option<String>,
    #[serde(default)]
    pub dry_run: bool,
}

/// The settings of single sign-on with LDAP. [`DirectoryRequest`] describes the fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
pub struct DirectorySettings {
    pub preset: DirectoryPreset,
    pub urls: Vec<String>,
    pub ca: Option<String>,
    pub bind_dn: String,
    pub user_dn: String,
    pub group_dn: String,
    pub user_attribute: String,
    pub user_filter: String,
    pub group_filter: String,
    pub admin_groups: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub admin_users: Vec<TeamUser>,
    pub path: String,
}

/// The response of `sso/ldap/show`, which is 404 if there is no setup.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Directory {
    #[serde(flatten)]
    pub settings: DirectorySettings,
    #[serde(flatten)]
    pub status: SetupStatus,
}

/// The response of `sso/ldap/setup`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct DirectoryResult {
    #[serde(flatten)]
    pub report: TaskReport,
    pub directory: Directory,
}
