//! Basic types that clients and nodes share: secret names, plaintext values, grants, and small containers.
//!
//! May depend on `conclave-files` only.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod accessor;
pub mod audit_details;
pub mod cache;
pub mod calendar;
pub mod credential;
pub mod go_json;
pub mod grants;
pub mod limiter_map;
pub mod name;
pub mod object;
pub mod path_map;
pub mod plaintext;
pub mod plural;
pub mod random;
pub mod reason;
pub mod seal_key;
pub mod shell;
pub mod time;

use std::time::Duration;

/// How long a deleted mount or namespace can be restored.
pub const RECOVERY_PERIOD: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// For serde's `skip_serializing_if`.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
