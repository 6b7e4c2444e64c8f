//! A minimal gRPC client: HTTP/2 over TLS, length-prefixed messages, and the status in the trailers
//! (<https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>). Like the load generator's other
//! connections, it sends one request at a time.

use bytes::{BufMut, Bytes, BytesMut};
use conclave_load::Target;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    HeaderMap, Request, Response, StatusCode,
    body::Incoming,
    client::conn::http2::{self, SendRequest},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::{fmt::Display, time::Duration};
use tokio::time::timeout;

/// The timeout for connecting and for one response, the same as the load generator's.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay after a failed call.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const RESPONSE_LIMIT_BYTES: usize = 4 << 20;
/// The message prefix: a compression flag and the length.
const FRAME_HEAD_BYTES: usize = 5;

/// A gRPC connection that is opened on first use and reopened after a failure.
pub(super) struct GrpcConnection {
    target: Target,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl GrpcConnection {
    /// The ALPN name of HTTP/2.
    pub(super) const HTTP_2: &str = "h2";

    /// Creates a client without connecting.
    pub(super) fn new(target: Target) -> Self {
        Self { target, sender: None }
    }

    /// Calls a unary method such as `/etcdserverpb.KV/Put` and returns the response message.
    ///
    /// # Errors
    /// Returns a description if there is no response or its status is not OK.
    pub(super) async fn call(&mut self, method: &str, message: &[u8]) -> Result<Bytes, String> {
        let timeout_result = timeout(CALL_TIMEOUT, self.try_call(method, message)).await;
        let response = timeout_result.unwrap_or_else(|_| Err("no response within 60 s".into()));
        if response.is_err() {
            self.sender = None;
            tokio::time::sleep(RETRY_DELAY).await;
        }
        response
    }

    async fn try_call(&mut self, method: &str, message: &[u8]) -> Result<Bytes, String> {
        let sender = match &mut self.sender {
            Some(sender) => sender,
            None => self.sender.insert(connect_http_2(&self.target).await?),
        };
        let (head, body) = send(sender, &self.target, method, message).await?.into_parts();
        let body = Limited::new(body, RESPONSE_LIMIT_BYTES)
            .collect()
            .await
            .map_err(|error| error.to_string())?;
        // A response without a message has its status in the headers.
        check_status(body.trailers().unwrap_or(&head.headers))?;
        unframed(body.to_bytes())
    }
}

/// Calls a streaming method with one message, on a connection that lasts as long as the returned body.
///
/// # Errors
/// Returns a description if there is no response.
pub(super) async fn open_stream(target: &Target, method: &str, message: &[u8]) -> Result<Incoming, String> {
    let mut sender = connect_http_2(target).await?;
    Ok(send(&mut sender, target, method, message).await?.into_body())
}

/// Removes the first message from a stream's bytes, if it is complete.
///
/// # Errors
/// Fails if it is compressed.
pub(super) fn take_message(buffer: &mut BytesMut) -> Result<Option<Bytes>, String> {
    let Some(&[_, length @ ..]) = buffer.first_chunk::<FRAME_HEAD_BYTES>() else {
        return Ok(None);
    };
    let frame_bytes = FRAME_HEAD_BYTES + u32::from_be_bytes(length) as usize;
    if buffer.len() < frame_bytes {
        return Ok(None);
    }
    unframed(buffer.split_to(frame_bytes).freeze()).map(Some)
}

async fn send(
    sender: &mut SendRequest<Full<Bytes>>,
    target: &Target,
    method: &str,
    message: &[u8],
) -> Result<Response<Incoming>, String> {
    sender.ready().await.map_err(error_text)?;
    let uri = format!("https://{}{method}", target.authority());
    let request = Request::post(uri)
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Full::new(framed(message)?))
        .map_err(error_text)?;
    let response = sender.send_request(request).await.map_err(error_text)?;
    if response.status() != StatusCode::OK {
        return Err(format!("HTTP status {}", response.status().as_u16()));
    }
    Ok(response)
}

async fn connect_http_2(target: &Target) -> Result<SendRequest<Full<Bytes>>, String> {
    let tls = target.connect().await?;
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(tls))
        .await
        .map_err(error_text)?;
    // The task ends when the sender and all bodies are dropped. Its errors surface in the failed request.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

fn framed(message: &[u8]) -> Result<Bytes, String> {
    let mut frame = BytesMut::with_capacity(FRAME_HEAD_BYTES + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).map_err(error_text)?);
    frame.put_slice(message);
    Ok(frame.freeze())
}

fn unframed(mut body: Bytes) -> Result<Bytes, String> {
    if body.len() < FRAME_HEAD_BYTES {
        return Err("the response has no message".into());
    }
    let message = body.split_off(FRAME_HEAD_BYTES);
    let length = u32::from_be_bytes([body[1], body[2], body[3], body[4]]);
    if body[0] != 0 || usize::try_from(length) != Ok(message.len()) {
        return Err("the response is not a single uncompressed message".into());
    }
    Ok(message)
}

fn check_status(headers: &HeaderMap) -> Result<(), String> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    match text("grpc-status") {
        Some("0") => Ok(()),
        status => Err(format!(
            "grpc-status {}: {}",
            status.unwrap_or("missing"),
            text("grpc-message").unwrap_or_default()
        )),
    }
}

fn error_text(error: impl Display) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_length_prefixed() {
        let framed = framed(b"etcd").expect("a message");
        assert_eq!(&framed[..], b"\0\0\0\0\x04etcd");
        assert_eq!(unframed(framed), Ok(Bytes::from_static(b"etcd")));
        for wrong in [&b""[..], b"\0\0\0\0\x05etcd", b"\x01\0\0\0\x04etcd"] {
            assert!(unframed(Bytes::copy_from_slice(wrong)).is_err());
        }
    }

    #[test]
    fn only_status_0_is_a_success() {
        let with = |status: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("grpc-status", status.parse().expect("a header"));
            headers
        };
        assert_eq!(check_status(&with("0")), Ok(()));
        assert!(check_status(&with("14")).is_err());
        assert!(check_status(&HeaderMap::new()).is_err());
    }
}
