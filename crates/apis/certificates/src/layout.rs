//! Where a mount's records are stored, and how they are encrypted.
//!
//! A record's lease store is the prefix that marks engine records, a keyed digest of the mount, and the record's kind. So
//! one scan finds all records of a mount, whatever their kinds.

use crate::Result;
use conclave_cluster::{
    command::{Grant, LeaseView},
    model::{Ciphertext, LeaseId, NameHmac},
};
use conclave_seal::{DecryptError, Keyring};
use conclave_service::operations::OperationError;
use conclave_types::name::StorePath;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The kinds of record. They are stored, so they never change. Engines number their own from 16.
pub(crate) mod kind {
    pub(crate) const CERTIFICATE: u8 = 1;
    pub(crate) const REVOCATION: u8 = 2;
    pub(crate) const LIST_CHUNK: u8 = 3;
    /// This and all higher kinds are [items](crate::Item).
    pub(crate) const LIST_STATE: u8 = 4;
    pub(crate) const LIST_HEAD: u8 = 5;
}

/// The keys of one mount's records.
#[derive(Clone)]
pub(crate) struct Layout {
    pub keyring: Arc<Keyring>,
    /// What the stores of all its records start with.
    pub prefix: [u8; 15],
    /// The applied index at which new records are encrypted (rule 16).
    index: u64,
}

/// The unencrypted fields of a new record.
pub(crate) struct NewRecord {
    pub kind: u8,
    pub lease: LeaseId,
    pub handle: NameHmac,
    pub lifetime_ms: Option<u64>,
}

impl Layout {
    pub(crate) fn new(keyring: Arc<Keyring>, store: &StorePath, index: u64) -> Self {
        let name = format!("engine records of {}", store.store.as_str());
        let digest = keyring.lease_store(&name, &store.namespace);
        let mut prefix = [0; 15];
        prefix[..6].copy_from_slice(&NameHmac::ENGINE_RECORDS_PREFIX);
        prefix[6..].copy_from_slice(&digest.0[..9]);
        Self {
            keyring,
            prefix,
            index,
        }
    }

    pub(crate) fn store(&self, kind: u8) -> NameHmac {
        let mut store = [kind; 16];
        store[..15].copy_from_slice(&self.prefix);
        NameHmac(store)
    }

    /// A keyed digest of a text, which differs between mounts and between purposes.
    pub(crate) fn digest(&self, purpose: &str, text: &str) -> [u8; 8] {
        let digest = self
            .keyring
            .lease_handle(self.store(0), &format!("{purpose}:{text}"));
        halves(digest.0).0
    }

    /// A certificate's audit entry is that of its signature, so its lease has none.
    pub(crate) fn certificate_id(&self, serial: &str) -> LeaseId {
        LeaseId::unaudited(self.digest("serial", serial))
    }

    /// A revocation's ID starts with the digest of its list, and ends like its certificate's. So the index alone shows both.
    /// It is an audited ID, so that nothing removes a revocation without an audit entry.
    pub(crate) fn revocation_id(&self, list: &str, serial: &str) -> LeaseId {
        LeaseId(joined(self.list_digest(list), self.digest("serial", serial)))
    }

    pub(crate) fn list_digest(&self, list: &str) -> [u8; 8] {
        self.digest("list", list)
    }

    pub(crate) fn grant(&self, record: &NewRecord, content: &[u8]) -> Grant {
        Grant {
            lease: record.lease,
            store: self.store(record.kind),
            handle: record.handle,
            parent: None,
            lifetime_ms: record.lifetime_ms,
            last_ms: None,
            uses: None,
            content: self.encrypt(record.kind, record.lease, content),
            sealed_at_index: self.index,
        }
    }

    pub(crate) fn encrypt(&self, kind: u8, lease: LeaseId, content: &[u8]) -> Ciphertext {
        self.keyring.encrypt_lease(lease.0, self.store(kind), content)
    }

    pub(crate) fn decrypt(&self, lease: &LeaseView) -> Result<Zeroizing<Vec<u8>>> {
        let content = self
            .keyring
            .decrypt_lease(lease.lease.0, lease.store, &lease.content);
        content.map_err(|error| match error {
            // This node is about to load a new data key.
            DecryptError::UnknownTerm(_) => OperationError::Changing,
            error => OperationError::Damaged(error.to_string()),
        })
    }
}

pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    serde_json::from_slice(json).map_err(|_| malformed())
}

pub(crate) fn malformed() -> OperationError {
    OperationError::Damaged("a record of a secrets engine cannot be parsed".to_owned())
}

pub(crate) fn joined(first: [u8; 8], second: [u8; 8]) -> [u8; 16] {
    ((u128::from(u64::from_be_bytes(first)) << 64) | u128::from(u64::from_be_bytes(second))).to_be_bytes()
}

pub(crate) fn halves(bytes: [u8; 16]) -> ([u8; 8], [u8; 8]) {
    let number = u128::from_be_bytes(bytes);
    (
        ((number >> 64) as u64).to_be_bytes(),
        (number as u64).to_be_bytes(),
    )
}

#[cfg(test)]
impl Layout {
    pub(crate) fn for_tests() -> Self {
        Self::new(Arc::new(Keyring::generate()), &StorePath::setec(), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_is_audited_and_shows_its_certificate_and_list() {
        let layout = Layout::for_tests();
        let (certificate, revocation) = (layout.certificate_id("1a"), layout.revocation_id("a", "1a"));
        assert!(certificate.is_unaudited() && !revocation.is_unaudited());
        assert_eq!(
            halves(revocation.0),
            (layout.list_digest("a"), halves(certificate.0).1)
        );
        assert_ne!(revocation, layout.revocation_id("b", "1a"));
        assert!(layout.store(kind::REVOCATION).holds_engine_records());
    }
}
