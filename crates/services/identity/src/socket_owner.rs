//! Checks that a loopback connection comes from the Tailscale daemon.
//!
//! With userspace networking, the daemon identifies a caller by the source port from which it forwards the
//! connection. The kernel can give the same port to connections with different destinations, so a local
//! process could reuse the port of a tailnet user's connection to another service. Therefore the peer socket
//! must be the only one with its address, and must belong to the daemon's user.

use std::{fs, net::SocketAddrV4};

/// The sockets of this network namespace (proc_pid_net(5)).
const SOCKET_TABLE_PATH: &str = "/proc/self/net/tcp";
/// The overflow UID, which the kernel shows for a user that is unmapped in this namespace
/// (user_namespaces(7)).
const OVERFLOW_UID: u32 = 65534;

/// Whether the socket that connects from `remote` to `local` belongs to `user`, and no other socket has its
/// address.
pub(super) fn is_sole_socket(local: SocketAddrV4, remote: SocketAddrV4, user: u32) -> bool {
    fs::read_to_string(SOCKET_TABLE_PATH).is_ok_and(|table| is_sole_in(&table, local, remote, user))
}

fn is_sole_in(table: &str, local: SocketAddrV4, remote: SocketAddrV4, user: u32) -> bool {
    const ESTABLISHED: &str = "01";
    let (local_hex, remote_hex) = (kernel_format(local), kernel_format(remote));
    let mut peer_sockets = table.lines().skip(1).filter_map(|line| {
        let mut columns = line.split_ascii_whitespace().skip(1);
        let (address, peer, state) = (columns.next()?, columns.next()?, columns.next()?);
        let (owner, inode) = (columns.nth(3)?, columns.nth(1)?);
        // A socket without an inode is closed and only lingers, as in TIME_WAIT.
        (address == remote_hex && inode != "0").then_some((peer, state, owner))
    });
    let socket = peer_sockets.next();
    let expected = (local_hex.as_str(), ESTABLISHED, user.to_string());
    user != OVERFLOW_UID
        && socket.is_some_and(|(peer, state, owner)| (peer, state, owner.to_owned()) == expected)
        && peer_sockets.next().is_none()
}

/// Formats an address as the kernel's table does: in hexadecimal, with the IP address in native byte order.
fn kernel_format(address: SocketAddrV4) -> String {
    format!(
        "{:08X}:{:04X}",
        u32::from_ne_bytes(address.ip().octets()),
        address.port()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADING: &str =
        "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode";

    /// A row of the table for a socket from 127.0.0.1:port to 127.0.0.1:to.
    fn row(port: u16, to: u16, state: &str, user: u32, inode: u32) -> String {
        let address = |port| kernel_format(SocketAddrV4::new([127, 0, 0, 1].into(), port));
        format!(
            "   1: {} {} {state} 00000000:00000000 02:0000051C 00000000 {user:>5}        0 {inode} 2 0 21 4 0 37 -1",
            address(port),
            address(to)
        )
    }

    fn is_daemon_socket(rows: &[String], user: u32) -> bool {
        let table = [&[HEADING.to_owned()], rows].concat().join("\n");
        let address = |port| SocketAddrV4::new([127, 0, 0, 1].into(), port);
        is_sole_in(&table, address(8200), address(40000), user)
    }

    #[test]
    fn the_socket_must_be_the_daemons_and_the_only_one_at_its_address() {
        let daemons = row(40000, 8200, "01", 7, 11);
        let ours = row(8200, 40000, "01", 1, 12);
        assert!(is_daemon_socket(&[ours.clone(), daemons.clone()], 7));
        assert!(
            !is_daemon_socket(&[ours.clone(), daemons.clone()], 8),
            "another user's"
        );
        assert!(!is_daemon_socket(&[ours], 7), "the socket is closed");
        let elsewhere = row(40000, 9999, "01", 7, 13);
        assert!(
            !is_daemon_socket(&[elsewhere.clone(), daemons.clone()], 7),
            "two sockets share the address"
        );
        assert!(
            !is_daemon_socket(&[daemons.clone(), elsewhere.clone()], 7),
            "two sockets share the address"
        );
        assert!(!is_daemon_socket(&[elsewhere], 7), "the socket has another peer");
        let resting = row(40000, 9999, "06", 0, 0);
        assert!(
            is_daemon_socket(&[resting, daemons], 7),
            "a closed socket is ignored"
        );
        assert!(
            !is_daemon_socket(&[row(40000, 8200, "08", 7, 11)], 7),
            "it is being closed"
        );
        assert!(!is_daemon_socket(
            &[row(40000, 8200, "01", OVERFLOW_UID, 11)],
            OVERFLOW_UID
        ));
    }

    #[test]
    fn the_kernels_real_table_is_parsed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (std::net::SocketAddr::V4(local), std::net::SocketAddr::V4(remote)) =
            (client.peer_addr().unwrap(), client.local_addr().unwrap())
        else {
            panic!("both addresses are IPv4");
        };
        let user = rustix::process::geteuid().as_raw();
        assert!(is_sole_socket(local, remote, user));
        assert!(!is_sole_socket(local, remote, user + 1));
    }
}
