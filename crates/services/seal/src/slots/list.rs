//! The list of seal slots, and its stored form.
//!
//! It is stored in the fields of the envelope that otherwise hold one seal key's ID and the wrapped key. The keyring's key is bound
//! to the list, so a list that was changed without the keys opens nothing.

use crate::{
    Key, ProviderError, SealProvider, ShamirParameters, SlotKind,
    shares::{ShamirKeyInfo, ShareLock, parameters_from_id},
    wrapping::{unwrap, wrap},
};
use conclave_raft::codec;
use futures::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The maximum number of slots.
pub const SLOTS_MAX: usize = 8;

/// The maximum size of a slot's wrapped key.
pub(super) const WRAPPED_BYTES_MAX: usize = 8 << 10;

/// The beginning of the seal key ID of a keyring with slots. The slots' names follow, separated by `+`.
pub(crate) const ID_PREFIX: &str = "slots:";

/// One seal slot. It contains no plaintext key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Slot {
    pub name: String,
    pub kind: SlotKind,
    /// Identifies the slot's key without revealing it.
    pub key_id: String,
    /// Empty unless the kind is [`SlotKind::Shares`].
    share_digests: Vec<[u8; 8]>,
    /// The holders' key, wrapped with the slot's key. Empty if that is still to be done, which is never stored.
    pub(super) wrapped: Vec<u8>,
}

/// The slots of a keyring, in the order in which they were added.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SlotList(Arc<[Slot]>);

/// The stored form, which goes in the envelope's `wrapped_key`.
#[derive(Serialize, Deserialize)]
struct StoredSlots {
    slots: Vec<Slot>,
    /// The keyring's key, wrapped with the holders' key.
    wrapped: Vec<u8>,
}

/// A [`SlotList`] with the unwrapped holders' key.
struct UnlockedSlots {
    id: String,
    slots: SlotList,
    holders_key: Key,
}

/// Whether `name` has 1 to 63 characters from `a-z`, `0-9`, `-` and `_`.
pub fn is_valid_slot_name(name: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed)
}

impl Slot {
    /// A slot whose key has not wrapped the holders' key yet.
    pub(crate) fn unwrapped(name: &str, kind: SlotKind, key_id: &str) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            key_id: key_id.to_owned(),
            share_digests: Vec::new(),
            wrapped: Vec::new(),
        }
    }

    /// As [`Self::unwrapped`], for a key file.
    pub(crate) fn of_file(key_id: &str) -> Self {
        Self::unwrapped(SlotKind::File.as_str(), SlotKind::File, key_id)
    }

    pub(crate) fn of_shares(lock: &ShareLock) -> Self {
        Self {
            share_digests: lock.key_info().share_digests().to_vec(),
            wrapped: lock.wrapped_holders_key().to_vec(),
            ..Self::unwrapped(SlotKind::Shares.as_str(), SlotKind::Shares, lock.key_info().id())
        }
    }

    /// The number of unseal keys and the threshold, if unseal keys open this slot.
    pub fn sharing(&self) -> Option<ShamirParameters> {
        parameters_from_id(&self.key_id).filter(|_| self.kind == SlotKind::Shares)
    }

    /// Whether a node can open it without an operator.
    pub fn is_automatic(&self) -> bool {
        self.kind != SlotKind::Shares
    }
}

impl SlotList {
    pub(crate) fn new(slots: impl IntoIterator<Item = Slot>) -> Self {
        Self(slots.into_iter().collect())
    }

    /// Decodes the list from the fields of a keyring's envelope. Returns `None` if they hold no valid list.
    pub(crate) fn read(seal_key_id: &str, wrapped_key: &[u8]) -> Option<Self> {
        seal_key_id.strip_prefix(ID_PREFIX)?;
        let stored_slots: StoredSlots = codec::decode(wrapped_key).ok()?;
        let list = Self::new(stored_slots.slots);
        // The bytes go to a KMS or a program before anything has verified them.
        let is_wrapped = list
            .iter()
            .all(|slot| (1..=WRAPPED_BYTES_MAX).contains(&slot.wrapped.len()));
        (is_wrapped && list.has_valid_names() && list.id() == seal_key_id).then_some(list)
    }

    /// Whether it has 1 to [`SLOTS_MAX`] slots, whose names are valid and differ.
    pub(crate) fn has_valid_names(&self) -> bool {
        let is_unique = |slot: &Slot| self.iter().filter(|other| other.name == slot.name).count() == 1;
        (1..=SLOTS_MAX).contains(&self.0.len())
            && self
                .iter()
                .all(|slot| is_valid_slot_name(&slot.name) && is_unique(slot))
    }

    /// The seal key ID of a keyring with these slots.
    pub(crate) fn id(&self) -> String {
        let names: Vec<&str> = self.iter().map(|slot| slot.name.as_str()).collect();
        format!("{ID_PREFIX}{}", names.join("+"))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Slot> {
        self.0.iter()
    }

    /// The slots that a node can open without an operator.
    pub(crate) fn automatic(&self) -> impl Iterator<Item = &Slot> {
        self.iter().filter(|slot| slot.is_automatic())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Slot> {
        self.iter().find(|slot| slot.name == name)
    }

    /// The slot that unseal keys open.
    pub(crate) fn share_lock(&self) -> Option<ShareLock> {
        let slot = self.iter().find(|slot| !slot.is_automatic())?;
        let key = ShamirKeyInfo::read(&slot.key_id, slot.share_digests.clone())?;
        Some(ShareLock::from_parts(key, slot.wrapped.clone()))
    }

    /// Returns a copy in which `new` replaces the slot of the same name, or else is the last.
    pub(crate) fn with(&self, new: Slot) -> Self {
        let mut slots = self.0.to_vec();
        match slots.iter_mut().find(|slot| slot.name == new.name) {
            Some(slot) => *slot = new,
            None => slots.push(new),
        }
        Self::new(slots)
    }

    pub(crate) fn without(&self, name: &str) -> Self {
        Self::new(self.iter().filter(|slot| slot.name != name).cloned())
    }

    /// Returns a copy in which the automatic slots have to wrap a new holders' key.
    pub(crate) fn for_new_holders_key(&self) -> Self {
        Self::new(self.iter().map(|slot| match slot.is_automatic() {
            true => Slot::unwrapped(&slot.name, slot.kind, &slot.key_id),
            false => slot.clone(),
        }))
    }

    /// Returns the provider that wraps the keyring's key for these slots.
    pub(crate) fn unlock(self, holders_key: Key) -> Arc<dyn SealProvider> {
        Arc::new(UnlockedSlots {
            id: self.id(),
            slots: self,
            holders_key,
        })
    }
}

fn bind_to_slots(context: &[u8], slots: &[Slot]) -> Vec<u8> {
    [
        b"conclave seal slots 1\0".as_slice(),
        &codec::encode(slots),
        context,
    ]
    .concat()
}

impl SealProvider for UnlockedSlots {
    fn id(&self) -> &str {
        &self.id
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        let stored_slots = StoredSlots {
            slots: self.slots.0.to_vec(),
            wrapped: wrap(&self.holders_key, key, &bind_to_slots(context, &self.slots.0)),
        };
        std::future::ready(Ok(codec::encode(&stored_slots))).boxed()
    }

    fn unwrap<'a>(
        &'a self,
        wrapped_key: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        let key = codec::decode::<StoredSlots>(wrapped_key)
            .ok()
            .and_then(|stored_slots| {
                let context = bind_to_slots(context, &stored_slots.slots);
                unwrap(&self.holders_key, &stored_slots.wrapped, &context).ok()
            });
        let cannot = || ProviderError::CannotUnwrap { id: self.id.clone() };
        std::future::ready(key.ok_or_else(cannot)).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn slot(name: &str) -> Slot {
        Slot {
            wrapped: vec![7, 8],
            ..Slot::unwrapped(name, SlotKind::AwsKms, "id")
        }
    }

    #[tokio::test]
    async fn a_list_that_was_changed_without_the_keys_opens_nothing() {
        let (slots, key) = (SlotList::new([slot("a"), slot("b")]), Key::random());
        let provider = slots.clone().unlock(Key::random());
        let wrapped = provider.wrap(&key, b"context").await.unwrap();
        assert_eq!(SlotList::read("slots:a+b", &wrapped), Some(slots));
        assert!(provider.unwrap(&wrapped, b"context").await.unwrap() == key);
        assert!(provider.unwrap(&wrapped, b"another").await.is_err());
        let changes: [fn(&mut Vec<Slot>); 4] = [
            |slots| slots.push(slot("c")),
            |slots| slots.truncate(1),
            |slots| slots[1].key_id.push('2'),
            |slots| slots[0].share_digests.push([0; 8]),
        ];
        for change in changes {
            let mut stored: StoredSlots = codec::decode(&wrapped).unwrap();
            change(&mut stored.slots);
            let changed = codec::encode(&stored);
            assert!(provider.unwrap(&changed, b"context").await.is_err());
        }
    }

    #[test]
    fn the_stored_form_is_fixed() {
        let stored = StoredSlots {
            slots: vec![slot("a")],
            wrapped: vec![9],
        };
        let bytes = [1, 1, 1, b'a', 3, 2, b'i', b'd', 0, 2, 7, 8, 1, 9];
        assert_eq!(codec::encode(&stored), bytes);
        assert!(SlotList::read("slots:a", &bytes).is_some());
        assert!(SlotList::read("slots:b", &bytes).is_none());
        assert!(SlotList::read("a", &bytes).is_none());
    }

    proptest! {
        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = SlotList::read("slots:a", &[&[1][..], &bytes].concat());
        }
    }
}
