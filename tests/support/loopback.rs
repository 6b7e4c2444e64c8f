//! Addresses for nodes that start later, or start again: nobody else on this machine takes their ports meanwhile.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    process,
    sync::atomic::{AtomicU16, Ordering},
};

/// A free port of a loopback address (127.0.0.0/8) of its own. On 127.0.0.1 any other test's listener could get the port
/// while the node is down.
pub fn unique_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let program = 1 + (process::id() % 254) as u8;
    let [hundreds, ones] = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let own = Ipv4Addr::new(127, program, hundreds, ones);
    let listener = TcpListener::bind((own, 0)).expect("a free port");
    listener.local_addr().expect("a bound listener")
}
