//! The traits for seal keys: [`SealSource`] finds one, and [`SealProvider`] wraps the keyring's key with it.
//!
//! With a Shamir seal the source has no key, and operators submit shares instead ([`super::shares`]).

use super::{key::Key, reason::SealedReason};
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Finds a node's seal keys. It is queried whenever a key is needed, so a fixed key file takes effect at the
/// next attempt ([`super::Sealer::retry`]).
pub trait SealSource: Send + Sync {
    /// Returns the configured seal key, which wraps a new keyring.
    fn configured(&self) -> Result<Arc<dyn SealProvider>, SealedReason>;

    /// Returns the seal key with this ID, even if a different one is configured by now.
    fn with_id(&self, id: &str) -> Result<Arc<dyn SealProvider>, SealedReason>;

    /// Whether this is a Shamir seal, for which the source never returns a key.
    fn is_held_by_people(&self) -> bool {
        false
    }

    /// Whether a new cluster waits for an operator to initialize it, instead of creating its keyring automatically.
    fn awaits_init(&self) -> bool {
        self.is_held_by_people()
    }

    /// The configured keys that can have a slot, including the key file. It must not use the network.
    fn slots(&self) -> Vec<ConfiguredSlot> {
        Vec::new()
    }
}

/// A key in a node's configuration that opens a seal slot without an operator.
#[derive(Clone)]
pub struct ConfiguredSlot {
    /// The name by which the slot is found in the keyring.
    pub name: String,
    pub kind: SlotKind,
    /// The key, or why its settings or its file are unusable.
    pub provider: Result<Arc<dyn SealProvider>, String>,
}

/// What opens a seal slot. The position of each variant is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SlotKind {
    File,
    Shares,
    Transit,
    AwsKms,
    Command,
}

impl SlotKind {
    /// The name in the configuration and the APIs. The slots of the kinds `file` and `shares` have it as their own name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Shares => "shares",
            Self::Transit => "transit",
            Self::AwsKms => "awskms",
            Self::Command => "command",
        }
    }
}

/// A seal key. It wraps and unwraps the 32-byte key that encrypts the keyring.
pub trait SealProvider: Send + Sync {
    /// Identifies the seal key without revealing it. The ID is stored unencrypted next to the wrapped key, so
    /// that a wrong key can be distinguished from corruption.
    fn id(&self) -> &str;

    /// Whether this key can unwrap what the key with the ID `id` has wrapped, as a replica of it can.
    fn is_same_key(&self, id: &str) -> bool {
        self.id() == id
    }

    /// Why the key will stop working, if its last use showed that.
    fn warning(&self) -> Option<String> {
        None
    }

    /// Wraps `key`, bound to `context`.
    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>>;

    /// The inverse of [`Self::wrap`] for the same context.
    fn unwrap<'a>(
        &'a self,
        wrapped_key: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>>;
}

/// Why a provider could not wrap or unwrap.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProviderError {
    /// The wrapped key is corrupt, or the context is wrong.
    #[error("the wrapped key cannot be decrypted with seal key {id}")]
    CannotUnwrap { id: String },
    /// The provider is temporarily unavailable.
    #[error("{0}")]
    Unavailable(String),
}
