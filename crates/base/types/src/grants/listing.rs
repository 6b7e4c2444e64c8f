//! What listings show to a caller whose permissions are about directories, as those of a Vault token are.

use crate::name::{FullName, StorePath};

/// Decides which names a caller finds by listing directories.
pub trait ListRules: Send + Sync {
    /// Whether the caller may list a directory, which is empty or ends in a slash.
    fn allows_list(&self, store: &StorePath, directory: &str) -> bool;

    /// Follows a secret's name down from the directory that its first `start_bytes` name.
    fn walk(&self, secret: &FullName, start_bytes: usize) -> ListWalk;
}

/// What listing the directories above one secret shows of its name.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct ListWalk {
    /// Whether a listing shows the secret itself.
    pub shows_secret: bool,
    /// Whether a listing shows the secret or any directory between it and the start.
    pub shows_anything: bool,
    /// The lengths of the directories that a listing shows, but that the caller may not list.
    pub denied_directory_bytes: Vec<usize>,
}

impl ListWalk {
    /// The walk of a caller who sees either the whole name or nothing.
    pub(super) fn all_or_nothing(is_visible: bool) -> Self {
        Self {
            shows_secret: is_visible,
            shows_anything: is_visible,
            denied_directory_bytes: Vec::new(),
        }
    }
}
