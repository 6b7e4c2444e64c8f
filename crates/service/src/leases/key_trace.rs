//! What is shown of keys of Tailscale's API: as long as they live, and for a while after their end. For that a second lease
//! is granted beside a key, which can do nothing.

use super::{ApiKey, By, Kept, Lease, Leases, Names, NewLease, change::about, content};
use crate::operations::{Caller, OperationError};
use conclave_cluster::{
    command::{Look, Operation},
    model::Action,
};
use conclave_seal::Keyring;
use conclave_types::name::NamespacePath;
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// What stays of a key.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KeyTrace {
    pub(super) key: ApiKey,
    /// How long the key lived, or was to. `None`: it had no end.
    lifetime_ms: Option<u64>,
    /// State time in milliseconds when the key was made that was deleted. `None`: it was not.
    deleted_and_made_ms: Option<u64>,
}

/// A key of which the id is known.
pub struct KnownKey {
    /// Its id.
    pub id: Arc<str>,
    /// What was said of it, and what it allows or allowed.
    pub key: Arc<ApiKey>,
    /// State time in milliseconds when it was made.
    pub made_ms: u64,
    /// When it ends or ended, unless it was deleted or used up before.
    pub ends_ms: Option<u64>,
    /// When it was deleted.
    pub deleted_ms: Option<u64>,
    /// The lease that it is, while it lives.
    pub living: Option<Lease<ApiKey>>,
}

impl Kept for KeyTrace {
    const KIND: &'static str = "trace of API key";
}

impl KeyTrace {
    /// For so long it outlives the key.
    const OUTLIVES: Duration = Duration::from_secs(30 * 24 * 60 * 60);

    const fn outlives_ms() -> u64 {
        Self::OUTLIVES.as_secs() * 1_000
    }

    /// What is granted beside a key that ends after so long.
    pub(super) fn beside(key: &ApiKey, lifetime_ms: u64) -> NewLease<Self> {
        Self::lasting(
            lifetime_ms.saturating_add(Self::outlives_ms()),
            Self {
                key: key.clone(),
                lifetime_ms: Some(lifetime_ms),
                deleted_and_made_ms: None,
            },
        )
    }

    /// By which it is found: by the key's id, and by whoever presents the key.
    pub(super) fn names(key: &Names) -> Names {
        Names {
            bearer: Self::bearer(key.bearer.as_bytes()),
            handle: key.handle.clone(),
        }
    }

    pub(super) fn bearer(key: &[u8]) -> Zeroizing<String> {
        let (prefix, key) = ("past ", String::from_utf8_lossy(key));
        let mut bearer = Zeroizing::new(String::with_capacity(prefix.len() + key.len()));
        bearer.push_str(prefix);
        bearer.push_str(&key);
        bearer
    }

    /// When the key ended or was to, where the trace was made at this state time in milliseconds.
    pub(super) fn ends_ms(&self, trace_made_ms: u64) -> Option<u64> {
        let made_ms = self.deleted_and_made_ms.unwrap_or(trace_made_ms);
        Some(made_ms.saturating_add(self.lifetime_ms?))
    }

    /// The state time in milliseconds of the key's deletion, by when its trace ends.
    pub(super) fn deleted_ms(&self, trace_ends_ms: Option<u64>) -> Option<u64> {
        let ends_ms = trace_ends_ms.filter(|_| self.deleted_and_made_ms.is_some())?;
        Some(ends_ms.saturating_sub(Self::outlives_ms()))
    }

    fn lasting(lifetime_ms: u64, content: Self) -> NewLease<Self> {
        NewLease {
            parent: None,
            lifetime_ms: Some(lifetime_ms),
            last_ms: None,
            uses: None,
            content,
        }
    }
}

impl Leases {
    /// What is known of a key of Tailscale's API, by all that was committed before this was asked.
    pub async fn known_key(&self, id: &str, deadline: Instant) -> Result<Option<KnownKey>, OperationError> {
        let root = NamespacePath::root();
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let living = self.find::<ApiKey>(&root, By::Handle(id), now_ms, deadline);
        if let Some(lease) = living.await? {
            let is_of_tailnet = lease.content.allows.tailnet_prefix().is_some();
            return Ok(is_of_tailnet.then(|| lease.into()));
        }
        let trace = self.find::<KeyTrace>(&root, By::Handle(id), now_ms, deadline);
        Ok(trace.await?.map(Into::into))
    }

    /// Records that somebody looks at what is known of a key, before it is shown.
    pub async fn record_look_at_key(
        &self,
        caller: &Caller,
        key: &KnownKey,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let about = about::<ApiKey>(&key.id);
        let call = self.call(caller, Action::Info, &about, deadline).await?;
        call.record_look(Look::Other).await
    }

    /// What has to be done for the trace of a key that is deleted, by what this node has applied: it says so from now on, for
    /// as long as traces last.
    pub(super) fn tracing(
        &self,
        keyring: &Keyring,
        key: &KnownKey,
    ) -> Result<Vec<Operation>, OperationError> {
        let trace = KeyTrace {
            key: ApiKey::clone(&key.key),
            lifetime_ms: key.ends_ms.map(|ends_ms| ends_ms.saturating_sub(key.made_ms)),
            deleted_and_made_ms: Some(key.made_ms),
        };
        let root = NamespacePath::root();
        let store = keyring.lease_store(KeyTrace::KIND, &root);
        let view = self.cluster.view();
        let handle = keyring.lease_handle(store, &key.id);
        let present = view.lease_by_handle(store, handle, view.time_ms())?;
        let lifetime_ms = KeyTrace::outlives_ms();
        Ok(match present.filter(|present| present.is_living) {
            Some(present) => vec![
                content::refilling(keyring, &present, &key.id, &trace),
                Operation::Renew {
                    lease: present.lease,
                    lifetime_ms,
                },
            ],
            // Nothing was granted beside a key without an end.
            None => {
                let names = Names {
                    handle: key.id.to_string().into(),
                    ..Names::random("")
                };
                let new = KeyTrace::lasting(lifetime_ms, trace);
                vec![self.granting(keyring, &root, &names, &new).1]
            }
        })
    }
}

impl From<Lease<ApiKey>> for KnownKey {
    fn from(lease: Lease<ApiKey>) -> Self {
        Self {
            id: lease.handle.clone(),
            key: lease.content.clone(),
            made_ms: lease.made_ms,
            ends_ms: lease.ends_ms,
            deleted_ms: None,
            living: Some(lease),
        }
    }
}

impl From<Lease<KeyTrace>> for KnownKey {
    fn from(trace: Lease<KeyTrace>) -> Self {
        Self {
            id: trace.handle.clone(),
            key: Arc::new(trace.content.key.clone()),
            made_ms: trace.content.deleted_and_made_ms.unwrap_or(trace.made_ms),
            ends_ms: trace.content.ends_ms(trace.made_ms),
            deleted_ms: trace.content.deleted_ms(trace.ends_ms),
            living: None,
        }
    }
}
