//! The names of audit files, and what the state records about each.

use serde::{Deserialize, Serialize};

/// What a file holds. Variant indexes are stored: only append.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub enum FileKind {
    /// Consecutive blocks of audit entries, with an index.
    Segment,
    /// Each name key's number of audit entries and last leaf hash.
    Heads,
    /// The preimage of each name key's last pruned audit entry.
    Pruned,
}

/// Identifies a file within a state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct FileId {
    pub kind: FileKind,
    /// The first leaf of the audit log that the file does not cover.
    pub end_leaf: u64,
}

/// What the state records about a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct FileRecord {
    pub id: FileId,
    pub size_bytes: u64,
    /// The hash of the whole file.
    pub blake3: [u8; 32],
}

/// Follows a file's name until the file is complete.
const TEMPORARY_SUFFIX: &str = ".tmp";

impl FileKind {
    const ALL: [Self; 3] = [Self::Segment, Self::Heads, Self::Pruned];

    fn extension(self) -> &'static str {
        match self {
            Self::Segment => "segment",
            Self::Heads => "heads",
            Self::Pruned => "pruned",
        }
    }
}

impl FileId {
    /// The file's name. The files share a directory with RocksDB, which leaves such names alone.
    pub fn name(&self) -> String {
        format!("audit-{:020}.{}", self.end_leaf, self.kind.extension())
    }

    /// The inverse of [`Self::name`].
    pub fn parse(name: &str) -> Option<Self> {
        let (end_leaf, extension) = name.strip_prefix("audit-")?.split_once('.')?;
        let id = Self {
            kind: (FileKind::ALL.into_iter()).find(|kind| kind.extension() == extension)?,
            end_leaf: end_leaf.parse().ok()?,
        };
        (id.name() == name).then_some(id)
    }

    pub(crate) fn temporary_name(&self) -> String {
        self.name() + TEMPORARY_SUFFIX
    }
}

/// Whether a name is that of an audit file, complete or temporary.
pub fn is_audit_file_name(name: &str) -> bool {
    FileId::parse(name.strip_suffix(TEMPORARY_SUFFIX).unwrap_or(name)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_fixed_and_round_trip() {
        let names = [
            "audit-00000000000000008192.segment",
            "audit-00000000000000008192.heads",
            "audit-00000000000000008192.pruned",
        ];
        for (kind, name) in FileKind::ALL.into_iter().zip(names) {
            let id = FileId { kind, end_leaf: 8192 };
            assert_eq!(id.name(), name);
            assert_eq!(FileId::parse(name), Some(id));
            assert_eq!(FileId::parse(&id.temporary_name()), None);
            assert!(is_audit_file_name(name) && is_audit_file_name(&id.temporary_name()));
        }
    }

    #[test]
    fn other_names_are_not_audit_files() {
        for name in [
            "000012.sst",
            "OPTIONS-000007.tmp",
            "audit.key",
            "audit-8192.segment",
            "audit-+0000000000000008192.segment",
            "audit-99999999999999999999.segment",
            "audit-00000000000000008192.names",
            "audit-00000000000000008192.segment.tmp.tmp",
        ] {
            assert!(!is_audit_file_name(name), "{name}");
        }
    }
}
