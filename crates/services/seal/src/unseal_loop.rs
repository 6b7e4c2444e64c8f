//! The background loop that keeps a node unsealed: it reloads the keyring after every write, and restores it
//! if it is lost.
//!
//! An attacker with a stolen node certificate can delete or overwrite the stored keyring, but cannot forge a
//! valid one. Unsealed nodes then keep their keys, log a warning, and store the keyring again, on the
//! precondition that what they found is unchanged. The newest keyring must win, so a node that has the last
//! stored version acts immediately and the others only after a delay. A node also replaces a stored keyring
//! that is older than its own.
//!
//! Errors of the key file, a slot or the state are retried with backoff. Other failures wait for a new seal
//! key or keyring. A node with a Shamir seal, or one that was sealed manually, waits for an operator.

use super::{
    attempt::{NextAction, UnsealError},
    error::SealError,
    loaded_keyring::LoadedKeyring,
    provider::SealProvider,
    reason::SealedReason,
    sealer::Sealer,
    stored_keyring::{self, KeyringSlot},
};
use conclave_backoff::Backoff;
use conclave_cluster::{
    command::{Outcome, StepRejection},
    node::Change,
};
use std::{
    sync::{Arc, Weak, atomic::Ordering},
    time::Duration,
};
use tokio::{sync::broadcast, time::Instant};

const LOG_TARGET: &str = "conclave::seal::keep";

/// The retry interval while there is no keyring, and the first backoff after an error.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum backoff after errors.
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// How long a node waits for one with a newer keyring to restore it, before it stores its own.
const RESTORE_DELAY: Duration = Duration::from_secs(5);

/// Unseals the node and follows every later write of the keyring, until the sealer is dropped.
pub(crate) async fn keep_unsealed(sealer: Weak<Sealer>, mut changes: broadcast::Receiver<Change>) {
    let mut lost_since = None;
    let mut backoff = Backoff::new(RETRY_INTERVAL, BACKOFF_MAX);
    loop {
        let Some(sealer) = sealer.upgrade() else { return };
        let had_caught_up = sealer.has_caught_up.load(Ordering::Acquire);
        let next_action = sealer.unseal().await;
        // The local state may lack the removal of the slot that has just opened.
        let must_catch_up = !had_caught_up && sealer.keyring().is_ok();
        if must_catch_up && sealer.catch_up().await {
            continue;
        }
        if next_action != NextAction::HoldsLost {
            lost_since = None;
        }
        if next_action != NextAction::Hindered {
            backoff.reset();
        }
        let pause = match next_action {
            NextAction::Settled => None,
            NextAction::AwaitsKeyring => Some(RETRY_INTERVAL),
            NextAction::HoldsLost => {
                let since = *lost_since.get_or_insert_with(Instant::now);
                Some(match restore_keyring(&sealer, since).await {
                    Ok(()) => RETRY_INTERVAL,
                    Err(error) => {
                        tracing::warn!(target: LOG_TARGET, %error, "failed to restore the keyring; retrying");
                        Sealer::QUORUM_TIMEOUT
                    }
                })
            }
            NextAction::Hindered => Some(backoff.pause()),
        };
        // If the state is unreadable, retry after a pause instead of on every unrelated write.
        let keyring_secret = sealer.look_up_keyring().map(|lookup| lookup.secret());
        let concerns_the_keyring = |secret| match keyring_secret {
            Ok(stored_id) => stored_id.is_none_or(|stored_id| stored_id == secret),
            Err(_) => false,
        };
        let pause = pause.or_else(|| (keyring_secret.is_err() || must_catch_up).then_some(RETRY_INTERVAL));
        let wake = pause.map(|pause| Instant::now() + pause);
        let retry = sealer.retry.clone();
        drop(sealer);
        loop {
            tokio::select! {
                () = retry.notified() => break,
                () = tokio::time::sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => break,
                change = changes.recv() => match change {
                    Ok(Change::Secret { secret, .. }) if !concerns_the_keyring(secret) => {}
                    Ok(_) | Err(broadcast::error::RecvError::Lagged(_)) => break,
                    Err(broadcast::error::RecvError::Closed) => return,
                },
            }
        }
    }
}

/// Stores this node's keyring again, unless another node has done so or has priority.
async fn restore_keyring(sealer: &Sealer, lost_since: Instant) -> Result<(), SealError> {
    let loaded_keyring = sealer.loaded_keyring()?;
    let is_due =
        |last_number| last_number == Some(loaded_keyring.number) || lost_since.elapsed() >= RESTORE_DELAY;
    if !is_due(sealer.look_up_keyring()?.last_number) {
        return Ok(());
    }
    let deadline = Instant::now() + Sealer::QUORUM_TIMEOUT;
    sealer.cluster.read_barrier(deadline).await?;
    let lookup = sealer.look_up_keyring()?;
    if !is_due(lookup.last_number) {
        return Ok(());
    }
    let provider = provider_for_restore(sealer, &loaded_keyring)?;
    let created_ms = Some(loaded_keyring.data_key_made_ms);
    let command = match lookup.found {
        KeyringSlot::Nothing => {
            stored_keyring::create_command(&loaded_keyring.keyring, created_ms, &*provider).await?
        }
        KeyringSlot::NoKeyring(occupant) => {
            stored_keyring::replace_command(
                &occupant,
                &loaded_keyring.keyring,
                &loaded_keyring.keyring,
                created_ms,
                &*provider,
            )
            .await?
        }
        KeyringSlot::Keyring(stored_keyring) => match sealer
            .decrypt_stored(&stored_keyring, Some(&loaded_keyring), None)
            .await
        {
            Err(UnsealError::Lost(_)) => {
                stored_keyring::replace_command(
                    &stored_keyring.occupant,
                    &loaded_keyring.keyring,
                    &loaded_keyring.keyring,
                    created_ms,
                    &*provider,
                )
                .await?
            }
            // Another node has already restored it.
            _ => return Ok(()),
        },
    };
    let response = sealer.cluster.propose(command, deadline).await?;
    match response.outcome {
        Outcome::Done(_) => {
            tracing::warn!(target: LOG_TARGET, "the stored keyring was lost, and this node restored it")
        }
        Outcome::Refused {
            refusal: rejection @ StepRejection::Precondition { .. },
            ..
        } => {
            tracing::info!(target: LOG_TARGET, refusal = %rejection, "another node restored the keyring first")
        }
        Outcome::Refused { refusal, .. } => return Err(SealError::Damaged(refusal.to_string())),
    }
    sealer.cluster.wait_applied(response.index, deadline).await;
    Ok(())
}

/// Chooses the seal key for a restored keyring: the previous one if possible. Even if that key is outdated,
/// the other nodes then report which key they need.
fn provider_for_restore(
    sealer: &Sealer,
    loaded_keyring: &LoadedKeyring,
) -> Result<Arc<dyn SealProvider>, SealedReason> {
    match &loaded_keyring.lock {
        Some(lock) => Ok(lock.unlock_with_keyring(&loaded_keyring.keyring)),
        None => {
            let provider = sealer.source.with_id(&loaded_keyring.seal_key_id);
            provider.or_else(|_| sealer.source.configured())
        }
    }
}
