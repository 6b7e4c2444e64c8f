//! Administrative tasks, for the CLI and the console alike. A task is a sequence of ordinary requests to the node's own
//! APIs with its caller's credential, so it can do nothing that the caller could not.
//!
//! | module | purpose |
//! |---|---|
//! | `sso`, `teams`, `apps` | single sign-on, teams and applications |
//! | `setup` | what those three share: ownership, planning and the order of changes |
//! | `node` | what a task needs from the node that runs it |
//! | `api` | typed requests |
//! | `people` | looks at people and applications, manages users, and offboards |
//! | `pki` | sets up CAs and a role, and renews an intermediate |
//! | `database` | connects a database, and sets up its roles |
//! | `share` | shares a value once |
//! | `effective` | asks for effective access, and for the effect of a change |
//! | `error` | why a task failed, and what it had done by then |
//! | `permissions` | checks all permissions before the first change |
//! | `race` | plans again if another task has just created the same mount |
//!
//! May depend on `conclave-proto`, `conclave-types`, `conclave-x509` and `conclave-vault-client`, never on an API or on the service layer.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod api;
pub mod apps;
pub mod database;
pub mod effective;
mod error;
pub mod node;
pub mod people;
pub mod permissions;
pub mod pki;
mod race;
mod setup;
pub mod share;
pub mod sso;
pub mod teams;

pub use api::Api;
pub use error::TaskError;
pub use setup::{
    objects::{ENDS_FIELD, GROUPS_PATH, digest_of, digest_text},
    record::managed_paths,
};
