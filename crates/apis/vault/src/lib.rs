//! The core of Vault's API below `/v1/`: routing, authorization, tokens, policies, identity
//! and response wrapping. Secrets engines, auth methods and `sys/` are crates above this one, each described
//! by a [`backend::Backend`].
//!
//! | module | purpose |
//! |---|---|
//! | `entry` | the entry point, [`responder`] |
//! | `quotas` | the rate limits in front of all backends |
//! | `backend` | descriptors of secrets engines and auth methods |
//! | `mount_jobs`, `mount_schedule` | their periodic jobs, and the mounts that those visit |
//! | `address` | resolves a request's namespace and mount |
//! | `routes` | the route table and the request pipeline |
//! | `help`, `openapi` | path help and the OpenAPI document |
//! | `authenticate`, `api_key` | authentication by token or by Tailscale API key |
//! | `token_cache` | what a node derives from a token once for all its requests |
//! | `authorize` | authorization by policies |
//! | `native_tokens` | tokens on the native and setec APIs |
//! | `other_spellings` | denies the routes that Vault lacks along with their equivalents |
//! | `access_report` | whom policies give access to a secret |
//! | `token_namespace` | the namespace that owns a token or lease |
//! | `engine_leases` | the leases of what secrets engines issue |
//! | `call` | the first argument of every handler |
//! | `listing` | the responses to lists |
//! | `history` | the history views of roles and settings |
//! | `key_errors` | the errors and retries of the secrets engines that have keys |
//! | `import_blocks` | rejects what an import has blocked |
//! | `imported` | the request field with which an import keeps identifiers |
//! | `search` | the bounds of lists with filters |
//! | `mount_access` | the mounts whose records a search may take from an index |
//! | `tools` | the routes for random bytes and hashes |
//! | `wrapping` | response wrapping |
//! | `logins` | what all auth methods share |
//! | `identity` | the routes for entities, aliases and groups |
//! | `tokens` | the token auth method |
//! | `policies` | the routes for policies |
//!
//! The wire format is in `conclave-vault-wire`, and the stored entities, groups and policies are in
//! `conclave-vault-permissions`. This crate re-exports what backends need from both.
//!
//! `docs/api/vault-differences.md` lists the differences from Vault and OpenBao.
//!
//! May depend on `conclave-vault-wire`, `conclave-vault-permissions`, `conclave-key-monitor`, `conclave-key-algorithms` and the
//! crates below them, never on another API or on a backend's crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod access_report;
pub mod address;
mod api_key;
pub mod authenticate;
pub mod authorize;
pub mod backend;
pub mod call;
pub mod engine_leases;
mod entry;
mod help;
pub mod history;
pub mod identity;
pub mod import_blocks;
pub mod imported;
pub mod key_errors;
pub mod listing;
pub mod logins;
pub mod mount_access;
pub mod mount_jobs;
pub mod mount_schedule;
pub mod native_tokens;
pub mod openapi;
mod other_spellings;
pub mod policies;
pub mod quotas;
pub mod routes;
mod search;
mod token_cache;
pub mod token_namespace;
pub mod tokens;
pub mod tools;
pub mod version;
pub mod wrapping;

pub use conclave_vault_permissions::policies::outline::parse_policy_rules;
use conclave_vault_wire::audit_path;
pub use conclave_vault_wire::{body, cors, envelope, errors, fields, lease_id, paths, query, setting, times};
pub use entry::{StatusRoutes, pki_responder, responder};
pub use errors::error_response;
