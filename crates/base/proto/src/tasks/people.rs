//! The messages of `tasks/people/`, `tasks/users/` and `tasks/applications/`.
//!
//! A list that is `None` is unknown, and the message's `unknown` says why. While that has entries, any other list may be
//! incomplete.

use super::{APP_KEY, READABLE_NAME_KEY, SecretText, TaskReport, effective::EffectiveAccess};
use crate::kinds::AuthKind;
use conclave_types::name::Uuid;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most credentials for others in an [`OffboardResult`]. Revoking them makes room for the next.
pub const CREATED_MAX: usize = 1_000;
/// How many earlier names an entity keeps, and each of its aliases.
pub const EARLIER_NAMES_MAX: usize = 16;

/// The form in which a search compares names. Lowercase is not enough: `Σ` becomes `ς` at the end of a word and `σ` elsewhere,
/// so a part of a name would differ from the same letters in the whole name.
pub fn fold_for_search(text: &str) -> String {
    text.to_lowercase().replace('ς', "σ")
}

/// An entity, or a userpass user who has none yet.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
pub struct Person {
    /// The ID of the entity. A user without one has `ACCESSOR/NAME`, which stays valid once they have one.
    pub id: String,
    /// The most readable name. It is not unique, and its owner may be able to change it.
    pub name: String,
    /// All names by which they are found.
    pub names: Vec<String>,
    pub is_disabled: bool,
    /// Whether all its logins look like those of an application. `people/list` leaves it out.
    pub is_application: bool,
    pub logins: Vec<PersonLogin>,
    /// The client certificates that an administrator linked to them, such as `cn:ada`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub certificate_principals: Vec<String>,
}

/// An item of `people/list`. It has more than the person only with [`SearchRequest::details`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ListedPerson {
    #[serde(flatten)]
    pub person: Person,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub teams: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_activity: Option<LastUse>,
}

/// Whether this can be the name of a user or role, and so is one segment of a path.
pub fn is_record_name(name: &str) -> bool {
    let is_word = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let is_inner = |character: char| is_word(character) || matches!(character, '-' | '.');
    name.len() <= 512 && name.starts_with(is_word) && name.ends_with(is_word) && name.chars().all(is_inner)
}

/// A person's account at one auth method: an entity alias.
#[derive(Clone, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
pub struct PersonLogin {
    /// The path of the auth method, such as `auth/userpass/`. Empty if it was removed.
    pub mount: String,
    /// Its type, such as `userpass` or `oidc`.
    pub method: String,
    pub accessor: String,
    /// The name that identifies the account: a user name, or a claim such as `sub`. A role ID reads `(redacted)`.
    pub name: String,
    /// The role of the last login, if the method records it.
    pub role: Option<String>,
}

/// What [`Person::add_login`] needs of an alias besides its [`PersonLogin`].
pub struct LoginMetadata<'a> {
    /// What the last login reported.
    pub reported: &'a BTreeMap<String, String>,
    /// What administrators or the role set.
    pub custom: &'a BTreeMap<String, String>,
}

impl Person {
    /// An entity, before its aliases are added.
    pub fn of_entity(id: &str, name: &str, metadata: &BTreeMap<String, String>, is_disabled: bool) -> Self {
        let mut person = Self {
            id: id.to_owned(),
            name: name.to_owned(),
            is_disabled,
            ..Self::default()
        };
        person.add_name(name);
        if let Some(email) = metadata.get("email") {
            person.add_name(email);
        }
        person
    }

    /// The name and address that an administrator gave an entity.
    pub fn given_names(name: &str, metadata: &BTreeMap<String, String>) -> Vec<String> {
        let mut names = Self::of_entity("", name, metadata, false).names;
        names.retain(|name| !name.starts_with("entity_") || name.contains('@'));
        names
    }

    /// A userpass user who has no entity.
    pub fn of_user(mount: &str, accessor: &str, name: &str) -> Self {
        Self {
            id: format!("{accessor}/{name}"),
            name: name.to_owned(),
            names: vec![name.to_owned()],
            logins: vec![PersonLogin {
                mount: mount.to_owned(),
                method: "userpass".to_owned(),
                accessor: accessor.to_owned(),
                name: name.to_owned(),
                role: None,
            }],
            ..Self::default()
        }
    }

    /// Adds an alias, and fills in its role. The first one replaces a name that a login generated.
    pub fn add_login(
        &mut self,
        mut login: PersonLogin,
        LoginMetadata { reported, custom }: LoginMetadata<'_>,
    ) {
        let role = custom.get(APP_KEY).or(reported.get("role_name"));
        login.role = role
            .or(reported.get("role"))
            .or(reported.get("cert_name"))
            .cloned();
        // A person's subject can be a URL, or `f:ID:NAME` at Keycloak.
        let has_personal_claim = reported.contains_key(READABLE_NAME_KEY) || reported.contains_key("email");
        let is_person = login.method == "jwt" && has_personal_claim;
        let is_application = custom.contains_key(APP_KEY) || (login.looks_like_application() && !is_person);
        self.is_application = is_application && (self.is_application || self.logins.is_empty());
        let account = Some(&login.name).filter(|_| login.method != "approle");
        let claims = [READABLE_NAME_KEY, "email", "username"].map(|key| reported.get(key));
        // An LDAP alias can be a DN.
        let typed_name = reported.get("name").filter(|_| login.method == "ldap");
        let names: Vec<&String> = claims
            .into_iter()
            .chain([typed_name, account])
            .flatten()
            .collect();
        if let Some(name) = names.first().copied().or(login.role.as_ref())
            && self.name.starts_with("entity_")
        {
            self.name.clone_from(name);
        }
        for name in names {
            self.add_name(name);
        }
        self.logins.push(login);
    }

    /// A name or ID without the `user:` or `entity:` that the audit log and reports put before it.
    pub fn bare_name(text: &str) -> &str {
        let name = text.strip_prefix("user:").or(text.strip_prefix("entity:"));
        name.filter(|name| !name.is_empty()).unwrap_or(text)
    }

    /// The [`Self::id`] that `text` gives, if it has that form. A user's name can be a UUID too, so `user:` never gives one.
    pub fn id_in(text: &str) -> Option<&str> {
        let id = text.strip_prefix("entity:").unwrap_or(text);
        let is_uuid = Uuid::is_valid(id.as_bytes());
        (is_uuid || (id.starts_with("auth_userpass_") && id.contains('/'))).then_some(id)
    }

    /// Whether [`Self::id`] is that of an entity.
    pub fn has_entity(&self) -> bool {
        !self.id.contains('/')
    }

    /// Whether the ID or a name equals, or otherwise contains, `text`, in any case. An ID or a generated name
    /// matches only by a long prefix, because a short word such as `ada` occurs in many of them.
    pub fn matches(&self, text: &str, is_exact: bool) -> bool {
        let text = fold_for_search(text);
        self.names.iter().chain([&self.id]).any(|name| {
            let is_random = *name == self.id || name.starts_with("entity_");
            let name = fold_for_search(name);
            match (is_exact, is_random) {
                (true, _) => name == text,
                (false, true) => text.is_empty() || (text.len() >= 8 && name.starts_with(&text)),
                (false, false) => name.contains(&text),
            }
        })
    }

    pub fn add_name(&mut self, name: &str) {
        if !name.is_empty() && !self.names.iter().any(|known| known == name) {
            self.names.push(name.to_owned());
        }
    }
}

impl PersonLogin {
    /// The names by which the tasks know a login. An AppRole's role ID is not among them.
    pub fn names(method: &str, name: &str, metadata: LoginMetadata<'_>) -> Vec<String> {
        let login = Self {
            method: method.to_owned(),
            name: name.to_owned(),
            ..Self::default()
        };
        let mut person = Person::default();
        person.add_login(login, metadata);
        person.names
    }

    /// People and applications both use JWTs and certificates, so there the name decides.
    fn looks_like_application(&self) -> bool {
        match AuthKind::parse(&self.method) {
            Some(AuthKind::Approle | AuthKind::Kubernetes | AuthKind::Aws) => true,
            Some(AuthKind::Jwt) => self.name.contains([':', '/']),
            Some(AuthKind::Cert) => !self.name.contains(['@', ' ']),
            Some(
                AuthKind::Userpass | AuthKind::Ldap | AuthKind::Github | AuthKind::Oidc | AuthKind::Token,
            )
            | None => false,
        }
    }
}

/// The request of `people/list` and `applications/list`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct SearchRequest {
    /// Text that a name or ID must contain, in any case.
    pub search: String,
    /// The `next` of the previous page.
    pub after: Option<String>,
    /// People: at most 1,000, which is the default. Applications: at most 200; default 100.
    pub limit: Option<usize>,
    /// Adds each person's teams and last activity. A page then has at most 50.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub details: bool,
}

/// A page of people or applications. It can be short or empty although more follow. It is sorted by name, but people are
/// spread over the pages in no particular order.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct SearchPage<T> {
    pub items: Vec<T>,
    /// Set if more follow.
    pub next: Option<String>,
    /// What could not be searched, one sentence each.
    pub unknown: Vec<String>,
}

/// The request of `people/find`, whose response is one [`SearchPage`] of everyone with exactly this name, and of
/// `people/show`, which is 404 or 409 unless there is exactly one.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PersonRequest {
    /// An ID, or a name, email address or alias in any case, also after `user:` or `entity:`. An ID wins over names.
    pub person: String,
}

/// The response of `people/show`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PersonDetails {
    pub person: Person,
    pub groups: Vec<Membership>,
    /// The groups that grant them nothing now. Released clients would take any of `groups` for active.
    #[serde(default)]
    pub inactive_groups: Vec<Membership>,
    #[serde(default)]
    pub suggested_links: Vec<Question>,
    #[serde(flatten)]
    pub live: LiveView,
}

/// A group that a person is in.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Membership {
    pub id: String,
    /// `None` if the caller may not read the group. The group of a team is `team-NAME`.
    pub name: Option<String>,
    /// Whether a login reports the membership.
    pub is_external: bool,
    /// Whether they are a member only through another group.
    pub is_inherited: bool,
    #[serde(default)]
    pub state: MembershipState,
    /// The auth method that reports it, such as `auth/ldap/`.
    pub provider: Option<String>,
    /// The group's name at that provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_group: Option<String>,
    /// When the provider last confirmed it, if that is known.
    pub confirmed_ms: Option<u64>,
    pub ends_ms: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum MembershipState {
    #[default]
    Active,
    /// Its confirmation is too old, so it only restricts.
    Stale,
    Ended,
    /// The directory has it, and their next login there gets it.
    Pending,
}

/// Something that may be a person's, which only an administrator can decide.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Question {
    /// For [`OffboardRequest::rule_out`]. That of a person or certificate is also a [`LinkRequest::login`].
    pub id: String,
    pub kind: QuestionKind,
    pub namespace: String,
    pub description: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum QuestionKind {
    Person,
    Certificate,
    /// People log in there, and none of its logins is linked to this one.
    AuthMethod,
    ShareLinks,
    /// A principal that cannot be linked, or a kind of a later release.
    #[serde(other)]
    Other,
}

/// The request of `people/link` and `people/unlink`. Only a dry run takes a person's name instead of the ID.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct LinkRequest {
    pub person: String,
    /// `auth/MOUNT/NAME`, `NAME at auth/MOUNT/`, or a certificate's principal. To link, also another person.
    pub login: String,
    #[serde(default)]
    pub dry_run: bool,
}

/// The response of `people/link` and `people/unlink`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct LinkResult {
    #[serde(flatten)]
    pub report: TaskReport,
    pub person: Person,
    /// The `login` to send after a dry run.
    pub login: String,
}

/// The lease of a database user or of AWS credentials.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct HeldLease {
    pub id: String,
    pub description: String,
    pub expires_ms: Option<u64>,
}

/// What a person or application can do now, and has done last.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct LiveView {
    pub policies: Vec<HeldPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effective_access: Option<EffectiveAccess>,
    /// Not among `credentials`, because released clients reject a kind that they do not know.
    pub leases: Option<Vec<HeldLease>>,
    /// Up to 50 valid secret IDs, and the 50 newest valid tokens.
    pub credentials: Option<Vec<Credential>>,
    /// The number of all of them.
    pub credential_count: usize,
    pub last_activity: LastUse,
    /// What could not be found out, one sentence each.
    pub unknown: Vec<String>,
}

/// A policy, and why someone has it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct HeldPolicy {
    pub name: String,
    /// Such as `group team-payments`, `user ada`, `role sso`, `entity` or `token`.
    pub via: Vec<String>,
    /// Its first 100 rules. Empty if it does not exist, and for `default` and `root`.
    pub rules: Option<Vec<PolicyRule>>,
}

/// A rule of a policy, as it is written.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
pub struct PolicyRule {
    pub path: String,
    pub capabilities: Vec<String>,
}

/// A credential that is or may be valid. It never contains the secret part.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Credential {
    /// The kind, a colon, and the accessor or ID, such as `token:ACCESSOR`.
    pub id: String,
    pub kind: CredentialKind,
    /// A token's display name and policies, a secret ID's role, and so on.
    pub description: String,
    /// Its namespace, as a path from the root namespace.
    pub namespace: String,
    pub created_ms: Option<u64>,
    /// `None`: it does not expire, or that is unknown.
    pub expires_ms: Option<u64>,
    pub last_use: LastUse,
    /// If set, why it must be selected individually and not as one of "all".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caution: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum CredentialKind {
    /// Revoking it revokes its children and console sessions.
    Token,
    /// Revoking it also revokes the tokens of its logins.
    SecretId,
    /// A share link, or another wrapped response.
    WrappingToken,
    /// An API key or auth key.
    Key,
    Device,
    /// The password of another userpass user. Revoking it sets a random one, and revokes that user's tokens.
    Password,
    /// An unused key for ACME's external account binding. Revoking it deletes it.
    AcmeKey,
    /// An ACME account that was created with such a key. Revoking it leaves its certificates valid.
    AcmeAccount,
    /// An X.509 or SSH certificate. Revoking it puts it on its mount's revocation list.
    Certificate,
}

impl CredentialKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::SecretId => "secret-id",
            Self::WrappingToken => "wrapping-token",
            Self::Key => "key",
            Self::Device => "device",
            Self::Password => "password",
            Self::AcmeKey => "acme-key",
            Self::AcmeAccount => "acme-account",
            Self::Certificate => "certificate",
        }
    }
}

/// The last audited request. Unchanged polls are not audited, and repeated reads may not be counted yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum LastUse {
    At {
        time_ms: u64,
    },
    /// The audit log covers the whole period, and has none.
    Never,
    #[default]
    Unknown,
}

/// The request of `people/offboard`.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct OffboardRequest {
    /// The [`Person::id`]. Only a dry run also takes a name.
    pub person: String,
    /// The IDs of those [`OffboardResult::created`] to revoke.
    #[serde(default)]
    pub revoke: Vec<String>,
    /// The IDs of those [`OffboardResult::open_questions`] that do not concern this person. They are not stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rule_out: Vec<String>,
    /// Revokes their own SSH user certificates only if `revoke` has them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_ssh_certificates: bool,
    #[serde(default)]
    pub dry_run: bool,
}

/// The response of `people/offboard`. Offboarding oneself or the last administrator is 409, also in a dry run.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct OffboardResult {
    #[serde(flatten)]
    pub report: TaskReport,
    pub person: Person,
    /// The number of their own tokens that this run revoked, or would revoke.
    pub token_count: usize,
    /// The credentials for others that this run revoked, or would revoke.
    pub revoked: Vec<Credential>,
    /// The credentials that they created for others or obtained, and that stay valid.
    pub created: Vec<Credential>,
    /// The confirmed revocations that failed, one sentence each. The offboarding is incomplete unless this is empty.
    pub failures: Vec<String>,
    /// The access that offboarding cannot remove.
    pub remaining: Vec<RemainingAccess>,
    /// What may be theirs too. The other lists do not cover it.
    #[serde(default)]
    pub open_questions: Vec<Question>,
    /// The secrets whose values they may know, up to 1,000.
    pub rotate: Option<Vec<RotationItem>>,
    /// The identity for `conclave report exposure`, which has the details.
    pub exposure_identity: String,
    /// The same for their certificates, and for the entities that their logins had before.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_exposure_identities: Vec<String>,
    /// The last reconciliation of each connection that issued them an account, one sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reconciliations: Vec<String>,
    /// What could not be found out, one sentence each.
    pub unknown: Vec<String>,
}

/// A way in that a person may still have.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RemainingAccess {
    pub kind: RemainingKind,
    /// A principal, the path of a role or auth method, or a name.
    pub name: String,
    /// What to do about it.
    pub advice: String,
    /// For a namesake: its [`Person::id`] and namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RemainingKind {
    /// Another enabled entity or user with one of their names.
    Namesake,
    /// A principal with one of their names in the grants file.
    Grant,
    /// A role of a cert auth method that may accept their certificate.
    CertRole,
    /// Access that the tailnet's policy file or a policy decision point decides, or a session at an application.
    External,
    /// Their account at an identity provider, in a directory or at GitHub, or a mapping of its name to policies.
    Provider,
}

impl RemainingKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Namesake => "namesake",
            Self::Grant => "grant",
            Self::CertRole => "cert-role",
            Self::External => "external",
            Self::Provider => "provider",
        }
    }
}

/// A secret to rotate.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct RotationItem {
    /// Its current full path, with namespace and mount.
    pub path: String,
    /// Whether a value that they read is certainly still in use.
    pub is_certain: bool,
    pub reason: String,
    /// When they last read or wrote it.
    pub last_ms: u64,
}

/// The request of `people/enable`, which undoes the disabling. Revoked credentials stay revoked.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct EnableRequest {
    /// The [`Person::id`]. Only a dry run also takes a name.
    pub person: String,
    #[serde(default)]
    pub dry_run: bool,
}

/// The response of `people/enable` and of the routes below `users/`.
#[derive(Clone, Deserialize, Serialize)]
pub struct PersonResult {
    #[serde(flatten)]
    pub report: TaskReport,
    /// `None` after `users/remove`.
    pub person: Option<Person>,
    /// The password, if the node generated it. No later response has it.
    pub password: Option<SecretText>,
}

/// The request of `users/add`, which enables the auth method if needed. It never changes an existing user.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct AddUserRequest {
    /// Letters, digits and `_`, with `-` and `.` except at the ends. It is stored in lowercase.
    pub name: String,
    /// The path of the userpass method. Default: the only one, or `userpass`.
    #[serde(default)]
    pub auth_path: Option<String>,
    /// Default: a random one.
    #[serde(default)]
    pub password: Option<SecretText>,
    #[serde(default)]
    pub policies: Vec<String>,
    #[serde(default)]
    pub dry_run: bool,
}

/// The request of `users/password`. The fields are those of [`AddUserRequest`].
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PasswordRequest {
    pub name: String,
    #[serde(default)]
    pub auth_path: Option<String>,
    #[serde(default)]
    pub password: Option<SecretText>,
    /// With it, users change their own password without a policy that allows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current_password: Option<SecretText>,
    /// Also revoke the tokens of the user's logins.
    #[serde(default)]
    pub revoke_tokens: bool,
}

/// The request of `users/remove`. It has no steps if there is nothing to remove.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct RemoveUserRequest {
    pub name: String,
    #[serde(default)]
    pub auth_path: Option<String>,
    #[serde(default)]
    pub dry_run: bool,
}

/// A role of an AppRole, Kubernetes, JWT, AWS or cert auth method, whoever created it.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Application {
    /// The path of the role, such as `auth/approle/role/batch`.
    pub id: String,
    pub name: String,
    /// The path of the auth method, such as `auth/approle/`, and its type.
    pub mount: String,
    pub method: String,
    /// Whether `apps/add` created it, so that `apps/show` knows it by `name`.
    pub is_managed: bool,
    /// `None` if the caller may not read the role.
    pub policies: Option<Vec<String>>,
    /// The role's `bound_…` and `allowed_…` fields that are set.
    pub bindings: BTreeMap<String, serde_json::Value>,
}

impl Application {
    /// The path below which an auth method has its roles, with a trailing slash. `None` unless applications log in there.
    pub fn directory(mount: &str, method: &str) -> Option<String> {
        let kind = AuthKind::parse(method).filter(|kind| kind.traits().has_applications)?;
        Some(format!("{mount}{}/", kind.role_directory()?))
    }

    /// A name without the `role:` that the audit log and reports put before it.
    pub fn bare_name(text: &str) -> &str {
        text.strip_prefix("role:").unwrap_or(text)
    }
}

/// The request of `applications/show`.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ApplicationRequest {
    /// An [`Application::id`], or a name that only one role has, also after `role:`.
    pub application: String,
}

/// The response of `applications/show`.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ApplicationDetails {
    pub application: Application,
    #[serde(flatten)]
    pub live: LiveView,
}
