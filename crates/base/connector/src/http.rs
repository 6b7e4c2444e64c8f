//! HTTP requests over checked connections. Each has its own connection, and no redirect is followed.

use crate::{ConnectError, Connector};
use bytes::Bytes;
use conclave_outbound::ServerTrust;
use futures::{FutureExt, future::BoxFuture};
use http_body_util::{BodyExt, Full};
use hyper::{
    Request, Response, Uri,
    client::conn::http1,
    header::{HOST, HeaderValue, USER_AGENT},
};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use std::sync::Arc;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{Instant, timeout_at},
};
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

/// A response with any status, whose body is wiped.
pub type HttpResponse = Response<Zeroizing<Vec<u8>>>;

/// An HTTP/1.1 client that connects only to allowed addresses.
#[derive(Clone)]
pub struct HttpClient {
    connector: Connector,
    tls: TlsConnector,
}

/// Why there is no response. No message quotes a request or a response.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    #[error("the URL must begin with https:// or http://, and have a host and no user name")]
    InvalidUrl,
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("the TLS handshake failed: {0}")]
    Tls(String),
    #[error("there was no connection in time")]
    ConnectTimeout,
    #[error("the server did not respond in time")]
    ResponseTimeout,
    #[error("the connection ended without a complete HTTP response")]
    Interrupted,
    #[error("the response has more than {0} bytes")]
    TooLong(usize),
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

const CONCLAVE_USER_AGENT: &str = concat!("conclave/", env!("CARGO_PKG_VERSION"));

impl HttpError {
    /// Whether the server may have received the request, so that its outcome is unknown.
    pub fn may_have_arrived(&self) -> bool {
        matches!(self, Self::ResponseTimeout | Self::Interrupted | Self::TooLong(_))
    }
}

impl HttpClient {
    pub fn new(connector: Connector, trust: ServerTrust) -> Self {
        let mut tls = trust.tls();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self {
            connector,
            tls: Arc::new(tls).into(),
        }
    }

    /// Sends a request with an absolute URL, once. `Host` and `User-Agent` are added unless it has them.
    pub fn send(
        &self,
        request: Request<Bytes>,
        response_bytes_max: usize,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<HttpResponse, HttpError>> {
        async move {
            let url = request.uri().clone();
            let request = with_origin_form(request).ok_or(HttpError::InvalidUrl)?;
            let stream = timeout_at(deadline, self.open(&url)).await;
            let stream = stream.map_err(|_| HttpError::ConnectTimeout)??;
            let response = timeout_at(deadline, exchange(stream, request, response_bytes_max)).await;
            response.map_err(|_| HttpError::ResponseTimeout)?
        }
        .boxed()
    }

    async fn open(&self, url: &Uri) -> Result<Box<dyn Stream>, HttpError> {
        let host = url.host().ok_or(HttpError::InvalidUrl)?;
        let connect = |default_port| {
            self.connector
                .connect(host, url.port_u16().unwrap_or(default_port))
        };
        match url.scheme_str() {
            Some("http") => Ok(Box::new(connect(80).await?)),
            Some("https") => {
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
                let name = name.map_err(|_| HttpError::InvalidUrl)?;
                let stream = self.tls.connect(name, connect(443).await?).await;
                Ok(Box::new(
                    stream.map_err(|error| HttpError::Tls(error.to_string()))?,
                ))
            }
            _ => Err(HttpError::InvalidUrl),
        }
    }
}

/// Moves the URL's host to the `Host` header.
fn with_origin_form(mut request: Request<Bytes>) -> Option<Request<Full<Bytes>>> {
    let url = request.uri().clone();
    let authority = url
        .authority()
        .filter(|authority| !authority.as_str().contains('@'))?;
    let headers = request.headers_mut();
    headers
        .entry(HOST)
        .or_insert(HeaderValue::from_str(authority.as_str()).ok()?);
    headers
        .entry(USER_AGENT)
        .or_insert(HeaderValue::from_static(CONCLAVE_USER_AGENT));
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    *request.uri_mut() = format!("{}{query}", url.path()).parse().ok()?;
    Some(request.map(Full::new))
}

async fn exchange(
    stream: Box<dyn Stream>,
    request: Request<Full<Bytes>>,
    response_bytes_max: usize,
) -> Result<HttpResponse, HttpError> {
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|_| HttpError::Interrupted)?;
    let read_response = async {
        let response = sender.send_request(request).await;
        let (head, mut frames) = response.map_err(|_| HttpError::Interrupted)?.into_parts();
        let mut body = Zeroizing::new(Vec::new());
        while let Some(frame) = frames.frame().await {
            let chunk = frame
                .map_err(|_| HttpError::Interrupted)?
                .into_data()
                .unwrap_or_default();
            if body.len() + chunk.len() > response_bytes_max {
                return Err(HttpError::TooLong(response_bytes_max));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Response::from_parts(head, body))
    };
    tokio::pin!(read_response);
    tokio::select! {
        response = &mut read_response => return response,
        _ = connection => {}
    }
    // The connection has passed on all that it received, or its error.
    read_response.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AddressPolicy, Resolver};
    use conclave_config::OutboundSection;
    use std::time::Duration;
    use tokio::{
        io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
        net::TcpListener,
    };

    async fn get(url: &str, allows_loopback: bool) -> Result<HttpResponse, HttpError> {
        let policy = AddressPolicy::new(&OutboundSection::default(), "", allows_loopback);
        let connector = Connector::new(policy, Resolver::system()).unwrap();
        let request = Request::get(url).body(Bytes::new()).unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        HttpClient::new(connector, ServerTrust::system())
            .send(request, 4, deadline)
            .await
    }

    /// Returns the request's head, and the client's result.
    async fn respond_with(response: &str) -> (String, Result<HttpResponse, HttpError>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}?a=b", listener.local_addr().unwrap());
        let serve = async {
            let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
            while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap() > 0 {}
            stream.write_all(response.as_bytes()).await.unwrap();
            head
        };
        tokio::join!(serve, get(&url, true))
    }

    #[tokio::test]
    async fn a_redirect_is_returned() {
        let (head, response) = respond_with("HTTP/1.1 302 Found\r\nLocation: /other\r\n\r\nbody").await;
        assert!(
            head.starts_with("GET /?a=b HTTP/1.1\r\nhost: 127.0.0.1:"),
            "{head}"
        );
        let response = response.unwrap();
        assert_eq!(
            (response.status().as_u16(), &response.body()[..]),
            (302, &b"body"[..])
        );
    }

    #[tokio::test]
    async fn an_error_tells_whether_the_request_may_have_arrived() {
        for response in [
            "",
            "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\na",
            "HTTP/1.1 200 OK\r\n\r\nlonger",
        ] {
            assert!(
                respond_with(response).await.1.unwrap_err().may_have_arrived(),
                "{response}"
            );
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let error = get(&format!("http://{}", listener.local_addr().unwrap()), false)
            .await
            .unwrap_err();
        assert!(matches!(error, HttpError::Connect(ConnectError::Denied(_))) && !error.may_have_arrived());
    }
}
