//! What every CLI command shares: reading input, writing output and files, and exit codes.
//!
//! May depend on the crates whose errors it maps to exit codes; never on an API crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod exit;
pub mod fields;
pub mod input;
pub mod new_file;
pub mod omissions;
pub mod output;
pub mod progress;
pub mod units;

pub use exit::CliError;
