//! The filters on namespace, mount and secret.

use crate::{
    entry_mount::{ChangedMount, changed_mount, changed_namespace},
    invalid,
    mounts::{KnownMount, MountDirectory, join, namespace_path},
    selected_paths::SelectedPaths,
};
use conclave_audit::{AuditEntry, NamedSubject, PlainRecord};
use conclave_cluster::model::{Action, OutcomeKind};
use conclave_proto::{audit_gap::AuditGap, audit_search::AuditSelection, printed_name};
use conclave_service::{keys::key_of_secret, operations::OperationError};
use conclave_types::name::{FullName, SecretName, StorePath, matches_glob};
use std::collections::BTreeSet;

/// Where an entry's subject must be.
#[derive(Clone, Default)]
pub(crate) struct LocationFilter {
    /// The stores of the selected mounts. `None`: any store.
    pub(crate) stores: Option<BTreeSet<StorePath>>,
    /// The namespaces that are selected as a whole.
    pub(crate) namespaces: BTreeSet<String>,
    /// The paths of the selected mounts. They match the entries that are about no store, such as logins.
    pub(crate) paths: SelectedPaths,
    /// The literal meaning of the filter on names.
    pub(crate) secret: Option<SecretFilter>,
    /// Its other meanings: for each mount that it starts with, the rest of it.
    pub(crate) secrets_by_path: Vec<(StorePath, SecretFilter)>,
    /// Whether the filter on names has a mount in the printed form, so that the literal meaning is the unlikely one.
    pub(crate) is_printed_name: bool,
    /// Whether no mount was selected. A literal name is then in the default mount, and a path can lead to any.
    implies_default_mount: bool,
    /// The gaps of the mounts that are not selected but may have had the selected path.
    pub(crate) moved_mounts: Vec<AuditGap>,
}

/// A secret's name in its mount.
#[derive(Clone)]
pub(crate) enum SecretFilter {
    Exact(SecretName),
    Pattern(String),
    /// A name or pattern in mounts with keys. A key's secret is named `NAME/ID`, and it matches by `NAME` too.
    Key(String),
}

/// Tells whether any secret was ever named in a store.
pub(crate) type StoreProbe<'a> = &'a dyn Fn(&StorePath) -> bool;

/// The maximum number of notices about deleted and moved mounts.
pub(crate) const MOUNT_NOTICES_MAX: usize = 10;
/// The actions that are never about a secret.
const ACTIONS_WITHOUT_SECRET: [Action; 8] = [
    Action::AuditRead,
    Action::Operate,
    Action::Login,
    Action::Grant,
    Action::Redeem,
    Action::Renew,
    Action::Refill,
    Action::Revoke,
];

impl SecretFilter {
    pub(crate) fn parse(text: &str) -> Result<Self, OperationError> {
        let name = SecretName::new(text).map_err(|error| invalid("secret", error))?;
        Ok(match text.contains('*') {
            true => Self::Pattern(text.to_owned()),
            false => Self::Exact(name),
        })
    }

    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Exact(name) => name.as_str(),
            Self::Pattern(text) | Self::Key(text) => text,
        }
    }

    pub(crate) fn matches(&self, name: &str) -> bool {
        match self {
            Self::Exact(exact) => exact.as_str() == name,
            Self::Pattern(pattern) => matches_glob(pattern, name),
            Self::Key(pattern) => {
                matches_glob(pattern, name)
                    || key_of_secret(name).is_some_and(|(key, _)| matches_glob(pattern, key))
            }
        }
    }
}

impl LocationFilter {
    /// Resolves the paths in a selection.
    pub(crate) fn resolve(
        selection: &AuditSelection,
        directory: &MountDirectory,
        was_used: StoreProbe<'_>,
        notices: &mut Vec<String>,
    ) -> Result<Self, OperationError> {
        let mut filter = Self {
            secret: selection.secret.as_deref().map(SecretFilter::parse).transpose()?,
            ..Self::default()
        };
        let namespaces = selection.namespace.as_deref();
        let namespaces = namespaces.map(|text| find_namespaces(text, selection.all_mounts, directory));
        match (selection.mount.as_deref(), namespaces.transpose()?) {
            (Some(text), namespaces) => {
                let namespaces = namespaces.unwrap_or_else(|| [String::new()].into());
                let mut mounts = find_mounts(text, &namespaces, directory, was_used);
                if mounts.is_empty() {
                    return Err(unknown_mount(text));
                }
                mounts.retain(|mount| mount.is_reportable() || filter.secret.is_none());
                if mounts.is_empty() {
                    return Err(invalid(
                        "mount",
                        format!("{text:?} is not a KV mount, so it has no secrets"),
                    ));
                }
                notices.extend(mounts.iter().filter_map(history_notice).take(MOUNT_NOTICES_MAX));
                let name = text.trim_matches('/');
                let full_paths = full_paths_of(name, &namespaces);
                let is_named = |mount: &KnownMount, path: &str| names_path(name, &full_paths, mount, path);
                filter.paths = SelectedPaths::new(&mounts, is_named, directory);
                let other_mounts = directory.mounts_with_unknown_paths().filter(|mount| {
                    may_have_had_path(mount, text, &namespaces)
                        && (mount.is_reportable() || filter.secret.is_none())
                        && mounts.iter().all(|selected_mount| {
                            selected_mount.store != mount.store && !selected_mount.is_named_by_id(text)
                        })
                });
                let gaps = other_mounts
                    .map(KnownMount::unknown_paths_gap)
                    .take(MOUNT_NOTICES_MAX);
                filter.moved_mounts = gaps.collect();
                filter.stores = Some(mounts.into_iter().map(|mount| mount.store).collect());
            }
            (None, Some(namespaces)) => {
                let mounts = directory.in_namespaces(&namespaces).into_iter();
                let mounts = mounts.filter(|mount| mount.is_reportable());
                let stores: BTreeSet<_> = mounts.map(|mount| mount.store.clone()).collect();
                if stores.is_empty() && filter.secret.is_some() {
                    return Err(invalid("namespace", "it has no KV mount, so it has no secrets"));
                }
                filter.stores = Some(stores);
                filter.namespaces = namespaces;
            }
            (None, None) if selection.implies_default_mount() => {
                let default = directory.get(&StorePath::setec());
                if default.is_some_and(|mount| mount.is_deleted || mount.path != "secret/") {
                    let notice = "the default mount was moved or deleted; to search a later mount at secret/, write secret//NAME";
                    notices.push(notice.to_owned());
                }
                filter.implies_default_mount = true;
            }
            (None, None) => {}
        }
        if let Some(text) = &selection.secret {
            filter.select_secret(text, directory)?;
            let path_mounts = filter
                .secrets_by_path
                .iter()
                .filter_map(|(store, _)| directory.get(store));
            let history = path_mounts
                .filter_map(history_notice)
                .filter(|_| selection.mount.is_none());
            notices.extend(history.take(MOUNT_NOTICES_MAX));
            notices.extend(filter.skipped_keys_notice(text, directory));
        }
        Ok(filter)
    }

    /// Sets the filter on names, whose meaning depends on the selected mounts.
    pub(crate) fn select_secret(
        &mut self,
        text: &str,
        directory: &MountDirectory,
    ) -> Result<(), OperationError> {
        if self.implies_default_mount {
            self.stores = Some([StorePath::setec()].into());
        }
        let has_keys = |store: &StorePath| directory.get(store).is_some_and(|mount| mount.has_keys);
        let has_only_keys = self
            .stores
            .as_ref()
            .is_some_and(|stores| stores.iter().all(has_keys));
        self.secret = Some(match SecretFilter::parse(text)? {
            _ if has_only_keys && key_of_secret(text).is_none() => SecretFilter::Key(text.to_owned()),
            secret => secret,
        });
        (self.secrets_by_path, self.is_printed_name) = (Vec::new(), false);
        let may_omit_namespace = self.stores.is_some() && !self.implies_default_mount;
        let candidates = directory.named_by_start_of(text).into_iter();
        for mount in candidates.filter(|mount| mount.is_reportable()) {
            let is_selected = self.implies_default_mount || self.has_store(&mount.store);
            let Some(name) = mount.name_in(text, may_omit_namespace).filter(|_| is_selected) else {
                continue;
            };
            let is_printed = printed_name::split(text).is_some_and(|(_, rest)| rest == name);
            self.is_printed_name |= is_printed;
            let name = if name.is_empty() && is_printed { "*" } else { name };
            if let Ok(secret) = SecretFilter::parse(name) {
                self.secrets_by_path.push((mount.store.clone(), secret));
            }
        }
        if let Some(stores) = &mut self.stores {
            stores.extend(self.secrets_by_path.iter().map(|(store, _)| store.clone()));
        }
        if self.is_printed_name || has_only_keys || text.contains('*') {
            self.match_keys_by_path(directory);
        }
        Ok(())
    }

    /// Lets a path name a key without its ID. That replaces a lookup with a scan.
    pub(crate) fn match_keys_by_path(&mut self, directory: &MountDirectory) {
        for (store, secret) in &mut self.secrets_by_path {
            let name = secret.as_str();
            if directory.get(store).is_some_and(|mount| mount.has_keys) && key_of_secret(name).is_none() {
                *secret = SecretFilter::Key(name.to_owned());
            }
        }
    }

    /// Whether the literal name is looked for in this selected store.
    pub(crate) fn has_literal_name_in(&self, store: &StorePath) -> bool {
        !self.implies_default_mount || *store == StorePath::setec()
    }

    /// Patterns that match at least the names that any meaning of the filter on names does.
    pub(crate) fn name_patterns(&self) -> Vec<String> {
        let Some(literal) = &self.secret else {
            return vec!["*".to_owned()];
        };
        let by_path = self.secrets_by_path.iter().map(|(_, secret)| secret);
        let patterns = by_path.chain([literal]).map(|secret| match secret {
            SecretFilter::Exact(_) | SecretFilter::Pattern(_) => secret.as_str().to_owned(),
            SecretFilter::Key(text) => format!("{text}*"),
        });
        patterns.collect()
    }

    /// Whether any meaning of the filter on names matches. The caller checks that the store is selected.
    fn matches_name(&self, store: Option<&StorePath>, name: Option<&str>) -> bool {
        let (Some(literal), Some(name)) = (&self.secret, name) else {
            return self.secret.is_none();
        };
        let mut secrets_by_path = self.secrets_by_path.iter();
        literal.matches(name) && store.is_none_or(|store| self.has_literal_name_in(store))
            || secrets_by_path.any(|(path_store, secret)| Some(path_store) == store && secret.matches(name))
    }

    /// Says that a name is not matched with keys' names. With other mounts too, that would replace a lookup with a scan.
    fn skipped_keys_notice(&self, text: &str, directory: &MountDirectory) -> Option<String> {
        let matches_keys = matches!(self.secret, Some(SecretFilter::Key(_)))
            || !self.secrets_by_path.is_empty()
            || text.ends_with('*')
            || key_of_secret(text).is_some();
        if matches_keys {
            return None;
        }
        // The stores include every mount with keys in the namespaces that are selected as a whole.
        let mount = match &self.stores {
            Some(stores) => stores
                .iter()
                .filter_map(|store| directory.get(store))
                .find(|mount| mount.has_keys),
            None => directory.first_with_keys(),
        }?;
        Some(format!(
            "keys are not included; to find one by its name, select only its mount, such as {}",
            mount.full_path()
        ))
    }

    pub(crate) fn matches_all(&self) -> bool {
        self.stores.is_none() && self.secret.is_none()
    }

    pub(crate) fn has_store(&self, store: &StorePath) -> bool {
        self.stores.as_ref().is_none_or(|stores| stores.contains(store))
            || self.namespaces.contains(namespace_path(&store.namespace))
    }

    pub(crate) fn matches_secret(&self, name: &FullName) -> bool {
        let store = name.store_path();
        self.matches_name(Some(&store), Some(name.name.as_str())) && self.has_store(&store)
    }

    /// Whether entries with this action can match.
    pub(crate) fn can_match(&self, action: Action) -> bool {
        self.secret.is_none() || !ACTIONS_WITHOUT_SECRET.contains(&action)
    }

    /// Whether an entry stands for denied requests that may have matched, although it does not say so.
    pub(crate) fn may_be_hidden_in(&self, entry: &AuditEntry) -> bool {
        !self.matches_all() && self.can_match(entry.action) && may_hide_match(entry, self.secret.is_none())
    }

    fn matches_subject(&self, subject: &NamedSubject) -> bool {
        subject.store_path().is_some_and(|store| {
            self.matches_name(Some(&store), subject.name.as_deref()) && self.has_store(&store)
        })
    }

    /// Each way to match needs a key in [`entry_keys`](crate::location_index::entry_keys).
    pub(crate) fn matches(&self, entry: &AuditEntry, details: &PlainRecord) -> bool {
        if details
            .named_subjects()
            .iter()
            .any(|subject| self.matches_subject(subject))
        {
            return true;
        }
        let store = details.store_path();
        if !self.matches_name(store.as_ref(), details.name.as_deref()) {
            return false;
        }
        if self.stores.is_none() {
            return true;
        }
        if let Some(store) = store {
            return self.has_store(&store);
        }
        self.is_in_namespace(entry, details) || self.paths.matches(entry, details)
    }

    /// Whether an entry without a store is about a selected namespace, or something in it.
    fn is_in_namespace(&self, entry: &AuditEntry, details: &PlainRecord) -> bool {
        if self.namespaces.is_empty() {
            return false;
        }
        let is_selected = |namespace: &str| self.namespaces.contains(namespace.trim_matches('/'));
        let request = details.asked.as_ref();
        // The request of a restore has no namespace, and that of a namespace's change has its parent.
        request.is_some_and(|request| is_selected(request.namespace.as_deref().unwrap_or_default()))
            || changed_namespace(entry, details)
                .is_some_and(|path| is_selected(&path) || is_selected(parent_of(&path)))
            || matches!(changed_mount(entry, details), Some(ChangedMount::Path(home, _)) if is_selected(namespace_path(&home)))
    }
}

/// Whether an entry stands for denied requests whose secrets it does not name, or with `needs_paths`, whose paths.
pub(crate) fn may_hide_match(entry: &AuditEntry, needs_paths: bool) -> bool {
    let (OutcomeKind::Denied, Ok(Some(details))) = (entry.outcome, &entry.plain) else {
        return false;
    };
    // A request about no secret matches a mount by its path, which an aggregated entry does not have.
    let lacks_paths = match &details.subjects {
        Some(subjects) => subjects.other > 0,
        None => entry.attempts > 1 && details.store.is_none(),
    };
    details.has_unnamed_subjects() || lacks_paths && needs_paths
}

pub(crate) fn parent_of(namespace: &str) -> &str {
    namespace.rsplit_once('/').map_or("", |(parent, _)| parent)
}

/// The error for a mount that never existed.
pub(crate) fn unknown_mount(text: &str) -> OperationError {
    let hint = match text.contains('*') {
        true => {
            "; a pattern matches only mounts with secrets or keys, by their paths in the selected namespace"
        }
        false => "",
    };
    invalid(
        "mount",
        format!("no current or deleted mount matches {text:?}{hint}"),
    )
}

/// The error for a namespace that never existed.
pub(crate) fn unknown_namespace(text: &str) -> OperationError {
    invalid(
        "namespace",
        format!("no current or deleted namespace matches {text:?}"),
    )
}

/// The paths of the current and deleted namespaces that match.
fn find_namespaces(
    text: &str,
    with_descendants: bool,
    directory: &MountDirectory,
) -> Result<BTreeSet<String>, OperationError> {
    let pattern = match text.trim_matches('/') {
        "root" => "",
        pattern => pattern,
    };
    let descendant_pattern = join(pattern, "*");
    let namespaces: BTreeSet<String> = directory
        .namespace_paths()
        .filter(|path| {
            matches_glob(pattern, path) || with_descendants && matches_glob(&descendant_pattern, path)
        })
        .cloned()
        .collect();
    if namespaces.is_empty() {
        return Err(unknown_namespace(text));
    }
    Ok(namespaces)
}

/// The mounts that `text` names. As in a Vault request, a path may start with child namespaces. A pattern does not reach
/// into them, and matches only mounts with secrets or keys.
fn find_mounts(
    text: &str,
    namespaces: &BTreeSet<String>,
    directory: &MountDirectory,
    was_used: StoreProbe<'_>,
) -> Vec<KnownMount> {
    let name = text.trim_matches('/');
    let full_paths = full_paths_of(name, namespaces);
    let is_named = |mount: &&KnownMount| {
        let has_path = mount
            .paths()
            .any(|path| names_path(name, &full_paths, mount, path));
        if name.contains('*') {
            return has_path && mount.is_reportable() && namespaces.contains(&mount.namespace);
        }
        has_path
            || mount.has_accessor(name) && (namespaces.contains("") || namespaces.contains(&mount.namespace))
    };
    let candidates = match name.contains('*') {
        true => directory.in_namespaces(namespaces),
        false => directory.named(full_paths.iter().map(String::as_str).chain([name])),
    };
    let mounts: Vec<KnownMount> = candidates.into_iter().filter(is_named).cloned().collect();
    if !mounts.is_empty() {
        return mounts;
    }
    // The `store` field of an entry also names a mount of which no record is left.
    let store = StorePath::from_store_field(name).ok();
    let mount = store.and_then(|store| match directory.get(&store) {
        Some(mount) => namespaces.contains("").then(|| mount.clone()),
        None => was_used(&store).then(|| KnownMount::of_store(store)),
    });
    mount.into_iter().collect()
}

fn full_paths_of(name: &str, namespaces: &BTreeSet<String>) -> BTreeSet<String> {
    namespaces.iter().map(|namespace| join(namespace, name)).collect()
}

/// Whether a filter on mounts names this path of a mount. `full_paths` has its [`full_paths_of`].
fn names_path(name: &str, full_paths: &BTreeSet<String>, mount: &KnownMount, path: &str) -> bool {
    let path = path.trim_end_matches('/');
    match name.contains('*') {
        true => matches_glob(name, path),
        false => full_paths.contains(&join(&mount.namespace, path)),
    }
}

/// Whether `text` may name a former path of the mount that is not recorded. A mount moves only within its namespace, and
/// an auth mount only below `auth/`.
fn may_have_had_path(mount: &KnownMount, text: &str, namespaces: &BTreeSet<String>) -> bool {
    if mount.has_all_paths {
        return false;
    }
    let (name, prefix) = (text.trim_matches('/'), join(&mount.namespace, ""));
    if name.contains('*') {
        return mount.is_reportable() && namespaces.contains(&mount.namespace);
    }
    namespaces.iter().any(|namespace| {
        let full_path = join(namespace, name);
        let path = full_path.strip_prefix(&prefix);
        path.is_some_and(|path| path.starts_with("auth/") == mount.path.starts_with("auth/"))
    })
}

/// Says that a selected mount was deleted or moved.
fn history_notice(mount: &KnownMount) -> Option<String> {
    let (path, accessor) = (mount.full_path(), &mount.accessor);
    if mount.is_deleted {
        return Some(format!("the deleted mount {path} ({accessor}) is included"));
    }
    let former_paths: Vec<String> = mount
        .former_paths()
        .map(|path| join(&mount.namespace, path))
        .collect();
    let former_paths = Some(former_paths.join(", ")).filter(|paths| !paths.is_empty())?;
    Some(format!(
        "the mount {former_paths} ({accessor}) was moved to {path}; entries from before and after the move are included, under \
         the new path"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry_mount::test_entry;
    use serde_json::{Value, json};

    fn resolve(selection: Value) -> Result<(Vec<String>, usize), String> {
        let mut directory = MountDirectory::default();
        for (store, path, former_path, is_deleted) in [
            ("secret", "secret/", None, false),
            ("kv_1", "team/", None, true),
            ("kv_2", "team/", None, false),
            ("kv_3", "new/", Some("old/"), false),
            ("eu~1/kv_4", "team/", None, false),
            ("eu/west~2/kv_5", "app/", None, false),
        ] {
            directory.insert(KnownMount {
                path: path.to_owned(),
                former_path: former_path.map(str::to_owned),
                is_deleted,
                ..KnownMount::of_store(StorePath::from_store_field(store).unwrap())
            });
        }
        let (selection, mut notices) = (serde_json::from_value(selection).unwrap(), Vec::new());
        let was_used = |store: &StorePath| store.store.as_str() == "kv_9";
        let filter = LocationFilter::resolve(&selection, &directory, &was_used, &mut notices);
        let stores = filter
            .map_err(|error| error.to_string())?
            .stores
            .unwrap_or_default();
        let mut stores: Vec<_> = stores
            .iter()
            .map(|store| store.store.as_str().to_owned())
            .collect();
        stores.sort();
        Ok((stores, notices.len()))
    }

    #[test]
    fn paths_resolve_to_current_moved_and_deleted_mounts() {
        for (selection, stores, notices) in [
            (json!({"secret": "other/db"}), "secret", 0),
            (json!({"secret": "team/db"}), "kv_1 kv_2 secret", 1),
            (json!({"secret": "eu/team//*"}), "kv_4 secret", 0),
            (json!({"secret": "old//db"}), "kv_3 secret", 1),
            (json!({"secret": "team/db", "mount": "secret"}), "secret", 0),
            (json!({"mount": "team/"}), "kv_1 kv_2", 1),
            (json!({"mount": "t*"}), "kv_1 kv_2", 1),
            (json!({"mount": "old"}), "kv_3", 1),
            (json!({"mount": "eu/team"}), "kv_4", 0),
            (json!({"mount": "team", "namespace": "eu/"}), "kv_4", 0),
            (json!({"mount": "kv_4"}), "kv_4", 0),
            (json!({"mount": "eu~1/kv_4"}), "kv_4", 0),
            (json!({"mount": "kv_9"}), "kv_9", 0),
            (json!({"namespace": "eu"}), "kv_4", 0),
            (json!({"namespace": "eu", "all_mounts": true}), "kv_4 kv_5", 0),
            (json!({"namespace": "root"}), "kv_1 kv_2 kv_3 secret", 0),
        ] {
            let (actual_stores, notice_count) = resolve(selection.clone()).unwrap();
            assert_eq!(
                (actual_stores.join(" ").as_str(), notice_count),
                (stores, notices),
                "{selection}"
            );
        }
    }

    #[test]
    fn a_mount_with_unrecorded_paths_is_a_gap_where_it_may_have_been() {
        let mut directory = MountDirectory::default();
        for (store, path, has_all_paths) in [
            ("kv_1", "team/", true),
            ("kv_2", "moved/", false),
            ("eu~1/kv_3", "team/", true),
        ] {
            directory.insert(KnownMount {
                path: path.to_owned(),
                has_all_paths,
                ..KnownMount::of_store(StorePath::from_store_field(store).unwrap())
            });
        }
        for (selection, gaps) in [
            (json!({"mount": "team"}), 1),
            (json!({"mount": "t*"}), 1),
            (json!({"mount": "moved"}), 0),
            (json!({"mount": "kv_1"}), 0),
            (json!({"mount": "t*", "namespace": "eu"}), 0),
            (json!({"namespace": "root"}), 0),
        ] {
            let parsed = serde_json::from_value(selection.clone()).unwrap();
            let filter = LocationFilter::resolve(&parsed, &directory, &|_| false, &mut Vec::new());
            assert_eq!(filter.unwrap().moved_mounts.len(), gaps, "{selection}");
        }
    }

    #[test]
    fn a_shared_path_matches_unless_the_entry_identifies_another_mount() {
        let mut directory = MountDirectory::default();
        for (store, path, former_path) in [
            ("new_1", "p/", None),
            ("old_1", "q/", Some("p/")),
            ("nested_1", "r/", Some("p/x/")),
            ("apart_1", "s/", None),
        ] {
            directory.insert(KnownMount {
                path: path.to_owned(),
                former_path: former_path.map(str::to_owned),
                ..KnownMount::of_store(StorePath::from_store_field(store).unwrap())
            });
        }
        let selections = ["new_1", "old_1", "p"].map(|mount| {
            let selection = serde_json::from_value(json!({"mount": mount})).unwrap();
            let filter = LocationFilter::resolve(&selection, &directory, &|_| false, &mut Vec::new());
            (mount, filter.unwrap())
        });
        let caller = json!({"auth_accessor": "old_1"});
        let login = json!({"auth_accessor": "old_1", "issued": "token:a/b"});
        let (none, all) = (Value::Null, "new_1 old_1 p");
        for (path, action, detail, identity, expected) in [
            ("p/keys/r", "put", "engine key old_1/r", &none, "old_1 p"),
            ("p/keys/r", "put", "engine key new_1/old_1/r", &none, "new_1 p"),
            ("p/x/keys/r", "put", "engine key nested_1/r", &none, ""),
            ("p/login", "login", "token b", &login, "old_1 p"),
            // The named mount never had the requested path.
            ("p/keys/r", "put", "engine key nested_1/r", &none, all),
            ("p/keys/r", "put", "engine key apart_1/r", &none, all),
            ("p/keys/r", "put", "engine key unknown_1/r", &none, all),
            // The accessor is the caller's own, or text that the caller chose.
            ("p/users", "info", "all userpass users", &caller, all),
            ("p/creds/r", "grant", "token b", &login, all),
            ("p/login", "login", "p/login as old_1/r", &caller, all),
            ("p/config", "info", "github organization old_1/r", &none, all),
            ("p/creds/old_1", "info", "database role old_1", &none, all),
        ] {
            let request = json!({"operation": "update", "path": path});
            let (entry, details) = test_entry(
                action,
                json!({"asked": request, "detail": detail, "identity": identity}),
            );
            let matching = selections
                .iter()
                .filter(|(_, filter)| filter.matches(&entry, &details));
            let mounts: Vec<_> = matching.map(|(mount, _)| *mount).collect();
            assert_eq!(mounts.join(" "), expected, "{path}: {detail}");
        }
    }

    #[test]
    fn a_location_that_never_existed_is_an_error() {
        for (selection, field) in [
            (json!({"mount": "teem"}), "mount:"),
            (json!({"mount": ""}), "mount:"),
            (json!({"mount": "x*"}), "mount:"),
            (json!({"mount": "app"}), "mount:"),
            (json!({"mount": "secret", "namespace": "eu"}), "mount:"),
            (json!({"namespace": "us"}), "namespace:"),
            (json!({"secret": ""}), "secret:"),
        ] {
            assert!(
                resolve(selection.clone()).unwrap_err().contains(field),
                "{selection}"
            );
        }
    }
}
