//! The wire types of Conclave's native API, shared by the client and the server.
//!
//! May depend on `conclave-types` and `conclave-audit-retention`, and nothing that stores or serves data.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod approval;
pub mod archive_check;
pub mod audit_devices;
pub mod audit_entry;
pub mod audit_export;
pub mod audit_gap;
pub mod audit_histogram;
pub mod audit_search;
pub mod backups;
pub mod browse;
pub mod bundle;
pub mod certificates;
pub mod cluster_settings;
pub mod cluster_time;
pub mod doctor;
pub mod engine_keys;
pub mod events;
pub mod external_effects;
pub mod history;
pub mod identity;
pub mod import_blocks;
pub mod kinds;
pub mod messages;
pub mod monitor;
pub mod mount_query;
pub mod overview;
mod permission;
pub mod policy_check;
pub mod printed_name;
pub mod reconciliation;
pub mod reports;
pub mod restore;
pub mod seal_slots;
pub mod secret_search;
pub mod session;
pub mod setec;
pub mod store;
pub mod tailnet_permissions;
pub mod tasks;
pub mod views;

pub use approval::Approval;
pub use permission::Permission;
