//! The directories that a token knows from its own policies, without listing their parents.

use super::{Acl, permissions::Capability};
use conclave_types::name::NamespacePath;

/// The paths of an ACL's rules that allow `list`, from the root namespace and without a final `*`.
pub struct NamedDirectories(Vec<String>);

impl NamedDirectories {
    pub fn of(acl: &Acl) -> Self {
        let rules = acl.rules().map(|rules| rules.by_pattern()).unwrap_or_default();
        let listing = rules
            .into_iter()
            .filter(|(_, rule)| rule.capabilities().contains(Capability::List));
        let paths = listing.map(|(path, _)| path.strip_suffix('*').unwrap_or(&path).to_owned());
        Self(paths.collect())
    }

    /// Whether a rule for this directory, or for one below it, spells out the directory's last segment. A wildcard may match
    /// the segments before that.
    pub fn contains(&self, namespace: &NamespacePath, directory: &str) -> bool {
        let Some(directory) = directory.strip_suffix('/') else {
            return false;
        };
        self.0.iter().any(|pattern| {
            let namespace_segments = namespace
                .as_str()
                .split('/')
                .filter(|segment| !segment.is_empty());
            let mut segments = namespace_segments.chain(directory.split('/')).peekable();
            let mut pattern = pattern.split('/');
            while let Some(segment) = segments.next() {
                let is_match = match pattern.next() {
                    Some("+") => segments.peek().is_some(),
                    literal => literal == Some(segment),
                };
                if !is_match {
                    return false;
                }
            }
            true
        })
    }
}
