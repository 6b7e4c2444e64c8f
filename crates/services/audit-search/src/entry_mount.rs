//! The mount that an entry without a store identifies by its accessor.

use conclave_audit::{PlainRecord, action_name};
use conclave_cluster::model::Action;
use conclave_types::audit_details::ROLE_ID_INDEX;

/// The kinds of records whose entries have the detail `KIND ACCESSOR/NAME`. Other details can contain text that the caller
/// chose, which must not hide an entry. The entries of a kind that is missing here match every mount that had their path.
const MOUNT_RECORD_KINDS: &[&str] = &[
    "acme config",
    "all secret-ids of approle role",
    "approle role",
    ROLE_ID_INDEX,
    "aws identity configuration",
    "aws lease settings",
    "aws role",
    "aws sts role",
    "cert config",
    "cert revocation lists",
    "cert role",
    "database role",
    "database static role",
    "engine key",
    "github config",
    "github team mapping",
    "github user mapping",
    "jwt config",
    "jwt role",
    "kubernetes config",
    "kubernetes role",
    "ldap config",
    "ldap group",
    "ldap user",
    "pki authority",
    "pki auto-tidy config",
    "pki crl config",
    "pki role",
    "ssh CA public key",
    "ssh issuers",
    "ssh role",
    "transit config",
    "userpass user",
    "what the secret-ids of approle role",
];

/// The accessor of the mount that issued a login's token, or that has the record which the entry is about.
pub(crate) fn mount_accessor(details: &PlainRecord) -> Option<&str> {
    // In other entries, the identity names the caller's auth mount, which need not be the requested one.
    if details.action.as_deref() == Some(action_name(Action::Login)) {
        let identity = details.identity.as_deref()?;
        return identity.issued.as_ref().and(identity.auth_accessor.as_deref());
    }
    let (before_name, _) = details.detail.as_deref()?.split_once('/')?;
    let (kind, accessor) = before_name.rsplit_once(' ')?;
    MOUNT_RECORD_KINDS.contains(&kind).then_some(accessor)
}
