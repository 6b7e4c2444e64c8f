//! The keys of secrets engines, which are used but never read (rule 11). Their material and settings are opaque here.
//!
//! | module | purpose |
//! |---|---|
//! | `record` | a key's record, and a key as of one revision of it |
//! | `version` | the material and metadata of versions |
//! | `find` | finding and listing keys, and reading their metadata |
//! | `create` | creating, importing and replacing keys |
//! | `change` | adding and trimming versions, and changing settings |
//! | `deleted` | deleting, recovering and destroying keys |
//! | `uses` | the audited uses and exports, which alone decrypt material |
//! | `windows` | frequent uses, which share audit entries |
//! | `command` | the steps and the proposal that these share |
//!
//! A key is named by its mount's store and a name. Its record is in the registry, in the folder of the mount's accessor. Its
//! versions are those of the secret `NAME/ID` in that store. The ID is random, so a later key with the same name can start
//! at version 1 (rule 10). One command writes both.
//!
//! Every command about a [`Key`] has a precondition on its record. If that has changed, nothing is applied or audited, and
//! the operation fails with `Changing` once this node has the new record. The engine then finds the key and decides again.
//!
//! The engine authorizes requests by path. So these operations require `operate`, like those on other records, and no grant
//! on secrets reaches a key.

mod change;
mod command;
mod create;
mod deleted;
mod find;
mod record;
mod uses;
mod version;
mod windows;

pub use change::KeyChange;
pub use conclave_audit::key_windows::VersionUse;
pub use create::NewKey;
pub use deleted::{DeletedKey, KEY_RECOVERY_PERIOD};
pub use record::{KEY_VERSIONS_MAX, Key, KeyRecord, key_of_secret};
pub use uses::DescribedUse;
pub use version::{KeyMaterial, KeyVersion, NewKeyVersion};
