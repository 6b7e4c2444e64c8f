//! How an unseal key or a root token is returned.

use conclave_pgp::PgpMessage;

/// A secret in the form in which it is returned for its recipient.
pub enum Delivery<T> {
    /// In plaintext, visible to the requester.
    InClear(T),
    /// Encrypted to the recipient's PGP key.
    Encrypted(PgpMessage),
}
