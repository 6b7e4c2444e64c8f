//! Limits how long purged entries stay on disk in files that the log keeps for reuse. They can contain the
//! ciphertext of destroyed values.

use super::{
    engine::LogEngine,
    space::{SpaceGate, SpaceLevel},
};
use crate::runtime::Runtime;
use openraft::AsyncRuntime;
use std::{sync::Arc, time::Duration};

/// The age at which purged entries are erased.
const AGE_MAX: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Erases purged entries at [`AGE_MAX`], or sooner if disk space is short, until the future is dropped.
pub(crate) async fn keep_erasing(engine: Arc<dyn LogEngine>, space: SpaceGate) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let age = if space.level() == SpaceLevel::Enough {
            AGE_MAX
        } else {
            Duration::ZERO
        };
        let engine = Arc::clone(&engine);
        if Runtime::spawn_blocking(move || engine.erase_purged(age))
            .await
            .is_err()
        {
            return; // the runtime is shutting down
        }
    }
}
