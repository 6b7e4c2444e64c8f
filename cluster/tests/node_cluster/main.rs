//! Tests of whole clusters in one process, with real storage, Raft and TLS over loopback.

mod clocks;
mod commands;
mod divergence;
#[path = "../../../tests/support/loopback.rs"]
#[expect(unreachable_pub, reason = "another crate exports this file")]
mod loopback;
mod members;
mod memory_network;
mod one_thread;
mod proposals;
mod reads;
mod recovery;
mod test_cluster;
