//! The core of Vault's API below `/v1/`: routing, authorization, request fields, tokens, policies, identity and response
//! wrapping. Secrets engines, auth methods and `sys/` are crates above this one, each described by a [`backend::Backend`].
//!
//! | file          | idea                                                                       |
//! |---------------|----------------------------------------------------------------------------|
//! | `backend`     | descriptors of secrets engines and auth methods                            |
//! | `address`     | where a request goes: its namespace, and what is mounted there             |
//! | `paths`       | what a path has to be before that                                          |
//! | `routes`      | one table: which paths there are, and what can be done there               |
//! | `help`        | what they are for, for people                                              |
//! | `openapi`     | the same for programs                                                      |
//! | `holder`      | who calls, by the token that is presented                                  |
//! | `judge`       | whether that may do what is asked for                                      |
//! | `keyed`       | whoever presents a key of another API, and which paths that opens          |
//! | `belonging`   | in which namespace a token or a lease lies                                 |
//! | `lease_id`    | lease IDs                                                                  |
//! | `audit_path`  | a path as the audit log records it                                         |
//! | `body`        | a request's parameters, parsed once for policies and handlers              |
//! | `form`        | form-encoded parameters                                                    |
//! | `call`        | what every handler begins with                                             |
//! | `fields`      | what a request says, read as leniently as Vault reads it                   |
//! | `listing`     | lists of names                                                             |
//! | `envelope`    | what lies around every answer                                              |
//! | `errors`      | each refusal's status and words                                            |
//! | `times`       | times and durations, written as Go writes them                             |
//! | `wrapping`    | answers that are handed over once                                          |
//! | `logins`      | what all auth methods share                                                |
//! | `identity`    | who holds tokens, and what that allows them                                |
//! | `tokens`      | making, looking at, renewing and revoking tokens                           |
//! | `policies`    | what tokens may do, kept and changed                                       |
//!
//! Differences from upstream and their reasons are in `docs/api/vault.md`.
//!
//! May depend on `conclave-vault-policy`, `conclave-api` and the crates below them, never on another API or on a backend's crate.

pub mod address;
mod audit_path;
pub mod backend;
pub mod belonging;
pub mod body;
pub mod call;
pub mod envelope;
pub mod errors;
pub mod fields;
mod form;
#[cfg(test)]
mod fuzz;
mod help;
pub mod holder;
pub mod identity;
pub mod judge;
mod keyed;
pub mod lease_id;
pub mod listing;
pub mod logins;
pub mod openapi;
pub mod paths;
pub mod policies;
pub mod query;
pub mod routes;
pub mod times;
pub mod tokens;
pub mod version;
pub mod wrapping;

pub use errors::refuse;
