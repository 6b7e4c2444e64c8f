//! The secrets engines with keys. Those with external accounts are in `tests/databases`.

pub(crate) mod engine_keys;
pub(crate) mod pki;
pub(crate) mod ssh;
pub(crate) mod transit;
