//! Delays a node's outgoing connections until a test lets them through. Incoming ones are not affected.

use super::TEST_TIMEOUT;
use conclave_raft::transport::network::{AuthenticatedStream, Network, StreamOpenError};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::{sync::watch, time::timeout};

/// Closed until [`Self::open`] is called.
#[derive(Default)]
pub(crate) struct DialGate {
    /// Each dial that waits holds a receiver.
    is_open: watch::Sender<bool>,
    dials: watch::Sender<usize>,
}

impl DialGate {
    /// Waits until `count` dials have reached the gate.
    pub(crate) async fn wait_for_held(&self, count: usize) {
        let mut dials = self.dials.subscribe();
        let reached = timeout(TEST_TIMEOUT, dials.wait_for(|dials| *dials >= count)).await;
        assert!(reached.is_ok(), "fewer than {count} dials");
    }

    /// Lets all dials through, and returns how many were cancelled while they waited.
    pub(crate) fn open(&self) -> usize {
        let dials = *self.dials.borrow();
        let cancelled = dials.saturating_sub(self.is_open.receiver_count());
        self.is_open.send_replace(true);
        cancelled
    }
}

/// A network behind a gate.
pub(super) struct GatedNetwork {
    pub network: Arc<dyn Network>,
    pub gate: Arc<DialGate>,
}

impl Network for GatedNetwork {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<AuthenticatedStream, StreamOpenError>> {
        Box::pin(async move {
            let mut is_open = self.gate.is_open.subscribe();
            self.gate.dials.send_modify(|dials| *dials += 1);
            drop(is_open.wait_for(|is_open| *is_open).await);
            self.network.dial(address).await
        })
    }
}
