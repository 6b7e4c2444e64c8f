//! An in-memory network that authenticates peers by their node name.

use conclave_raft::transport::{
    certificate_validity::CertificateValidity,
    network::{AuthenticatedStream, Incoming, Listener, Network, StreamOpenError},
};
use futures::{FutureExt, future::BoxFuture};
use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex},
};
use tokio::{io::DuplexStream, sync::mpsc};

/// Buffer size for each direction of a connection.
const BUFFER_BYTES: usize = 64 * 1024;

type IncomingConnections = mpsc::Receiver<(String, DuplexStream)>;

/// The listeners by address. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct MemoryNetwork {
    listening: Arc<Mutex<BTreeMap<String, ListenerEntry>>>,
}

#[derive(Clone)]
struct ListenerEntry {
    node_name: String,
    connecting: mpsc::Sender<(String, DuplexStream)>,
}

/// One node's dialer.
struct MemoryDialer {
    node_name: String,
    network: MemoryNetwork,
}

/// One node's listener.
struct MemoryListener {
    arrivals: IncomingConnections,
}

impl MemoryNetwork {
    /// Lets a node listen at an address.
    pub(crate) fn port(&self, node_name: &str, address: &str) -> (Arc<dyn Network>, Box<dyn Listener>) {
        let (connecting, arrivals) = mpsc::channel(64);
        let listening = ListenerEntry {
            node_name: node_name.to_owned(),
            connecting,
        };
        self.listening
            .lock()
            .unwrap()
            .insert(address.to_owned(), listening);
        let port = MemoryDialer {
            node_name: node_name.to_owned(),
            network: self.clone(),
        };
        (Arc::new(port), Box::new(MemoryListener { arrivals }))
    }
}

impl Network for MemoryDialer {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<AuthenticatedStream, StreamOpenError>> {
        async move {
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let listener = self.network.listening.lock().unwrap().get(address).cloned();
            let listening = listener.ok_or_else(refused)?;
            let (near, far) = tokio::io::duplex(BUFFER_BYTES);
            let arriving = listening.connecting.send((self.node_name.clone(), far));
            arriving.await.map_err(|_| refused())?;
            Ok(AuthenticatedStream {
                node_name: listening.node_name,
                stream: Box::new(near),
                in_force: CertificateValidity::always(),
            })
        }
        .boxed()
    }
}

impl Listener for MemoryListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Incoming>> {
        async {
            let arrived = self.arrivals.recv().await;
            let (node_name, stream) = arrived.ok_or(io::ErrorKind::NotConnected)?;
            let proven = AuthenticatedStream {
                node_name: node_name.clone(),
                stream: Box::new(stream),
                in_force: CertificateValidity::always(),
            };
            Ok(Incoming {
                from: node_name,
                proving: std::future::ready(Ok(proven)).boxed(),
            })
        }
        .boxed()
    }
}
