//! Who may read a file that holds a key: one rule for check, start and reload.
//!
//! Its owner, and the group that root gave it to: certbot leaves renewed keys readable by a group, and Kubernetes gives
//! a volume to the pod's group (`fsGroup`) so that a process which is not root can read it at all. Whoever else may read
//! it makes it no key.

use std::{fs::Metadata, os::unix::fs::MetadataExt};

/// Whom a file lets in besides its owner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exposure {
    /// Nobody.
    None,
    /// A group that may read it, as root wanted it: worth a warning.
    ToGroupOfRoot,
    /// Others, or somebody who may change it: it is not used.
    ToOthers,
}

impl Exposure {
    /// By the owner and the mode of a file.
    pub fn of(file: &Metadata) -> Self {
        Self::judge(file.mode(), file.uid())
    }

    fn judge(mode: u32, owner: u32) -> Self {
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
    fn a_group_may_read_what_root_gave_it_and_nobody_else_may() {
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
            assert_eq!(Exposure::judge(mode, owner), expected, "{mode:o} of {owner}");
        }
    }
}
