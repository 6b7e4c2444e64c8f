//! The ACME protocol (RFC 8555) without storage or routes, which are in `crates/engines/vault-pki/src/acme`.
//!
//! | module | purpose |
//! |---|---|
//! | `jws` | signed requests, account keys and external account bindings |
//! | `messages` | the payloads that clients send |
//! | `identifier` | DNS names and IP addresses (RFC 8738) |
//! | `order` | the states of an order, its authorizations and their challenges |
//! | `validation` | `http-01`, `dns-01` and `tls-alpn-01` (RFC 8737) |
//! | `renewal` | renewal information (RFC 9773) |
//! | `nonce` | nonces that any node can check |
//! | `limits` | rate limits, and the limit on concurrent validations |
//! | `problem` | error documents |
//!
//! May depend on `conclave-connector`, `conclave-identity` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

#[cfg(test)]
mod fuzz;
mod identifier;
mod jws;
mod limits;
pub mod messages;
pub mod metric_definitions;
mod nonce;
mod order;
mod problem;
mod renewal;
mod validation;

pub use identifier::Identifier;
pub use jws::{AccountKey, BindingKey, BindingProof, Payload, SignedRequest, Signer};
pub use limits::{RateLimit, RateLimiter, SharedLimit, ValidationPermit};
pub use nonce::{NONCE_LIFETIME_MS, NonceKey};
pub use order::{ChallengeType, IssuedSerial, ORDER_LIFETIME_MS, Order, OrderUrls, Status};
pub use problem::{Problem, ProblemType};
pub use renewal::{CertificateId, RenewalWindow};
pub use validation::Validation;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ring::digest::{SHA256, digest};

/// The maximum size of a request. The largest is a certificate request with all its names, encoded twice.
pub const REQUEST_LIMIT_BYTES: usize = 64 << 10;

fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// Decodes base64url without padding. `what` names the text in the error.
fn decode(what: &str, text: &str) -> Result<Vec<u8>, Problem> {
    let error = |_| Problem::malformed(format!("{what} is not base64url without padding"));
    URL_SAFE_NO_PAD.decode(text).map_err(error)
}

fn sha256(text: &str) -> Vec<u8> {
    digest(&SHA256, text.as_bytes()).as_ref().to_vec()
}

fn format_time(time_ms: u64) -> String {
    format!("{:.0}", conclave_types::time::saturating_timestamp(time_ms))
}
