//! Black-box tests: they start the `conclave` binary and use it through its APIs and its CLI.
//!
//! May depend on the testkit, the client and their dependencies. It must not depend on a server crate, so
//! that a change to the server does not recompile it. All tests are in one binary because each binary costs
//! compile and link time.

mod apis;
mod auth;
mod client;
mod commands;
mod engines;
mod formats;
mod replication;
mod services;
mod smoke;
mod tools;
