//! Key traces, which let Tailscale's API show a key for 30 days after it expired or was deleted. A trace is a
//! second lease that is granted with the key and allows nothing.

use super::{
    ApiKey, Lease, LeaseContent, LeaseIdentifiers, LeaseSelector, Leases, NewLease, change::audit_subject,
    content,
};
use conclave_cluster::{
    command::{MetadataRead, Operation},
    model::Action,
};
use conclave_operations::operations::{Caller, OperationError};
use conclave_seal::Keyring;
use conclave_types::{audit_details, name::NamespacePath};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The content of a trace.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct KeyTrace {
    pub(super) key: ApiKey,
    /// The key's original lifetime. `None`: it had no expiry.
    lifetime_ms: Option<u64>,
    /// For a deleted key, the state time of its creation in milliseconds. `None`: it was not deleted.
    deleted_and_made_ms: Option<u64>,
}

/// A current or past key, looked up by ID.
pub struct KnownKey {
    /// Its ID.
    pub id: Arc<str>,
    /// Its owner, description and permissions.
    pub key: Arc<ApiKey>,
    /// State time in milliseconds when it was created.
    pub made_ms: u64,
    /// Its expiry, even if it was deleted or used up earlier.
    pub ends_ms: Option<u64>,
    /// When it was deleted.
    pub deleted_ms: Option<u64>,
    /// Its lease, while it is valid.
    pub living: Option<Lease<ApiKey>>,
}

impl LeaseContent for KeyTrace {
    const KIND: &'static str = audit_details::KEY_TRACE;
}

impl KeyTrace {
    /// How long a trace outlives its key.
    const RETENTION: Duration = Duration::from_secs(30 * 24 * 60 * 60);

    const fn retention_ms() -> u64 {
        Self::RETENTION.as_secs() * 1_000
    }

    /// The trace to grant with a key of this lifetime.
    pub(super) fn for_key(key: &ApiKey, lifetime_ms: u64) -> NewLease<Self> {
        Self::lease_with_ttl(
            lifetime_ms.saturating_add(Self::retention_ms()),
            Self {
                key: key.clone(),
                lifetime_ms: Some(lifetime_ms),
                deleted_and_made_ms: None,
            },
        )
    }

    /// The trace's identifiers: the key's ID, and a bearer derived from the key.
    pub(super) fn identifiers(key: &LeaseIdentifiers) -> LeaseIdentifiers {
        LeaseIdentifiers {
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

    /// The key's expiry, given the state time at which the trace was created.
    pub(super) fn key_expiry_ms(&self, trace_made_ms: u64) -> Option<u64> {
        let created_ms = self.deleted_and_made_ms.unwrap_or(trace_made_ms);
        Some(created_ms.saturating_add(self.lifetime_ms?))
    }

    /// When the key was deleted, computed from the trace's expiry.
    pub(super) fn deleted_ms(&self, trace_ends_ms: Option<u64>) -> Option<u64> {
        let ends_ms = trace_ends_ms.filter(|_| self.deleted_and_made_ms.is_some())?;
        Some(ends_ms.saturating_sub(Self::retention_ms()))
    }

    fn lease_with_ttl(lifetime_ms: u64, content: Self) -> NewLease<Self> {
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
    /// Looks up a current or past Tailscale key after a read barrier.
    pub async fn known_key(&self, id: &str, deadline: Instant) -> Result<Option<KnownKey>, OperationError> {
        let root = NamespacePath::root();
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let lookup = self.find::<ApiKey>(&root, LeaseSelector::Handle(id), now_ms, deadline);
        if let Some(lease) = lookup.await? {
            let is_of_tailnet = lease.content.allows.tailnet_prefix().is_some();
            return Ok(is_of_tailnet.then(|| lease.into()));
        }
        let trace = self.find::<KeyTrace>(&root, LeaseSelector::Handle(id), now_ms, deadline);
        Ok(trace.await?.map(Into::into))
    }

    /// Audits a lookup of a key. Call it before returning the key.
    pub async fn record_look_at_key(
        &self,
        caller: &Caller,
        key: &KnownKey,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let subject = audit_subject::<ApiKey>(&key.id);
        let call = self.begin_call(caller, Action::Info, &subject, deadline).await?;
        call.audit_read(MetadataRead::Other).await
    }

    /// Builds the operations that mark a key's trace as deleted and restart its TTL, from this node's applied
    /// state.
    pub(super) fn mark_deleted_operations(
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
        let lease_view = view.lease_by_handle(store, handle, view.time_ms())?;
        let lifetime_ms = KeyTrace::retention_ms();
        Ok(match lease_view.filter(|lease_view| lease_view.is_living) {
            Some(lease_view) => vec![
                content::replace_operation(keyring, &lease_view, &key.id, &trace),
                Operation::Renew {
                    lease: lease_view.lease,
                    lifetime_ms,
                },
            ],
            // A key without an expiry has no trace yet.
            None => {
                let names = LeaseIdentifiers {
                    handle: key.id.to_string().into(),
                    ..LeaseIdentifiers::random("")
                };
                let new = KeyTrace::lease_with_ttl(lifetime_ms, trace);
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
            ends_ms: trace.content.key_expiry_ms(trace.made_ms),
            deleted_ms: trace.content.deleted_ms(trace.ends_ms),
            living: None,
        }
    }
}
