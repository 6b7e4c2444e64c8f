//! A network between nodes that tests can partition. Each ordered pair of nodes has a TCP proxy.
//!
//! A partition is silent, as in a real network: connections stay open and new ones are accepted, but no data
//! gets through. Data in flight is delivered late when the partition heals, as with TCP.

use conclave_dev::Layout;
use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr, TcpListener as BlockingListener},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

/// The proxies of one cluster. They stop when this is dropped.
pub struct Network {
    /// `open[from][to]` is whether that link forwards data.
    open: Vec<Vec<watch::Sender<bool>>>,
    _proxies: JoinSet<()>,
}

impl Network {
    /// Starts the proxies, and writes their addresses into each node's configuration as its peers' addresses.
    pub fn between(layout: &Layout) -> Self {
        let nodes = layout.nodes();
        let mut proxies = JoinSet::new();
        let mut open = Vec::new();
        for (from, node) in nodes.iter().enumerate() {
            let gates: Vec<_> = nodes.iter().map(|_| watch::Sender::new(true)).collect();
            let mut addresses = Vec::new();
            for (to, other) in nodes.iter().enumerate() {
                let real = SocketAddr::from((Ipv4Addr::LOCALHOST, other.ports.cluster));
                if from == to {
                    addresses.push(real);
                    continue;
                }
                let listener = BlockingListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
                addresses.push(listener.local_addr().expect("a bound listener"));
                listener.set_nonblocking(true).expect("a socket");
                let listener = TcpListener::from_std(listener).expect("within a runtime");
                proxies.spawn(serve(listener, real, gates[to].subscribe()));
            }
            open.push(gates);
            write_peer_addresses(&node.config, &addresses);
        }
        Self {
            open,
            _proxies: proxies,
        }
    }

    /// Partitions these nodes from all others. They can still reach each other.
    pub fn partition(&self, nodes: &[usize]) {
        for (from, gates) in self.open.iter().enumerate() {
            for (to, gate) in gates.iter().enumerate() {
                if nodes.contains(&from) != nodes.contains(&to) {
                    gate.send_replace(false);
                }
            }
        }
    }

    /// Heals all partitions.
    pub fn heal(&self) {
        for gate in self.open.iter().flatten() {
            gate.send_replace(true);
        }
    }
}

fn write_peer_addresses(config: &std::path::Path, addresses: &[SocketAddr]) {
    let text = fs::read_to_string(config).expect("the configuration");
    let mut table: toml::Table = text.parse().expect("TOML");
    let nodes = table["cluster"]["nodes"].as_array_mut().expect("cluster.nodes");
    for (node, address) in nodes.iter_mut().zip(addresses) {
        node["address"] = address.to_string().into();
    }
    fs::write(config, table.to_string()).expect("the configuration");
}

async fn serve(listener: TcpListener, to: SocketAddr, open: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                if let Ok((inbound, _)) = accepted {
                    // Errors are ignored, because the nodes handle broken connections.
                    connections.spawn(forward(inbound, to, open.clone()));
                }
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn forward(inbound: TcpStream, to: SocketAddr, mut open: watch::Receiver<bool>) {
    if until_open(&mut open).await.is_err() {
        return;
    }
    let Ok(outbound) = TcpStream::connect(to).await else {
        return;
    };
    let _ = (inbound.set_nodelay(true), outbound.set_nodelay(true));
    let (inbound_read, inbound_write) = inbound.into_split();
    let (outbound_read, outbound_write) = outbound.into_split();
    // An error in one direction closes both.
    let _ = tokio::try_join!(
        pump(inbound_read, outbound_write, open.clone()),
        pump(outbound_read, inbound_write, open),
    );
}

async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut open: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    loop {
        let read = from.read(&mut buffer).await;
        until_open(&mut open).await?;
        let count = read?;
        if count == 0 {
            return to.shutdown().await;
        }
        to.write_all(&buffer[..count]).await?;
    }
}

async fn until_open(open: &mut watch::Receiver<bool>) -> io::Result<()> {
    match open.wait_for(|open| *open).await {
        Ok(_) => Ok(()),
        Err(_) => Err(io::ErrorKind::NotConnected.into()),
    }
}
