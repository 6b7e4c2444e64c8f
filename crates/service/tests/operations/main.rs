//! Tests of the service layer on an in-process cluster with a real log, state and keys. Several service
//! layers (`Edge`) on one node represent those of several nodes.

mod checkpoints;
mod device_rights;
mod devices;
mod fixture;
mod forged;
#[path = "../../../../tests/support/lone_node.rs"]
mod lone_node;
mod mounts;
mod records;
mod registry;
mod rights;
mod seal_source;
mod sealing;
mod shares;
mod sweep;
mod transfers;
mod values;
mod whole_secrets;
mod writes;
mod young_cluster;
