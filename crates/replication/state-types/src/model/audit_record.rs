//! Audit entries as the state machine stores them: the fields that apply needs in plaintext, and the caller's
//! details encrypted (rule 13).

use super::{Ciphertext, HistoryNote, LeaseId, NameHmac, NameKey, SecretId, Version};
use conclave_raft::identity::RaftId;
use serde::{Deserialize, Serialize};

/// The audited action. The numbers are part of the format: never reorder, only append.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum Action {
    Get = 0,
    Info = 1,
    List = 2,
    Put = 3,
    CreateVersion = 4,
    Activate = 5,
    DeleteVersion = 6,
    Delete = 7,
    Restore = 8,
    Move = 9,
    Configure = 10,
    Reseal = 11,
    AuditRead = 12,
    Operate = 13,
    Login = 14,
    Prune = 15,
    /// Creates a lease.
    Grant = 16,
    /// Spends a use of a lease, or reads its content.
    Redeem = 17,
    Renew = 18,
    /// Replaces a lease's content.
    Refill = 19,
    Revoke = 20,
    /// Computes with a key that stays in the node. Since state machine version 14.
    Use = 21,
}

impl Action {
    /// Every action that a leaf of the Merkle tree can name, in the order of their numbers.
    pub const ALL: [Self; 21] = [
        Self::Get,
        Self::Info,
        Self::List,
        Self::Put,
        Self::CreateVersion,
        Self::Activate,
        Self::DeleteVersion,
        Self::Delete,
        Self::Restore,
        Self::Move,
        Self::Configure,
        Self::Reseal,
        Self::AuditRead,
        Self::Operate,
        Self::Login,
        Self::Prune,
        Self::Grant,
        Self::Redeem,
        Self::Renew,
        Self::Refill,
        Self::Revoke,
    ];

    /// Every action.
    pub fn every() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().chain([Self::Use])
    }

    /// The action that a leaf of the Merkle tree names for this one.
    ///
    /// Released verifiers reject a whole export if one leaf has an action that they do not know. So the leaf of a use says
    /// `Get`, and the details that it commits to say that it was a use.
    pub fn in_leaf(self) -> Self {
        match self {
            Self::Use => Self::Get,
            action => action,
        }
    }
}

/// The audited outcome. The numbers are part of the format: never reorder, only append.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum OutcomeKind {
    /// The step succeeded.
    Done = 0,
    /// The secret or version does not exist.
    NotFound = 1,
    /// The API layer denied permission.
    Denied = 2,
    /// The state machine rejected the step.
    Refused = 3,
    /// The step had no effect, because another step of its command was rejected.
    Abandoned = 4,
}

impl OutcomeKind {
    /// Every outcome.
    pub const ALL: [Self; 5] = [
        Self::Done,
        Self::NotFound,
        Self::Denied,
        Self::Refused,
        Self::Abandoned,
    ];
}

/// The part of an audit entry that the API layer supplies, before the outcome is known.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditStub {
    /// The requested action.
    pub action: Action,
    /// The HMAC of the caller's principal.
    pub principal: NameHmac,
    /// HMAC-SHA-256 of the canonical JSON details (RFC 8785), keyed with a random 32-byte salt.
    #[serde(with = "serde_bytes")]
    pub commitment: [u8; 32],
    /// The details and the salt, encrypted.
    pub sealed: Ciphertext,
    /// The HMACs to index the entry by, at most `conclave_cluster::apply::IDENTITIES_MAX`. `None` means unknown: every
    /// query by identity returns the entry. The node removes the list from a command before state machine
    /// version 10. It is encoded as part of the step.
    #[serde(skip)]
    pub identities: Option<Vec<NameHmac>>,
    /// Stored in the step's history, not in its audit entry. It is encoded as part of the step. Since state machine version 15.
    #[serde(skip)]
    pub history: Option<Box<HistoryNote>>,
}

/// The key of an audit entry: the position of its step in the Raft log. Keys are unique and in chronological
/// order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct AuditKey {
    /// The Raft entry's index.
    pub index: u64,
    /// The command's position in the Raft entry.
    pub position: u32,
    /// The step's number in the command.
    pub step: u16,
}

impl AuditKey {
    /// Length of an encoded key.
    pub const BYTES: usize = 14;

    /// Encodes the key big-endian, so that rows sort chronologically.
    pub fn to_key(self) -> [u8; Self::BYTES] {
        let mut key = [0; Self::BYTES];
        key[..8].copy_from_slice(&self.index.to_be_bytes());
        key[8..12].copy_from_slice(&self.position.to_be_bytes());
        key[12..].copy_from_slice(&self.step.to_be_bytes());
        key
    }

    /// The inverse of [`Self::to_key`]; `None` for another length.
    pub fn from_key(key: &[u8]) -> Option<Self> {
        let key: &[u8; Self::BYTES] = key.try_into().ok()?;
        let [i0, i1, i2, i3, i4, i5, i6, i7, p0, p1, p2, p3, s0, s1] = *key;
        Some(Self {
            index: u64::from_be_bytes([i0, i1, i2, i3, i4, i5, i6, i7]),
            position: u32::from_be_bytes([p0, p1, p2, p3]),
            step: u16::from_be_bytes([s0, s1]),
        })
    }
}

/// A stored audit entry. `conclave_cluster::audit::preimage` gives its leaf in the Merkle tree.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditRecord {
    /// State time in milliseconds.
    pub time_ms: u64,
    /// The requested action.
    pub action: Action,
    /// The step's outcome.
    pub outcome: OutcomeKind,
    /// The target's name key. Its name is [`NameHmac::NONE`] if the target is a whole mount.
    pub place: Option<NameKey>,
    /// The secret, if it exists. An entry about a lease has the lease's ID here ([`Self::lease`]).
    pub secret: Option<SecretId>,
    /// The version that was requested or resolved, if any.
    pub version: Option<Version>,
    /// The proposing node, which the leader takes from that node's certificate.
    pub node: RaftId,
    /// The HMAC of the caller's principal.
    pub principal: NameHmac,
    /// Number of attempts that the entry represents: 1, or more if it is aggregated or marks a gap.
    pub attempts: u32,
    /// The running count of this name key's audit entries, from 1. It is 0 without a name key.
    pub place_count: u64,
    /// The leaf hash of this name key's previous audit entry.
    #[serde(with = "serde_bytes")]
    pub previous_leaf: [u8; 32],
    /// The commitment to the encrypted details.
    #[serde(with = "serde_bytes")]
    pub commitment: [u8; 32],
    /// The encrypted details: caller, address, API, name and request ID.
    pub sealed: Ciphertext,
}

impl AuditRecord {
    /// The lease that the entry is about. Such an entry has no name key and no secret.
    pub fn lease(&self) -> Option<LeaseId> {
        match self.action {
            Action::Grant
            | Action::Redeem
            | Action::Renew
            | Action::Refill
            | Action::Revoke
            // A login without a name key refers to the lease that it created.
            | Action::Login => self.secret.filter(|_| self.place.is_none()).map(|SecretId(id)| LeaseId(id)),
            _ => None,
        }
    }
}
