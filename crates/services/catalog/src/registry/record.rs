//! The [`Record`] trait, and the decrypted form of a registry record.

use super::{Draft, HistoryView};
use conclave_raft::codec;
use conclave_seal::DecryptError;
use conclave_types::name::NamespacePath;
use std::{
    any::Any,
    borrow::Cow,
    sync::{Arc, OnceLock},
};
use zeroize::Zeroizing;

/// A kind of registry record. Implement this trait to add one.
pub trait Record: Sized + Send + Sync + 'static {
    /// The kind's name in storage and in audit entries. It must be unique and can never change.
    const KIND: &'static str;

    /// Whether records of this kind can be numerous, like users, roles and entities. They are then stored
    /// separately, loaded on demand by name, and do not increment the namespace's change counter. They are
    /// listed by folder, which is the part of the name before the first slash.
    const ARE_MANY: bool = false;

    /// The record's name as the audit log shows it. A kind whose names can be credentials must redact them.
    fn audit_name(name: &str) -> Cow<'_, str> {
        Cow::Borrowed(name)
    }

    /// What history records about the record of this name. `None`: its changes have no history.
    fn history_view(&self, _name: &str) -> Option<HistoryView> {
        None
    }

    /// The view of what this record replaces when it is first stored, such as a built-in policy.
    fn built_in_view(&self, _name: &str) -> Option<HistoryView> {
        None
    }

    /// The name of a member in [`HistoryView::members`], usually from [`Draft::peek`].
    fn member_name(
        _draft: &Draft<'_>,
        _namespace: &NamespacePath,
        _field: &str,
        _id: &str,
    ) -> Option<String> {
        None
    }

    /// Serializes the record for storage.
    fn write(&self) -> Zeroizing<Vec<u8>>;

    /// Parses the output of [`Self::encode`], or returns `None` if it is invalid.
    fn read(bytes: &[u8]) -> Option<Self>;
}

/// The error for a record that exists but cannot be decrypted or parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("an authorization record cannot be decrypted or parsed ({0}); write it again")]
pub struct CorruptRecordError(pub(super) DecryptError);

/// A decrypted record.
pub(super) struct DecryptedRecord {
    pub(super) kind: String,
    pub(super) name: String,
    /// The encoded kind and name, followed by the record's own bytes.
    bytes: Zeroizing<Vec<u8>>,
    content_at: usize,
    /// The parsed record, set on first use. It holds `None` if parsing failed.
    read: OnceLock<Option<Arc<dyn Any + Send + Sync>>>,
}

impl DecryptedRecord {
    /// Serializes a record with its kind and name, for encryption.
    pub(super) fn encode<R: Record>(name: &str, record: &R) -> Zeroizing<Vec<u8>> {
        let content = record.write();
        // Reserve the full size, because a reallocation would leave a copy that is not zeroized.
        let mut bytes = Zeroizing::new(Vec::with_capacity(64 + name.len() + content.len()));
        codec::encode_into(&(R::KIND, name), &mut bytes);
        bytes.extend_from_slice(&content);
        bytes
    }

    /// The inverse of [`Self::encode`].
    pub(super) fn decode(bytes: Zeroizing<Vec<u8>>) -> Result<Self, DecryptError> {
        let header = codec::decode_prefix::<(String, String)>(&bytes);
        let ((kind, name), content_at) = header.map_err(|_| DecryptError::Malformed)?;
        Ok(Self {
            kind,
            name,
            bytes,
            content_at,
            read: OnceLock::new(),
        })
    }

    /// Returns the bytes to encrypt.
    pub(super) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the record, parsed as `R`.
    pub(super) fn as_record<R: Record>(&self) -> Result<Arc<R>, CorruptRecordError> {
        let read = self.read.get_or_init(|| {
            let record = R::read(&self.bytes[self.content_at..])?;
            Some(Arc::new(record) as Arc<dyn Any + Send + Sync>)
        });
        let read = read.clone().and_then(|read| read.downcast().ok());
        read.ok_or(CorruptRecordError(DecryptError::Malformed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(PartialEq, Debug)]
    struct Number(u8);

    impl Record for Number {
        const KIND: &'static str = "number";

        fn write(&self) -> Zeroizing<Vec<u8>> {
            Zeroizing::new(vec![self.0])
        }

        fn read(bytes: &[u8]) -> Option<Self> {
            <[u8; 1]>::try_from(bytes).ok().map(|[number]| Self(number))
        }
    }

    /// Stored records must stay readable, so these bytes can never change.
    #[test]
    fn the_stored_bytes_are_fixed() {
        let written = DecryptedRecord::encode("one", &Number(7));
        assert_eq!(written.as_slice(), b"\x01\x06number\x03one\x07");
        let opened = DecryptedRecord::decode(written).unwrap();
        assert_eq!((opened.kind.as_str(), opened.name.as_str()), ("number", "one"));
        assert_eq!(*opened.as_record::<Number>().unwrap(), Number(7));
    }

    #[test]
    fn a_record_that_does_not_parse_is_corrupt() {
        let opened = |bytes: &[u8]| DecryptedRecord::decode(Zeroizing::new(bytes.to_vec()));
        for bytes in [&b""[..], b"\x02\x06number\x03one\x07", b"\x01\x06numb"] {
            assert!(opened(bytes).is_err(), "{bytes:?}");
        }
        let longer = opened(b"\x01\x06number\x03one\x07\x08").unwrap();
        assert!(longer.as_record::<Number>().is_err());
    }
}
