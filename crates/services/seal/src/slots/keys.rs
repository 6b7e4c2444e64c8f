//! Wraps and opens slots with the keys in this node's configuration.

use super::{CheckOutcome, SLOTS_MAX, Slot, SlotCheck, SlotList, list::WRAPPED_BYTES_MAX};
use crate::{
    ConfiguredSlot, Key, Keyring, ProviderError, SealError, SealProvider, SealSource, SlotKind,
    cipher::KeyringId, stored_keyring::StoredKeyring,
};
use futures::{StreamExt, future::try_join_all, stream::FuturesUnordered};
use std::{future::Future, sync::Arc, time::Duration};

/// The limit on one use of a slot's key. The providers' own timeouts are shorter, and say more.
pub(super) const KEY_TIMEOUT: Duration = Duration::from_secs(12);
pub(super) const ERROR_CHARACTERS_MAX: usize = 500;
const WRONG_KEY: &str = "it returned a different key than the one that it wrapped";

/// Finds the configured key of a slot. The error is [`CheckOutcome::NotConfigured`] or [`CheckOutcome::Failed`].
fn provider_of(source: &dyn SealSource, slot: &Slot) -> Result<Arc<dyn SealProvider>, CheckOutcome> {
    let configured_slot = source.slots().into_iter().find(|key| key.name == slot.name);
    if slot.kind == SlotKind::File {
        // By ID, which also finds a file that was passed to `rekey`.
        return source
            .with_id(&slot.key_id)
            .map_err(|reason| match configured_slot {
                Some(_) => CheckOutcome::Failed(reason.to_string()),
                None => CheckOutcome::NotConfigured,
            });
    }
    let configured_slot = configured_slot.ok_or(CheckOutcome::NotConfigured)?;
    let provider = configured_slot.provider.map_err(CheckOutcome::Failed)?;
    if configured_slot.kind != slot.kind || !provider.is_same_key(&slot.key_id) {
        return Err(CheckOutcome::Failed(format!(
            "the slot needs the key {}, but the configuration names {}",
            slot.key_id,
            provider.id()
        )));
    }
    Ok(provider)
}

fn context(keyring: &KeyringId) -> Vec<u8> {
    [b"conclave seal slot 1\0".as_slice(), keyring].concat()
}

/// Bounds a provider's time, and the length of its error.
async fn bounded<T>(call: impl Future<Output = Result<T, ProviderError>>) -> Result<T, String> {
    match tokio::time::timeout(KEY_TIMEOUT, call).await {
        Ok(result) => result.map_err(|error| error.to_string().chars().take(ERROR_CHARACTERS_MAX).collect()),
        Err(_) => Err(format!("no response within {} s", KEY_TIMEOUT.as_secs())),
    }
}

/// Wraps `key`, and verifies that the result unwraps. A credential may allow one without the other.
async fn wrap_verified(
    provider: &dyn SealProvider,
    key: &Key,
    keyring: &KeyringId,
) -> Result<Vec<u8>, String> {
    let context = context(keyring);
    bounded(async {
        let wrapped_key = provider.wrap(key, &context).await?;
        let problem = if !(1..=WRAPPED_BYTES_MAX).contains(&wrapped_key.len()) {
            format!("the wrapped key must have 1 to {WRAPPED_BYTES_MAX} bytes")
        } else if wrapped_key.windows(32).any(|part| part == key.as_bytes()) {
            "it returned the key unencrypted".to_owned()
        } else if provider.unwrap(&wrapped_key, &context).await? != *key {
            WRONG_KEY.to_owned()
        } else {
            return Ok(wrapped_key);
        };
        Err(ProviderError::Unavailable(problem))
    })
    .await
}

/// Tries a configured key with a random value.
pub(super) async fn probe(configured_slot: &ConfiguredSlot, keyring: &Keyring) -> Result<(), String> {
    let provider = configured_slot.provider.clone()?;
    let wrapped_key = wrap_verified(&*provider, &Key::random(), keyring.id()).await;
    wrapped_key.map(drop)
}

/// Tries a configured key on a host that has no keyring.
pub async fn try_configured_key(configured_slot: &ConfiguredSlot) -> Result<(), String> {
    let provider = configured_slot.provider.clone()?;
    let wrapped_key = wrap_verified(&*provider, &Key::random(), &KeyringId::default()).await;
    wrapped_key.map(drop)
}

pub(crate) fn unusable_slot_error(name: &str, reason: &str) -> SealError {
    SealError::Slot(format!(
        "this node cannot use the seal slot {name}: {reason}; nothing was changed"
    ))
}

/// Returns `slot` with the holders' key of `keyring`, wrapped by `provider`.
pub(crate) async fn wrap_slot(
    slot: &Slot,
    provider: &dyn SealProvider,
    keyring: &Keyring,
) -> Result<Slot, SealError> {
    let wrapped_key = wrap_verified(provider, &keyring.holders_key(), keyring.id()).await;
    let mut slot = slot.clone();
    slot.wrapped = wrapped_key.map_err(|reason| unusable_slot_error(&slot.name, &reason))?;
    Ok(slot)
}

/// Wraps the holders' key of `keyring` in each slot that does not have it yet.
pub(crate) async fn wrap_missing(
    source: &dyn SealSource,
    slots: &SlotList,
    keyring: &Keyring,
) -> Result<SlotList, SealError> {
    if !slots.has_valid_names() {
        return Err(SealError::Slot(format!(
            "there must be 1 to {SLOTS_MAX} seal slots, with different and valid names"
        )));
    }
    let mut pending_wraps = Vec::new();
    for slot in slots.iter() {
        pending_wraps.push(wrap_if_missing(source, slot, keyring));
    }
    Ok(SlotList::new(try_join_all(pending_wraps).await?))
}

async fn wrap_if_missing(source: &dyn SealSource, slot: &Slot, keyring: &Keyring) -> Result<Slot, SealError> {
    if !slot.wrapped.is_empty() {
        return Ok(slot.clone());
    }
    let provider = provider_of(source, slot).map_err(|outcome| {
        unusable_slot_error(
            &slot.name,
            outcome.error().unwrap_or("it is not in the node's configuration"),
        )
    })?;
    wrap_slot(slot, &*provider, keyring).await
}

/// Checks that this node's key for a slot returns the holders' key of `keyring`.
pub(super) async fn check_slot(source: &dyn SealSource, slot: &Slot, keyring: &Keyring) -> SlotCheck {
    let outcome = match provider_of(source, slot) {
        Err(outcome) => outcome,
        // A keyring without slots has only this key file, whose ID is a hash of the key.
        Ok(_) if slot.wrapped.is_empty() => CheckOutcome::Usable,
        Ok(provider) => match bounded(provider.unwrap(&slot.wrapped, &context(keyring.id()))).await {
            Ok(key) if key == keyring.holders_key() => CheckOutcome::Usable,
            Ok(_) => CheckOutcome::Failed(WRONG_KEY.to_owned()),
            Err(reason) => CheckOutcome::Failed(reason),
        },
    };
    SlotCheck::of(slot, outcome)
}

/// Decrypts the keyring with whichever automatic slot opens first, so that one that hangs delays nothing.
///
/// # Errors
/// None opens. The error has the result for each.
pub(crate) async fn open_any(
    source: &dyn SealSource,
    stored_keyring: &StoredKeyring,
    slots: &SlotList,
) -> Result<Keyring, Vec<SlotCheck>> {
    let mut attempts = FuturesUnordered::new();
    for slot in slots.automatic() {
        attempts.push(open(source, stored_keyring, slots, slot));
    }
    let mut failures = Vec::new();
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Ok(keyring) => return Ok(keyring),
            Err(failure) => failures.push(failure),
        }
    }
    failures.sort_by(|a, b| a.slot.cmp(&b.slot));
    Err(failures)
}

async fn open(
    source: &dyn SealSource,
    stored_keyring: &StoredKeyring,
    slots: &SlotList,
    slot: &Slot,
) -> Result<Keyring, SlotCheck> {
    let failed_check = |reason: String| SlotCheck::of(slot, CheckOutcome::Failed(reason));
    let provider = provider_of(source, slot).map_err(|outcome| SlotCheck::of(slot, outcome))?;
    let holders_key = bounded(provider.unwrap(&slot.wrapped, &context(stored_keyring.keyring_id()))).await;
    let unlocked_slots = slots.clone().unlock(holders_key.map_err(failed_check)?);
    let keyring = stored_keyring.decrypt(&*unlocked_slots).await;
    keyring.map_err(|_| failed_check("the key that it returned does not decrypt the keyring".to_owned()))
}
