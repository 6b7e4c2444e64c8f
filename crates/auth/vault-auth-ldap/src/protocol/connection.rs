//! One connection to a server, with limits on its time and on the size of what it receives.

use super::{
    Entry, LdapError, Outcome, Search, ber,
    messages::{Request, Response, VALUES_MAX},
};
use conclave_connector::Connector;
use futures::FutureExt;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use std::{sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::{Instant, timeout},
};
use tokio_rustls::TlsConnector;

const MESSAGE_BYTES_MAX: usize = 1 << 20;
/// The limit for all messages of a connection.
const RECEIVED_BYTES_MAX: usize = 4 << 20;

pub(crate) enum Transport {
    Plain,
    Tls(Arc<ClientConfig>),
    StartTls(Arc<ClientConfig>),
}

#[derive(Clone, Copy)]
pub(crate) struct Timeouts {
    /// For connecting, including TLS.
    pub(crate) connect: Duration,
    /// For one bind or search.
    pub(crate) request: Duration,
    /// For all waits for the server together.
    pub(crate) total: Duration,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Sends and receives messages. It does not read ahead, so nothing that arrived before StartTLS is used after it.
struct Channel {
    stream: Box<dyn Stream>,
    message_id: u32,
    received_bytes: usize,
}

impl Channel {
    fn new(stream: impl Stream + 'static) -> Self {
        Self {
            stream: Box::new(stream),
            message_id: 0,
            received_bytes: 0,
        }
    }

    async fn open(
        connector: &Connector,
        host: &str,
        port: u16,
        transport: Transport,
    ) -> Result<Self, LdapError> {
        let stream = connector.connect(host, port).await?;
        stream.set_nodelay(true)?;
        let mut channel = Self::new(stream);
        let tls = match transport {
            Transport::Plain => return Ok(channel),
            Transport::Tls(tls) => tls,
            Transport::StartTls(tls) => {
                channel.send(&Request::start_tls()).await?;
                match channel.receive().await? {
                    Response::Extended(outcome) if outcome.code == Outcome::SUCCESS => tls,
                    Response::Extended(outcome) => {
                        let operation = "StartTLS";
                        return Err(LdapError::Failed { operation, outcome });
                    }
                    _ => return Err(LdapError::Malformed),
                }
            }
        };
        let name =
            ServerName::try_from(host.to_owned()).map_err(|error| LdapError::Tls(error.to_string()))?;
        channel.stream = Box::new(TlsConnector::from(tls).connect(name, channel.stream).await?);
        Ok(channel)
    }

    async fn send(&mut self, request: &Request) -> Result<(), LdapError> {
        self.message_id += 1;
        self.stream.write_all(&request.encode(self.message_id)).await?;
        Ok(self.stream.flush().await?)
    }

    /// The next response to the last request.
    async fn receive(&mut self) -> Result<Response, LdapError> {
        let (mut header, mut further) = ([0; 2], [0; 4]);
        self.stream.read_exact(&mut header).await?;
        let [ber::SEQUENCE, first] = header else {
            return Err(LdapError::Malformed);
        };
        let further = &mut further[..ber::further_length_bytes(first)?];
        self.stream.read_exact(further).await?;
        let length = ber::length(first, further);
        self.received_bytes = self.received_bytes.saturating_add(length);
        if length > MESSAGE_BYTES_MAX || self.received_bytes > RECEIVED_BYTES_MAX {
            return Err(LdapError::TooLarge);
        }
        let mut message = vec![0; length];
        self.stream.read_exact(&mut message).await?;
        match Response::read(&message)? {
            (message_id, response) if message_id == self.message_id => Ok(response),
            // A notice of disconnection.
            (0, Response::Extended(outcome)) => {
                let operation = "the connection";
                Err(LdapError::Failed { operation, outcome })
            }
            _ => Err(LdapError::Malformed),
        }
    }

    async fn bind(&mut self, name: &str, password: &str) -> Result<Outcome, LdapError> {
        self.send(&Request::bind(name, password)).await?;
        match self.receive().await? {
            Response::Bind(outcome) => Ok(outcome),
            _ => Err(LdapError::Malformed),
        }
    }

    async fn search(&mut self, search: &Search<'_>) -> Result<(Vec<Entry>, Outcome), LdapError> {
        let (mut entries, mut weight) = (Vec::new(), 0);
        self.send(&Request::search(search, &[])).await?;
        while weight <= VALUES_MAX {
            match self.receive().await? {
                Response::Entry(entry) => {
                    weight += entry.weight();
                    entries.push(entry);
                }
                Response::OversizedEntry => break,
                // Following it would send credentials to a server that the configuration does not name.
                Response::Reference => weight += 1,
                Response::Done(outcome, cookie) if outcome.code != Outcome::SUCCESS || cookie.is_empty() => {
                    return Ok((entries, outcome));
                }
                Response::Done(_, cookie) if search.page_size > 0 => {
                    weight += 1;
                    self.send(&Request::search(search, &cookie)).await?;
                }
                _ => return Err(LdapError::Malformed),
            }
        }
        Err(LdapError::TooLarge)
    }
}

/// A connection. It must not be used after an error.
pub(crate) struct Connection {
    channel: Channel,
    /// `total` is the time that is left.
    timeouts: Timeouts,
}

impl Connection {
    pub(crate) async fn open(
        connector: &Connector,
        host: &str,
        port: u16,
        transport: Transport,
        mut timeouts: Timeouts,
    ) -> Result<Self, LdapError> {
        let opening = Channel::open(connector, host, port, transport);
        let channel = within(timeouts.connect, &mut timeouts.total, opening).await?;
        Ok(Self { channel, timeouts })
    }

    /// A simple bind. With an empty password it is anonymous, whatever the name.
    pub(crate) async fn bind(&mut self, name: &str, password: &str) -> Result<Outcome, LdapError> {
        let bind = self.channel.bind(name, password);
        within(self.timeouts.request, &mut self.timeouts.total, bind).await
    }

    /// Returns the entries of all pages. They are incomplete unless the outcome is a success.
    pub(crate) async fn search(&mut self, search: &Search<'_>) -> Result<(Vec<Entry>, Outcome), LdapError> {
        let search = self.channel.search(search);
        within(self.timeouts.request, &mut self.timeouts.total, search).await
    }

    /// Allows more time for all remaining waits together.
    pub(crate) fn add_time(&mut self, time: Duration) {
        self.timeouts.total += time;
    }

    /// Tells the server that the connection closes, if that needs no waiting.
    pub(crate) fn close(mut self) {
        let _ = self.channel.send(&Request::unbind()).now_or_never();
    }
}

async fn within<T>(
    limit: Duration,
    time_left: &mut Duration,
    operation: impl Future<Output = Result<T, LdapError>>,
) -> Result<T, LdapError> {
    let started_at = Instant::now();
    let result = timeout(limit.min(*time_left), operation).await;
    *time_left = time_left.saturating_sub(started_at.elapsed());
    result.unwrap_or(Err(LdapError::Timeout))
}
