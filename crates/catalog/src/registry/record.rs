//! What a kind of record is, and a record whose value was opened.

use conclave_raft::codec;
use conclave_seal::OpenError;
use std::{
    any::Any,
    borrow::Cow,
    sync::{Arc, OnceLock},
};
use zeroize::Zeroizing;

/// A kind of record. Whoever adds one writes a type with this.
pub trait Record: Sized + Send + Sync + 'static {
    /// What it is called where it is stored, and in audit records: for good, and no other type's.
    const KIND: &'static str;

    /// Whether there are many: users, roles, entities. Those lie apart from what decides every call, are found by their name
    /// alone, and raise no common counter. They are listed by the part of their names before the first slash.
    const ARE_MANY: bool = false;

    /// The record's name as the audit log shows it. A kind whose names can be credentials must redact them.
    fn audit_name(name: &str) -> Cow<'_, str> {
        Cow::Borrowed(name)
    }

    /// As it is stored, before it is sealed.
    fn write(&self) -> Zeroizing<Vec<u8>>;

    /// Reads what [`Self::write`] wrote. `None`: it is something else.
    fn read(bytes: &[u8]) -> Option<Self>;
}

/// A record is there, and says nothing that could be judged by.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a record that decides rights does not open ({0}); write it anew")]
pub struct DamagedRecord(pub(super) OpenError);

/// A record in clear.
pub(super) struct Opened {
    pub(super) kind: String,
    pub(super) name: String,
    /// Both, and then what the record itself wrote.
    bytes: Zeroizing<Vec<u8>>,
    content_at: usize,
    /// Read once somebody wants it. `None` within: it cannot be.
    read: OnceLock<Option<Arc<dyn Any + Send + Sync>>>,
}

impl Opened {
    /// A record with its kind and name, as it is sealed.
    pub(super) fn write<R: Record>(name: &str, record: &R) -> Zeroizing<Vec<u8>> {
        let content = record.write();
        // Room for all of it, so that growing leaves no copy behind that nobody wipes.
        let mut bytes = Zeroizing::new(Vec::with_capacity(64 + name.len() + content.len()));
        codec::encode_into(&(R::KIND, name), &mut bytes);
        bytes.extend_from_slice(&content);
        bytes
    }

    /// The inverse of [`Self::write`].
    pub(super) fn read(bytes: Zeroizing<Vec<u8>>) -> Result<Self, OpenError> {
        let beginning = codec::decode_beginning::<(String, String)>(&bytes);
        let ((kind, name), content_at) = beginning.map_err(|_| OpenError::Malformed)?;
        Ok(Self {
            kind,
            name,
            bytes,
            content_at,
            read: OnceLock::new(),
        })
    }

    /// As it is to be sealed.
    pub(super) fn written(&self) -> &[u8] {
        &self.bytes
    }

    /// As the type that it has.
    pub(super) fn as_record<R: Record>(&self) -> Result<Arc<R>, DamagedRecord> {
        let read = self.read.get_or_init(|| {
            let record = R::read(&self.bytes[self.content_at..])?;
            Some(Arc::new(record) as Arc<dyn Any + Send + Sync>)
        });
        let read = read.clone().and_then(|read| read.downcast().ok());
        read.ok_or(DamagedRecord(OpenError::Malformed))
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

    /// What lies in a cluster opens for ever.
    #[test]
    fn a_record_is_written_as_it_always_was() {
        let written = Opened::write("one", &Number(7));
        assert_eq!(written.as_slice(), b"\x01\x06number\x03one\x07");
        let opened = Opened::read(written).unwrap();
        assert_eq!((opened.kind.as_str(), opened.name.as_str()), ("number", "one"));
        assert_eq!(*opened.as_record::<Number>().unwrap(), Number(7));
    }

    #[test]
    fn what_is_something_else_is_damaged() {
        let opened = |bytes: &[u8]| Opened::read(Zeroizing::new(bytes.to_vec()));
        for bytes in [&b""[..], b"\x02\x06number\x03one\x07", b"\x01\x06numb"] {
            assert!(opened(bytes).is_err(), "{bytes:?}");
        }
        let longer = opened(b"\x01\x06number\x03one\x07\x08").unwrap();
        assert!(longer.as_record::<Number>().is_err());
    }
}
