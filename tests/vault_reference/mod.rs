//! Conclave compared with a real Vault server.
