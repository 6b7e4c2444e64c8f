//! A reusable HTTP/1.1 connection over TLS. It has no retries, no failover and little overhead, so that a
//! benchmark measures the server.

use bytes::Bytes;
use conclave_client::{Settings, SettingsError};
use conclave_proto::setec::{NO_BROWSERS, NO_BROWSERS_VALUE};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Request, StatusCode,
    client::conn::http1::{self, SendRequest},
    http::request::Builder,
};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, pki_types::ServerName};
use std::{sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// The timeout for one request, including connecting.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay after a connection failure.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// A server's address and TLS configuration.
#[derive(Clone)]
pub struct Target {
    authority: String,
    server: ServerName<'static>,
    tls: Arc<ClientConfig>,
    token: Option<Arc<str>>,
}

impl Target {
    /// The ALPN name of HTTP/1.1.
    pub const HTTP_1: &str = "http/1.1";

    /// The targets for the addresses in `settings`, in order. `protocol` is an ALPN name: [`Self::HTTP_1`]
    /// for a [`Connection`].
    ///
    /// # Errors
    /// An address or a PEM file cannot be used.
    pub fn all(settings: &Settings, protocol: &str) -> Result<Vec<Self>, SettingsError> {
        let tls = settings.tls()?;
        Self::with_tls(settings.base_urls()?, tls, protocol)
    }

    /// Like [`Self::all`], for any TLS configuration.
    ///
    /// # Errors
    /// An address cannot be used.
    pub fn with_tls(
        urls: Vec<reqwest::Url>,
        mut tls: ClientConfig,
        protocol: &str,
    ) -> Result<Vec<Self>, SettingsError> {
        tls.alpn_protocols = vec![protocol.as_bytes().to_vec()];
        let tls = Arc::new(tls);
        let to_target = |url: reqwest::Url| {
            let host = url.host_str().unwrap_or_default();
            let port = url.port_or_known_default().unwrap_or(443);
            let bare = host.trim_start_matches('[').trim_end_matches(']').to_owned();
            let server = ServerName::try_from(bare)
                .map_err(|error| SettingsError(format!("address {url}: {error}")))?;
            Ok(Self {
                authority: format!("{host}:{port}"),
                server,
                tls: tls.clone(),
                token: None,
            })
        };
        urls.into_iter().map(to_target).collect()
    }

    /// The same target, to which every request presents this Vault token.
    pub fn with_token(self, token: &str) -> Self {
        let token = Some(token.into());
        Self { token, ..self }
    }

    /// Host and port.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Opens a TLS connection.
    ///
    /// # Errors
    /// The server is unreachable, or its certificate is not trusted.
    pub async fn connect(&self) -> Result<TlsStream<TcpStream>, String> {
        let tcp = TcpStream::connect(&self.authority).await.map_err(to_message)?;
        tcp.set_nodelay(true).map_err(to_message)?;
        let handshake = TlsConnector::from(self.tls.clone()).connect(self.server.clone(), tcp);
        handshake.await.map_err(to_message)
    }

    async fn connect_http(&self) -> Result<SendRequest<Full<Bytes>>, String> {
        let tls = self.connect().await?;
        let (sender, connection) = http1::handshake(TokioIo::new(tls)).await.map_err(to_message)?;
        // The task ends when the sender is dropped. Its errors surface in the failed request.
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }
}

/// A connection that opens on first use, and reopens after a failure.
pub struct Connection {
    target: Target,
    sender: Option<SendRequest<Full<Bytes>>>,
}

impl Connection {
    /// Creates a connection without opening it.
    pub fn new(target: Target) -> Self {
        Self { target, sender: None }
    }

    /// Posts a JSON body with the headers of setec's clients, and returns the response.
    ///
    /// # Errors
    /// No complete response arrived. The next request uses a new connection.
    pub async fn post(&mut self, path: &str, body: Bytes) -> Result<(StatusCode, Bytes), String> {
        let request = Request::post(path)
            .header("content-type", "application/json")
            .header(NO_BROWSERS, NO_BROWSERS_VALUE);
        self.send(request, body).await
    }

    /// Sends a request, and returns the response.
    ///
    /// # Errors
    /// No complete response arrived. The next request uses a new connection.
    pub async fn send(&mut self, request: Builder, body: Bytes) -> Result<(StatusCode, Bytes), String> {
        let response = timeout(REQUEST_TIMEOUT, self.try_send(request, body)).await;
        let response = response.unwrap_or_else(|_| Err("no answer for 60 s".into()));
        if response.is_err() {
            self.sender = None;
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
        response
    }

    async fn try_send(&mut self, request: Builder, body: Bytes) -> Result<(StatusCode, Bytes), String> {
        let sender = match &mut self.sender {
            Some(sender) => sender,
            None => self.sender.insert(self.target.connect_http().await?),
        };
        sender.ready().await.map_err(to_message)?;
        let request = match &self.target.token {
            Some(token) => request.header("x-vault-token", &**token),
            None => request,
        };
        let request = request
            .header("host", &self.target.authority)
            .body(Full::new(body))
            .map_err(to_message)?;
        let response = sender.send_request(request).await.map_err(to_message)?;
        let status = response.status();
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX);
        let body = body.collect().await.map_err(|error| error.to_string())?;
        Ok((status, body.to_bytes()))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `send`")]
    pub async fn ask(&mut self, request: Builder, body: Bytes) -> Result<(StatusCode, Bytes), String> {
        self.send(request, body).await
    }
}

fn to_message(error: impl std::fmt::Display) -> String {
    error.to_string()
}
