//! Peer requests of a process that does not take part in Raft, such as a node that must repair its data before it
//! can start.
//!
//! Its greeting has no incarnation, like that of a node with an empty directory, so it says nothing about its disk
//! and cannot vote or append. It rejects formation requests, so no peer takes it for an empty node.

use super::{
    acknowledged::DurableState,
    connection::{CONNECT_TIMEOUT, Reader, Writer},
    frame::{FrameReader, FrameWriter},
    greeting::{Greeting, Lane, PROTOCOL_VERSION, Verdict},
    messages::{LinkRequest, LinkResponse, RequestMessage, RequestRejection, ResponseMessage},
    network::{AuthenticatedStream, Incoming, Listener, Network},
};
use crate::members::{Peer, PeerService};
use bytes::Bytes;
use std::{io, sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

/// The maximum number of connections that are served concurrently. More are closed.
const CONNECTIONS_MAX: usize = 64;
/// How long a connection may wait for a request or a response.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// How a process outside Raft introduces itself.
#[derive(Clone, Debug)]
pub struct StandalonePeer {
    /// The configured name, which its certificate proves.
    pub name: String,
    /// The `host:port` of its cluster listener.
    pub address: String,
}

/// A connection that carries one request at a time.
pub struct StandaloneConnection {
    reader: Reader,
    writer: Writer,
}

impl StandalonePeer {
    /// Connects to the node called `name`.
    ///
    /// # Errors
    /// The node is unreachable, is another one, or rejects this process.
    pub async fn connect(
        &self,
        network: &dyn Network,
        name: &str,
        address: &str,
    ) -> io::Result<StandaloneConnection> {
        let handshake = async {
            let stream = network.dial(address).await.map_err(io::Error::other)?;
            if stream.node_name != name {
                let certified_name = &stream.node_name;
                return Err(io::Error::other(format!(
                    "the certificate belongs to node {certified_name:?}"
                )));
            }
            self.greet(stream, Some(Lane::Service)).await
        };
        timeout(CONNECT_TIMEOUT, handshake).await?
    }

    /// Passes the peer requests that arrive at `listener` to `service`, until the future is dropped.
    pub async fn serve(self, mut listener: Box<dyn Listener>, service: Arc<dyn PeerService>) {
        let mut connections = JoinSet::new();
        loop {
            let Ok(incoming) = listener.accept().await else {
                sleep(Duration::from_millis(100)).await;
                continue;
            };
            while connections.try_join_next().is_some() {}
            if connections.len() < CONNECTIONS_MAX {
                connections.spawn(self.clone().serve_connection(incoming, Arc::clone(&service)));
            }
        }
    }

    async fn serve_connection(self, incoming: Incoming, service: Arc<dyn PeerService>) -> io::Result<()> {
        let stream = timeout(CONNECT_TIMEOUT, incoming.proving).await?;
        let stream = stream.map_err(io::Error::other)?;
        let peer = Peer {
            name: stream.node_name.clone(),
            raft_id: None,
            address: incoming.from,
        };
        let mut connection = timeout(CONNECT_TIMEOUT, self.greet(stream, None)).await??;
        loop {
            let (request, body) = timeout(IDLE_TIMEOUT, connection.reader.read::<LinkRequest>()).await??;
            let (reply, body) = match request.question {
                RequestMessage::Service => {
                    let response = Arc::clone(&service).handle(peer.clone(), body).await;
                    (ResponseMessage::Service, response)
                }
                _ => (ResponseMessage::Refused(RequestRejection::Stopping), Bytes::new()),
            };
            let id = request.id;
            connection
                .writer
                .write(&LinkResponse { id, reply }, &[body])
                .await?;
            connection.writer.flush().await?;
        }
    }

    /// Exchanges greetings and verdicts. Neither depends on the peer's, so the order does not matter here.
    async fn greet(
        &self,
        stream: AuthenticatedStream,
        lane: Option<Lane>,
    ) -> io::Result<StandaloneConnection> {
        let (reader, writer) = tokio::io::split(stream.stream);
        let (mut reader, mut writer) = (FrameReader::new(reader), FrameWriter::new(writer));
        let greeting = Greeting {
            protocol: PROTOCOL_VERSION,
            lane,
            name: self.name.clone(),
            address: self.address.clone(),
            incarnation: None,
            wanted: None,
            durable: DurableState::default(),
        };
        writer.write(&greeting, &[]).await?;
        writer.write(&Verdict::Accepted, &[]).await?;
        writer.flush().await?;
        reader.read::<Greeting>().await?;
        match reader.read::<Verdict>().await?.0 {
            Verdict::Accepted => Ok(StandaloneConnection { reader, writer }),
            Verdict::Refused(rejection) => {
                Err(io::Error::other(format!("it rejected this node: {rejection}")))
            }
        }
    }
}

impl StandaloneConnection {
    /// Sends a request to the node's [`PeerService`]. After an error, the connection must be dropped.
    ///
    /// # Errors
    /// The connection broke, or the node did not respond in time or is stopping.
    pub async fn call(&mut self, request: Bytes) -> io::Result<Bytes> {
        let question = RequestMessage::Service;
        self.writer
            .write(&LinkRequest { id: 0, question }, &[request])
            .await?;
        self.writer.flush().await?;
        let (response, body) = timeout(IDLE_TIMEOUT, self.reader.read::<LinkResponse>()).await??;
        match response.reply {
            ResponseMessage::Service => Ok(body),
            ResponseMessage::Refused(rejection) => Err(io::Error::other(rejection)),
            _ => Err(io::Error::other("unexpected response to a peer request")),
        }
    }
}
