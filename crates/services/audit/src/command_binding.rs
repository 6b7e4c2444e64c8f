//! Binds an audit entry's encrypted caller details to the command that they were written for. The details
//! include a digest of the command's unencrypted fields. So an attacker who has a node certificate but no
//! keys cannot attach them to another command undetected.
//!
//! The digest is the first 16 bytes of a SHA-256, in hex. It covers these fields of the entry's preimage, so
//! it can be checked without keys: place, version, node, principal and attempts (see
//! `docs/reference/audit-formats.md`). If the command named no version, the digest uses 0, even though the
//! entry records the resolved version.

use conclave_cluster::{
    command::{Operation, OperationTarget, SecretRef},
    model::{AuditKey, AuditRecord, NameHmac, NameKey, Version},
};
use conclave_raft::identity::RaftId;
use sha2::{Digest, Sha256};

/// Evidence that an audit entry's caller details belong to a different request.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ForgeryEvidence {
    #[error("its caller asked for something else: {0}")]
    OtherAction(String),
    #[error("its caller asked for something else, or at another node")]
    OtherRequest,
    #[error("it is another caller's")]
    OtherCaller,
    #[error("it is about another secret")]
    OtherSecret,
    #[error("its caller asked at {0}, and another node had it recorded")]
    OtherNode(String),
    #[error("what it says of its caller was recorded before, in {}-{}-{}", .0.index, .0.position, .0.step)]
    Repeated(AuditKey),
}

/// The fields that the digest covers: a command's target, its proposing node and its principal.
#[derive(Clone, Copy)]
pub(super) struct CommandBinding {
    name_key: Option<NameKey>,
    version: Option<Version>,
    node: RaftId,
    principal: NameHmac,
    attempts: u32,
}

impl CommandBinding {
    /// Builds the claim for an operation. Returns `None` if it addresses the secret by ID, because the name
    /// key is then known only at apply.
    pub(super) fn of(operation: &Operation, node: RaftId, principal: NameHmac) -> Option<Self> {
        let OperationTarget {
            at,
            version,
            attempts,
        } = operation.target();
        let name_key = match at {
            None => None,
            Some(SecretRef::At(name_key)) => Some(name_key),
            Some(SecretRef::Id(_)) => return None,
        };
        Some(Self {
            name_key,
            version,
            node,
            principal,
            attempts,
        })
    }

    /// Returns the digest that goes into the committed details.
    pub(super) fn digest(&self) -> String {
        let hash = Sha256::new()
            .chain_update(self.name_key.map_or([0; 48], |name_key| name_key.to_key()))
            .chain_update(self.version.map_or(0, Version::get).to_be_bytes())
            .chain_update(self.node.0.to_be_bytes())
            .chain_update(self.principal.0)
            .chain_update(self.attempts.to_be_bytes())
            .finalize();
        let digest = hash.first_chunk().expect("a SHA-256 has at least 16 bytes");
        format!("{:032x}", u128::from_be_bytes(*digest))
    }

    /// Whether `record` can have resulted from the command with this digest.
    pub(super) fn matches(record: &AuditRecord, digest: &str) -> bool {
        let with_version = Self {
            name_key: record.place,
            version: record.version,
            node: record.node,
            principal: record.principal,
            attempts: record.attempts,
        };
        let without_version = Self {
            version: None,
            ..with_version
        };
        with_version.digest() == digest || without_version.digest() == digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::command::AuditedDenial;

    /// Exports contain the digest, and external verifiers recompute it.
    #[test]
    fn the_digest_is_fixed() {
        let place = NameKey {
            namespace: NameHmac([1; 16]),
            store: NameHmac([2; 16]),
            name: NameHmac([3; 16]),
        };
        let refusing = Operation::Refuse(AuditedDenial {
            place: Some(place),
            version: Version::new(4),
            attempts: 5,
        });
        let claim = CommandBinding::of(&refusing, RaftId(6), NameHmac([7; 16])).unwrap();
        // python3: sha256(b"\1"*16 + b"\2"*16 + b"\3"*16 + pack(">IQ16sI", 4, 6, b"\7"*16, 5)).hexdigest()[:32]
        assert_eq!(claim.digest(), "afbd33235b488b981748303651e6890a");
    }
}
