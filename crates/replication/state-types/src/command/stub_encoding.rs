//! The encoding of a step's audit stub: a tag byte, the stub, and its identities and history note if it has them.
//!
//! Tags 0 and 1 are the encoding of an `Option`, so a stub without the list has the same bytes in every state
//! machine version. Builds before version 10 cannot decode tag 2, and those before version 15 tag 3.

use crate::model::AuditStub;
use serde::{
    Deserializer, Serialize, Serializer,
    de::{Error, SeqAccess, Visitor},
};
use std::fmt;

const ABSENT: u8 = 0;
const PLAIN: u8 = 1;
const WITH_IDENTITIES: u8 = 2;
const WITH_HISTORY: u8 = 3;

pub(super) fn serialize<S: Serializer>(stub: &Option<AuditStub>, serializer: S) -> Result<S::Ok, S::Error> {
    match stub.as_ref().map(|stub| (stub, &stub.identities, &stub.history)) {
        None => (ABSENT,).serialize(serializer),
        Some((stub, None, None)) => (PLAIN, stub).serialize(serializer),
        Some((stub, Some(identities), None)) => (WITH_IDENTITIES, stub, identities).serialize(serializer),
        Some((stub, identities, Some(note))) => {
            (WITH_HISTORY, stub, (identities, note)).serialize(serializer)
        }
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<AuditStub>, D::Error> {
    // The codec stores no length for a tuple, so the visitor may stop early. The tag is not an enum's, because
    // that has longer spellings, which older builds reject.
    deserializer.deserialize_tuple(3, StubVisitor)
}

struct StubVisitor;

impl<'de> Visitor<'de> for StubVisitor {
    type Value = Option<AuditStub>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a tag and an audit stub")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut parts: A) -> Result<Self::Value, A::Error> {
        let malformed_error = || A::Error::custom("the audit stub is malformed");
        let tag = match parts.next_element::<u8>()? {
            Some(ABSENT) => return Ok(None),
            Some(tag @ (PLAIN | WITH_IDENTITIES | WITH_HISTORY)) => tag,
            _ => return Err(malformed_error()),
        };
        let mut stub: AuditStub = parts.next_element()?.ok_or_else(malformed_error)?;
        if tag == WITH_IDENTITIES {
            stub.identities = Some(parts.next_element()?.ok_or_else(malformed_error)?);
        } else if tag == WITH_HISTORY {
            let (identities, note) = parts.next_element()?.ok_or_else(malformed_error)?;
            (stub.identities, stub.history) = (identities, Some(note));
        }
        Ok(Some(stub))
    }
}
