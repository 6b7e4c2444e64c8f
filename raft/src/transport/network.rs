//! The traits for the network between nodes, which provides authenticated byte streams.
//!
//! Invariant: the peer's name is authenticated before a stream is returned. Over TCP, certificates prove it
//! ([`super::tls_network`]). A simulated network simply reports it.

use super::{certificate_validity::CertificateValidity, tls::CertifiedNameError};
use futures::future::BoxFuture;
use std::{io, time::SystemTime};
use tokio::io::{AsyncRead, AsyncWrite};

/// Opens connections to other nodes.
pub trait Network: Send + Sync + 'static {
    /// Connects to the node that listens at `address` (`host:port`). May be dropped at any time; the
    /// caller sets the deadline.
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<AuthenticatedStream, StreamOpenError>>;

    /// Reloads this node's credentials. Connections that were opened with the old ones are closed.
    ///
    /// # Errors
    /// The new credentials are unusable. The old ones then stay in use.
    fn reload(&self) -> Result<(), String> {
        Ok(())
    }

    /// When this node's credentials expire, if they do.
    fn expires(&self) -> Option<SystemTime> {
        None
    }
}

/// Accepts connections from other nodes, until it is dropped.
pub trait Listener: Send + 'static {
    /// Waits for the next connection. Cancel-safe.
    ///
    /// # Errors
    /// A transient error; retry after a pause.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Incoming>>;
}

/// A reliable, ordered, bidirectional byte stream.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Sync + Unpin> ByteStream for S {}

/// A stream to an authenticated node.
pub struct AuthenticatedStream {
    /// The configured name of the node at the other end.
    pub node_name: String,
    pub stream: Box<dyn ByteStream>,
    /// Tracks whether the authentication is still valid.
    pub in_force: CertificateValidity,
}

/// An incoming connection that is not authenticated yet, so that the handshake does not block further
/// accepts.
pub struct Incoming {
    /// The remote address, for log messages.
    pub from: String,
    /// The handshake. The caller sets the deadline.
    pub proving: BoxFuture<'static, Result<AuthenticatedStream, StreamOpenError>>,
}

/// Why a stream to a node could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum StreamOpenError {
    /// The connection failed or broke.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The certificate at the other end names no node of this cluster.
    #[error("{0}")]
    Certificate(#[from] CertifiedNameError),
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::{AuthenticatedStream as Proven, StreamOpenError as NetworkFault};
