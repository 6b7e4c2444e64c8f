//! An HTTPS server on loopback, with a certificate that the cluster's clients trust.

use conclave_testkit::TestCluster;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, body::Bytes, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use rustls::{RootCertStore, server::WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use std::{
    io,
    net::{Ipv4Addr, TcpListener as BlockingListener},
    sync::Arc,
};
use tokio::{net::TcpListener, task::JoinSet};
use tokio_rustls::TlsAcceptor;

/// A listening port, bound before the cluster starts so that its number can go into the configuration.
pub(crate) struct Port {
    listener: BlockingListener,
    requires_client_certificate: bool,
}

impl Port {
    pub(crate) fn bind() -> Self {
        let listener = BlockingListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        Self {
            listener,
            requires_client_certificate: false,
        }
    }

    /// Accepts only clients with a certificate from the cluster's client CA.
    pub(crate) fn requiring_client_certificate(self) -> Self {
        Self {
            requires_client_certificate: true,
            ..self
        }
    }

    pub(crate) fn number(&self) -> u16 {
        self.listener.local_addr().expect("a bound listener").port()
    }

    /// Serves requests until dropped. If the handler returns `None`, the connection is closed.
    pub(crate) fn serve<Answering>(
        self,
        cluster: &TestCluster,
        handler: impl Fn(Request<Bytes>) -> Answering + Clone + Send + 'static,
    ) -> JoinSet<()>
    where
        Answering: Future<Output = Option<Response<Full<Bytes>>>> + Send + 'static,
    {
        let acceptor = acceptor(cluster, self.requires_client_certificate);
        let listener = TcpListener::from_std(self.listener).expect("within a runtime");
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (stream, _) = listener.accept().await.expect("a connection");
                let (acceptor, handler) = (acceptor.clone(), handler.clone());
                connections.spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else {
                        return;
                    };
                    let service = service_fn(move |request: Request<Incoming>| {
                        let handler = handler.clone();
                        async move {
                            let (head, body) = request.into_parts();
                            let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
                            let response = handler(Request::from_parts(head, body)).await;
                            response.ok_or_else(|| io::Error::other("it hangs up"))
                        }
                    });
                    let _ = http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service)
                        .await;
                });
            }
        });
        serving
    }
}

/// Uses the first node's API certificate, which is valid for loopback.
fn acceptor(cluster: &TestCluster, requires_client_certificate: bool) -> TlsAcceptor {
    let own = cluster.node(0).config.parent().expect("the node's directory");
    let certificate = CertificateDer::from_pem_file(own.join("api.pem")).expect("a certificate");
    let key = PrivateKeyDer::from_pem_file(own.join("api.key")).expect("its key");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = if requires_client_certificate {
        let ca = CertificateDer::from_pem_file(cluster.layout().client_authority().0).expect("the client CA");
        let mut roots = RootCertStore::empty();
        roots.add(ca).expect("a usable CA");
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
        builder.build().expect("a verifier")
    } else {
        WebPkiClientVerifier::no_client_auth()
    };
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring has the default versions")
        .with_client_cert_verifier(verifier)
        .with_single_cert(vec![certificate], key)
        .expect("the certificate and its key");
    TlsAcceptor::from(Arc::new(config))
}
