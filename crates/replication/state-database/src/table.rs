//! The tables of the state, each a RocksDB column family. The comments give each key's parts with their sizes
//! in bytes; "index" is a Raft log index.

use serde::{Deserialize, Serialize};

/// A table. The numbers are part of the digest and of backups: never reorder, only append.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[repr(u8)]
pub enum Table {
    /// [`super::meta::Meta`] and the membership.
    Meta = 0,
    /// Name key (48) → `NameKeyRow`.
    Place = 1,
    /// Secret ID (16) → `SecretRecord`. Inline fields in the name key's row override it.
    Secret = 2,
    /// Secret id (16), number (4) → `VersionRecord`.
    Version = 3,
    /// Secret id (16), number (4) → [`super::rows::StoredValue`].
    Value = 4,
    /// Index (8), secret ID (16), number (4) → size of a value whose deletion is deferred until that index
    /// has left the retry window.
    Lingering = 5,
    /// ID (16) of a destroyed secret → nothing. It prevents the ID's reuse.
    SpentSecret = 6,
    /// Index (8), position of the first outcome (4) → [`super::rows::WindowRow`].
    Window = 7,
    /// `AuditKey` (14) → `AuditRecord`.
    Audit = 8,
    /// Name key (48), `AuditKey` (14) → nothing or, from state machine version 8, the keys of a group of
    /// audit entries that ends with this one.
    AuditByPlace = 9,
    /// Principal's HMAC (16), index (8) of an entry with audit entries of that principal → nothing.
    AuditByPrincipal = 10,
    /// Action (1), outcome (1), index (8) of an entry with such audit entries → nothing.
    AuditByKind = 11,
    /// The running digest and the last saved ones. The only table outside the digest.
    Digest = 12,
    /// The audit log's Merkle tree: 0 (1), index (8) → number of the entry's first leaf (8), leaf hashes;
    /// level (1), number (8) → hash of that subtree of 256^level leaves.
    AuditTree = 13,
    /// The Merkle map of name keys: depth (1), path prefix (up to 32) → `Branch`.
    PlaceTree = 14,
    /// Path (32) of a name key that is out of date in that map → the name key (48).
    ChangedPlace = 15,
    /// Index (8) → `SavedRoots`.
    AuditRoots = 16,
    /// Name key (48) → `PrunedPreimage`.
    LastPruned = 17,
    /// Secret ID (16) → [`super::rows::VersionCount`], if there are many versions and the count is not
    /// inline.
    VersionCount = 18,
    /// Lease id (16) → `LeaseRecord`.
    Lease = 19,
    /// Lease id (16) → `Ciphertext`.
    LeaseContent = 20,
    /// Store (16), handle (16) → lease id.
    LeaseByHandle = 21,
    /// Expiry in state time (8), lease ID (16) → nothing.
    LeaseEnd = 22,
    /// Index (8), ID (16) of a lease that this entry ended or released → the last child ended so far, if any.
    /// The row stays until that index has left the retry window.
    EndedLease = 23,
    /// Lease id (16), `AuditKey` (14) → nothing.
    AuditByLease = 24,
    /// Parent's lease ID (16), child's lease ID (16) → nothing.
    LeaseBelow = 25,
    /// Secret ID (16) → nothing. Marks a secret that has rows only for the versions that it retains.
    Trimmed = 26,
    /// Index (8), sequence number (4) → [`super::rows::DeferredDelete`]s. Replaces [`Self::Lingering`] from
    /// state machine version 7.
    LingeringValues = 27,
    /// 0 (1), identity's HMAC (16), index (8) → the positions of its audit entries in that Raft entry;
    /// 1 (1), index (8) → the identities that have such a row. From state machine version 10.
    AuditByIdentity = 28,
    /// Index (8) → that entry's audit block, until its segment is adopted. From state machine version 12.
    AuditBlock = 29,
    /// End leaf (8) → `SegmentRecord` of an adopted audit segment. From state machine version 12.
    AuditSegment = 30,
    /// Lane (1), state time (8), sequence number (8) → the `HistoryRecord`s of one Raft entry; 2 (1), lane (1), tag (8), state
    /// time (8), sequence number (8) → nothing. From state machine version 15.
    History = 31,
}

impl Table {
    /// Every table.
    pub const ALL: [Self; 32] = [
        Self::Meta,
        Self::Place,
        Self::Secret,
        Self::Version,
        Self::Value,
        Self::Lingering,
        Self::SpentSecret,
        Self::Window,
        Self::Audit,
        Self::AuditByPlace,
        Self::AuditByPrincipal,
        Self::AuditByKind,
        Self::Digest,
        Self::AuditTree,
        Self::PlaceTree,
        Self::ChangedPlace,
        Self::AuditRoots,
        Self::LastPruned,
        Self::VersionCount,
        Self::Lease,
        Self::LeaseContent,
        Self::LeaseByHandle,
        Self::LeaseEnd,
        Self::EndedLease,
        Self::AuditByLease,
        Self::LeaseBelow,
        Self::Trimmed,
        Self::LingeringValues,
        Self::AuditByIdentity,
        Self::AuditBlock,
        Self::AuditSegment,
        Self::History,
    ];

    /// The column family's name.
    #[inline]
    pub fn name(self) -> &'static str {
        match self {
            Self::Meta => "meta",
            Self::Place => "place",
            Self::Secret => "secret",
            Self::Version => "version",
            Self::Value => "value",
            Self::Lingering => "lingering",
            Self::SpentSecret => "spent_secret",
            Self::Window => "window",
            Self::Audit => "audit",
            Self::AuditByPlace => "audit_by_place",
            Self::AuditByPrincipal => "audit_by_principal",
            Self::AuditByKind => "audit_by_kind",
            Self::Digest => "digest",
            Self::AuditTree => "audit_tree",
            Self::PlaceTree => "place_tree",
            Self::ChangedPlace => "changed_place",
            Self::AuditRoots => "audit_roots",
            Self::LastPruned => "last_pruned",
            Self::VersionCount => "version_count",
            Self::Lease => "lease",
            Self::LeaseContent => "lease_content",
            Self::LeaseByHandle => "lease_by_handle",
            Self::LeaseEnd => "lease_end",
            Self::EndedLease => "ended_lease",
            Self::AuditByLease => "audit_by_lease",
            Self::LeaseBelow => "lease_below",
            Self::Trimmed => "trimmed",
            Self::LingeringValues => "lingering_values",
            Self::AuditByIdentity => "audit_by_identity",
            Self::AuditBlock => "audit_block",
            Self::AuditSegment => "audit_segment",
            Self::History => "history",
        }
    }

    /// Whether the state digest covers the table.
    #[inline]
    pub fn is_digested(self) -> bool {
        self != Self::Digest
    }

    /// Position in [`Self::ALL`].
    #[inline]
    pub fn position(self) -> usize {
        self as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_are_the_numbers() {
        for (position, table) in Table::ALL.into_iter().enumerate() {
            assert_eq!(table.position(), position);
        }
    }
}
