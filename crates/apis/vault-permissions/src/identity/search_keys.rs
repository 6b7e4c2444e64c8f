//! Narrows a search for entities to a few candidates with the in-memory indexes: by names, email addresses or parts of them,
//! and to those that are disabled, have an alias, or that a caller may not read.

use super::entity::{self, DIRECTORY, Entity, EntityIndex, EntityKey, audit_alias, fold_case};
use conclave_api::AppState;
use conclave_catalog::registry::{Page, Registry};
use conclave_proto::{
    kinds::AuthKind,
    tasks::people::{LoginMetadata, Person, PersonLogin, fold_for_search},
};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use conclave_vault_policy::NameRanges;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::Instant;

const DISABLED_KEY: &str = "disabled";

impl Entity {
    /// Its merged IDs, certificates' principals and former names, and each account as `ACCESSOR/PROVIDER_ID` and as its
    /// [`AuthKind::account_search_term`].
    pub fn identifiers(&self) -> Vec<String> {
        let mut identifiers = Vec::from_iter(self.merged.iter().chain(&self.certificate_principals).cloned());
        for alias in &self.aliases {
            identifiers.extend_from_slice(&alias.former_names);
            if let Some(id) = alias.known_provider_id() {
                identifiers.push(format!("{}/{id}", alias.mount_accessor));
                identifiers.extend(AuthKind::account_search_term(&alias.mount_accessor, id));
            }
        }
        identifiers
    }

    /// The keys of all its names and identifiers. To save memory, it omits a lowercase ID and a generated name, which
    /// [`candidates`] looks up directly. A disabled entity and one with an alias each have one more key. The text for
    /// [`partial_candidates`] omits nothing.
    pub(super) fn search_keys(&self) -> BTreeSet<String> {
        let mut person = Person::of_entity(&self.id, &self.name, &self.metadata, false);
        for alias in &self.aliases {
            // The index does not know the mounts. An LDAP login has every name that another type would have.
            let login = PersonLogin {
                method: AuthKind::Ldap.name().to_owned(),
                name: audit_alias(&alias.mount_accessor, &alias.name).to_owned(),
                ..PersonLogin::default()
            };
            let (reported, custom) = (&alias.metadata, &alias.custom_metadata);
            person.add_login(login, LoginMetadata { reported, custom });
        }
        let mut names = person.names;
        names.retain(|name| *name != self.name || !name.starts_with("entity_") || name.contains('@'));
        names.extend(self.verified_names().map(str::to_owned));
        names.extend(self.identifiers());
        names.extend((self.id != fold_case(&self.id)).then(|| self.id.clone()));
        let all_names = names.iter().chain([&self.name, &self.id]);
        let lines: BTreeSet<String> = all_names.map(|name| fold_for_search(name)).collect();
        let text_key = Registry::text_key(&Vec::from_iter(lines).join("\n"));
        let keys = names
            .iter()
            .map(|name| search_key(&fold_for_search(name)))
            .chain([text_key]);
        keys.chain(self.is_disabled.then(|| DISABLED_KEY.to_owned()))
            .chain((!self.aliases.is_empty()).then(|| Registry::MARK_KEY.to_owned()))
            .collect()
    }
}

/// An address shares the key of its local part.
fn search_key(text: &str) -> String {
    format!("search/{}", text.split('@').next().unwrap_or(text))
}

/// A superset of the entities that have one of `texts` as a name, ID or identifier, or a name that starts with one of
/// `prefixes`. Both come from [`fold_for_search`]. `None` if a prefix has no `@`, or if there are `limit` candidates or more.
pub async fn candidates(
    app: &AppState,
    home: &NamespacePath,
    texts: &[String],
    prefixes: &[String],
    limit: usize,
) -> Result<Option<Vec<Arc<Entity>>>, OperationError> {
    if !prefixes.iter().all(|prefix| prefix.contains('@')) {
        return Ok(None);
    }
    let (registry, deadline) = (app.operations.registry(), app.deadline());
    let keys = BTreeSet::from_iter(texts.iter().chain(prefixes).map(|text| search_key(text)));
    let mut entities = BTreeMap::new();
    for key in keys {
        for path in registry
            .names_with_key::<Entity>(home, &key, limit, deadline)
            .await?
        {
            let lookup = registry.lookup::<Entity>(home, &path, deadline).await?;
            entities.extend(lookup.record.map(|entity| (entity.id.clone(), entity)));
        }
        if entities.len() >= limit {
            return Ok(None);
        }
    }
    for text in texts {
        for key in [EntityKey::Id(text), EntityKey::Name(text)] {
            let entity = entity::find(app, home, key, deadline).await?;
            entities.extend(entity.map(|entity| (entity.id.clone(), entity)));
        }
    }
    Ok((entities.len() < limit).then(|| entities.into_values().collect()))
}

/// The IDs of a superset of the entities with one of the folded `texts` anywhere in a name, ID or identifier. The order and
/// `after` are those of [`entity::page`].
pub async fn partial_candidates(
    app: &AppState,
    home: &NamespacePath,
    texts: &[String],
    after: Option<&str>,
) -> Result<Vec<String>, OperationError> {
    let (registry, after) = (
        app.operations.registry(),
        after.map(|id| EntityKey::Id(id).path()),
    );
    let mut ids = registry
        .search_texts::<Entity>(home, texts, after.as_deref(), app.deadline())
        .await?;
    for path in &mut ids {
        path.replace_range(..=DIRECTORY.len(), "");
    }
    Ok(ids)
}

/// Like [`entity::page`], but reads only the entities that have an alias.
pub async fn page_with_aliases<T>(
    app: &AppState,
    home: &NamespacePath,
    after: Option<&str>,
    limit: usize,
    pick: impl Fn(Arc<Entity>) -> Option<T>,
    deadline: Instant,
) -> Result<Page<T>, OperationError> {
    let (registry, after) = (
        app.operations.registry(),
        after.map(|id| EntityKey::Id(id).path()),
    );
    Ok(registry
        .page_of_marked(home, after.as_deref(), limit, pick, deadline)
        .await?)
}

/// The IDs of a namespace's disabled entities, in byte order.
pub async fn disabled_ids(app: &AppState, home: &NamespacePath) -> Result<Vec<String>, OperationError> {
    let registry = app.operations.registry();
    let paths = registry
        .names_with_key::<Entity>(home, DISABLED_KEY, usize::MAX, app.deadline())
        .await?;
    let prefix = format!("{DIRECTORY}/");
    let mut ids: Vec<String> = paths
        .iter()
        .filter_map(|path| path.strip_prefix(prefix.as_str()))
        .map(str::to_owned)
        .collect();
    ids.sort_unstable();
    Ok(ids)
}

/// Counts the entities whose IDs `may_read` denies, among those after the ID `after` and up to `last` in the order of
/// [`entity::page`].
pub async fn count_denied(
    app: &AppState,
    home: &NamespacePath,
    ranges: &NameRanges,
    may_read: impl Fn(&str) -> bool + Copy,
    (after, last): (Option<&str>, Option<&str>),
) -> Result<usize, OperationError> {
    let (registry, deadline) = (app.operations.registry(), app.deadline());
    let mut positions = [None, None];
    for (position, id) in positions.iter_mut().zip([after, last]) {
        if let Some(path) = id.map(|id| EntityKey::Id(id).path()) {
            *position = Some(registry.page_position::<Entity>(home, &path, deadline).await?);
        }
    }
    let [after, last] = positions;
    let ids = registry
        .sorted_names::<Entity>(home, DIRECTORY, false, deadline)
        .await?;
    let denied = ranges.denied(ids.entries(), "", may_read);
    let secrets = denied.flat_map(|(_, secrets)| secrets);
    if after.is_none() && last.is_none() {
        return Ok(secrets.count());
    }
    let positions = secrets.map(|secret| Some(ids.position(secret)));
    Ok(positions
        .filter(|position| *position > after && (last.is_none() || *position <= last))
        .count())
}

/// Up to `limit` IDs of entities that `may_read` denies, or with `is_by_name` their lowercase names.
pub async fn denied_keys(
    app: &AppState,
    home: &NamespacePath,
    is_by_name: bool,
    ranges: &NameRanges,
    may_read: impl Fn(&str) -> bool + Copy,
    limit: usize,
) -> Result<Vec<String>, OperationError> {
    let (registry, deadline) = (app.operations.registry(), app.deadline());
    let (keys, directory) = if is_by_name {
        let names = registry.sorted_names::<EntityIndex>(home, DIRECTORY, false, deadline);
        (names.await?, entity::NAME_DIRECTORY)
    } else {
        let ids = registry.sorted_names::<Entity>(home, DIRECTORY, false, deadline);
        (ids.await?, "")
    };
    let denied = ranges.denied(keys.entries(), directory, may_read).take(limit);
    Ok(denied.map(|(key, _)| key.to_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::entity::Alias;
    use conclave_catalog::registry::IndexedRecord;

    #[test]
    fn the_index_has_every_name_by_its_local_part() {
        let mut alias = Alias::new("auth_oidc_1", "Subject", 0);
        alias
            .metadata
            .insert("username".to_owned(), "Ada@a.example".to_owned());
        alias.former_names.push("Former".to_owned());
        let mut entity = Entity::new(0);
        entity.aliases.push(alias);
        entity.certificate_principals.insert("cn:Ada".to_owned());
        let keys = entity.index_keys();
        for text in ["subject", "ada", "ada@", "ada@a.example", "former", "cn:ada"] {
            assert!(keys.contains(&search_key(text)), "{text}");
        }
        assert!(!keys.contains(&search_key(&entity.name)));
        let prefix = Registry::text_key("");
        let text = keys.iter().find(|key| key.starts_with(&prefix)).expect("a text");
        for part in [
            "subject",
            "ada@a.example",
            "former",
            "cn:ada",
            entity.name.as_str(),
            entity.id.as_str(),
        ] {
            assert!(text.contains(&fold_case(part)), "{part}");
        }
    }
}
