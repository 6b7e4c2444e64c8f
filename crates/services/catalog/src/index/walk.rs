//! Lists the names with a prefix by a caller's list rules, together with the directories that it may not list.

use super::{IndexError, ListedSecret, NameIndex, QueryResult, SearchQuery, VersionedPage};
use conclave_types::{
    grants::Grants,
    name::{FullName, StorePath},
};
use std::{cell::RefCell, collections::BTreeSet};

/// One page of a listing. Secrets and directories together are at most the page size.
pub struct WalkedPage {
    /// The secrets, in byte order of their names.
    pub secrets: Vec<ListedSecret>,
    /// The directories that the caller sees but may not list, in byte order.
    pub denied_directories: Vec<String>,
    /// The name after which the next page starts, if there is one.
    pub next: Option<String>,
}

impl NameIndex {
    /// Like [`Self::search_with_versions`], for the names that `grants` finds from the directory of the prefix.
    pub fn walk_prefix(
        &self,
        store: &StorePath,
        search: &SearchQuery,
        grants: &Grants,
        now_ms: u64,
    ) -> Result<QueryResult<WalkedPage>, IndexError> {
        let start_bytes = search.prefix.rfind('/').map_or(0, |slash| slash + 1);
        let denied_directories = RefCell::new(BTreeSet::<String>::new());
        let is_visible = |secret: &FullName| {
            let (walk, mut denied_directories) =
                (grants.walk(secret, start_bytes), denied_directories.borrow_mut());
            for bytes in walk.denied_directory_bytes {
                let directory = &secret.name.as_str()[..bytes];
                // The result must not depend on how a hidden name compares with the cursor or the substring.
                let is_selected = directory > search.after.as_str() && directory.contains(&search.piece);
                if is_selected && !denied_directories.contains(directory) {
                    denied_directories.insert(directory.to_owned());
                }
                // One extra directory shows that another page follows.
                if denied_directories.len() > search.limit.saturating_add(1) {
                    denied_directories.pop_last();
                }
            }
            walk.shows_secret
        };
        let QueryResult { found, is_complete } =
            self.search_with_versions(store, search, is_visible, now_ms)?;
        Ok(QueryResult {
            found: merge(found, denied_directories.into_inner(), search.limit),
            is_complete,
        })
    }
}

/// Cuts secrets and directories at one name, so that the next page continues both.
fn merge(page: VersionedPage, mut denied_directories: BTreeSet<String>, limit: usize) -> WalkedPage {
    let VersionedPage {
        mut secrets,
        mut next,
    } = page;
    let is_within = |name: &str, last: &Option<String>| last.as_deref().is_none_or(|last| name <= last);
    denied_directories.retain(|directory| is_within(directory, &next));
    if secrets.len() + denied_directories.len() > limit {
        let names = secrets.iter().map(|secret| secret.name.as_str());
        let names: BTreeSet<&str> = names
            .chain(denied_directories.iter().map(String::as_str))
            .collect();
        next = names.into_iter().take(limit).next_back().map(str::to_owned);
        secrets.retain(|secret| is_within(secret.name.as_str(), &next));
        denied_directories.retain(|directory| is_within(directory, &next));
    }
    WalkedPage {
        secrets,
        denied_directories: denied_directories.into_iter().collect(),
        next,
    }
}
