//! Recognizes the audit entries that create or use a credential. The details that it matches are in released logs.

use conclave_audit::PlainRecord;
use conclave_audit_search::FoundEntry;
use conclave_cluster::model::Action;

/// The start of the detail of an entry about a wrapping token. Its accessor follows.
const WRAPPING_TOKEN: &str = "wrapped answer ";
/// The same for a secret ID.
const SECRET_ID: &str = "secret-id ";

/// The principal of the credential that an entry creates.
pub(super) fn issued_principal(details: &PlainRecord) -> Option<&str> {
    details.identity.as_ref()?.issued.as_deref()
}

/// The accessor of the secret ID that a request creates or logs in with, if its entry records that.
pub(super) fn recorded_secret_id(details: &PlainRecord) -> Option<&str> {
    details.identity.as_ref()?.secret_id_accessor.as_deref()
}

/// The principal of the auth key with which an entry enrolls a device.
pub(super) fn enrolling_key(details: &PlainRecord) -> Option<&str> {
    issued_principal(details).filter(|principal| principal.starts_with("device:"))?;
    details
        .identity
        .as_ref()?
        .created_by
        .as_ref()?
        .principal
        .as_deref()
}

/// The accessor of the secret ID that an entry creates.
pub(super) fn created_secret_id<'a>(hit: &FoundEntry, details: &'a PlainRecord) -> Option<&'a str> {
    accessor_in(hit, details, Action::Grant, SECRET_ID)
}

/// The accessor of the wrapping token that an entry creates.
pub(super) fn created_wrapping_token<'a>(hit: &FoundEntry, details: &'a PlainRecord) -> Option<&'a str> {
    accessor_in(hit, details, Action::Grant, WRAPPING_TOKEN)
}

/// The accessor of the wrapping token that an entry unwraps or rewraps.
pub(super) fn spent_wrapping_token<'a>(hit: &FoundEntry, details: &'a PlainRecord) -> Option<&'a str> {
    let accessor = accessor_in(hit, details, Action::Redeem, WRAPPING_TOKEN)?;
    // Spending a use of the caller's own token is a `redeem` too, with the detail of its request.
    let caller_lease = details.asked.as_ref().and_then(|request| request.token.as_ref());
    (caller_lease != hit.entry.lease.map(|lease| lease.to_string()).as_ref()).then_some(accessor)
}

/// How a row names the credential that an entry creates. A secret ID can be revoked only through its role.
pub(super) fn credential_name(hit: &FoundEntry, details: &PlainRecord) -> Option<String> {
    let Some(accessor) = created_secret_id(hit, details) else {
        return issued_principal(details).map(str::to_owned);
    };
    let path = request_path(details);
    Some(match path.as_deref().and_then(|path| path.rsplit_once('/')) {
        Some((role, _)) => format!("{SECRET_ID}{accessor} of {role}"),
        None => format!("{SECRET_ID}{accessor}"),
    })
}

/// The path of a request to Vault's API, from the root namespace.
pub(super) fn request_path(details: &PlainRecord) -> Option<String> {
    let request = details.asked.as_ref()?;
    let path = request.path.trim_end_matches('/');
    Some(match &request.namespace {
        Some(namespace) => format!("{namespace}/{path}"),
        None => path.to_owned(),
    })
}

/// Whether the entry creates the token whose accessor is `identity`. A search finds it, but it is the work of the
/// token's creator.
pub(super) fn is_own_creation(identity: &str, details: &PlainRecord) -> bool {
    let creator = details.identity.as_deref();
    creator.and_then(|creator| creator.issued_accessor()) == Some(without_prefix(identity))
}

/// An identity without the optional prefix of an accessor.
pub(super) fn without_prefix(identity: &str) -> &str {
    identity.strip_prefix("accessor:").unwrap_or(identity)
}

fn accessor_in<'a>(
    hit: &FoundEntry,
    details: &'a PlainRecord,
    action: Action,
    prefix: &str,
) -> Option<&'a str> {
    let detail = details.detail.as_deref().filter(|_| hit.entry.action == action)?;
    detail.strip_prefix(prefix)
}
