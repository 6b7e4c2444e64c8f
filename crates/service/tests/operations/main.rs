//! The edge's operations on a real cluster of one node in this process: real log, real state, real
//! keys. Several edges over the one node stand for several nodes' edges.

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
