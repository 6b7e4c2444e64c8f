//! The Rust client.

pub(crate) mod client_failover;
mod secret_cache;
