//! How secrets are named in clear, before the edge turns names into tokens.
//!
//! A full name is (namespace, store, name). setec's names live in the root namespace, store
//! `secret`, byte for byte. Parse, don't validate: whoever holds one of these types holds a name
//! that keeps the rules. `Debug` shows no name, so that none reaches a log by accident.

mod folder;
mod format_character;
mod full_name;
#[cfg(test)]
mod fuzz;
mod look_alike;
mod pattern;
mod tag;
mod uuid;

pub use folder::{Folder, Unsayable};
pub use format_character::is_format_character;
pub use full_name::{FullName, NameError, NamespacePath, SecretName, StoreName, StorePath};
pub use look_alike::misleading_character;
pub use pattern::{Pattern, matches_glob};
pub use tag::{NoTag, Tag, Tags, TooManyTags};
pub use uuid::{NoUuid, Uuid};
