//! `conclave transit`: manages and uses the keys of a transit mount, through Vault's API.
//!
//! May depend on `conclave-cli-admin`, `conclave-cli-connection`, `conclave-cli-io` and the client; never on a server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.
