//! Tests of the service layer on an in-process cluster with a real log, state and keys. Several service
//! layers (`ServiceLayer`) on one node represent those of several nodes.

mod audit_limits;
mod checkpoints;
mod device_permissions;
mod devices;
mod fixture;
mod forged;
#[path = "../../../../../tests/support/lone_node.rs"]
mod lone_node;
mod mounts;
mod permissions;
mod registry;
mod seal_source;
mod sealing;
mod secrets_by_id;
mod shares;
mod sweep;
mod transfers;
mod values;
mod version_gate;
mod writes;
