//! Vault's API, below `/v1/`: its key/value stores, one of which is setec's too, with its namespaces, tokens and policies.
//!
//! | file          | idea                                                                       |
//! |---------------|----------------------------------------------------------------------------|
//! | `address`     | where a request goes: its namespace, and what is mounted there             |
//! | `paths`       | what a path has to be before that                                          |
//! | `routes`      | one table: which paths there are, and what can be done there               |
//! | `help`        | what they are for, for people                                              |
//! | `openapi`     | the same for programs                                                      |
//! | `holder`      | who calls, by the token that is presented                                  |
//! | `judge`       | whether that may do what is asked for                                      |
//! | `keyed`       | whoever presents a key of another API, and which paths that opens          |
//! | `belonging`   | in which namespace a token or a lease lies                                 |
//! | `audit_path`  | a path as the audit log records it                                         |
//! | `body`        | a request's parameters, parsed once for policies and handlers              |
//! | `form`        | form-encoded parameters                                                    |
//! | `call`        | what most handlers begin with                                              |
//! | `fields`      | what a request says, read as leniently as Vault reads it                   |
//! | `listing`     | lists of names                                                             |
//! | `envelope`    | what lies around every answer                                              |
//! | `errors`      | each refusal's status and words                                            |
//! | `times`       | times and durations, written as Go writes them                             |
//! | `kv`          | key/value stores                                                           |
//! | `system`      | how a node stands, and what is mounted                                     |
//! | `cubbyhole`   | what only the holder of a token reads                                      |
//! | `wrapping`    | answers that are handed over once                                          |
//! | `logins`      | ways to get a token                                                        |
//! | `identity`    | who holds tokens, and what that allows them                                |
//! | `tokens`      | making, looking at, renewing and revoking tokens                           |
//! | `policies`    | what tokens may do, kept and changed                                       |
//! | `policy`      | a policy's text, and what it allows                                        |
//! | `capabilities`| what a token may do on a path, for whoever asks                            |
//!
//! Differences from upstream and their reasons are in `docs/api/vault.md`.
//!
//! May depend on `conclave-api` and the crates below it, never on another API.

mod address;
mod audit_path;
mod backend;
mod belonging;
mod body;
mod call;
mod capabilities;
mod cubbyhole;
mod envelope;
mod errors;
mod fields;
mod form;
#[cfg(test)]
mod fuzz;
mod help;
mod holder;
mod identity;
mod judge;
mod keyed;
mod kv;
mod lease_id;
mod listing;
mod logins;
mod openapi;
mod paths;
mod policies;
pub mod policy;
mod query;
mod routes;
mod system;
mod times;
mod tokens;
mod version;
mod wrapping;

pub use errors::refuse;
