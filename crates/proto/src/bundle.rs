//! A bundle: audit records in plain, with the proofs that they are in the tree of a checkpoint, and all of them.
//!
//! JSON lines, so that it can be made and read without holding all of it: a [`Beginning`], the records in order,
//! an [`End`]. Bytes are base64. `docs/audit-formats.md` describes it for whoever writes a verifier of their own.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::ops::Range;

/// The format that this version writes and reads.
pub const FORMAT: u32 = 1;

/// The first line.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Beginning {
    /// [`FORMAT`].
    pub conclave_audit_bundle: u32,
    /// The signed checkpoint that everything below is proven against.
    pub checkpoint: String,
    /// All records about this secret, if it is about one; else all records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// From this time on, in milliseconds since 1970; absent: from the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// Before this time; absent: to the checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// Only the records with these numbers in the tree, the end excluded: a part of an archive. Then it is about
    /// neither a secret nor a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaves: Option<Range<u64>>,
    /// That the last record about the secret is its last: the siblings in the map of places, from the root down.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub place_proof: Vec<Hash>,
    /// The last record about the secret that was pruned, if one was: the next one names its leaf.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruned: Option<Preimage>,
    /// That the checkpoint's tree begins with that of an earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continues: Option<Continues>,
}

/// That a tree begins with an earlier one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Continues {
    /// How many records the earlier one has.
    pub size: u64,
    /// The consistency proof of RFC 9162.
    pub proof: Vec<Hash>,
}

/// A record's line.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProvenRecord {
    /// Its number in the tree.
    pub leaf: u64,
    /// In milliseconds since 1970. Like the next two it stands in `preimage` too, and here to be read.
    pub time_ms: u64,
    /// What was asked for.
    pub action: String,
    /// How it ended.
    pub outcome: String,
    /// What its leaf is the hash of; `docs/audit-formats.md` has the layout.
    #[serde(with = "base64_text")]
    pub preimage: Vec<u8>,
    /// The audit path of RFC 9162, from the leaf up.
    pub proof: Vec<Hash>,
    /// Who, from where, about what. Absent where the cluster wrote it itself; and, unless the bundle is about a
    /// secret, of the neighbours of what was asked for, which show that nothing is missing between.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opening: Option<Opening>,
}

/// What the leaf of a record is the hash of, alone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Preimage(#[serde(with = "base64_text")] pub Vec<u8>);

/// The sealed part of a record, opened.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opening {
    /// The key of the commitment: HMAC-SHA-256 over `plain`.
    pub salt: Hash,
    /// The plain record, as canonical JSON (RFC 8785).
    pub plain: String,
}

/// The last line.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct End {
    /// How many records stand before it.
    pub records: u64,
}

/// 32 bytes, in base64.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Hash(pub [u8; 32]);

impl Serialize for Hash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        base64_text::serialize(&self.0, serializer)
    }
}

impl<'de> Deserialize<'de> for Hash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = base64_text::deserialize(deserializer)?;
        let bytes = bytes.try_into().map_err(|_| D::Error::custom("not 32 bytes"))?;
        Ok(Self(bytes))
    }
}

mod base64_text {
    use super::{BASE64_STANDARD, Deserialize, Deserializer, Engine, Error, Serializer};

    pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        BASE64_STANDARD.decode(text).map_err(D::Error::custom)
    }
}
