//! Plaintext names of secrets, before the API layer turns them into name keys. Also patterns, tags and UUIDs.
//!
//! A full name is (namespace, store, name). The setec API's names map unchanged to the store `secret` in the
//! root namespace. These types can hold only valid names. Their `Debug` output hides the name, so that none
//! is logged by accident.

mod folder;
mod format_character;
mod full_name;
#[cfg(test)]
mod fuzz;
mod homograph;
mod pattern;
mod tag;
mod uuid;

pub use folder::{Folder, SecretPathError};
pub use format_character::{is_format_character, is_invisible};
pub use full_name::{FullName, NameError, NamespacePath, SecretName, StoreName, StorePath};
pub use homograph::misleading_character;
pub use pattern::{Pattern, matches_glob};
pub use tag::{InvalidTagError, Tag, Tags, TooManyTagsError};
pub use uuid::{InvalidUuidError, Uuid};
