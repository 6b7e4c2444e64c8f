//! A mock identity provider on loopback, whose responses a test defines. The black-box tests include this
//! file too.

use http_body_util::{BodyExt, Full};
use hyper::{HeaderMap, Request, Response, body::Bytes, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use rustls_pki_types::PrivatePkcs8KeyDer;
use std::{
    convert::Infallible,
    future::Future,
    net::Ipv4Addr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpListener,
    task::{JoinHandle, JoinSet},
};
use tokio_rustls::{TlsAcceptor, rustls::ServerConfig};

/// The mock server. It stops when it is dropped.
pub struct MockProviderServer {
    /// The server's URL, without a trailing slash.
    pub url: String,
    /// The CA certificate in PEM. Empty without TLS.
    pub authority: String,
    request_count: Arc<AtomicUsize>,
    accept_task: JoinHandle<()>,
}

/// A request that the server received.
pub struct ProviderRequest {
    pub method: String,
    /// The path and query.
    pub path: String,
    pub authorization: String,
    pub headers: HeaderMap,
    pub body: String,
}

/// The response to send.
pub struct Reply {
    pub status: u16,
    pub location: Option<String>,
    pub body: String,
}

impl Reply {
    /// A 200 response.
    pub fn of(body: impl ToString) -> Self {
        Self::with(200, body)
    }

    /// A response with this status.
    pub fn with(status: u16, body: impl ToString) -> Self {
        Self {
            status,
            location: None,
            body: body.to_string(),
        }
    }
}

impl MockProviderServer {
    /// Starts a server without TLS.
    pub async fn start<A, F>(handler: A) -> Self
    where
        A: Fn(ProviderRequest) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        Self::listen(None, handler).await
    }

    /// Starts a server with a self-signed certificate.
    pub async fn start_with_tls<A, F>(handler: A) -> Self
    where
        A: Fn(ProviderRequest) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        let certified_key = rcgen::generate_simple_self_signed([Ipv4Addr::LOCALHOST.to_string()]);
        let certified_key = certified_key.expect("a certificate");
        Self::start_with_certificate(&certified_key.cert, &certified_key.signing_key, handler).await
    }

    /// Starts a server that presents this certificate.
    pub async fn start_with_certificate<A, F>(
        certificate: &rcgen::Certificate,
        key: &rcgen::KeyPair,
        handler: A,
    ) -> Self
    where
        A: Fn(ProviderRequest) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the default TLS versions")
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.into())
            .expect("a certificate and its key");
        Self::listen(
            Some((TlsAcceptor::from(Arc::new(tls)), certificate.pem())),
            handler,
        )
        .await
    }

    /// The number of requests received.
    pub fn request_count(&self) -> usize {
        self.request_count.load(Ordering::SeqCst)
    }

    async fn listen<A, F>(tls: Option<(TlsAcceptor, String)>, handler: A) -> Self
    where
        A: Fn(ProviderRequest) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Reply> + Send + 'static,
    {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let scheme = if tls.is_some() { "https" } else { "http" };
        let (acceptor, ca_pem) = tls.unzip();
        let request_count = Arc::new(AtomicUsize::new(0));
        let counter = request_count.clone();
        let accept_task = tokio::spawn(async move {
            // Dropping the set aborts the connections together with the listener.
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, handler, counter) = (acceptor.clone(), handler.clone(), counter.clone());
                connections.spawn(async move {
                    match acceptor {
                        None => serve(stream, handler, counter).await,
                        Some(acceptor) => {
                            if let Ok(stream) = acceptor.accept(stream).await {
                                serve(stream, handler, counter).await;
                            }
                        }
                    }
                });
            }
        });
        Self {
            url: format!("{scheme}://{address}"),
            authority: ca_pem.unwrap_or_default(),
            request_count,
            accept_task,
        }
    }
}

impl Drop for MockProviderServer {
    fn drop(&mut self) {
        self.accept_task.abort();
    }
}

async fn serve<A, F>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    handler: A,
    request_count: Arc<AtomicUsize>,
) where
    A: Fn(ProviderRequest) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Reply> + Send + 'static,
{
    let service = service_fn(move |request: Request<hyper::body::Incoming>| {
        let handler = handler.clone();
        request_count.fetch_add(1, Ordering::SeqCst);
        async move {
            let (head, body) = request.into_parts();
            let authorization = head.headers.get("authorization");
            let authorization = authorization.and_then(|header| header.to_str().ok());
            let body = body
                .collect()
                .await
                .map(|body| body.to_bytes())
                .unwrap_or_default();
            let question = ProviderRequest {
                method: head.method.to_string(),
                path: head.uri.to_string(),
                authorization: authorization.unwrap_or_default().to_owned(),
                headers: head.headers.clone(),
                body: String::from_utf8_lossy(&body).into_owned(),
            };
            let reply = handler(question).await;
            let mut response = Response::builder().status(reply.status);
            if let Some(location) = reply.location {
                response = response.header("location", location);
            }
            let response = response.body(Full::new(Bytes::from(reply.body)));
            Ok::<_, Infallible>(response.expect("an answer"))
        }
    });
    let _ = http1::Builder::new()
        .serve_connection(TokioIo::new(stream), service)
        .await;
}
