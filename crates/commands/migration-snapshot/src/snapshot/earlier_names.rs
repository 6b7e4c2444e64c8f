//! Finds the earlier names that an import must add to an entity, because an offboarding asks about them.
//!
//! The destination records renames itself. But it sees a merge or a moved alias only as a deletion and a creation, and it
//! does not know what another Conclave has recorded.

use super::{Alias, Entity, Namespace};
use conclave_proto::tasks::people::{EARLIER_NAMES_MAX, LoginMetadata, Person, PersonLogin};
use std::collections::{BTreeMap, HashMap, HashSet};

const NAME_BYTES_MAX: usize = 1_024;

/// Names by the ID of an entity or alias, newest first.
pub type NamesById = BTreeMap<String, Vec<String>>;
/// The names for each entity and its aliases, by the entity's ID.
pub type NamesByEntity = BTreeMap<String, NamesById>;

/// The names that the source's entities and aliases lack at the destination. `pending_names` is the previous result: once an
/// entity is pruned or has lost an alias, the destination no longer shows them.
pub fn missing_names(
    source: &Namespace,
    destination: &Namespace,
    pending_names: &NamesByEntity,
) -> NamesByEntity {
    let methods = Methods::of(destination);
    let names_of = |alias: &Alias| methods.alias_names(alias);
    let (source_aliases, old_aliases) = (aliases_by_id(source), aliases_by_id(destination));
    let pending_by_id: HashMap<&String, &Vec<String>> = pending_names.values().flatten().collect();
    let is_source_alias = |id: &str| source_aliases.contains_key(id);
    let mut missing_names = NamesByEntity::new();
    for entity in source.entities.values() {
        let mut own_names = entity.earlier_names.clone();
        let merged_ids = entity.merged_entity_ids.iter();
        for merged_entity in merged_ids.clone().filter_map(|id| destination.entities.get(id)) {
            own_names.extend(merged_entity.own_names());
            let dropped_aliases = merged_entity
                .aliases
                .iter()
                .filter(|alias| !is_source_alias(&alias.id));
            own_names.extend(dropped_aliases.flat_map(names_of));
        }
        let pending_lists = merged_ids
            .chain([&entity.id])
            .filter_map(|id| pending_names.get(id));
        for (_, names) in pending_lists.flatten().filter(|(id, _)| !is_source_alias(id)) {
            own_names.extend_from_slice(names);
        }
        let mut lists = vec![(&entity.id, own_names)];
        for alias in &entity.aliases {
            let old_alias = old_aliases.get(&*alias.id);
            let moved_alias = old_alias.filter(|(owner_id, _)| *owner_id != entity.id);
            let mut names = alias.earlier_names.clone();
            names.extend(moved_alias.into_iter().flat_map(|(_, alias)| names_of(alias)));
            names.extend(
                pending_by_id
                    .get(&alias.id)
                    .copied()
                    .into_iter()
                    .flatten()
                    .cloned(),
            );
            lists.push((&alias.id, names));
        }
        lists.retain(|(_, names)| !names.is_empty());
        for (id, names) in lists {
            let names = methods.new_names(destination.entities.get(&entity.id), names);
            if !names.is_empty() {
                missing_names
                    .entry(entity.id.clone())
                    .or_default()
                    .insert(id.clone(), names);
            }
        }
    }
    missing_names
}

/// The names of the source's `entity` that `kept_entity` lacks, which stays in its place. That one may lack the aliases, so
/// all are for its own list. They only fill that, and an offboarding reports a full one as incomplete.
pub fn names_for_kept_entity(
    (source, entity): (&Namespace, &Entity),
    (destination, kept_entity): (&Namespace, &Entity),
    missing_names: &NamesByEntity,
) -> Vec<String> {
    let mut names = Methods::of(source).entity_names(entity);
    let lists = missing_names
        .get(&entity.id)
        .into_iter()
        .flat_map(BTreeMap::values);
    names.extend(lists.flatten().cloned());
    let mut names = Methods::of(destination).new_names(Some(kept_entity), names);
    names.truncate(EARLIER_NAMES_MAX.saturating_sub(kept_entity.earlier_names.len()));
    names
}

/// The types of a namespace's auth methods, by accessor. An alias's names depend on its type.
struct Methods<'a>(HashMap<&'a str, &'a str>);

impl<'a> Methods<'a> {
    fn of(namespace: &'a Namespace) -> Self {
        let mounts = namespace.auth_mounts.values();
        Self(mounts.map(|mount| (&*mount.accessor, &*mount.engine)).collect())
    }

    fn alias_names(&self, alias: &Alias) -> Vec<String> {
        // Without its mount, the name could be an AppRole's role ID.
        alias.names(self.0.get(&*alias.mount_accessor).unwrap_or(&"approle"))
    }

    fn entity_names(&self, entity: &Entity) -> Vec<String> {
        let alias_names = entity.aliases.iter().flat_map(|alias| self.alias_names(alias));
        entity.own_names().into_iter().chain(alias_names).collect()
    }

    /// As many of `names` as a list holds, without those that `entity` has or that Conclave would reject.
    fn new_names(&self, entity: Option<&Entity>, names: Vec<String>) -> Vec<String> {
        let known_names = entity.into_iter().flat_map(|entity| self.entity_names(entity));
        let mut known_names: HashSet<String> = known_names.map(|name| name.trim().to_lowercase()).collect();
        let is_valid =
            |name: &&str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
        let names = names.iter().map(|name| name.trim()).filter(is_valid);
        let names = names.filter(|name| known_names.insert(name.to_lowercase()));
        names.take(EARLIER_NAMES_MAX).map(str::to_owned).collect()
    }
}

/// Each alias with the ID of its entity.
fn aliases_by_id(namespace: &Namespace) -> HashMap<&str, (&str, &Alias)> {
    let aliases = namespace.entities.values().flat_map(|entity| {
        let aliases = entity.aliases.iter();
        aliases.map(|alias| (&*alias.id, (&*entity.id, alias)))
    });
    aliases.collect()
}

impl Entity {
    /// The current and earlier names that are not those of a login.
    fn own_names(&self) -> Vec<String> {
        let names = Person::given_names(&self.name, &self.metadata);
        [names, self.earlier_names.clone()].concat()
    }

    /// Its own and its aliases' entries of `missing_names`, except for the lists that are full in `old_entity`. An
    /// offboarding reports those as incomplete, and each import would replace their names with the ones that it dropped.
    pub fn names_to_add(&self, old_entity: Option<&Self>, missing_names: &NamesByEntity) -> NamesById {
        let is_full = |id: &str| {
            let mut old_lists = old_entity.into_iter().flat_map(Self::earlier_names_by_id);
            old_lists.any(|(old_id, names)| old_id == id && names.len() >= EARLIER_NAMES_MAX)
        };
        let ids = self
            .earlier_names_by_id()
            .map(|(id, _)| id)
            .filter(|id| !is_full(id));
        ids.filter_map(|id| Some((id.clone(), missing_names.get(&self.id)?.get(id)?.clone())))
            .collect()
    }

    fn earlier_names_by_id(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        let lists = self.aliases.iter().map(|alias| (&alias.id, &alias.earlier_names));
        lists.chain([(&self.id, &self.earlier_names)])
    }
}

impl Alias {
    /// Its current and earlier names.
    fn names(&self, method: &str) -> Vec<String> {
        let (reported, custom) = (&self.metadata, &self.custom_metadata);
        let mut names = PersonLogin::names(method, &self.name, LoginMetadata { reported, custom });
        names.extend(self.verified_email.iter().chain(&self.earlier_names).cloned());
        names
    }
}

#[cfg(test)]
mod tests {
    use super::{super::Mount, *};
    use serde_json::{Value, from_value, json};

    fn namespace(entities: Value) -> Namespace {
        let entities: Vec<Entity> = from_value(entities).unwrap();
        let mount = |engine: &str| {
            let mount = Mount {
                engine: engine.to_owned(),
                accessor: engine.to_owned(),
                ..Mount::default()
            };
            (engine.to_owned(), mount)
        };
        Namespace {
            auth_mounts: ["userpass", "approle"].map(mount).into(),
            entities: BTreeMap::from_iter(entities.into_iter().map(|entity| (entity.id.clone(), entity))),
            ..Namespace::default()
        }
    }

    #[test]
    fn a_merge_passes_on_the_names_of_dropped_aliases_but_no_role_id() {
        let destination = namespace(json!([{"id": "old", "name": "entity_1", "aliases": [
            {"id": "a1", "mount_accessor": "userpass", "name": "ada", "verified_email": "ada@example.org"},
            {"id": "a2", "mount_accessor": "approle", "name": "role-id"},
            {"id": "a3", "mount_accessor": "hidden", "name": "other-role-id"},
        ]}]));
        let source = namespace(json!([{"id": "new", "name": "king", "merged_entity_ids": ["old"]}]));
        let names = missing_names(&source, &destination, &NamesByEntity::new());
        assert_eq!(json!(names["new"]), json!({"new": ["ada", "ada@example.org"]}));
        assert_eq!(missing_names(&source, &namespace(json!([])), &names), names);
    }

    #[test]
    fn the_pending_names_of_a_deleted_alias_go_to_its_last_entity() {
        let alias = json!({"id": "a", "mount_accessor": "userpass", "name": "ada"});
        let destination = namespace(json!([{"id": "old", "aliases": [alias]}]));
        let source = namespace(json!([{"id": "new", "aliases": [alias]}]));
        let pending_names = missing_names(&source, &destination, &NamesByEntity::new());
        assert_eq!(json!(pending_names), json!({"new": {"a": ["ada"]}}));
        let names = missing_names(
            &namespace(json!([{"id": "new"}])),
            &namespace(json!([])),
            &pending_names,
        );
        assert_eq!(json!(names), json!({"new": {"new": ["ada"]}}));
    }

    #[test]
    fn a_kept_entity_gets_the_valid_names_that_fit() {
        let aliases = json!([
            {"id": "a1", "mount_accessor": "approle", "name": "role-id"},
            {"id": "a2", "mount_accessor": "userpass", "name": "tab\tbed", "earlier_names": ["king\n", "byron"]},
        ]);
        let source = namespace(json!([{"id": "e", "name": "Ada", "aliases": aliases}]));
        for (count, expected) in [(0, &["king", "byron"][..]), (15, &["king"]), (16, &[])] {
            let earlier_names = Vec::from_iter((0..count).map(|number: u8| number.to_string()));
            let destination = namespace(json!([{"id": "e", "name": "ada", "earlier_names": earlier_names}]));
            let [theirs, ours] = [&source, &destination].map(|side| (side, &side.entities["e"]));
            assert_eq!(
                names_for_kept_entity(theirs, ours, &NamesByEntity::new()),
                expected
            );
        }
    }

    #[test]
    fn a_full_list_causes_no_further_write() {
        let names: Vec<String> = (0..=EARLIER_NAMES_MAX).map(|number| number.to_string()).collect();
        let with = |names: &[String]| namespace(json!([{"id": "e", "name": "ada", "earlier_names": names}]));
        let to_add = |source: Namespace, destination: Namespace| {
            let names = missing_names(&source, &destination, &NamesByEntity::new());
            json!(source.entities["e"].names_to_add(destination.entities.get("e"), &names))
        };
        assert_eq!(to_add(with(&names[..2]), with(&names[..2])), json!({}));
        assert_eq!(to_add(with(&names[..2]), with(&names[..1])), json!({"e": ["1"]}));
        assert_eq!(to_add(with(&names[..1]), with(&names[1..])), json!({}));
    }
}
