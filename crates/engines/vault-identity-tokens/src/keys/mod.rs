//! Named keys. Each is a [key of the `identity` mount](conclave_service::keys), whose versions are key pairs.
//!
//! | module | purpose |
//! |---|---|
//! | `settings` | what callers set, and which versions sign and verify |
//! | `named_key` | finding and creating a key, and signing with it |
//! | `public_keys` | the published versions, as a JWKS |
//! | `users` | the roles and clients that depend on a key |
//! | `rotation` | manual and automatic rotation |
//! | `management` | the routes |
//!
//! The latest version is the *next* one: it is published, and signs only after the next rotation. So a verifier's cached JWKS
//! already has it by then. The version that signed before is *retired*, and published until its verification TTL ends.

mod management;
mod named_key;
mod public_keys;
mod rotation;
mod settings;
mod users;

pub(crate) use management::routes;
pub use named_key::{NamedKey, SigningRequest, prepare};
pub use public_keys::jwks_response;
pub(crate) use rotation::ROTATION_JOB;
pub use users::{KeyUser, set_user};
pub(crate) use users::{KeyUsers, names_used_by_roles};

/// The key that every namespace has. Its key pairs are generated when it is first needed.
pub const DEFAULT: &str = "default";
