//! An in-process TCP proxy that adds latency and limits bandwidth between two nodes.

use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::task::AbortOnDropHandle;

/// The size of one read.
const PIECE_BYTES: usize = 16 * 1024;
/// The maximum number of reads in flight in each direction of a connection.
const PIECES: usize = 64;

/// The latency and bandwidth of a link, per connection and direction.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct LinkQuality {
    /// The one-way delay.
    pub delay: Duration,
    /// The bandwidth; `None` is unlimited.
    pub bytes_per_s: Option<u32>,
}

/// A proxy to one node. It stops when dropped.
pub(crate) struct Link {
    /// The proxy's listening address.
    pub address: SocketAddr,
    quality: Arc<watch::Sender<LinkQuality>>,
    _accepting: AbortOnDropHandle<()>,
}

impl Link {
    pub(crate) async fn to(node: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let quality = Arc::new(watch::Sender::new(LinkQuality::default()));
        let accepting = tokio::spawn(accept(listener, node, Arc::clone(&quality)));
        Self {
            address,
            quality,
            _accepting: AbortOnDropHandle::new(accepting),
        }
    }

    /// Changes the latency and bandwidth, also for existing connections.
    pub(crate) fn change_to(&self, quality: LinkQuality) {
        self.quality.send_replace(quality);
    }
}

async fn accept(listener: TcpListener, node: SocketAddr, quality: Arc<watch::Sender<LinkQuality>>) {
    let mut connections = JoinSet::new();
    while let Ok((near, _)) = listener.accept().await {
        let quality = quality.subscribe();
        connections.spawn(async move {
            let Ok(far) = TcpStream::connect(node).await else {
                return;
            };
            let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
            // The connection closes when either direction does.
            tokio::select! {
                () = forward(near_read, far_write, quality.clone()) => {}
                () = forward(far_read, near_write, quality) => {}
            }
        });
        while connections.try_join_next().is_some() {}
    }
}

async fn forward(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, quality: watch::Receiver<LinkQuality>) {
    let (departing, mut arriving) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES);
    // Data sent before the close is still delivered.
    let delay_of = quality.clone();
    let depart = async move {
        let mut piece = vec![0; PIECE_BYTES];
        while let Ok(length @ 1..) = from.read(&mut piece).await {
            let due = Instant::now() + delay_of.borrow().delay;
            if departing.send((due, piece[..length].to_vec())).await.is_err() {
                break;
            }
        }
        drop(departing);
        std::future::pending::<()>().await
    };
    let arrive = async {
        while let Some((due, piece)) = arriving.recv().await {
            sleep_until(due).await;
            let bytes_per_s = quality.borrow().bytes_per_s;
            if let Some(bytes_per_s) = bytes_per_s {
                sleep(Duration::from_secs_f64(
                    piece.len() as f64 / f64::from(bytes_per_s),
                ))
                .await;
            }
            if to.write_all(&piece).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = depart => {}
        () = arrive => {}
    }
}
