//! Opens and accepts connections between nodes: authentication and the greeting, within one deadline.

use super::{
    Target, Transport,
    certificate_validity::CertificateValidity,
    frame::{FrameReader, FrameWriter},
    greeting::{Greeting, Lane, Rejection, Verdict},
    network::{AuthenticatedStream, ByteStream, Incoming, StreamOpenError},
    peer_problems::Subject,
};
use crate::{members::Peer, metric_definitions as metric};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{ReadHalf, WriteHalf},
    time::timeout,
};

/// The timeout for connecting, authenticating and greeting together.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// A connection whose greeting has succeeded.
pub(crate) struct Connection {
    pub peer: Peer,
    pub reader: Reader,
    pub writer: Writer,
    /// Tracks whether the connection's certificates are still valid.
    pub validity: CertificateValidity,
}

pub(crate) type Reader = FrameReader<ReadHalf<Box<dyn ByteStream>>>;
pub(crate) type Writer = FrameWriter<WriteHalf<Box<dyn ByteStream>>>;

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("no connection within {} s", CONNECT_TIMEOUT.as_secs())]
    TimedOut,
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the certificate belongs to node {certified_name:?}, not {expected_name:?}")]
    OtherNode {
        certified_name: String,
        expected_name: String,
    },
    #[error("{0}")]
    Certificate(#[from] super::tls::CertifiedNameError),
    #[error("this node rejected {peer}: {rejection}")]
    Refused { peer: String, rejection: Rejection },
    #[error("{peer} rejected this node: {rejection}")]
    RefusedBy { peer: String, rejection: Rejection },
    #[error("evicted during the handshake by newer connections")]
    Displaced,
    #[error("too many connections from other nodes")]
    TooMany,
}

impl From<StreamOpenError> for ConnectError {
    fn from(error: StreamOpenError) -> Self {
        match error {
            StreamOpenError::Io(error) => Self::Io(error),
            StreamOpenError::Certificate(error) => Self::Certificate(error),
        }
    }
}

/// Connects to a node.
pub(crate) async fn dial(
    transport: &Transport,
    target: &Target,
    lane: Lane,
) -> Result<Connection, ConnectError> {
    let connection = timeout(CONNECT_TIMEOUT, dial_and_greet(transport, target, lane)).await;
    let connection = connection.unwrap_or(Err(ConnectError::TimedOut));
    match &connection {
        Ok(_) => metric::connected(transport.record_connection(target, lane)),
        Err(_) => metric::connection_failed(),
    }
    connection
}

async fn dial_and_greet(
    transport: &Transport,
    target: &Target,
    lane: Lane,
) -> Result<Connection, ConnectError> {
    let acknowledgements = transport.acknowledgements.snapshot();
    let configured_address = transport.host.configured_address(&target.name);
    let address = configured_address.unwrap_or(&target.address);
    let AuthenticatedStream {
        node_name,
        stream,
        in_force: validity,
    } = transport.network.dial(address).await?;
    if node_name != target.name {
        return Err(ConnectError::OtherNode {
            certified_name: node_name,
            expected_name: target.name.clone(),
        });
    }
    let (reader, writer) = tokio::io::split(stream);
    let (mut reader, mut writer) = (FrameReader::new(reader), FrameWriter::new(writer));
    let (peer_greeting, _) = reader.read::<Greeting>().await?;
    let local_greeting = Greeting::of(&*transport.host, Some(lane), target.raft_id)?;
    writer.write(&local_greeting, &[]).await?;
    let check_result = peer_greeting.check(&local_greeting, &node_name, &acknowledgements, &*transport.host);
    let peer = exchange_verdicts(transport, &mut reader, &mut writer, &peer_greeting, check_result).await?;
    if validity.is_withdrawn() {
        return Err(validity.withdrawn().await.into());
    }
    Ok(Connection {
        peer,
        reader,
        writer,
        validity,
    })
}

/// Accepts a node's connection.
pub(crate) async fn accept(
    transport: &Transport,
    incoming: Incoming,
) -> Result<(Lane, Connection), ConnectError> {
    timeout(CONNECT_TIMEOUT, async {
        let AuthenticatedStream {
            node_name,
            stream,
            in_force: validity,
        } = incoming.proving.await?;
        let (reader, writer) = tokio::io::split(stream);
        let (mut reader, mut writer) = (FrameReader::new(reader), FrameWriter::new(writer));
        let acknowledgements = transport.acknowledgements.snapshot();
        let local_greeting = Greeting::of(&*transport.host, None, None)?;
        writer.write(&local_greeting, &[]).await?;
        writer.flush().await?;
        let (peer_greeting, _) = reader.read::<Greeting>().await?;
        let check_result = peer_greeting
            .check(&local_greeting, &node_name, &acknowledgements, &*transport.host)
            .and_then(|peer| Ok((peer, peer_greeting.lane.ok_or(Rejection::NoLane)?)));
        let lane = check_result.as_ref().ok().map(|(_, lane)| *lane);
        let check_result = check_result.map(|(peer, _)| peer);
        let peer =
            exchange_verdicts(transport, &mut reader, &mut writer, &peer_greeting, check_result).await?;
        let lane = lane.expect("a peer without a lane was rejected above");
        let connection = Connection {
            peer,
            reader,
            writer,
            validity,
        };
        Ok((lane, connection))
    })
    .await
    .map_err(|_| ConnectError::TimedOut)?
}

/// Exchanges verdicts. A node that is told that its disk is reverted checks the claim against its disk first.
async fn exchange_verdicts(
    transport: &Transport,
    reader: &mut Reader,
    writer: &mut Writer,
    peer_greeting: &Greeting,
    check_result: Result<Peer, Rejection>,
) -> Result<Peer, ConnectError> {
    let local_verdict = match &check_result {
        Ok(_) => Verdict::Accepted,
        Err(rejection) => Verdict::Refused(rejection.clone()),
    };
    writer.write(&local_verdict, &[]).await?;
    writer.flush().await?;
    let (peer_verdict, _) = reader.read::<Verdict>().await?;
    let peer = check_result.map_err(|rejection| ConnectError::Refused {
        peer: peer_greeting.name.clone(),
        rejection,
    })?;
    match peer_verdict {
        Verdict::Accepted => Ok(peer),
        Verdict::Refused(rejection) => {
            if let Rejection::Reverted(acknowledged_state) = &rejection
                && acknowledged_state.is_lost_by(&transport.host.durable()?)
            {
                let claim_result = Arc::clone(&transport.host).reverted(&peer, *acknowledged_state);
                if let Err(reason) = claim_result
                    && transport
                        .reports
                        .record_if_changed(&peer.name, Subject::Reverted, &reason)
                {
                    tracing::warn!(
                        peer = %peer.name,
                        %reason,
                        "ignoring a peer's claim that this disk is older than what it acknowledged; if \
                         the claim is true, empty the data directory"
                    );
                }
            }
            Err(ConnectError::RefusedBy {
                peer: peer.name,
                rejection,
            })
        }
    }
}
