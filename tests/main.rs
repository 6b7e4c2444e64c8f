//! Every test against the product as its users have it: one file or folder a promise. `make test TEST="--test product
//! streams::"` runs those of `streams.rs`.
//!
//! They are one program because compiling twenty took half an hour. Only those in `faults/` have a program of their
//! own, which runs when nothing else does.

mod support;

mod architecture;
mod audit_mirror;
mod audit_proofs;
mod authorization;
mod backup;
mod bad_input;
mod bridges;
mod chart;
mod client_failover;
mod command;
mod crud;
mod dev_mode;
mod documents;
mod edge;
mod first_path;
mod import_deleted;
mod import_many;
mod import_permissions;
mod import_scaleway;
mod import_setec;
mod import_vault;
mod interop_setec;
mod joining;
mod monitoring;
mod native_api;
mod operations;
mod operator_commands;
mod providers;
mod recovery;
mod released;
mod released_format_2;
mod resource_limits;
mod scaleway;
mod setec_document;
mod shared_rules;
mod streams;
mod tailscale;
mod token_limits;
mod unrouted;
mod vault;
mod vault_reference;
