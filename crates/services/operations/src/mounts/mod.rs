//! The stored records of namespaces and mounts. They tell an operation whether a store holds keys, and how its reads are
//! audited. `conclave-mounts` resolves paths to them, and changes them.
//!
//! | module | purpose |
//! |---|---|
//! | `namespace` | the namespace type and its storage path |
//! | `mount` | the mount and engine types |
//! | `mount_history` | a mount as history shows it |
//! | `import_blocks` | the logins and keys that an import has blocked at a mount path |
//! | `read_window` | finding the window for repeated reads of a secret |
//! | `uuid` | random UUIDs |

mod import_blocks;
mod mount;
mod mount_history;
mod namespace;
mod read_window;
mod uuid;

pub use import_blocks::ImportBlocks;
pub(crate) use mount::is_kv_store;
pub use mount::{
    BUILT_IN_MOUNTS, CleanUpHook, Engine, EngineType, LocatedMount, Mount, MountMove, MountSettings,
    is_key_store,
};
pub use namespace::{Metadata, Namespace, NamespaceRecord};
pub(crate) use read_window::read_window_s;
pub use uuid::random as random_uuid;
