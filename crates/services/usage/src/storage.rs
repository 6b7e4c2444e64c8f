//! Stores the table's records in unaudited leases with fixed IDs and no expiry (rule 16).
//!
//! They are at most 257, and count against no limit on tokens or keys. Like all leases, they are re-encrypted after a
//! key rotation. Each write is a compare-and-swap on the lease's revision.

use crate::{
    LOG_TARGET, UsageError,
    bucket::Bucket,
    coverage::{Coverage, NodeReport},
};
use conclave_cluster::{
    command::{Grant, Operation, Step},
    model::LeaseId,
    state::StateView,
};
use conclave_raft::codec;
use conclave_seal::{DecryptError, Keyring};
use conclave_types::name::NamespacePath;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The kind from which the leases' store is derived.
const LEASE_KIND: &str = "usage";
/// The first byte of a record. Older builds leave a record with a higher one alone.
const FORMAT: u8 = 1;
/// An upper bound on what storing adds to a record: the format byte and the encryption.
pub(crate) const OVERHEAD_BYTES: usize = 64;

/// Identifies a record.
#[derive(Clone, Copy)]
pub(crate) enum RecordId {
    Bucket(u8),
    Coverage,
}

impl RecordId {
    fn lease(self) -> LeaseId {
        let mut id = *b"usage/c\0";
        if let Self::Bucket(number) = self {
            (id[6], id[7]) = (b'b', number);
        }
        LeaseId::unaudited(id)
    }
}

/// The records as of one state.
pub(crate) struct Storage {
    pub view: Arc<StateView>,
    pub keyring: Arc<Keyring>,
    pub now_ms: u64,
}

/// A record with the facts that are needed to replace it.
pub(crate) struct Loaded<T> {
    pub record: T,
    /// `None` if it is not stored yet.
    pub revision: Option<u64>,
    pub size_bytes: usize,
    pub is_corrupt: bool,
}

impl Storage {
    pub(crate) fn bucket(&self, number: u8) -> Result<Loaded<Bucket>, UsageError> {
        let stored_bucket = self.load(RecordId::Bucket(number))?;
        Ok(stored_bucket.map(|bucket, is_stored| match bucket {
            Some(bucket) => bucket,
            None if is_stored => Bucket::lost(self.now_ms),
            None => Bucket::default(),
        }))
    }

    /// The coverage after this node's report.
    pub(crate) fn coverage(&self, report: &NodeReport) -> Result<Loaded<Coverage>, UsageError> {
        let stored_coverage = self.load(RecordId::Coverage)?;
        Ok(stored_coverage.map(|coverage: Option<Coverage>, is_stored| {
            let replacement = || is_stored.then(|| Coverage::lost(report.cluster, self.now_ms));
            Coverage::updated(coverage.or_else(replacement), report)
        }))
    }

    /// The step that stores an encoded record, unless another revision has been stored since.
    pub(crate) fn write_step(&self, id: RecordId, revision: Option<u64>, encoded: &[u8]) -> Step {
        let lease = id.lease();
        let store = self.keyring.lease_store(LEASE_KIND, &NamespacePath::root());
        let plaintext = Zeroizing::new([&[FORMAT][..], encoded].concat());
        let content = self.keyring.encrypt_lease(lease.0, store, &plaintext);
        let operation = match revision {
            Some(revision) => Operation::Refill {
                lease,
                content,
                at_revision: revision,
            },
            None => Operation::Grant(Grant {
                lease,
                store,
                handle: self.keyring.lease_handle(store, &lease.to_string()),
                parent: None,
                lifetime_ms: None,
                last_ms: None,
                uses: None,
                content,
                sealed_at_index: self.view.applied_index().unwrap_or(0),
            }),
        };
        Step {
            preconditions: Vec::new(),
            operation,
            audit: None,
        }
    }

    /// The size of a record's ciphertext; 0 if it is not stored.
    pub(crate) fn size_bytes(&self, id: RecordId) -> Result<usize, UsageError> {
        let lease = self.view.lease(id.lease(), self.now_ms)?;
        Ok(lease.map_or(0, |lease| lease.content.ciphertext.len()))
    }

    /// The record is `None` if it is missing or corrupt.
    fn load<T: DeserializeOwned>(&self, id: RecordId) -> Result<Loaded<Option<T>>, UsageError> {
        let Some(lease) = self.view.lease(id.lease(), self.now_ms)? else {
            return Ok(Loaded {
                record: None,
                revision: None,
                size_bytes: 0,
                is_corrupt: false,
            });
        };
        let record = match self
            .keyring
            .decrypt_lease(lease.lease.0, lease.store, &lease.content)
        {
            Ok(plaintext) => match plaintext.split_first() {
                Some((&FORMAT, encoded)) => codec::decode(encoded).ok(),
                _ => return Err(UsageError::NewerFormat),
            },
            Err(DecryptError::UnknownTerm(_)) => return Err(UsageError::Conflict),
            Err(_) => None,
        };
        if record.is_none() {
            tracing::error!(target: LOG_TARGET, lease = %lease.lease, "a usage record is corrupt; its usage counts as unknown");
        }
        Ok(Loaded {
            is_corrupt: record.is_none(),
            record,
            revision: Some(lease.revision),
            size_bytes: lease.content.ciphertext.len(),
        })
    }
}

impl<T> Loaded<T> {
    /// `convert` also gets whether the record is stored.
    fn map<U>(self, convert: impl FnOnce(T, bool) -> U) -> Loaded<U> {
        Loaded {
            record: convert(self.record, self.revision.is_some()),
            revision: self.revision,
            size_bytes: self.size_bytes,
            is_corrupt: self.is_corrupt,
        }
    }
}
