//! The state machine's types: the records that it stores, and the commands that it applies. They hold only
//! ciphertext (rule 1). The API layer uses them through `conclave-cluster`.
//!
//! May depend on `conclave-raft` and `conclave-audit-retention`, and on no cipher for data.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod command;
pub mod model;
