//! Sends lines to a stream socket, or one per datagram.

use crate::{
    lines::oversized_line,
    options::{DEFAULT_WRITE_TIMEOUT, Transport},
};
use rustix::{
    io::Errno,
    net::{SendFlags, send, sockopt},
};
use socket2::SockRef;
use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs, UdpSocket},
    os::{
        fd::OwnedFd,
        unix::net::{UnixDatagram, UnixStream},
    },
    path::Path,
    thread::sleep,
    time::Duration,
};

/// A connected socket.
pub(super) struct Socket {
    descriptor: OwnedFd,
    transport: Transport,
}

/// UDP has no flow control, so a backlog sent at full speed would overflow the receiver's buffer.
const UDP_PAUSE: Duration = Duration::from_micros(100);

impl Socket {
    pub(super) fn connect(transport: Transport, address: &str, timeout: Duration) -> io::Result<Self> {
        match transport {
            Transport::Unix | Transport::UnixDatagram => {
                Self::connect_to_path(transport, Path::new(address), timeout)
            }
            Transport::Tcp | Transport::Udp => {
                let mut result = Err(io::Error::other("the host has no address"));
                for address in address.to_socket_addrs()? {
                    result = result.or_else(|_| connect_to_address(transport, address, timeout));
                }
                Self::new(result?, transport, timeout)
            }
        }
    }

    /// Syslog daemons listen for datagrams or, rarely, for streams.
    pub(super) fn connect_to_syslog(path: &Path) -> io::Result<Self> {
        match Self::connect_to_path(Transport::UnixDatagram, path, DEFAULT_WRITE_TIMEOUT) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::PROTOTYPE) => {
                Self::connect_to_path(Transport::Unix, path, DEFAULT_WRITE_TIMEOUT)
            }
            result => result,
        }
    }

    /// Sends each line with `start` before it and a line break after it.
    pub(super) fn send(&self, start: &str, lines: &[String]) -> io::Result<()> {
        let frame = |line: &str| format!("{start}{line}\n");
        if matches!(self.transport, Transport::Tcp | Transport::Unix) {
            let text: String = lines.iter().map(|line| frame(line)).collect();
            return Ok(self.send_to_stream(text.as_bytes())?);
        }
        for line in lines {
            match self.send_all(frame(line).as_bytes(), SendFlags::empty()) {
                Err(Errno::MSGSIZE) => {
                    self.send_all(frame(&oversized_line(line.len())).as_bytes(), SendFlags::empty())?
                }
                result => result?,
            }
            if self.transport == Transport::Udp {
                sleep(UDP_PAUSE);
            }
        }
        Ok(())
    }

    /// Fails if the connection was reset or timed out, or a datagram was rejected. An orderly close is no error: the
    /// peer has then read everything, and rejects the next write.
    pub(super) fn check(&self) -> io::Result<()> {
        Ok(sockopt::socket_error(&self.descriptor)??)
    }

    fn connect_to_path(transport: Transport, path: &Path, timeout: Duration) -> io::Result<Self> {
        let descriptor = if transport == Transport::Unix {
            UnixStream::connect(path)?.into()
        } else {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            socket.into()
        };
        Self::new(descriptor, transport, timeout)
    }

    fn new(descriptor: OwnedFd, transport: Transport, timeout: Duration) -> io::Result<Self> {
        sockopt::set_socket_timeout(&descriptor, sockopt::Timeout::Send, Some(timeout))?;
        Ok(Self {
            descriptor,
            transport,
        })
    }

    /// Over TCP, returns only once all but the last byte have left the send buffer. The buffer can hold megabytes, which a
    /// slow collector takes longer than the confirmation delay to receive, and which are discarded if it then pauses.
    fn send_to_stream(&self, bytes: &[u8]) -> Result<(), Errno> {
        if self.transport != Transport::Tcp {
            return self.send_all(bytes, SendFlags::empty());
        }
        // After `EOR` the last byte needs a new segment, which `TCP_NOTSENT_LOWAT` delays until the others are sent.
        let (body, last_byte) = bytes.split_at(bytes.len().saturating_sub(1));
        self.send_all(body, SendFlags::EOR)?;
        self.send_all(last_byte, SendFlags::empty())
    }

    fn send_all(&self, mut bytes: &[u8], flags: SendFlags) -> Result<(), Errno> {
        while !bytes.is_empty() {
            match send(&self.descriptor, bytes, flags | SendFlags::NOSIGNAL) {
                Ok(count) => bytes = &bytes[count..],
                Err(Errno::INTR) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

fn connect_to_address(transport: Transport, address: SocketAddr, timeout: Duration) -> io::Result<OwnedFd> {
    if transport == Transport::Tcp {
        let stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_notsent_lowat(1)?;
        sockopt::set_tcp_user_timeout(&stream, timeout.as_millis() as u32)?;
        return Ok(stream.into());
    }
    let socket = match address {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
    };
    socket.connect(address)?;
    Ok(socket.into())
}
