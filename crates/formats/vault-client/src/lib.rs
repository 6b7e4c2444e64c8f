//! The client's side of Vault's API. It does no I/O: `KeyedClient::send_vault` sends a request over HTTP, and a task sends it
//! through its node's router.
//!
//! | module | purpose |
//! |---|---|
//! | `request` | a request, its encoding, and whether it may be sent twice |
//! | `response` | a response's data, warnings, errors and reason |
//! | `objects` | mounts, tokens, entities and roles |
//! | `wording` | the texts by which a message without a reason code is recognized |
//!
//! May depend on `conclave-types`, and on no crate of the server.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod objects;
mod request;
mod response;
mod wording;

pub use conclave_types::reason::{REASON_HEADER, Reason};
pub use request::{
    NAMESPACE_HEADER, PathError, TOKEN_HEADER, VaultRequest, WRAP_TTL_HEADER, encode_path, is_segment,
};
pub use response::{FormatError, Response};
pub use wording::{Phrase, required_key};
