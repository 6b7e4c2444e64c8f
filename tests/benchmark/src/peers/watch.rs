//! Clients that watch one secret: Conclave's change stream and etcd's `Watch`. Each has its own connection.
//!
//! The field numbers come from etcd's `rpc.proto`.

use super::{Conclave, VaultClient, VaultCluster, grpc, protobuf, vault::create_token};
use crate::BenchmarkError;
use bytes::{Bytes, BytesMut};
use conclave_load::Target;
use http_body_util::{BodyExt, Empty};
use hyper::{Request, StatusCode, body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::task::JoinSet;

/// A stream shows only the secrets that its token may also list.
const POLICY: &str = r#"path "secret/data/watched/*" { capabilities = ["read"] }
path "secret/metadata/watched/*" { capabilities = ["read", "list"] }"#;
/// The number of clients that create the tokens.
const TOKEN_CREATORS: usize = 32;

/// The node and credential of one stream.
#[derive(Clone)]
pub(crate) enum Watcher {
    Conclave { target: Target, token: String },
    Etcd(Target),
}

/// An open stream.
pub(crate) struct WatchStream {
    body: Incoming,
    buffer: BytesMut,
    take_message: MessageParser,
}

/// Removes the first message from a buffer if it is complete, and returns whether it is a change.
type MessageParser = fn(&mut BytesMut) -> Result<Option<bool>, String>;

impl Watcher {
    /// The prefix of the secrets that the tokens may watch.
    pub(crate) const PREFIX: &str = "watched/";

    /// Creates a service token for each watcher, and assigns them to the nodes round-robin.
    ///
    /// # Errors
    /// Fails if a request does.
    pub(crate) async fn of_conclave(cluster: &Conclave, count: usize) -> Result<Vec<Self>, BenchmarkError> {
        let ((leader, _), root_token) = (cluster.leading().await?, cluster.root_token().await?);
        let root = || VaultClient::new(leader.clone(), root_token.clone());
        let policy = json!({ "policy": POLICY }).to_string();
        root().post("sys/policies/acl/watcher", policy).await?;
        let mut creators = JoinSet::new();
        for first in 0..TOKEN_CREATORS {
            let mut root = root();
            creators.spawn(async move {
                let mut tokens = Vec::new();
                for _ in (first..count).step_by(TOKEN_CREATORS) {
                    tokens.push(create_token(&mut root, "watcher").await?);
                }
                Ok::<_, BenchmarkError>(tokens)
            });
        }
        let mut tokens = Vec::new();
        for created in creators.join_all().await {
            tokens.extend(created?);
        }
        let targets = cluster.targets().iter().cloned().cycle();
        Ok(targets
            .zip(tokens)
            .map(|(target, token)| Self::Conclave { target, token })
            .collect())
    }

    /// Opens a stream, and waits for the first message, after which no change is missed.
    ///
    /// # Errors
    /// Fails if the node rejects it.
    pub(crate) async fn open(&self, name: &str) -> Result<WatchStream, BenchmarkError> {
        let (body, take_message): (Incoming, MessageParser) = match self {
            Self::Conclave { target, token } => (open_events(target, token, name).await?, take_event),
            Self::Etcd(target) => {
                let create_request = protobuf::message(&[(1, name.as_bytes())]);
                let request = protobuf::message(&[(1, &create_request[..])]);
                let body = grpc::open_stream(target, "/etcdserverpb.Watch/Watch", &request).await?;
                (body, take_watch_response)
            }
        };
        let mut stream = WatchStream {
            body,
            buffer: BytesMut::new(),
            take_message,
        };
        stream.next_message().await?;
        Ok(stream)
    }
}

impl WatchStream {
    /// Waits for the next change.
    ///
    /// # Errors
    /// Fails if the stream ends.
    pub(crate) async fn next_change(&mut self) -> Result<(), BenchmarkError> {
        while !self.next_message().await? {}
        Ok(())
    }

    async fn next_message(&mut self) -> Result<bool, BenchmarkError> {
        loop {
            if let Some(is_change) = (self.take_message)(&mut self.buffer)? {
                return Ok(is_change);
            }
            let frame = self.body.frame().await.ok_or("the stream ended")??;
            let data = frame.data_ref().ok_or("the stream ended with trailers")?;
            self.buffer.extend_from_slice(data);
        }
    }
}

async fn open_events(target: &Target, token: &str, name: &str) -> Result<Incoming, BenchmarkError> {
    let tls = target.connect().await?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(tls)).await?;
    // The task ends when the body is dropped. Its errors surface in the body.
    tokio::spawn(async move { drop(connection.await) });
    let request = Request::get(format!("/conclave/v1/events/stream?secret={name}"))
        .header("host", target.authority())
        .header("x-vault-token", token)
        .body(Empty::<Bytes>::new())?;
    let response = sender.send_request(request).await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(format!("the node rejected a stream: {status}").into()),
    }
}

/// Parses a server-sent event. Heartbeats have no data.
fn take_event(buffer: &mut BytesMut) -> Result<Option<bool>, String> {
    let Some(end) = buffer.windows(2).position(|pair| pair == b"\n\n") else {
        return Ok(None);
    };
    let bytes = buffer.split_to(end + 2);
    let event = String::from_utf8_lossy(&bytes);
    if event.contains("dev.conclave.stream.") {
        return Err(format!("the stream was interrupted: {}", event.trim()));
    }
    Ok(Some(event.contains("dev.conclave.secret.")))
}

/// Parses a `WatchResponse`.
fn take_watch_response(buffer: &mut BytesMut) -> Result<Option<bool>, String> {
    let Some(response) = grpc::take_message(buffer)? else {
        return Ok(None);
    };
    if protobuf::number(&response, 4)? != 0 {
        return Err("etcd canceled the watch".to_owned());
    }
    Ok(Some(!protobuf::fields(&response, 11)?.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds a parser one byte at a time.
    fn parse(take_message: MessageParser, bytes: &[u8]) -> Result<Vec<bool>, String> {
        let (mut buffer, mut messages) = (BytesMut::new(), Vec::new());
        for byte in bytes {
            buffer.extend_from_slice(&[*byte]);
            messages.extend(take_message(&mut buffer)?);
        }
        Ok(messages)
    }

    #[test]
    fn a_heartbeat_is_no_change_and_a_closing_event_is_an_error() {
        let events = b"retry: 1\n: \nid: 7\n\nid: 8\ndata: {\"type\":\"dev.conclave.secret.put\"}\n\n: \nid";
        assert_eq!(parse(take_event, events), Ok(vec![false, true]));
        assert!(
            parse(
                take_event,
                b"data: {\"type\":\"dev.conclave.stream.closing\"}\n\n"
            )
            .is_err()
        );
    }

    #[test]
    fn a_created_watch_is_no_change_and_a_canceled_one_is_an_error() {
        let responses = b"\0\0\0\0\x02\x18\x01\0\0\0\0\x02\x5a\0\0\0";
        assert_eq!(parse(take_watch_response, responses), Ok(vec![false, true]));
        assert!(parse(take_watch_response, b"\0\0\0\0\x02\x20\x01").is_err());
    }
}
