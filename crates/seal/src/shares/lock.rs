//! How a seal key that was dealt opens a stored keyring.
//!
//! It wraps a key that follows from the keyring itself, and that wraps the one which the keyring is sealed under. So whoever
//! holds the keyring can wrap it anew, and reads what others wrote, without the seal key: a node needs that for a moment
//! only, and goes on when another one replaced it. Once the keys that leaked are replaced another one follows from them:
//! only the seal key opens that.

use super::{DealtKey, dealt::sharing_of, share::Digest};
use crate::{
    Key, Keyring, ProviderError, SealProvider,
    wrapping::{unwrap, wrap},
    xchacha::CannotOpen,
};
use conclave_raft::codec;
use futures::future::{BoxFuture, FutureExt};
use serde::{Deserialize, Serialize};

/// What stands beside a keyring that shares open. It holds no key in clear.
#[derive(Clone)]
pub struct ShareLock {
    dealt: DealtKey,
    /// The holders' key, under the one that was dealt.
    holders_key: Vec<u8>,
}

/// A lock with the key that holders of its keyring have.
pub struct OpenLock {
    lock: ShareLock,
    holders_key: Key,
}

/// As it is stored, in place of a wrapped key.
#[derive(Serialize, Deserialize)]
struct Written {
    shares: Vec<Digest>,
    holders_key: Vec<u8>,
    wrapped: Vec<u8>,
}

impl ShareLock {
    /// A lock for this keyring, which this key opens.
    pub fn new(dealt: DealtKey, key: &Key, keyring: &Keyring) -> Self {
        let holders_key = wrap(key, &keyring.holders_key(), &context(&dealt));
        Self { dealt, holders_key }
    }

    /// The lock of a keyring that is wrapped so, under the key with this id. `None`: it has another seal.
    pub fn read(seal_key_id: &str, wrapped_key: &[u8]) -> Option<Self> {
        sharing_of(seal_key_id)?;
        let written: Written = codec::decode(wrapped_key).ok()?;
        Some(Self {
            dealt: DealtKey::read(seal_key_id, written.shares)?,
            holders_key: written.holders_key,
        })
    }

    /// Whose shares open it.
    pub fn dealt(&self) -> &DealtKey {
        &self.dealt
    }

    /// Opens it with the key that was dealt.
    pub fn open(self, key: &Key) -> Result<OpenLock, CannotOpen> {
        let holders_key = unwrap(key, &self.holders_key, &context(&self.dealt))?;
        Ok(OpenLock {
            lock: self,
            holders_key,
        })
    }

    /// The same for whoever holds the keyring.
    pub fn held_with(self, keyring: &Keyring) -> OpenLock {
        OpenLock {
            lock: self,
            holders_key: keyring.holders_key(),
        }
    }
}

/// All that stands in clear: nobody has a lock open that tells other shares apart.
fn context(dealt: &DealtKey) -> Vec<u8> {
    let label: &[u8] = b"conclave holders key under shares 1\0";
    [
        label,
        dealt.id().as_bytes(),
        b"\0",
        &dealt.share_digests().concat(),
    ]
    .concat()
}

impl SealProvider for OpenLock {
    fn id(&self) -> &str {
        self.lock.dealt.id()
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        let written = Written {
            shares: self.lock.dealt.share_digests().to_vec(),
            holders_key: self.lock.holders_key.clone(),
            wrapped: wrap(&self.holders_key, key, context),
        };
        std::future::ready(Ok(codec::encode(&written))).boxed()
    }

    fn unwrap<'a>(
        &'a self,
        wrapped: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        let written = codec::decode::<Written>(wrapped).ok();
        let key = written.and_then(|written| unwrap(&self.holders_key, &written.wrapped, context).ok());
        let cannot = || ProviderError::CannotUnwrap {
            id: self.id().to_owned(),
        };
        std::future::ready(key.ok_or_else(cannot)).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Share, Sharing, golden::golden};

    fn keyring() -> Keyring {
        Keyring::decode(&golden("keyring")).unwrap()
    }

    #[tokio::test]
    async fn holders_wrap_anew_and_the_shares_still_open_it() {
        let (dealt, key, _) = DealtKey::deal(Sharing::new(3, 2).unwrap());
        let keyring = keyring();
        let lock = ShareLock::new(dealt, &key, &keyring);
        let first = Key::random();
        let wrapped = lock
            .clone()
            .held_with(&keyring)
            .wrap(&first, b"context")
            .await
            .unwrap();
        // At another node, after a rotation.
        let rotated = keyring.with_next_term();
        let read = |wrapped: &[u8]| ShareLock::read(lock.dealt().id(), wrapped).unwrap();
        let held = read(&wrapped).held_with(&rotated);
        assert!(held.unwrap(&wrapped, b"context").await.unwrap() == first);
        assert!(held.unwrap(&wrapped, b"another").await.is_err());
        let second = Key::random();
        let wrapped = held.wrap(&second, b"context").await.unwrap();
        let opened = read(&wrapped).open(&key).unwrap();
        assert!(opened.unwrap(&wrapped, b"context").await.unwrap() == second);
        assert!(read(&wrapped).open(&Key::random()).is_err());
        // With keys that leaked nobody opens what came after them.
        let after = read(&wrapped).held_with(&rotated.with_keys_replaced());
        let wrapped = after.wrap(&second, b"context").await.unwrap();
        assert!(held.unwrap(&wrapped, b"context").await.is_err());
    }

    #[tokio::test]
    async fn what_was_stored_opens_with_its_shares() {
        let wrapped = golden("shared_wrapped_key");
        let id = String::from_utf8(golden("shared_seal_key_id")).unwrap();
        let lock = ShareLock::read(&id, &wrapped).unwrap();
        let all = golden("shares");
        let shares = [1, 2, 4].map(|at| Share::read(&all[at * Share::BYTES..][..Share::BYTES]).unwrap());
        assert!(shares.iter().all(|share| lock.dealt().has(share)));
        let key = lock.dealt().combine(&shares).unwrap();
        let opened = lock.open(&key).unwrap();
        assert!(opened.holders_key == keyring().holders_key());
        assert!(opened.unwrap(&wrapped, b"context").await.unwrap() == Key::from([0xee; 32]));
        let written: Written = codec::decode(&wrapped).unwrap();
        assert_eq!(codec::encode(&written), wrapped);
    }
}
