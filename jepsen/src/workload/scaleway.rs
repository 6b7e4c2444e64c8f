//! Workloads for Scaleway's API: clients that race to read a single-access version, and clients that rename
//! secrets while they poll the names.

use super::{FAILURE_BACKOFF, SharedState};
use crate::{
    client::{Caller, Keys, SINGLE_ACCESS_SECRET, rename_target},
    history::{Call, KeyCall, NodeResponse, Outcome},
};
use rand::{RngExt, rngs::StdRng};
use std::{
    collections::HashMap,
    ops::RangeInclusive,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

/// The state that the clients of these workloads share.
pub(super) struct ScalewayState {
    /// The newest single-access version; 0 if there is none.
    once: watch::Sender<u32>,
    /// The number of successful renames.
    renamed: AtomicU32,
}

impl Default for ScalewayState {
    fn default() -> Self {
        Self {
            once: watch::Sender::new(0),
            renamed: AtomicU32::new(0),
        }
    }
}

/// How long a client waits for a new version before it creates one.
const WAIT_MS: RangeInclusive<u64> = 60..=240;
/// How often each client reads a version, so that some reads must be rejected.
const TRIES: usize = 2;

/// The percentages of calls that rename a secret and that create a version.
const RENAME_PERCENT: u32 = 25;
const NEW_VERSION_PERCENT: u32 = 4;
/// The number of rename targets in use. It is small, so that secrets take names that others had.
const NAMES: u32 = 6;
/// After this many renames, the oldest target is replaced with a new name, because its version numbers stay
/// used.
const RENAMES_PER_NAME: u32 = 12;
const THINK_MS: u64 = 25;

/// Waits for a new single-access version, and races the other clients to read it.
pub(super) async fn single_access(mut caller: Caller, shared: &SharedState, mut random: StdRng) {
    let key_state = &shared.by_key;
    let mut newest = key_state.once.subscribe();
    while !shared.is_stopped() {
        let patience = Duration::from_millis(random.random_range(WAIT_MS));
        if let Ok(Ok(())) = timeout(patience, newest.changed()).await {
            let version = *newest.borrow_and_update();
            for _ in 0..TRIES {
                let node = random.random_range(0..caller.nodes());
                let call = Call::ByKey(KeyCall::ReadOnce { version });
                back_off_after_failure(&caller.call(node, Some(SINGLE_ACCESS_SECRET.1), call).await).await;
            }
            continue;
        }
        let node = random.random_range(0..caller.nodes());
        let (secret, value) = (SINGLE_ACCESS_SECRET.0, shared.new_value());
        let outcome = caller
            .call(node, None, Call::ByKey(KeyCall::Add { secret, value }))
            .await;
        if let Outcome::Ok {
            answer: NodeResponse::Version { version },
        } = outcome
        {
            key_state.once.send_replace(version);
        }
        back_off_after_failure(&outcome).await;
    }
}

/// Renames secrets, and polls each name with the version that it last returned.
pub(super) async fn renames(mut caller: Caller, shared: &SharedState, mut random: StdRng) {
    let mut cached_versions: HashMap<u32, u32> = HashMap::new();
    while !shared.is_stopped() {
        let renamed = &shared.by_key.renamed;
        let name = renamed.load(Ordering::Relaxed) / RENAMES_PER_NAME + random.random_range(1..=NAMES);
        let secret = random.random_range(1..=Keys::renamed_secret_count());
        let node = random.random_range(0..caller.nodes());
        let drawn = random.random_range(0..100);
        let outcome = if drawn < RENAME_PERCENT {
            let call = Call::ByKey(KeyCall::Rename { secret, to: name });
            let outcome = caller.call(node, None, call).await;
            if let Outcome::Ok {
                answer: NodeResponse::Done,
            } = outcome
            {
                renamed.fetch_add(1, Ordering::Relaxed);
            }
            outcome
        } else if drawn < RENAME_PERCENT + NEW_VERSION_PERCENT {
            let value = shared.new_value();
            caller
                .call(node, None, Call::ByKey(KeyCall::Add { secret, value }))
                .await
        } else {
            let version = cached_versions.get(&name).copied().unwrap_or(u32::MAX);
            let outcome = caller
                .call(node, Some(&rename_target(name)), Call::Poll { version })
                .await;
            if let Outcome::Ok {
                answer: NodeResponse::Value { version, .. },
            } = outcome
            {
                cached_versions.insert(name, version);
            }
            outcome
        };
        back_off_after_failure(&outcome).await;
        sleep(Duration::from_millis(random.random_range(0..=2 * THINK_MS))).await;
    }
}

async fn back_off_after_failure(outcome: &Outcome) {
    if matches!(outcome, Outcome::Fail { .. }) {
        sleep(FAILURE_BACKOFF).await;
    }
}
