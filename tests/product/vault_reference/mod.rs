//! Conclave compared with a real Vault server, and the effect of the settings that it accepts.
//!
//! The tests in `differential` and `openapi` that start Vault are ignored by default; `make references` runs them.

mod credentials_in_audit;
mod differential;
mod effects;
mod openapi;
pub mod server;
mod settings;
