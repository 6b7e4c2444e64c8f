//! The CLI's commands that work on a directory of secrets, or on one: `move`, `copy`, `diff`, `edit` and `delete`.
//!
//! | module | purpose |
//! |---|---|
//! | `scope` | the secret or directory that an argument names, and its current state |
//! | `plan` | the review of a command's steps, and their execution with check-and-set |
//! | `rename`, `copy`, `diff`, `edit`, `delete` | the commands |
//! | `consumers` | who still uses the names that a move gives up |
//! | `editor` | the editor, and its private directory |
//! | `yaml` | the text of a directory in the editor |
//!
//! A plan is computed from the current state, so running a command again resumes it.
//!
//! May depend on `conclave-cli-connection`, `conclave-cli-io`, `conclave-env` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod consumers;
mod copy;
mod delete;
mod diff;
mod edit;
mod editor;
mod plan;
mod rename;
mod scope;
mod yaml;

pub use copy::Copy;
pub use delete::Deletion;
pub use diff::Diff;
pub use edit::Edit;
pub use plan::ReviewArgs;
pub use rename::Move;

/// The number of concurrent requests, well below a node's limit per caller.
const CONCURRENCY: usize = 16;
