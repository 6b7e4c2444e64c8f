//! Tests of whole clusters in one process, with real storage, Raft and TLS over loopback.

mod agreement;
mod clocks;
mod commands;
mod founding;
#[path = "../../../tests/support/loopback.rs"]
mod loopback;
mod members;
mod memory_network;
mod one_thread;
mod proposals;
mod reads;
mod test_cluster;
