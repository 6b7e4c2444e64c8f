//! Conclave compared with a real Vault server, and the effect of the settings that it accepts.
//!
//! The tests that start Vault are ignored by default; `make references` runs them.

mod audit_devices;
mod credentials_in_audit;
mod differential;
mod dynamic;
mod effects;
mod native_routes;
mod openapi;
mod pki;
mod pki_issuance;
mod requests;
mod second_spellings;
pub(crate) mod server;
mod settings;
mod ssh;
mod templates;
mod transit;
