//! How a CLI command reaches a cluster: which nodes, with which credential, and in which namespace and mount.
//!
//! | module | purpose |
//! |---|---|
//! | [`connection`] | the connection options, and their order of precedence |
//! | [`context`] | `conclave context`, and the file of contexts |
//! | [`login`] | `conclave login`, `logout` and `whoami` |
//! | [`join`] | `conclave join`, and the renewal of a device's certificate |
//! | [`location`] | the `--mount` and `--namespace` options |
//! | [`interruption`] | cleaning up before a signal ends the command |
//! | [`vault`] | requests to Vault's API with the current login |
//!
//! May depend on `conclave-cli-io`, the client and the crates that read certificates; never on a server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod connection;
pub mod context;
pub mod interruption;
pub mod join;
pub mod location;
pub mod login;
pub mod vault;

use conclave_cli_io::{CliError, input, new_file, output, units};
