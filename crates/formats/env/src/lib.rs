//! Secrets as environment variables, for `conclave run`, `conclave import env` and `conclave export`.
//!
//! | module | purpose |
//! |---|---|
//! | [`dotenv`] | parses .env files |
//! | [`document`] | parses JSON and YAML files |
//! | [`names`] | maps secrets and their fields to variables |
//! | [`export`] | writes variables in a format that other programs read |
//! | [`reserved`] | the variables that a secret's name may not set |
//!
//! Nothing is expanded or executed, and no error quotes a value.
//!
//! May depend on `conclave-files` and `conclave-types`. It sends no requests.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod document;
pub mod dotenv;
pub mod export;
pub mod names;
pub mod reserved;

/// Why secrets cannot be turned into variables or exported. The message names the secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct EnvError(String);
