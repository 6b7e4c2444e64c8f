//! The texts by which clients recognize a message that has no reason code. Released CLIs match them too, so nodes keep them.

use crate::Reason;
use conclave_types::name::matches_glob;
use http::StatusCode;

/// The status and message of each reason, in Vault and in nodes up to 0.4. `*` is any text, and the first match wins.
const REASONS: &[(u16, &str, Reason)] = &[
    (400, "token not found", Reason::TokenNotFound),
    (400, "invalid token", Reason::TokenNotFound),
    (400, "*invalid accessor", Reason::TokenNotFound),
    (
        400,
        "*wrapping token is not valid*",
        Reason::WrappingTokenNotFound,
    ),
    (400, "namespace not found", Reason::NamespaceNotFound),
    (400, "No secret engine mount at *", Reason::MountNotFound),
    (400, "No auth engine at *", Reason::MountNotFound),
    (400, "lease not found*", Reason::LeaseNotFound),
    (400, "invalid lease*", Reason::LeaseNotFound),
    (400, "lease expired", Reason::LeaseNotFound),
    (400, "invalid secret id accessor", Reason::SecretIdNotFound),
    (400, "username does not exist", Reason::UserNotFound),
    (400, "no such CRL*", Reason::CrlNotFound),
    (400, "*key not found*", Reason::KeyNotFound),
    (400, "*key; not found", Reason::KeyNotFound),
    (400, "key * not found", Reason::KeyNotFound),
    (400, "no existing key named *", Reason::KeyNotFound),
    (400, "*already in use*", Reason::AlreadyInUse),
    (400, "*check-and-set parameter required*", Reason::CasRequired),
    (400, "*check-and-set parameter * not match*", Reason::CasMismatch),
    (400, "check-and-set parameter set to -1*", Reason::CasMismatch),
    (400, "the root token * cannot be revoked", Reason::NotRevocable),
    (400, "role requires *", Reason::KeyNotAllowed),
    (
        400,
        "minimum available version *cryption version*",
        Reason::VersionsInUse,
    ),
    (400, "*plugin_name*", Reason::PluginRequired),
    (400, "empty plugin name", Reason::PluginRequired),
    (400, "authorization_pending", Reason::AuthorizationPending),
    (400, "slow_down", Reason::SlowDown),
    (401, "the session has ended*", Reason::InvalidToken),
    (403, "permission denied", Reason::PermissionDenied),
    (403, "*invalid token", Reason::InvalidToken),
    (403, "*bad token*", Reason::TokenNotFound),
    (403, "*invalid accessor*", Reason::TokenNotFound),
    (404, "", Reason::NotFound),
    (404, "namespace not found", Reason::NamespaceNotFound),
    (404, "no handler for route*", Reason::MountNotFound),
    (404, "unsupported path", Reason::UnsupportedPath),
    (405, "*unsupported operation*", Reason::UnsupportedOperation),
    (500, "failed to find accessor entry *", Reason::SecretIdNotFound),
    (500, "username does not exist", Reason::UserNotFound),
    (500, "key * not found", Reason::KeyNotFound),
    (500, "role_id already in use", Reason::AlreadyInUse),
];

/// The reason of an error response without the header. `message` is on one line.
pub(crate) fn reason(status: StatusCode, message: &str) -> Reason {
    let message = message.strip_prefix("1 error occurred: * ").unwrap_or(message);
    let row = REASONS
        .iter()
        .find(|(code, pattern, _)| status == *code && matches_glob(pattern, message));
    row.map_or(Reason::Other, |(_, _, reason)| *reason)
}

/// What a rejection for [`Reason::KeyNotAllowed`] requires: a type such as `rsa`, or, if the type was right, a size such as `4096`.
pub fn required_key(message: &str) -> Option<&str> {
    let (_, rest) = message
        .split_once("role requires keys of type ")
        .or_else(|| message.split_once("role requires a minimum of a "))?;
    rest.split([' ', '-']).next()
}

/// A message that no header describes: a warning, another program's text, or an error of the native or setec API, of which the
/// released `ClientError` keeps only the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phrase {
    /// The caller's token or session is not valid, in the words of any API.
    InvalidCredential,
    Unidentified,
    AccessDenied,
    /// setec's denial, which gives no cause.
    BareDenial,
    PolicyReadDenied,
    InvalidRequest,
    VersionNotAvailable,
    NoSuchVersion,
    NoKvMount,
    CasRequired,
    RepeatedKey,
    /// A task's error already says to repeat it.
    RepeatAdvice,
    UnknownRoute,
    UnknownNamespaceField,
    IssuedByAnotherCa,
    ForeignArchive,
    DatabaseWithoutTls,
    /// PostgreSQL or MySQL cannot parse a statement.
    StatementSyntax,
    PrehashedEd25519,
    KeyExistedWarning,
    CsrNamesWarning,
    /// A new CA has no URLs yet, or limits its path length.
    NewCaWarning,
    UnknownParametersWarning,
    KeylessIssuerWarning,
}

impl Phrase {
    pub fn is_in(self, message: &str) -> bool {
        let patterns: &[&str] = match self {
            Self::InvalidCredential => &["*expired or revoked*", "*invalid token", "*session has ended*"],
            Self::Unidentified => &[
                "*the caller could not be identified*",
                "*unable to identify caller*",
            ],
            Self::AccessDenied => &["access denied*"],
            Self::BareDenial => &["access denied"],
            Self::PolicyReadDenied => &["*sys/policies/acl/*"],
            Self::InvalidRequest => &["invalid request*"],
            Self::VersionNotAvailable => &["the version is not available*"],
            Self::NoSuchVersion => &["no such version*"],
            Self::NoKvMount => &["there is no KV mount*"],
            Self::CasRequired => &["*check-and-set is required*"],
            Self::RepeatedKey => &["*already entered*"],
            Self::RepeatAdvice => &["*Repeat*"],
            Self::UnknownRoute => &["*returned 404*"],
            Self::UnknownNamespaceField => &["*unknown field `namespace`*"],
            Self::IssuedByAnotherCa => &["*issued by another CA*"],
            Self::ForeignArchive => &[
                "*belongs to the log*",
                "*belongs to another log*",
                "*this archive belongs to*",
            ],
            Self::DatabaseWithoutTls => &["*server does not support TLS*"],
            Self::StatementSyntax => &["*(SQLSTATE 42601)*", "*(error 1064)*"],
            Self::PrehashedEd25519 => &["*Pure Ed25519*"],
            Self::KeyExistedWarning => &["*already existed*"],
            Self::CsrNamesWarning => &["*use_csr_*"],
            Self::NewCaWarning => &["*AIA*", "*path length*"],
            Self::UnknownParametersWarning => &["*unrecognized parameters*"],
            Self::KeylessIssuerWarning => &["The default issuer has no key*"],
        };
        patterns.iter().any(|pattern| matches_glob(pattern, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Response;
    use serde_json::json;

    /// The black-box tests compare most other rows with a node's responses.
    #[test]
    fn messages_without_a_header_have_their_reasons() {
        for (status, message, expected) in [
            (
                403,
                "1 error occurred:\n\t* permission denied\n\n",
                Reason::PermissionDenied,
            ),
            (
                403,
                "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n",
                Reason::InvalidToken,
            ),
            (
                403,
                "1 error occurred:\n\t* invalid accessor\n\n",
                Reason::TokenNotFound,
            ),
            (
                405,
                "1 error occurred:\n\t* unsupported operation\n\n",
                Reason::UnsupportedOperation,
            ),
            (
                401,
                "the session has ended, or the request has none; log in again",
                Reason::InvalidToken,
            ),
            (404, "namespace not found", Reason::NamespaceNotFound),
            (400, "lease expired", Reason::LeaseNotFound),
            (400, "role requires keys of type rsa", Reason::KeyNotAllowed),
            (400, "authorization_pending", Reason::AuthorizationPending),
            (400, "slow_down", Reason::SlowDown),
            (400, "No version number provided", Reason::Other),
            (
                403,
                "permission denied: the request has no token (X-Vault-Token)",
                Reason::Other,
            ),
            (500, "invalid accessor", Reason::Other),
        ] {
            let body = json!({ "errors": [message] }).to_string();
            let status = StatusCode::from_u16(status).expect("a status");
            assert_eq!(
                Response::new(status, None, body.as_bytes()).reason(),
                expected,
                "{message}"
            );
        }
    }

    #[test]
    fn no_row_is_shadowed_by_an_earlier_one() {
        for &(status, pattern, expected) in REASONS {
            let status = StatusCode::from_u16(status).expect("a status");
            assert_eq!(reason(status, &pattern.replace('*', "a")), expected, "{pattern}");
        }
    }

    #[test]
    fn an_invalid_credential_is_told_from_a_missing_permission() {
        for (message, is_invalid) in [
            ("access denied: the token is unknown, expired or revoked", true),
            ("permission denied: invalid token", true),
            (
                "the session has ended, or the request has none; log in again",
                true,
            ),
            ("access denied", false),
            ("permission denied", false),
        ] {
            assert_eq!(Phrase::InvalidCredential.is_in(message), is_invalid, "{message}");
        }
    }
}
