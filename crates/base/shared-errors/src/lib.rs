//! The errors of server crates that the CLI maps to exit codes. Those crates re-export them.
//!
//! The conversions to `CliError` are released API, and Rust allows them only next to one of the two types. With the errors here,
//! `conclave-cli-io` needs no server crate for them.
//!
//! May depend on `conclave-pki`, `conclave-proto` and `conclave-types`.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod audit;
mod dev;

pub use dev::DevError;
