//! Reads the PROXY protocol header (v1 or v2) with which a proxy begins a connection.

use proxy_header::{Error, ParseConfig, Protocol, ProxyHeader};
use std::{io, net::SocketAddr};
use tokio::{io::AsyncReadExt, net::TcpStream};

/// Enough for most headers. The format limits a header to about 64 KiB.
const PEEK_BYTES: usize = 512;

/// Consumes exactly the header, and returns the client's address. `None`: the header names no client, as that of
/// a health check does.
pub(super) async fn read_client(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    let (mut received, mut chunk) = (Vec::new(), vec![0; PEEK_BYTES]);
    loop {
        let peeked_bytes = stream.peek(&mut chunk).await?;
        if peeked_bytes == 0 {
            return Err(io::Error::other(
                "the proxy closed the connection before its PROXY header ended",
            ));
        }
        let consumed_bytes = received.len();
        received.extend_from_slice(&chunk[..peeked_bytes]);
        let header = parse(&received)?;
        // An incomplete header includes everything that has arrived.
        let end = header.map_or(received.len(), |(_, header_bytes)| header_bytes);
        stream.read_exact(&mut chunk[..end - consumed_bytes]).await?;
        if let Some((client, _)) = header {
            return Ok(client);
        }
    }
}

/// The client and the header's length. `None`: the header is incomplete.
fn parse(bytes: &[u8]) -> io::Result<Option<(Option<SocketAddr>, usize)>> {
    match ProxyHeader::parse(bytes, ParseConfig::default()) {
        Ok((header, header_bytes)) => match header.proxied_address() {
            Some(addresses) if addresses.protocol != Protocol::Stream => {
                Err(io::Error::other("the PROXY header is not for TCP"))
            }
            addresses => Ok(Some((addresses.map(|addresses| addresses.source), header_bytes))),
        },
        Err(Error::BufferTooShort) => Ok(None),
        Err(_) => Err(io::Error::other(
            "a configured proxy did not begin with a valid PROXY header",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tokio::{io::AsyncWriteExt, net::TcpListener, task::yield_now};

    const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
    /// From 192.0.2.7:256 to 10.0.0.1:443.
    const V2_ADDRESSES: &[u8] = &[192, 0, 2, 7, 10, 0, 0, 1, 1, 0, 1, 187];

    fn v2(command: u8, family: u8, payload: &[u8]) -> Vec<u8> {
        let length = u16::try_from(payload.len()).unwrap().to_be_bytes();
        [V2_SIGNATURE, &[command, family][..], &length[..], payload].concat()
    }

    /// Sends `bytes` in pieces. Returns the client, and what remains after the header.
    async fn read(bytes: Vec<u8>, piece_bytes: usize) -> io::Result<(Option<String>, String)> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut proxy = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        proxy.set_nodelay(true).unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        tokio::spawn(async move {
            for piece in bytes.chunks(piece_bytes) {
                let _ = proxy.write_all(piece).await;
                yield_now().await;
            }
        });
        let client = read_client(&mut stream).await?;
        let mut rest = String::new();
        stream.read_to_string(&mut rest).await?;
        Ok((client.map(|client| client.to_string()), rest))
    }

    #[tokio::test]
    async fn only_the_header_is_consumed_however_it_arrives() {
        let long_extension = [V2_ADDRESSES, &[4, 3, 0][..], &[0; 768][..]].concat();
        for (header, client) in [
            (
                b"PROXY TCP4 192.0.2.7 10.0.0.1 256 443\r\n".to_vec(),
                Some("192.0.2.7:256"),
            ),
            (
                b"PROXY TCP6 2001:db8::7 ::1 256 443\r\n".to_vec(),
                Some("[2001:db8::7]:256"),
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (v2(0x21, 0x11, V2_ADDRESSES), Some("192.0.2.7:256")),
            (v2(0x21, 0x11, &long_extension), Some("192.0.2.7:256")),
            (v2(0x20, 0x00, &[]), None),
            (v2(0x20, 0x11, V2_ADDRESSES), None),
        ] {
            for piece_bytes in [1, 7, 4096] {
                let result = read([&header[..], b"GET /"].concat(), piece_bytes).await;
                assert_eq!(result.unwrap(), (client.map(str::to_owned), "GET /".to_owned()));
            }
        }
    }

    #[tokio::test]
    async fn missing_truncated_and_invalid_headers_fail() {
        for bytes in [
            Vec::new(),
            b"POST /v1/sys/unseal HTTP/1.1\r\n".to_vec(),
            b"\x16\x03\x01".to_vec(),
            b"PROXY TCP4 192.0.2.7 10.0.0.1 256".to_vec(),
            b"PROXY TCP4 example.org 10.0.0.1 256 443\r\n".to_vec(),
            v2(0x21, 0x12, V2_ADDRESSES),
            v2(0x21, 0x21, V2_ADDRESSES),
        ] {
            assert!(read(bytes.clone(), 4096).await.is_err(), "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn garbage_never_panics(rest: Vec<u8>, command in 0x20..0x22_u8, family in 0..0x33_u8) {
            for bytes in [[&b"PROXY TCP4 "[..], &rest[..]].concat(), v2(command, family, &rest)] {
                if let Ok(Some((_, header_bytes))) = parse(&bytes) {
                    prop_assert!(header_bytes <= bytes.len());
                }
            }
        }
    }
}
