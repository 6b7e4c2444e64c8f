//! Encodes an audit entry as a leaf of the Merkle tree: its plaintext fields and the commitment to its
//! encrypted details.
//!
//! The layout is fixed, so that third parties can verify entries without this code. The ciphertext is not
//! part of the leaf, so it can be re-encrypted; the commitment binds its content.

use crate::model::{
    Action, AuditKey, AuditRecord, Ciphertext, NameHmac, NameKey, OutcomeKind, SecretId, Version,
};
use conclave_raft::identity::RaftId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Bytes of a hash.
pub const HASH_BYTES: usize = 32;
/// Bytes of a leaf's preimage.
pub const PREIMAGE_BYTES: usize = 194;

/// The leaf preimage of a name key's last pruned audit entry. The next entry refers to that leaf, so a
/// verifier can tell pruned entries from omitted ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrunedPreimage(#[serde(with = "serde_bytes")] pub [u8; PREIMAGE_BYTES]);

/// Flags for the optional fields. An absent field is all zeros.
const HAS_NAME_KEY: u8 = 1;
const HAS_SECRET: u8 = 2;
const HAS_VERSION: u8 = 4;

/// The bytes that are hashed to give an audit entry's leaf. Integers are big-endian.
///
/// | bytes | field |
/// |---|---|
/// | 1 | format: 1 |
/// | 8 | Raft log index |
/// | 4 | position of the command in the Raft entry |
/// | 2 | step of the command |
/// | 8 | time in milliseconds |
/// | 1 | action |
/// | 1 | outcome |
/// | 1 | which of the next three are present: 1 name key, 2 secret, 4 version |
/// | 48 | name key: HMACs of the namespace, store and name |
/// | 16 | secret ID |
/// | 4 | version |
/// | 8 | Raft ID of the proposing node |
/// | 16 | HMAC of the principal |
/// | 4 | number of attempts that the entry represents |
/// | 8 | running count of this name key's audit entries |
/// | 32 | leaf hash of this name key's previous audit entry |
/// | 32 | commitment to the encrypted details |
pub fn preimage(key: AuditKey, record: &AuditRecord) -> [u8; PREIMAGE_BYTES] {
    let mut presence = 0;
    for (is_present, bit) in [
        (record.place.is_some(), HAS_NAME_KEY),
        (record.secret.is_some(), HAS_SECRET),
        (record.version.is_some(), HAS_VERSION),
    ] {
        presence |= if is_present { bit } else { 0 };
    }
    let fields: [&[u8]; 15] = [
        &[1],
        &key.to_key(),
        &record.time_ms.to_be_bytes(),
        &[record.action.in_leaf() as u8],
        &[record.outcome as u8],
        &[presence],
        &record.place.map_or([0; 48], |name_key| name_key.to_key()),
        &record.secret.map_or([0; 16], |secret| secret.0),
        &record.version.map_or(0, |version| version.get()).to_be_bytes(),
        &record.node.0.to_be_bytes(),
        &record.principal.0,
        &record.attempts.to_be_bytes(),
        &record.place_count.to_be_bytes(),
        &record.previous_leaf,
        &record.commitment,
    ];
    let mut preimage = [0; PREIMAGE_BYTES];
    let mut rest = &mut preimage[..];
    for field in fields {
        let (slot, after) = rest.split_at_mut(field.len());
        slot.copy_from_slice(field);
        rest = after;
    }
    preimage
}

/// The inverse of [`preimage`], without the encrypted details, and with the action of [`Action::in_leaf`]. `None` if the
/// bytes are not a valid preimage.
pub fn parse_preimage(bytes: &[u8]) -> Option<(AuditKey, AuditRecord)> {
    let mut rest = bytes;
    let [_format] = take(&mut rest)?;
    let key = AuditKey::from_key(&take::<14>(&mut rest)?)?;
    let time_ms = u64::from_be_bytes(take(&mut rest)?);
    let [action, outcome, presence] = take(&mut rest)?;
    let name_key = NameKey::from_key(take(&mut rest)?);
    let secret = SecretId(take(&mut rest)?);
    let version = Version::new(u32::from_be_bytes(take(&mut rest)?));
    let record = AuditRecord {
        time_ms,
        action: *Action::ALL.get(usize::from(action))?,
        outcome: *OutcomeKind::ALL.get(usize::from(outcome))?,
        place: Some(name_key).filter(|_| presence & HAS_NAME_KEY != 0),
        secret: Some(secret).filter(|_| presence & HAS_SECRET != 0),
        version: version.filter(|_| presence & HAS_VERSION != 0),
        node: RaftId(u64::from_be_bytes(take(&mut rest)?)),
        principal: NameHmac(take(&mut rest)?),
        attempts: u32::from_be_bytes(take(&mut rest)?),
        place_count: u64::from_be_bytes(take(&mut rest)?),
        previous_leaf: take(&mut rest)?,
        commitment: take(&mut rest)?,
        sealed: Ciphertext::nothing(),
    };
    (preimage(key, &record)[..] == *bytes).then_some((key, record))
}

fn take<const BYTES: usize>(rest: &mut &[u8]) -> Option<[u8; BYTES]> {
    let (chunk, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*chunk)
}

/// The hash of a leaf (RFC 9162, section 2.1.1).
pub fn leaf_hash(preimage: &[u8]) -> [u8; 32] {
    Sha256::new()
        .chain_update([0])
        .chain_update(preimage)
        .finalize()
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{id, name_key, version};

    #[test]
    fn leaf_hash_matches_rfc_9162() {
        // SHA-256 of a single zero byte: the leaf hash of an empty entry.
        assert_eq!(
            hex(&leaf_hash(b"")),
            "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d"
        );
    }

    /// Changing the layout would invalidate every existing tree and proof.
    #[test]
    fn the_preimage_is_fixed() {
        let key = AuditKey {
            index: 0x0102,
            position: 3,
            step: 4,
        };
        let record = AuditRecord {
            time_ms: 5,
            action: Action::Info,
            outcome: OutcomeKind::Denied,
            place: Some(name_key(0xaa)),
            secret: Some(id(0xbb)),
            version: Some(version(6)),
            node: RaftId(7),
            principal: NameHmac([0xcc; 16]),
            attempts: 8,
            place_count: 9,
            previous_leaf: [0xdd; 32],
            commitment: [0xee; 32],
            sealed: Ciphertext::nothing(),
        };
        let parts = [
            "01",
            "0000000000000102",
            "00000003",
            "0004",
            "0000000000000005",
            "01",
            "02",
            "07",
            &"01".repeat(16),
            &"02".repeat(16),
            &"aa".repeat(16),
            &"bb".repeat(16),
            "00000006",
            "0000000000000007",
            &"cc".repeat(16),
            "00000008",
            "0000000000000009",
            &"dd".repeat(32),
            &"ee".repeat(32),
        ];
        let written = preimage(key, &record);
        assert_eq!(hex(&written), parts.concat());
        assert_eq!(parse_preimage(&written), Some((key, record.clone())));
        assert_eq!(parse_preimage(&written[1..]), None);
        assert_eq!(parse_preimage(&[&written[..], &[0]].concat()), None);
        let bare = AuditRecord {
            place: None,
            secret: None,
            version: None,
            ..record
        };
        assert_eq!(preimage(key, &bare)[25..94], [0; 69]);
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
