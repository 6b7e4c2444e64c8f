//! Chooses the keys by which the index finds a superset of the events that can affect a page.
//!
//! Where a page ends depends on the number of events found. So a restricted caller's query supplies a key only if they know
//! its mount, or if the index leaves out what they may not read (rule 22).

use super::filter::{EventFilter, KINDS};
use crate::views::retain_usable;
use conclave_api::token_auth::ReadablePaths;
use conclave_service::{
    mounts::LocatedMount,
    operations::{
        OperationError,
        history::{HistoryKey, HistoryLookup},
    },
};
use conclave_types::{grants::Action as Right, name::StorePath};
use std::collections::BTreeSet;

impl EventFilter<'_> {
    /// `None` if only a scan finds them.
    pub(super) async fn lookup(&self) -> Result<Option<HistoryLookup>, OperationError> {
        let (restriction, filter) = (self.restriction.as_ref(), self.query.configuration.as_ref());
        let of_key = |key: HistoryKey, is_hidden| HistoryLookup {
            keys: vec![key],
            is_hidden,
        };
        if self.selection.change.is_some() || self.selection.object.is_some() {
            return Ok(None);
        }
        if let Some(name_key) = self.selection.name_key {
            let mount = self
                .store
                .as_ref()
                .and_then(|store| self.locations.mounts.get(store));
            let mut mounts = Vec::from_iter(mount.and_then(|mount| mount.live.clone()));
            retain_usable(self.call, &mut mounts).await?;
            let is_known = restriction.is_none() || !mounts.is_empty();
            return Ok(is_known.then(|| of_key(HistoryKey::Store(name_key.store), None)));
        }
        if let Some(name) = filter.and_then(|filter| filter.name.clone()) {
            let path_query = restriction.and_then(|restriction| restriction.path_query.as_ref());
            if let Some(query) = path_query.filter(|query| !query.is_usable) {
                return Ok(Some(of_key(HistoryKey::Kind(query.kind.to_owned()), None)));
            }
            let mut is_hidden = self.hidden_objects();
            if let Some(query) = path_query {
                is_hidden = is_hidden.map(|is_hidden| query.except_at_path(is_hidden, self.locations));
            }
            return Ok(Some(of_key(HistoryKey::Name(name), is_hidden)));
        }
        if let Some(mount) = &self.usable_mount {
            return Ok(Some(of_key(objects_in(mount, ""), None)));
        }
        if let Some(restriction) = restriction.filter(|_| self.has_hidden_events) {
            let is_hidden = self.hidden_objects();
            return Ok(self
                .permitted_keys(&restriction.paths)
                .await?
                .map(|keys| HistoryLookup { keys, is_hidden }));
        }
        let kind = filter.and_then(|filter| filter.kind.clone());
        Ok(kind.map(|kind| of_key(HistoryKey::Kind(kind), None)))
    }

    /// Keys for everything that a restricted caller may read. `None` if a grant applies to every store.
    async fn permitted_keys(&self, paths: &ReadablePaths) -> Result<Option<Vec<HistoryKey>>, OperationError> {
        let (app, directory) = (&self.call.app, &self.locations.mounts);
        let (mut keys, mut stores) = (Vec::new(), Vec::new());
        if self.call.credential.is_token() {
            let (mount_prefixes, rule_prefixes) = (&paths.mount_prefixes, &paths.rule_prefixes);
            for namespace in directory
                .homes()
                .iter()
                .filter_map(|home| directory.live_namespace(home.as_str()))
            {
                let prefixes =
                    BTreeSet::from_iter(rule_prefixes(&namespace.path).into_iter().map(fold_prefix));
                keys.extend(prefixes.iter().map(|prefix| HistoryKey::Path {
                    scope: namespace.home.as_str().to_owned(),
                    prefix: prefix.clone(),
                }));
                let mounts =
                    app.mounts
                        .overlapping(namespace, mount_prefixes(&namespace.path), app.deadline());
                for mount in mounts.await? {
                    let inner_prefixes = prefixes_within(&mount.path, &prefixes);
                    keys.extend(
                        inner_prefixes
                            .into_iter()
                            .map(|prefix| objects_in(&mount, prefix)),
                    );
                    stores.push(mount.store());
                }
            }
        } else {
            let grants = self.call.caller.current_grants();
            let Some(named_stores) = grants.named_stores() else {
                return Ok(None);
            };
            for home in directory.homes() {
                let in_home = named_stores.iter().map(|named_store| StorePath {
                    namespace: home.clone(),
                    store: named_store.store.clone(),
                });
                stores.extend(in_home.filter(|store| grants.reach_into(store)));
            }
            if grants.allows_cluster(Right::Operate) {
                keys.extend(KINDS.map(|kind| HistoryKey::Kind(kind.to_owned())));
            }
        }
        if self.query.configuration.is_none() {
            let keyring = app.sealer.keyring()?;
            keys.extend(
                stores
                    .iter()
                    .map(|store| HistoryKey::Store(keyring.store_name_key(store).store)),
            );
        }
        Ok(Some(keys))
    }
}

fn objects_in(located_mount: &LocatedMount, prefix: &str) -> HistoryKey {
    HistoryKey::Path {
        scope: located_mount.store().store.as_str().to_owned(),
        prefix: prefix.to_owned(),
    }
}

/// A start of every lowercased path that a rule with this prefix matches. Beyond ASCII, a letter's lowercase can depend on
/// what follows it.
fn fold_prefix(mut prefix: String) -> String {
    prefix.truncate(
        prefix
            .find(|character: char| !character.is_ascii())
            .unwrap_or(prefix.len()),
    );
    prefix.to_lowercase()
}

/// The folded prefixes that reach into a mount, relative to it.
fn prefixes_within<'a>(mount: &str, prefixes: &'a BTreeSet<String>) -> Vec<&'a str> {
    let mount = mount.to_lowercase();
    if mount
        .char_indices()
        .any(|(length, _)| prefixes.contains(&mount[..length]))
    {
        return vec![""];
    }
    let later_prefixes = prefixes.range(mount.clone()..);
    later_prefixes
        .map_while(|prefix| prefix.strip_prefix(&mount))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_reaches_into_the_mounts_that_it_contains_or_starts_in() {
        let rules = [
            "auth/Apps/role/Web",
            "auth/Apps/config",
            "auth/apps2/",
            "kv",
            "é/x/roles/a",
        ];
        let prefixes = BTreeSet::from_iter(rules[..4].iter().map(|rule| fold_prefix((*rule).to_owned())));
        assert_eq!(prefixes_within("auth/Apps/", &prefixes), ["config", "role/web"]);
        assert_eq!(prefixes_within("auth/apps2/", &prefixes), [""]);
        assert_eq!(prefixes_within("kv-7/", &prefixes), [""]);
        assert!(prefixes_within("auth/other/", &prefixes).is_empty());
        let prefixes = BTreeSet::from([fold_prefix(rules[4].to_owned())]);
        assert_eq!(prefixes_within("é/x/", &prefixes), [""]);
    }
}
