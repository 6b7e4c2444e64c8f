//! The details of an audit entry about a certificate that a secrets engine issues or revokes.

use serde::{Deserialize, Serialize};
use std::ops::Not;

/// An X.509 or SSH certificate. The entry's action says what was done: `use` issues it, and `revoke` revokes it.
///
/// The fields must stay in alphabetical order, like those of [`PlainRecord`](super::PlainRecord).
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateDetails {
    /// Its expiry in Unix milliseconds. `None`: it never expires, or the expiry is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// Whether the entry only has more names of the certificate in the previous entry.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_continuation: bool,
    /// Whether the mount stores it.
    #[serde(skip_serializing_if = "Not::not")]
    pub is_stored: bool,
    /// The ID of its issuer.
    pub issuer: String,
    /// `leaf`, `ca`, `ssh-user` or `ssh-host`. Empty for the revocation of a certificate that is not stored.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// The name of the revocation list that covers it.
    pub list: String,
    /// Its names or principals. A revocation has only the first few.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<String>,
    pub serial: String,
}
