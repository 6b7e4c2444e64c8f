//! The file permission check for private keys, shared by `config check`, startup and reload.
//!
//! A key file may be readable by its owner and, if root owns it, by its group. certbot leaves renewed keys
//! group-readable, and Kubernetes assigns a volume to the pod's group (`fsGroup`) so that a non-root process
//! can read it. A key with any wider access is rejected.

use std::{fs::Metadata, os::unix::fs::MetadataExt};

/// Who has access to a file besides its owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exposure {
    /// Only the owner has access.
    None,
    /// Root owns the file and its group can read it. The key is used, with a warning.
    ToGroupOfRoot,
    /// Any wider access. The key is rejected.
    ToOthers,
}

impl Exposure {
    /// Classifies a file by its owner and mode.
    pub fn of(file: &Metadata) -> Self {
        Self::classify(file.mode(), file.uid())
    }

    fn classify(mode: u32, owner: u32) -> Self {
        match (mode & 0o077, owner) {
            (0, _) => Self::None,
            (0o040, 0) => Self::ToGroupOfRoot,
            _ => Self::ToOthers,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_root_owned_keys_may_be_group_readable() {
        for (mode, owner, expected) in [
            (0o100_600, 7, Exposure::None),
            (0o100_400, 0, Exposure::None),
            (0o100_640, 0, Exposure::ToGroupOfRoot),
            (0o100_440, 0, Exposure::ToGroupOfRoot),
            (0o100_640, 7, Exposure::ToOthers),
            (0o100_660, 0, Exposure::ToOthers),
            (0o100_604, 0, Exposure::ToOthers),
            (0o100_644, 0, Exposure::ToOthers),
            (0o100_601, 0, Exposure::ToOthers),
        ] {
            assert_eq!(Exposure::classify(mode, owner), expected, "{mode:o} of {owner}");
        }
    }
}
