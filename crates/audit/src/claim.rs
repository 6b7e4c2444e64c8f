//! What a command does, as far as its audit record shows it in clear. A digest of that is committed to with who asks: so
//! whoever has a node's certificate and no keys cannot have anything else done in the caller's name without its showing.
//!
//! The digest is the first 16 bytes of a SHA-256, in hexadecimal digits. It is over fields of the record's preimage
//! (`docs/audit.md`), so that it is compared without keys: place, version, node, principal and attempts, as they stand
//! there. Where the command named no version and the record has one, which is what it led to, 0 stands for that.

use conclave_cluster::{
    command::{Expected, Named, Operation},
    model::{AuditKey, AuditRecord, Place, Token, Version},
};
use conclave_raft::identity::RaftId;
use sha2::{Digest, Sha256};

/// Why what a record says of its caller does not belong to it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Doubt {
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

/// What a command does, who proposes it, and for whom.
#[derive(Clone, Copy)]
pub(super) struct Claim {
    place: Option<Place>,
    version: Option<Version>,
    node: RaftId,
    principal: Token,
    attempts: u32,
}

impl Claim {
    /// Of an operation. `None` where it names its secret by id: where that lies shows only when it is done.
    pub(super) fn of(operation: &Operation, node: RaftId, principal: Token) -> Option<Self> {
        let Named {
            at,
            version,
            attempts,
        } = operation.names();
        let place = match at {
            None => None,
            Some(Expected::At(place)) => Some(place),
            Some(Expected::Id(_)) => return None,
        };
        Some(Self {
            place,
            version,
            node,
            principal,
            attempts,
        })
    }

    /// What is committed to.
    pub(super) fn digest(&self) -> String {
        let hash = Sha256::new()
            .chain_update(self.place.map_or([0; 48], |place| place.to_key()))
            .chain_update(self.version.map_or(0, Version::get).to_be_bytes())
            .chain_update(self.node.0.to_be_bytes())
            .chain_update(self.principal.0)
            .chain_update(self.attempts.to_be_bytes())
            .finalize();
        let digest = hash.first_chunk().expect("the whole hash is longer");
        format!("{:032x}", u128::from_be_bytes(*digest))
    }

    /// Whether a record can be that of the command which this digest was made of.
    pub(super) fn fits(record: &AuditRecord, digest: &str) -> bool {
        let named = Self {
            place: record.place,
            version: record.version,
            node: record.node,
            principal: record.principal,
            attempts: record.attempts,
        };
        let unnamed = Self {
            version: None,
            ..named
        };
        named.digest() == digest || unnamed.digest() == digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_cluster::command::Refusing;

    /// Exports have it: whoever verifies them computes it so.
    #[test]
    fn the_digest_is_fixed() {
        let place = Place {
            namespace: Token([1; 16]),
            store: Token([2; 16]),
            name: Token([3; 16]),
        };
        let refusing = Operation::Refuse(Refusing {
            place: Some(place),
            version: Version::new(4),
            attempts: 5,
        });
        let claim = Claim::of(&refusing, RaftId(6), Token([7; 16])).unwrap();
        // python3: sha256(b"\1"*16 + b"\2"*16 + b"\3"*16 + pack(">IQ16sI", 4, 6, b"\7"*16, 5)).hexdigest()[:32]
        assert_eq!(claim.digest(), "afbd33235b488b981748303651e6890a");
    }
}
