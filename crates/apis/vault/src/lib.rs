//! The core of Vault's API below `/v1/`: routing, authorization, request fields, tokens, policies, identity
//! and response wrapping. Secrets engines, auth methods and `sys/` are crates above this one, each described
//! by a [`backend::Backend`].
//!
//! | module | purpose |
//! |---|---|
//! | `entry` | the entry point, [`responder`] |
//! | `cors`, `quotas` | the middleware in front of all backends |
//! | `backend` | descriptors of secrets engines and auth methods |
//! | `mount_jobs` | their periodic jobs |
//! | `paths`, `address` | cleans a request's path, and resolves its namespace and mount |
//! | `routes` | the route table and the request pipeline |
//! | `help`, `openapi` | path help and the OpenAPI document |
//! | `authenticate`, `api_key` | authentication by token or by Tailscale API key |
//! | `token_cache` | what a node derives from a token once for all its requests |
//! | `authorize` | authorization by policies |
//! | `native_tokens` | tokens on the native and setec APIs |
//! | `other_spellings` | denies the routes that Vault lacks along with their equivalents |
//! | `access_report` | whom policies give access to a secret |
//! | `token_namespace`, `lease_id` | the namespace that owns a token or lease, and lease IDs |
//! | `engine_leases` | the leases of what secrets engines issue |
//! | `audit_path` | a path as the audit log records it |
//! | `body`, `form`, `query` | a request's parameters, parsed once for policies and handlers |
//! | `fields` | typed access to the parameters, and their validation |
//! | `call` | the first argument of every handler |
//! | `envelope`, `listing`, `errors` | responses |
//! | `key_errors` | the errors and retries of the secrets engines that have keys |
//! | `search` | the bounds of lists with filters |
//! | `times` | times and durations in Go's formats |
//! | `tools` | the routes for random bytes and hashes |
//! | `wrapping` | response wrapping |
//! | `logins` | what all auth methods share |
//! | `identity` | entities, aliases and groups |
//! | `tokens` | the token auth method |
//! | `policies` | stored policies and their routes |
//!
//! `docs/api/vault-differences.md` lists the differences from Vault and OpenBao.
//!
//! May depend on `conclave-vault-policy`, `conclave-key-monitor`, `conclave-key-algorithms`, `conclave-api` and the
//! crates below them, never on another API or on a backend's crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod access_report;
pub mod address;
mod api_key;
mod audit_path;
pub mod authenticate;
pub mod authorize;
pub mod backend;
pub mod body;
pub mod call;
pub mod cors;
pub mod engine_leases;
mod entry;
pub mod envelope;
pub mod errors;
pub mod fields;
mod form;
#[cfg(test)]
mod fuzz;
mod help;
pub mod identity;
pub mod key_errors;
pub mod lease_id;
pub mod listing;
pub mod logins;
pub mod mount_jobs;
pub mod native_tokens;
pub mod openapi;
mod other_spellings;
pub mod paths;
pub mod policies;
pub mod query;
pub mod quotas;
pub mod routes;
mod search;
pub mod times;
mod token_cache;
pub mod token_namespace;
pub mod tokens;
pub mod tools;
pub mod version;
pub mod wrapping;

pub use entry::{StatusRoutes, pki_responder, responder};
pub use errors::error_response;
