//! The Rust client.

pub(crate) mod client_failover;
