//! The import from Vault.
