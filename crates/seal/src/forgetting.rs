//! A node that is sealed forgets what it had opened with its keys, and so the keys themselves: whoever keeps opened names,
//! rights or tokens in memory says so here.

use super::sealer::Sealer;
use std::{
    sync::{PoisonError, Weak},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::timeout};

const LOG_TARGET: &str = "conclave::seal::forgetting";

/// Keeps in memory what it opened.
pub trait KeepsOpened: Send + Sync {
    /// Keeps it no longer. It may take a while.
    fn forget_opened(&self);
}

/// Calls that were under way when the node was sealed may leave something behind: it is looked for after so long, again and
/// again.
const PAUSE: Duration = Duration::from_secs(5);

impl Sealer {
    /// Has something forget what it opened whenever this node is sealed.
    pub fn forget_with(&self, keeper: Weak<dyn KeepsOpened>) {
        let mut keepers = self.keepers.lock().unwrap_or_else(PoisonError::into_inner);
        keepers.push(keeper);
    }

    fn keepers(&self) -> Vec<Weak<dyn KeepsOpened>> {
        let keepers = self.keepers.lock().unwrap_or_else(PoisonError::into_inner);
        keepers.clone()
    }
}

/// Sees to it until the sealer is dropped.
pub async fn run(sealer: Weak<Sealer>) {
    let Some(mut status) = sealer.upgrade().map(|sealer| sealer.status()) else {
        return;
    };
    while status.wait_for(|status| status.sealed.is_some()).await.is_ok() {
        let Some(keepers) = sealer.upgrade().map(|sealer| sealer.keepers()) else {
            return;
        };
        let forgetting = spawn_blocking(move || {
            let keepers = keepers.iter().filter_map(Weak::upgrade);
            keepers.for_each(|keeper| keeper.forget_opened());
        });
        if let Err(error) = forgetting.await {
            tracing::error!(target: LOG_TARGET, %error, "what this node had opened may stay in its memory");
        }
        // Either a change or the time is what it waits for.
        let _ = timeout(PAUSE, status.changed()).await.is_ok();
    }
}
