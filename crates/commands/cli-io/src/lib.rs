//! What every CLI command shares: reading input, writing output and files, and exit codes.
//!
//! May depend on the client, `conclave-shared-errors` and the crates below them; never on a server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod exit;
pub mod fields;
pub mod if_exists;
pub mod input;
pub mod namespace_note;
pub mod new_file;
pub mod omissions;
pub mod output;
pub mod period;
pub mod progress;
pub mod replacement;
pub mod secret_content;
pub mod units;
pub mod write_mode;

pub use exit::CliError;
