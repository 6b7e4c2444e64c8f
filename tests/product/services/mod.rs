//! The audit log, sealing, scheduled backups and monitoring.

pub(crate) mod aggregated_audit;
pub(crate) mod audit_devices;
pub(crate) mod audit_export;
pub(crate) mod audit_identity;
pub(crate) mod audit_mirror;
pub(crate) mod audit_proofs;
pub(crate) mod audit_search;
pub(crate) mod background_tasks;
pub(crate) mod history;
pub(crate) mod monitoring;
pub(crate) mod scheduled_backups;
pub(crate) mod seal_providers;
pub(crate) mod seal_slots;
pub(crate) mod streams;
pub(crate) mod usage;
