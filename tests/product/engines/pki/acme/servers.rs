//! The servers on loopback that validations reach: DNS, HTTP and TLS.

use rcgen::CustomExtension;
use rustls::{ServerConfig, crypto::ring::default_provider};
use rustls_pki_types::PrivateKeyDer;
use sha2::{Digest, Sha256};
use simple_dns::{
    CLASS, Packet, QTYPE, ResourceRecord, TYPE,
    rdata::{RData, TXT},
};
use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, BufReader},
    net::{TcpListener, UdpSocket},
};
use tokio_rustls::TlsAcceptor;

/// The address of the names that start with `second`.
pub(super) const SECOND_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Resolves names to loopback. The TXT records of a name are the lines of its file, so that a client's hook can write them.
pub(crate) struct DnsServer {
    pub(crate) address: SocketAddr,
    pub(crate) directory: TempDir,
}

impl DnsServer {
    pub(crate) async fn start() -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
        let server = Self {
            address: socket.local_addr().expect("an address"),
            directory: tempfile::tempdir().expect("a temporary directory"),
        };
        tokio::spawn(serve_dns(socket, server.directory.path().to_owned()));
        server
    }

    pub(super) fn publish(&self, name: &str, key_authorization: &str) {
        let text = super::client::encode(Sha256::digest(key_authorization));
        let path = self.directory.path().join(format!("_acme-challenge.{name}"));
        fs::write(path, format!("unrelated\n{text}\n")).expect("the file is written");
    }
}

async fn serve_dns(socket: UdpSocket, directory: PathBuf) {
    let mut buffer = [0; 512];
    while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
        let mut response = Packet::parse(&buffer[..length]).expect("a query").into_reply();
        let (name, kind) = (response.questions[0].qname.clone(), response.questions[0].qtype);
        let texts = fs::read_to_string(directory.join(name.to_string())).unwrap_or_default();
        let text = |line: &str| RData::TXT(TXT::new().with_string(line).expect("a short text").into_owned());
        let records = match kind {
            QTYPE::TYPE(TYPE::A) if name.to_string().starts_with("second") => {
                vec![RData::A(SECOND_ADDRESS.into())]
            }
            QTYPE::TYPE(TYPE::A) => vec![RData::A(Ipv4Addr::LOCALHOST.into())],
            QTYPE::TYPE(TYPE::TXT) => texts.lines().map(text).collect(),
            _ => Vec::new(),
        };
        let records = records
            .into_iter()
            .map(|data| ResourceRecord::new(name.clone(), CLASS::IN, 0, data));
        response.answers.extend(records);
        let bytes = response.build_bytes_vec().expect("a response");
        socket
            .send_to(&bytes, client)
            .await
            .expect("the response is sent");
    }
}

/// Gives every request the response that the test has set, with or without TLS.
#[derive(Clone)]
pub(crate) struct WebServer {
    pub(crate) port: u16,
    state: Arc<Mutex<WebState>>,
}

#[derive(Default)]
struct WebState {
    /// `None` leaves the connection open.
    response: Option<String>,
    tls: Option<Arc<ServerConfig>>,
    connections: usize,
}

impl WebServer {
    pub(crate) async fn start() -> Self {
        Self::serve(TcpListener::bind("127.0.0.1:0").await.expect("a free port"))
    }

    /// A server at each of the two addresses, with the same port.
    pub(super) async fn start_pair() -> (Self, Self) {
        loop {
            let first = Self::start().await;
            if let Ok(listener) = TcpListener::bind((SECOND_ADDRESS, first.port)).await {
                return (first, Self::serve(listener));
            }
        }
    }

    fn serve(listener: TcpListener) -> Self {
        let server = Self {
            port: listener.local_addr().expect("an address").port(),
            state: Arc::default(),
        };
        let state = server.state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut state = state.lock().expect("a lock");
                state.connections += 1;
                let (response, tls) = (state.response.clone(), state.tls.clone());
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => respond(TlsAcceptor::from(tls).accept(stream).await?, response).await,
                        None => respond(stream, response).await,
                    }
                });
            }
        });
        server
    }

    pub(crate) fn connections(&self) -> usize {
        self.state.lock().expect("a lock").connections
    }

    pub(super) fn set_body(&self, status: u16, body: &str) {
        self.set_response(format!(
            "HTTP/1.1 {status} Status\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        ));
    }

    pub(super) fn set_redirect(&self, location: &str) {
        self.set_response(format!(
            "HTTP/1.1 302 Found\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n"
        ));
    }

    pub(super) fn set_response(&self, response: String) {
        self.state.lock().expect("a lock").response = Some(response);
    }

    /// Serves TLS with the certificate of a `tls-alpn-01` challenge.
    pub(super) fn set_certificate(&self, name: &str, key_authorization: &str, protocol: &str) {
        let (mut parameters, key) = (super::client::parameters(&[name]), super::client::new_key());
        parameters.custom_extensions = vec![CustomExtension::new_acme_identifier(&Sha256::digest(
            key_authorization,
        ))];
        let chain = vec![parameters.self_signed(&key).expect("a certificate").der().clone()];
        let provider = Arc::new(default_provider());
        let key = provider
            .key_provider
            .load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        // The usual constructor rejects the critical extension.
        let certified_key = rustls::sign::CertifiedKey::new(chain, key.expect("a key"));
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("the default versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(certified_key)));
        config.alpn_protocols = protocol.split_whitespace().map(Vec::from).collect();
        self.state.lock().expect("a lock").tls = Some(Arc::new(config));
    }
}

async fn respond(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    response: Option<String>,
) -> std::io::Result<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await? > 0 {}
    let Some(response) = response else {
        return std::future::pending().await;
    };
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await
}
