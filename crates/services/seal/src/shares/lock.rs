//! The key hierarchy of a Shamir seal: seal key → holders' key → the key that encrypts the keyring.
//!
//! The holders' key is derived from the keyring itself. So an unsealed node can rewrap the keyring, and read
//! other nodes' writes, without the seal key. It needs the seal key only while it unseals, and stays unsealed
//! after a rekey. A leak rotation changes the holders' key, and the new one can be obtained only with the
//! seal key.

use super::{ShamirKeyInfo, key_info::parameters_from_id, share::Digest};
use crate::{
    Key, Keyring, ProviderError, SealProvider,
    wrapping::{unwrap, wrap},
    xchacha::AeadError,
};
use conclave_raft::codec;
use futures::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};

/// The data stored next to a keyring with a Shamir seal. It contains no plaintext key.
#[derive(Clone)]
pub(crate) struct ShareLock {
    key_info: ShamirKeyInfo,
    /// The holders' key, wrapped with the seal key.
    holders_key: Vec<u8>,
}

/// A [`ShareLock`] with the unwrapped holders' key.
pub(crate) struct UnlockedShareLock {
    lock: ShareLock,
    holders_key: Key,
}

/// The stored form, which goes in the envelope's `wrapped_key`.
#[derive(Serialize, Deserialize)]
struct StoredShareLock {
    shares: Vec<Digest>,
    holders_key: Vec<u8>,
    wrapped: Vec<u8>,
}

impl ShareLock {
    /// Wraps the holders' key of `keyring` with the seal key.
    pub(crate) fn new(key_info: ShamirKeyInfo, key: &Key, keyring: &Keyring) -> Self {
        let holders_key = wrap(key, &keyring.holders_key(), &context(&key_info));
        Self {
            key_info,
            holders_key,
        }
    }

    /// Decodes the lock from the fields of a keyring's envelope. Returns `None` if it is not a Shamir seal.
    pub(crate) fn read(seal_key_id: &str, wrapped_key: &[u8]) -> Option<Self> {
        parameters_from_id(seal_key_id)?;
        let stored_lock: StoredShareLock = codec::decode(wrapped_key).ok()?;
        Some(Self {
            key_info: ShamirKeyInfo::read(seal_key_id, stored_lock.shares)?,
            holders_key: stored_lock.holders_key,
        })
    }

    /// Rebuilds the lock from a seal slot.
    pub(crate) fn from_parts(key_info: ShamirKeyInfo, holders_key: Vec<u8>) -> Self {
        Self {
            key_info,
            holders_key,
        }
    }

    /// The holders' key, wrapped with the seal key.
    pub(crate) fn wrapped_holders_key(&self) -> &[u8] {
        &self.holders_key
    }

    /// The description of the seal key.
    pub(crate) fn key_info(&self) -> &ShamirKeyInfo {
        &self.key_info
    }

    /// Unlocks with the seal key.
    pub(crate) fn unlock(self, key: &Key) -> Result<UnlockedShareLock, AeadError> {
        let holders_key = unwrap(key, &self.holders_key, &context(&self.key_info))?;
        Ok(UnlockedShareLock {
            lock: self,
            holders_key,
        })
    }

    /// Unlocks with the holders' key derived from `keyring`.
    pub(crate) fn unlock_with_keyring(self, keyring: &Keyring) -> UnlockedShareLock {
        UnlockedShareLock {
            lock: self,
            holders_key: keyring.holders_key(),
        }
    }
}

impl UnlockedShareLock {
    pub(crate) fn into_holders_key(self) -> Key {
        self.holders_key
    }
}

/// The associated data covers all unencrypted fields, so the share digests cannot be replaced.
fn context(key_info: &ShamirKeyInfo) -> Vec<u8> {
    let label: &[u8] = b"conclave holders key under shares 1\0";
    [
        label,
        key_info.id().as_bytes(),
        b"\0",
        &key_info.share_digests().concat(),
    ]
    .concat()
}

impl SealProvider for UnlockedShareLock {
    fn id(&self) -> &str {
        self.lock.key_info.id()
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        let stored_lock = StoredShareLock {
            shares: self.lock.key_info.share_digests().to_vec(),
            holders_key: self.lock.holders_key.clone(),
            wrapped: wrap(&self.holders_key, key, context),
        };
        std::future::ready(Ok(codec::encode(&stored_lock))).boxed()
    }

    fn unwrap<'a>(
        &'a self,
        wrapped_key: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        let stored_lock = codec::decode::<StoredShareLock>(wrapped_key).ok();
        let key =
            stored_lock.and_then(|stored_lock| unwrap(&self.holders_key, &stored_lock.wrapped, context).ok());
        let cannot = || ProviderError::CannotUnwrap {
            id: self.id().to_owned(),
        };
        std::future::ready(key.ok_or_else(cannot)).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ShamirParameters, Share, golden::golden};

    fn keyring() -> Keyring {
        Keyring::decode(&golden("keyring")).unwrap()
    }

    #[tokio::test]
    async fn the_shares_still_work_after_a_node_rewraps_the_keyring() {
        let (dealt, key, _) = ShamirKeyInfo::generate(ShamirParameters::new(3, 2).unwrap());
        let keyring = keyring();
        let lock = ShareLock::new(dealt, &key, &keyring);
        let first = Key::random();
        let wrapped = lock
            .clone()
            .unlock_with_keyring(&keyring)
            .wrap(&first, b"context")
            .await
            .unwrap();
        // On another node, after a rotation.
        let rotated = keyring.with_next_term();
        let read = |wrapped: &[u8]| ShareLock::read(lock.key_info().id(), wrapped).unwrap();
        let node_provider = read(&wrapped).unlock_with_keyring(&rotated);
        assert!(node_provider.unwrap(&wrapped, b"context").await.unwrap() == first);
        assert!(node_provider.unwrap(&wrapped, b"another").await.is_err());
        let second = Key::random();
        let wrapped = node_provider.wrap(&second, b"context").await.unwrap();
        let opened = read(&wrapped).unlock(&key).unwrap();
        assert!(opened.unwrap(&wrapped, b"context").await.unwrap() == second);
        assert!(read(&wrapped).unlock(&Key::random()).is_err());
        // Leaked keys do not decrypt later keyrings.
        let after = read(&wrapped).unlock_with_keyring(&rotated.with_keys_replaced());
        let wrapped = after.wrap(&second, b"context").await.unwrap();
        assert!(node_provider.unwrap(&wrapped, b"context").await.is_err());
    }

    #[tokio::test]
    async fn the_golden_lock_unwraps_with_its_shares() {
        let wrapped = golden("shared_wrapped_key");
        let id = String::from_utf8(golden("shared_seal_key_id")).unwrap();
        let lock = ShareLock::read(&id, &wrapped).unwrap();
        let all = golden("shares");
        let shares = [1, 2, 4].map(|at| Share::read(&all[at * Share::BYTES..][..Share::BYTES]).unwrap());
        assert!(shares.iter().all(|share| lock.key_info().contains(share)));
        let key = lock.key_info().combine(&shares).unwrap();
        let opened = lock.unlock(&key).unwrap();
        assert!(opened.holders_key == keyring().holders_key());
        assert!(opened.unwrap(&wrapped, b"context").await.unwrap() == Key::from([0xee; 32]));
        let written: StoredShareLock = codec::decode(&wrapped).unwrap();
        assert_eq!(codec::encode(&written), wrapped);
    }
}
