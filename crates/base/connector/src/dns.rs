//! Asks a recursive DNS server for records: over UDP, and over TCP if the response is truncated.
//!
//! Nothing is cached, because a challenge's record appears just before it is needed. Each query has a socket of its own and a
//! random ID, and a response counts only if it repeats the question.

use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, rdata::RData};
use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPTS: usize = 2;
/// The maximum length of a chain of CNAME records.
const ALIASES_MAX: usize = 8;
/// A server sends at most 512 bytes to a client without EDNS.
const DATAGRAM_BYTES: usize = 4096;

/// Why a lookup has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DnsError {
    #[error("the name has no DNS record of the required type")]
    NoRecord,
    #[error("the system's resolver found no address for the name")]
    Unresolved,
    #[error("the name is not a valid DNS name")]
    InvalidName,
    #[error("the name has too many CNAME records in a row")]
    TooManyAliases,
    #[error("/etc/resolv.conf names no DNS server")]
    NoServer,
    #[error("the DNS server did not respond")]
    NoResponse,
    #[error("the DNS server returned an error")]
    ServerFailure,
}

#[derive(PartialEq, Debug)]
pub(crate) enum DnsRecord {
    Address(IpAddr),
    Text(String),
}

impl DnsRecord {
    pub(crate) fn into_address(self) -> Option<IpAddr> {
        match self {
            Self::Address(address) => Some(address),
            Self::Text(_) => None,
        }
    }

    pub(crate) fn into_text(self) -> Option<String> {
        match self {
            Self::Text(text) => Some(text),
            Self::Address(_) => None,
        }
    }
}

/// The records of one type, of which there is at least one.
pub(crate) async fn lookup(server: SocketAddr, name: &str, kind: TYPE) -> Result<Vec<DnsRecord>, DnsError> {
    let name = Name::new(name.trim_end_matches('.')).map_err(|_| DnsError::InvalidName)?;
    let mut name: Name<'static> = name.into_owned();
    let mut aliases = 0;
    loop {
        let bytes = query(server, &name, kind).await?;
        let response = Packet::parse(&bytes).map_err(|_| DnsError::ServerFailure)?;
        match response.rcode() {
            RCODE::NoError => {}
            RCODE::NameError => return Err(DnsError::NoRecord),
            _ => return Err(DnsError::ServerFailure),
        }
        let earlier_aliases = aliases;
        while let Some(target) = alias_target(&response, &name) {
            (name, aliases) = (target, aliases + 1);
            if aliases > ALIASES_MAX {
                return Err(DnsError::TooManyAliases);
            }
        }
        let records = records(&response, &name, kind);
        if !records.is_empty() {
            return Ok(records);
        }
        // A server that does not recurse leaves the alias's target to the client.
        if aliases == earlier_aliases {
            return Err(DnsError::NoRecord);
        }
    }
}

fn alias_target(response: &Packet<'_>, name: &Name<'_>) -> Option<Name<'static>> {
    response.answers.iter().find_map(|answer| match &answer.rdata {
        RData::CNAME(target) if answer.name == *name => Some(target.0.clone().into_owned()),
        _ => None,
    })
}

fn records(response: &Packet<'_>, name: &Name<'_>, kind: TYPE) -> Vec<DnsRecord> {
    let answers = response.answers.iter();
    let answers = answers.filter(|answer| answer.name == *name && answer.rdata.type_code() == kind);
    let records = answers.filter_map(|answer| match &answer.rdata {
        RData::A(record) => Some(DnsRecord::Address(Ipv4Addr::from(record.address).into())),
        RData::AAAA(record) => Some(DnsRecord::Address(Ipv6Addr::from(record.address).into())),
        RData::TXT(record) => String::try_from(record.clone()).ok().map(DnsRecord::Text),
        _ => None,
    });
    records.collect()
}

async fn query(server: SocketAddr, name: &Name<'static>, kind: TYPE) -> Result<Vec<u8>, DnsError> {
    for _ in 0..ATTEMPTS {
        let mut query = Packet::new_query(rand::random());
        query.set_flags(PacketFlag::RECURSION_DESIRED);
        let question = Question::new(name.clone(), kind.into(), CLASS::IN.into(), false);
        query.questions.push(question);
        if let Ok(Ok(response)) = timeout(ATTEMPT_TIMEOUT, exchange(server, &query)).await {
            return Ok(response);
        }
    }
    Err(DnsError::NoResponse)
}

async fn exchange(server: SocketAddr, query: &Packet<'static>) -> io::Result<Vec<u8>> {
    let query_bytes = query.build_bytes_vec().map_err(|_| io::ErrorKind::InvalidInput)?;
    let local_address: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((local_address, 0)).await?;
    socket.connect(server).await?;
    socket.send(&query_bytes).await?;
    let mut buffer = vec![0; DATAGRAM_BYTES];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let datagram = &buffer[..length];
        // A truncated message may end inside a record, so only its header is read: the ID and the TC bit.
        if length >= 3 && datagram[..2] == query_bytes[..2] && datagram[2] & 0x02 != 0 {
            break;
        }
        if is_response_to(datagram, query) {
            return Ok(datagram.to_vec());
        }
    }
    let mut stream = TcpStream::connect(server).await?;
    let length = (query_bytes.len() as u16).to_be_bytes();
    stream
        .write_all(&[&length[..], &query_bytes[..]].concat())
        .await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    if !is_response_to(&response, query) {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(response)
}

fn is_response_to(bytes: &[u8], query: &Packet<'_>) -> bool {
    Packet::parse(bytes).is_ok_and(|response| {
        let repeats_question = matches!(
            (&response.questions[..], &query.questions[..]),
            ([theirs], [ours]) if theirs.qname == ours.qname && theirs.qtype == ours.qtype
        );
        response.id() == query.id() && response.has_flags(PacketFlag::RESPONSE) && repeats_question
    })
}

#[cfg(test)]
mod fuzz {
    use super::*;
    use conclave_fuzz::{explore, in_bounded_memory};

    #[test]
    fn dns_responses() {
        let query = |name| {
            let mut query = Packet::new_query(0);
            let question = Question::new(
                Name::new_unchecked(name),
                TYPE::TXT.into(),
                CLASS::IN.into(),
                false,
            );
            query.questions.push(question);
            query
        };
        let seed = |name| tests::respond(&query(name).build_bytes_vec().unwrap(), "text");
        explore!(
            "dns_responses",
            ["a.test", "b.test", "loop.test"].map(seed),
            |input: &[u8]| {
                in_bounded_memory(input.len(), || {
                    assert!(!is_response_to(input, &query("a.test")) || input.starts_with(&[0, 0]));
                    if let Ok(response) = Packet::parse(input) {
                        let name = alias_target(&response, &Name::new_unchecked("a.test"));
                        let name = name.unwrap_or_else(|| Name::new_unchecked("b.test"));
                        assert!(records(&response, &name, TYPE::TXT).len() <= response.answers.len());
                    }
                });
            }
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use simple_dns::{
        ResourceRecord,
        rdata::{CNAME, TXT},
    };
    use tokio::net::TcpListener;

    /// The response of a server that does not recurse. `a.test` is an alias of `b.test`, and `loop.test` of itself.
    pub(super) fn respond(query: &[u8], text: &'static str) -> Vec<u8> {
        let mut response = Packet::parse(query).unwrap().into_reply();
        let record = |name, data| ResourceRecord::new(Name::new_unchecked(name), CLASS::IN, 0, data);
        let alias = |target| RData::CNAME(CNAME(Name::new_unchecked(target)));
        let text = || RData::TXT(TXT::new().with_string(text).unwrap());
        response.answers = match response.questions[0].qname.to_string().as_str() {
            "a.test" => vec![
                record("a.test", alias("b.test")),
                record("unrelated.test", text()),
            ],
            "b.test" => vec![record("B.test", text())],
            "loop.test" => vec![record("loop.test", alias("loop.test"))],
            _ => vec![record("unrelated.test", text())],
        };
        response.build_bytes_vec().unwrap()
    }

    /// Sends a response with another ID before each real one.
    async fn serve_udp(socket: UdpSocket, truncates: bool) {
        let mut buffer = [0; 512];
        loop {
            let (length, client) = socket.recv_from(&mut buffer).await.unwrap();
            let mut stray_response = respond(&buffer[..length], "stray");
            stray_response[0] ^= 1;
            socket.send_to(&stray_response, client).await.unwrap();
            let mut response = respond(&buffer[..length], "udp");
            response[2] |= u8::from(truncates) << 1;
            socket.send_to(&response, client).await.unwrap();
        }
    }

    #[tokio::test]
    async fn only_records_of_the_name_or_its_aliases_count() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let server = socket.local_addr().unwrap();
        tokio::spawn(serve_udp(socket, false));
        let texts = |name| lookup(server, name, TYPE::TXT);
        assert_eq!(texts("a.test").await, Ok(vec![DnsRecord::Text("udp".into())]));
        assert_eq!(texts("c.test").await, Err(DnsError::NoRecord));
        assert_eq!(texts("loop.test").await, Err(DnsError::TooManyAliases));
    }

    #[tokio::test]
    async fn a_truncated_response_is_fetched_over_tcp() {
        let (listener, socket) = loop {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            if let Ok(socket) = UdpSocket::bind(listener.local_addr().unwrap()).await {
                break (listener, socket);
            }
        };
        let server = socket.local_addr().unwrap();
        tokio::spawn(serve_udp(socket, true));
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut query = vec![0; stream.read_u16().await.unwrap().into()];
            stream.read_exact(&mut query).await.unwrap();
            let response = respond(&query, "tcp");
            stream.write_u16(response.len() as u16).await.unwrap();
            stream.write_all(&response).await.unwrap();
        });
        let records = lookup(server, "b.test", TYPE::TXT).await;
        assert_eq!(records, Ok(vec![DnsRecord::Text("tcp".into())]));
    }
}
