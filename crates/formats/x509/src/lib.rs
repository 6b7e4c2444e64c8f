//! X.509 certificates, certificate requests, revocation lists and OCSP, as Vault's PKI engine reads and writes them.
//!
//! Signing has two steps. `prepare` checks and encodes, without a private key, so that an audit entry can describe exactly
//! what will be signed. `sign` then takes the [`KeyMaterial`](conclave_key_algorithms::KeyMaterial).
//!
//! Times are Unix seconds, because certificates can end on 9999-12-31, which is after the last `jiff::Timestamp`. No
//! parser recurses, and each takes time and memory in proportion to its input. No function blocks on I/O.
//!
//! May depend on `conclave-files` and `conclave-key-algorithms`, and on no other Conclave crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod alt_names;
mod certificate;
mod chain;
mod corporate_constraints;
mod crl;
mod der;
mod extensions;
#[cfg(test)]
mod fuzz;
mod key;
mod name;
mod name_constraints;
mod ocsp;
mod oid;
mod path_check;
mod pem;
mod renewal;
mod request;
mod serial_number;
mod signature;
mod template;
#[cfg(test)]
mod tests;
mod time;
mod usage;

pub use alt_names::{AltNames, OtherName};
pub use certificate::{Certificate, CertificateFields};
pub use chain::{ChainInput, build_chains};
pub use crl::{Crl, CrlEntries, CrlEntry, CrlTemplate, UnsignedCrl};
pub use extensions::{BasicConstraints, Extension, Extensions, IssuerUrls, Policy};
pub use key::{KeyKind, SubjectKey};
pub use name::{Name, Subject};
pub use name_constraints::{NameConstraints, Subtrees};
pub use ocsp::{
    OCSP_REQUEST_LIMIT_BYTES, OcspFailure, OcspQuery, OcspRequest, OcspResponder, OcspStatus,
    PendingResponder,
};
pub use oid::Oid;
pub use path_check::{check_can_issue, forbids_domain};
pub use pem::{PemBundle, PrivateKeyFormat, parse_private_key, private_key_der, private_key_pem, to_pem};
pub use renewal::changed_restrictions;
pub use request::{CertificateRequest, create_request};
pub use serial_number::{SerialNumber, colon_hex, parse_hex};
pub use signature::SignatureAlgorithm;
pub use template::{CertificateTemplate, UnsignedCertificate};
pub use time::{LATEST_TIME, format_time, parse_time};
pub use usage::{KeyUsage, sort_extended_key_usages};

use conclave_key_algorithms::KeyError;

/// The largest certificate or certificate request. It has room for about 2,000 names.
pub const DER_LIMIT_BYTES: usize = 64 << 10;

pub type Result<T> = std::result::Result<T, KeyError>;

fn invalid(message: impl Into<String>) -> KeyError {
    KeyError::Invalid(message.into())
}

fn check_size(subject: &str, bytes: usize, limit_bytes: usize) -> Result<()> {
    match bytes <= limit_bytes {
        true => Ok(()),
        false => Err(invalid(format!(
            "{subject} is larger than {} KiB",
            limit_bytes >> 10
        ))),
    }
}

/// A user's text for an error message: quoted, escaped and shortened.
fn quote(text: &str) -> String {
    const LIMIT_CHARACTERS: usize = 256;
    match text.char_indices().nth(LIMIT_CHARACTERS) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}
