//! Workloads for Vault's API: check-and-set writes, limited-use tokens and token revocation.

use super::{FAILURE_BACKOFF, Pool, SharedState};
use crate::{
    client::Caller,
    history::{Call, NodeResponse, Outcome},
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::sleep;

/// The mean pause between a client's calls, in milliseconds.
const THINK_MS: u64 = 25;
/// The number of tokens that a workload's clients share. It is small, so that they race for the last use.
const TOKENS: usize = 2;
/// The highest use limit of a token.
const USES_MAX: u32 = 6;
/// The percentages of calls that revoke and that renew a token.
const REVOCATION_PERCENT: u32 = 8;
const RENEWAL_PERCENT: u32 = 20;

/// The tokens that a workload is using.
#[derive(Default)]
pub(super) struct TokenPool(Mutex<Vec<u64>>);

impl TokenPool {
    /// Picks a random token, or returns `None` if there are fewer than `TOKENS`.
    fn draw(&self, random: &mut StdRng) -> Option<u64> {
        let tokens = self.lock();
        tokens.choose(random).copied().filter(|_| tokens.len() >= TOKENS)
    }

    /// Picks a random token, however few there are.
    fn any(&self, random: &mut StdRng) -> Option<u64> {
        self.lock().choose(random).copied()
    }

    fn add(&self, token: u64) {
        self.lock().push(token);
    }

    fn drop(&self, token: u64) {
        self.lock().retain(|other| *other != token);
    }

    fn lock(&self) -> MutexGuard<'_, Vec<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads secrets, and writes them with check-and-set on the last version seen.
pub(super) async fn check_and_set(mut caller: Caller, pool: &Pool, shared: &SharedState, mut random: StdRng) {
    while !shared.is_stopped() {
        let secret = pool.draw(&mut random);
        let call = match random.random_range(0..10) {
            0..4 => Call::Get,
            _ => Call::CheckAndSet {
                version: secret.polled_version().unwrap_or(0),
                value: shared.new_value(),
            },
        };
        let node = random.random_range(0..caller.nodes());
        let outcome = caller.call(node, Some(&secret.name), call.clone()).await;
        secret.learn(&call, &outcome);
        pause(&outcome, &mut random).await;
    }
}

/// Races the other clients to use up limited-use tokens.
pub(super) async fn run_limited_uses(
    mut caller: Caller,
    pool: &TokenPool,
    shared: &SharedState,
    mut random: StdRng,
) {
    while !shared.is_stopped() {
        let Some(token) = pool.draw(&mut random) else {
            let uses = random.random_range(1..=USES_MAX);
            let token = shared.new_value();
            let call = Call::MakeToken { token, uses };
            create_token(&mut caller, pool, token, call, &mut random).await;
            continue;
        };
        let node = random.random_range(0..caller.nodes());
        let outcome = caller.call(node, None, Call::UseToken { token }).await;
        if is_denied(&outcome) {
            pool.drop(token);
        }
        pause(&outcome, &mut random).await;
    }
}

/// Uses and renews tokens, some of them child tokens, and occasionally revokes one. Immediately after a
/// revocation it tries the token on every node.
pub(super) async fn run_revocations(
    mut caller: Caller,
    pool: &TokenPool,
    shared: &SharedState,
    mut random: StdRng,
) {
    while !shared.is_stopped() {
        let Some(token) = pool.draw(&mut random) else {
            let token = shared.new_value();
            let call = match pool.any(&mut random) {
                Some(above) => Call::MakeTokenBelow { token, above },
                None => Call::MakeToken { token, uses: 0 },
            };
            create_token(&mut caller, pool, token, call, &mut random).await;
            continue;
        };
        let node = random.random_range(0..caller.nodes());
        let drawn = random.random_range(0..100);
        let revokes = drawn < REVOCATION_PERCENT;
        let call = if revokes {
            Call::RevokeToken { token }
        } else if drawn < REVOCATION_PERCENT + RENEWAL_PERCENT {
            Call::RenewToken { token }
        } else {
            Call::UseToken { token }
        };
        let outcome = caller.call(node, None, call).await;
        if revokes && !matches!(outcome, Outcome::Fail { .. }) {
            pool.drop(token);
            for step in 1..=caller.nodes() {
                let node = (node + step) % caller.nodes();
                caller.call(node, None, Call::UseToken { token }).await;
            }
        }
        if is_denied(&outcome) {
            pool.drop(token);
        }
        pause(&outcome, &mut random).await;
    }
}

/// Creates a token and adds it to `pool`. If the parent was revoked, it drops the parent instead.
async fn create_token(caller: &mut Caller, pool: &TokenPool, token: u64, call: Call, random: &mut StdRng) {
    let node = random.random_range(0..caller.nodes());
    let above = match call {
        Call::MakeTokenBelow { above, .. } => Some(above),
        _ => None,
    };
    let outcome = caller.call(node, None, call).await;
    if let Outcome::Ok {
        answer: NodeResponse::Done,
    } = outcome
    {
        pool.add(token);
    }
    if let (true, Some(above)) = (is_denied(&outcome), above) {
        pool.drop(above);
    }
    pause(&outcome, random).await;
}

fn is_denied(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Ok {
            answer: NodeResponse::Denied
        }
    )
}

pub(super) async fn pause(outcome: &Outcome, random: &mut StdRng) {
    if matches!(outcome, Outcome::Fail { .. }) {
        sleep(FAILURE_BACKOFF).await;
    }
    sleep(Duration::from_millis(random.random_range(0..=2 * THINK_MS))).await;
}
