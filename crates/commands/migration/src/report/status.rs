//! The kinds of objects in a report, and their statuses. The serialized names are part of the JSON report.

use crate::snapshot::Mount;
use conclave_proto::kinds::LoginGrants;
use serde::Serialize;

/// A kind of object, in the order of the report.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Namespace,
    SecretsEngine,
    AuthMount,
    /// The `config` path of a mount or of the quotas.
    Config,
    Crl,
    Policy,
    PasswordPolicy,
    Quota,
    Entity,
    Group,
    /// A role of any auth method except userpass, including token roles and certificates.
    Role,
    User,
    /// A password, secret ID or token from the credentials file.
    Credential,
    Secret,
    /// A feature such as MFA or Sentinel policies.
    Other,
    /// A version of a secret that is destroyed at the source, but not in Conclave.
    Version,
    TransitKey,
    /// The private key of a PKI or SSH CA.
    CaKey,
    /// The certificate and the settings of a PKI or SSH CA.
    Issuer,
    /// A role of a PKI or SSH mount.
    EngineRole,
    /// All certificates that a mount has issued, as one object.
    Certificates,
    /// All revocations of a mount, as one object.
    Revocations,
    /// A connection of a database mount, or `config/root` of an AWS mount.
    Connection,
    /// A role of a database or AWS mount that creates credentials.
    DynamicRole,
    StaticRole,
    /// The policies of a user or a group at an LDAP or GitHub mount.
    Mapping,
    /// The settings of a key below `identity/oidc/key`.
    OidcKey,
    /// The private part of such a key.
    SigningKey,
    /// A role that issues identity tokens.
    OidcRole,
    OidcScope,
    OidcAssignment,
    OidcClient,
    OidcProvider,
}

/// What happened to an object, or would happen after a dry run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    Created,
    Updated,
    Unchanged,
    /// It differs, and the operator chose Conclave's.
    Kept,
    /// It was deleted at the source and is now deleted in Conclave.
    Pruned,
    /// It was deleted at the source. Conclave still has it, which lets no one log in.
    DeletedAtSource,
    /// Conclave lacks this feature.
    Unsupported,
    /// It was deleted, disabled or restricted at the source, but still gives access in Conclave.
    StillActive,
    /// Conclave has a different object of this name, and the operator has not chosen one.
    Conflict,
    /// It was not activated because of something that it depends on.
    Blocked,
    /// Conclave rejected it.
    Rejected,
    /// It was copied, but does not read the same on both servers.
    Differs,
    /// The source token may not read it, or something that it depends on.
    Unreadable,
    /// The run stopped before it was complete.
    Unfinished,
    /// Conclave has this feature, but an operator must set it up or release it from the source.
    NotCopied,
    /// It was taken from Terraform's state, which can be stale, and was not tested.
    Unverified,
}

/// Why a run fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    Denied,
    Mismatch,
    Interrupted,
}

impl Kind {
    /// The kind of this auth mount's roles.
    pub fn of_role(mount: &Mount) -> Self {
        match mount.auth_kind().map(|kind| kind.traits().grants) {
            Some(LoginGrants::Users(_)) => Self::User,
            Some(LoginGrants::Roles(_) | LoginGrants::Mappings { .. }) | None => Self::Role,
        }
    }

    /// Whether an engine has such an object only after someone created it, as opposed to one with default values.
    pub(crate) fn has_no_default(self) -> bool {
        matches!(
            self,
            Self::EngineRole | Self::Connection | Self::DynamicRole | Self::StaticRole
        )
    }

    /// The noun for this many objects.
    pub(super) fn noun(self, count: u64) -> &'static str {
        let (singular, many) = match self {
            Self::Namespace => ("namespace", "namespaces"),
            Self::SecretsEngine => ("secrets engine", "secrets engines"),
            Self::AuthMount => ("auth mount", "auth mounts"),
            Self::Config => ("configuration", "configurations"),
            Self::Crl => ("CRL", "CRLs"),
            Self::Policy => ("policy", "policies"),
            Self::PasswordPolicy => ("password policy", "password policies"),
            Self::Quota => ("quota", "quotas"),
            Self::Entity => ("entity", "entities"),
            Self::Group => ("group", "groups"),
            Self::Role => ("role", "roles"),
            Self::User => ("user", "users"),
            Self::Credential => ("credential", "credentials"),
            Self::Secret => ("secret", "secrets"),
            Self::Version => ("version", "versions"),
            Self::TransitKey => ("transit key", "transit keys"),
            Self::CaKey => ("CA key", "CA keys"),
            Self::Issuer => ("issuer", "issuers"),
            Self::EngineRole => ("certificate role", "certificate roles"),
            Self::Certificates => ("certificate inventory", "certificate inventories"),
            Self::Revocations => ("revocation list", "revocation lists"),
            Self::Connection => ("connection", "connections"),
            Self::DynamicRole => ("dynamic role", "dynamic roles"),
            Self::StaticRole => ("static role", "static roles"),
            Self::Mapping => ("mapping", "mappings"),
            Self::OidcKey => ("OIDC key", "OIDC keys"),
            Self::SigningKey => ("signing key", "signing keys"),
            Self::OidcRole => ("identity token role", "identity token roles"),
            Self::OidcScope => ("OIDC scope", "OIDC scopes"),
            Self::OidcAssignment => ("OIDC assignment", "OIDC assignments"),
            Self::OidcClient => ("OIDC client", "OIDC clients"),
            Self::OidcProvider => ("OIDC provider", "OIDC providers"),
            Self::Other => ("other object", "other objects"),
        };
        if count == 1 { singular } else { many }
    }
}

impl Status {
    pub(super) fn failure(self) -> Option<Failure> {
        match self {
            Self::Created
            | Self::Updated
            | Self::Unchanged
            | Self::Kept
            | Self::Pruned
            | Self::DeletedAtSource
            | Self::Unsupported
            | Self::NotCopied
            | Self::Unverified => None,
            Self::StillActive | Self::Conflict | Self::Blocked | Self::Rejected | Self::Differs => {
                Some(Failure::Mismatch)
            }
            Self::Unreadable => Some(Failure::Denied),
            Self::Unfinished => Some(Failure::Interrupted),
        }
    }

    /// The words that follow a number, as in `3 created`.
    pub(super) fn label(self, is_dry_run: bool) -> &'static str {
        match self {
            Self::Created if is_dry_run => "to create",
            Self::Updated if is_dry_run => "to update",
            Self::Pruned if is_dry_run => "to prune",
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Unchanged => "unchanged",
            Self::Kept => "kept",
            Self::Pruned => "pruned",
            Self::DeletedAtSource => "deleted at the source",
            Self::Unsupported => "not supported",
            Self::NotCopied => "not copied",
            Self::Unverified => "unverified",
            Self::StillActive => "still active",
            Self::Conflict => "in conflict",
            Self::Blocked => "blocked",
            Self::Rejected => "rejected",
            Self::Differs => "different",
            Self::Unreadable => "unreadable",
            Self::Unfinished => "unfinished",
        }
    }
}
