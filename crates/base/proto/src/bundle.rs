//! The format of an audit bundle: decrypted entries, with proofs that they are in a checkpoint's Merkle tree
//! and that none is missing.
//!
//! A bundle is JSON lines, so that it can be streamed: a [`BundleHeader`], the entries in order, and an [`BundleTrailer`].
//! Bytes are base64. `docs/reference/audit-formats.md` specifies it for authors of other verifiers.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};
use std::ops::Range;

/// The format that this version writes and reads.
pub const FORMAT: u32 = 1;

/// The header line.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BundleHeader {
    /// [`FORMAT`].
    pub conclave_audit_bundle: u32,
    /// The signed checkpoint that all proofs refer to.
    pub checkpoint: String,
    /// The secret whose entries the bundle holds. Absent: all entries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The start, in state time like the entries' `time_ms`. Absent: from the first entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// The exclusive end. Absent: up to the checkpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<u64>,
    /// The range of leaf indexes, if the bundle is part of an archive. It then has no secret and no time
    /// range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaves: Option<Range<u64>>,
    /// Proves which entry is the secret's last: the sibling hashes in the map of name keys, from the root
    /// down.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub place_proof: Vec<Hash>,
    /// The secret's last pruned entry, if any. The following entry refers to its leaf.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pruned: Option<Preimage>,
    /// Proves that the checkpoint's tree extends an earlier one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continues: Option<ConsistencyProof>,
    /// The rest of what the bundle claims to cover. Omitted if empty, so that verifiers that predate it accept
    /// exactly the bundles that they understand.
    #[serde(default, skip_serializing_if = "BundleScope::is_empty")]
    pub scope: BundleScope,
}

/// What a bundle covers, in addition to its secret's name and its time range.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BundleScope {
    /// The secret's mount, as in the `store` field of entries. Absent: the default mount.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// The selected actions; empty selects all. Other entries are present but need no opening, which proves
    /// that no selected one is missing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<String>,
    /// The selected outcome, which is proven like `actions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    /// A description of a filter on the encrypted part of entries. Such a bundle is never proven complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial: Option<String>,
    /// Entries about the secret whose `detail` is an [`ExportReceipt`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub receipts: Vec<ProvenRecord>,
}

impl BundleScope {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether `actions` and `outcome` select an entry.
    pub fn selects(&self, action: &str, outcome: &str) -> bool {
        (self.actions.is_empty()
            || self
                .actions
                .iter()
                .any(|selected_action| selected_action == action))
            && self
                .outcome
                .as_deref()
                .is_none_or(|selected_outcome| selected_outcome == outcome)
    }
}

/// A node's statement that a secret matched an export's selection.
///
/// Entries name a mount by its accessor, and the proofs cover one secret at a time. So neither shows the
/// secret's path, nor that a file has every secret that matches a pattern. The node logs both facts in an entry
/// about each secret before the checkpoint, which makes them as tamper-evident as any entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportReceipt {
    /// The secret's full path as users write it: namespace, mount and name.
    pub path: String,
    /// The same in the receipts of all secrets that matched.
    pub selection: SelectionMatch,
}

/// The result of matching an export's selection against the audit log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SelectionMatch {
    /// The namespace, mount and name or pattern that were requested.
    pub description: String,
    /// The start of the requested time range, as in the bundle's header.
    pub since_ms: Option<u64>,
    /// Its exclusive end.
    pub until_ms: Option<u64>,
    /// The Raft index of the state that was searched.
    pub index: u64,
    /// The time of that state, in Unix milliseconds.
    pub time_ms: u64,
    /// Whether the names were read from entries, which misses a secret whose entries were all pruned.
    pub scanned: bool,
    /// The number of secrets that matched.
    pub secrets: u64,
}

impl ExportReceipt {
    const DETAIL_PREFIX: &str = "audit export ";

    /// The `detail` of the receipt's entry.
    pub fn to_detail(&self) -> String {
        let json = serde_json::to_string(self).expect("strings and numbers always have a JSON form");
        format!("{}{json}", Self::DETAIL_PREFIX)
    }

    /// Parses the result of [`Self::to_detail`].
    pub fn from_detail(detail: &str) -> Option<Self> {
        serde_json::from_str(detail.strip_prefix(Self::DETAIL_PREFIX)?).ok()
    }
}

/// A proof that a tree extends an earlier one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConsistencyProof {
    /// The size of the earlier tree.
    pub size: u64,
    /// The consistency proof of RFC 9162.
    pub proof: Vec<Hash>,
}

/// One entry with its inclusion proof.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProvenRecord {
    /// Its leaf index.
    pub leaf: u64,
    /// Unix milliseconds. This field and the next two are readable copies of values in `preimage`.
    pub time_ms: u64,
    /// The action.
    pub action: String,
    /// The outcome.
    pub outcome: String,
    /// The bytes that hash to its leaf. `docs/reference/audit-formats.md` has the layout.
    #[serde(with = "base64_text")]
    pub preimage: Vec<u8>,
    /// The audit path of RFC 9162, from the leaf up.
    pub proof: Vec<Hash>,
    /// The decrypted part: caller, address and secret. Absent for entries that the cluster wrote itself.
    /// Unless the bundle is for one secret, it is also absent for the two neighboring entries that prove the
    /// range complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub opening: Option<Opening>,
}

/// The bytes that hash to an entry's leaf, without a proof.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Preimage(#[serde(with = "base64_text")] pub Vec<u8>);

/// The decrypted part of an entry, which opens its commitment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opening {
    /// The key of the commitment: HMAC-SHA-256 over `plain`.
    pub salt: Hash,
    /// The plaintext, as canonical JSON (RFC 8785).
    pub plain: String,
}

/// The trailer line.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BundleTrailer {
    /// The number of entries in the bundle.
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

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(deserializer)?;
        BASE64_STANDARD.decode(text).map_err(D::Error::custom)
    }
}
