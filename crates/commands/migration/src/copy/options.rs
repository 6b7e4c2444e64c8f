//! The operator's options for an import.

use super::{Credentials, TerraformState};
use crate::secrets::undelete::UndeleteLog;
use conclave_client::ClientError;
use conclave_types::name::matches_glob;
use std::{cell::Cell, rc::Rc};

/// The options of [`copy_all`](super::copy_all).
pub struct Options<'a> {
    /// Identifies a source that reports no cluster ID.
    pub source_address: String,
    /// Only this namespace and those below it are copied.
    pub namespace: String,
    pub is_dry_run: bool,
    /// Whether to delete what was deleted at the source.
    pub prunes: bool,
    /// Whether pruning also destroys the versions that were destroyed at the source.
    pub destroys_versions: bool,
    /// Whether every value is read from both servers after the copy, even if an earlier run verified it.
    pub compares_all: bool,
    pub choices: Choices,
    /// The types of transit keys that Conclave has.
    pub key_types: &'a [&'a str],
    /// Whether transit and CA keys may be read from the source's storage.
    pub reads_raw_storage: bool,
    /// The patterns of the transit keys that may be made exportable at the source.
    pub exportable_keys: Vec<String>,
    pub credentials: Credentials,
    pub terraform_state: TerraformState,
    /// The number of concurrent requests to each server.
    pub concurrency: usize,
    /// Set if deleted versions are copied with their values.
    pub open_undelete_log: Option<&'a OpenUndeleteLog<'a>>,
}

/// Opens the log for the mount at this path from the root namespace.
pub type OpenUndeleteLog<'a> = dyn Fn(&str) -> Result<Rc<dyn UndeleteLog>, ClientError> + 'a;

/// The patterns of `--overwrite` and `--keep`.
#[derive(Default)]
pub struct Choices(Vec<ChoicePattern>);

struct ChoicePattern {
    choice: Choice,
    glob: String,
    is_used: Cell<bool>,
}

/// How a conflict is resolved.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Choice {
    /// The source's object replaces Conclave's.
    Overwrite,
    /// Conclave stays as it is.
    Keep,
}

impl Options<'_> {
    /// Whether the operator has asked for keys, so that one which stays behind fails the run.
    pub(super) fn requires_keys(&self) -> bool {
        self.reads_raw_storage || !self.exportable_keys.is_empty()
    }

    pub(super) fn may_make_exportable(&self, path: &str) -> bool {
        let mut globs = self.exportable_keys.iter();
        globs.any(|glob| matches_glob(glob.trim_matches('/'), path))
    }
}

impl Choices {
    /// A pattern is a path as the report shows it, in which `*` matches anything.
    pub fn new(overwrite: &[String], keep: &[String]) -> Self {
        let globs = overwrite.iter().map(|glob| (Choice::Overwrite, glob));
        let globs = globs.chain(keep.iter().map(|glob| (Choice::Keep, glob)));
        let patterns = globs.map(|(choice, glob)| ChoicePattern {
            choice,
            glob: glob.trim_matches('/').to_owned(),
            is_used: Cell::new(false),
        });
        Self(patterns.collect())
    }

    /// The choice of the longest pattern that matches. Of two that are equally long, `--keep` wins.
    pub(super) fn of(&self, path: &str) -> Option<Choice> {
        let path = path.trim_end_matches('/');
        let candidates = self.0.iter().filter(|pattern| matches_glob(&pattern.glob, path));
        let pattern = candidates.max_by_key(|pattern| pattern.glob.len())?;
        pattern.is_used.set(true);
        Some(pattern.choice)
    }

    /// Whether the option for `choice` names exactly this path.
    pub(super) fn is_exact(&self, choice: Choice, path: &str) -> bool {
        let mut patterns = self.0.iter();
        let pattern = patterns.find(|pattern| pattern.choice == choice && pattern.glob == path);
        pattern.inspect(|pattern| pattern.is_used.set(true)).is_some()
    }

    /// The options that never applied, as they were given.
    pub(super) fn unused(&self) -> impl Iterator<Item = String> {
        let unused_patterns = self.0.iter().filter(|pattern| !pattern.is_used.get());
        unused_patterns.map(|pattern| match pattern.choice {
            Choice::Overwrite => format!("--overwrite {}", pattern.glob),
            Choice::Keep => format!("--keep {}", pattern.glob),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_pattern_decides() {
        let owned = |globs: &[&str]| -> Vec<String> { globs.iter().map(|glob| (*glob).to_owned()).collect() };
        let choices = Choices::new(
            &owned(&["sys/*", "kv/a", "typo"]),
            &owned(&["sys/policies/acl/default", "kv/a"]),
        );
        assert_eq!(choices.of("sys/policies/acl/web"), Some(Choice::Overwrite));
        assert_eq!(choices.of("sys/policies/acl/default"), Some(Choice::Keep));
        assert_eq!(choices.of("kv/a"), Some(Choice::Keep));
        assert_eq!(choices.of("kv/b"), None);
        assert_eq!(
            Vec::from_iter(choices.unused()),
            ["--overwrite kv/a", "--overwrite typo"]
        );
    }
}
