//! Records the names and addresses that an entity or alias no longer has. A certificate or another login with such a name
//! keeps working, so an offboarding asks about them. They grant nothing, and no lookup uses them.

use super::entity::{Alias, Entity, fold_case};
use conclave_proto::{
    kinds::AuthKind,
    tasks::people::{EARLIER_NAMES_MAX, LoginMetadata, Person, PersonLogin},
};
use std::collections::BTreeMap;

impl Alias {
    fn names(&self) -> Vec<String> {
        let method = self.kind().map(AuthKind::name).unwrap_or_default();
        let (reported, custom) = (&self.metadata, &self.custom_metadata);
        let mut names = PersonLogin::names(method, &self.name, LoginMetadata { reported, custom });
        names.extend(self.verified_email.clone());
        // The name without this suffix was recorded when it passed to another account.
        let suffix = self.former_suffix();
        names.retain(|name| !name.ends_with(&suffix));
        names
    }

    fn all_names(&self) -> Vec<String> {
        [self.names(), self.earlier_names.clone()].concat()
    }

    fn record_names(&mut self, old_names: Vec<String>) {
        let names = self.names();
        record(&mut self.earlier_names, old_names, &names);
    }

    /// Records the names of an alias of the same account, which it replaces.
    pub fn record_replacement(&mut self, old_alias: &Self) {
        self.record_names(old_alias.all_names());
    }

    /// Records the names that it takes from `owner` to another entity.
    pub(super) fn record_move(&mut self, owner: &Entity) {
        for alias in &owner.aliases {
            if alias.id == self.id {
                self.record_names(alias.names());
            } else if self.merged_from.is_empty() && !alias.merged_from.is_empty() {
                // This may undo that merge from the other side, and the entity had its names before it.
                self.record_names(owner.all_own_names());
            }
        }
    }
}

impl Entity {
    fn own_names(&self) -> Vec<String> {
        Person::given_names(&self.name, &self.metadata)
    }

    fn all_own_names(&self) -> Vec<String> {
        [self.own_names(), self.earlier_names.clone()].concat()
    }

    fn record_names(&mut self, old_names: Vec<String>) {
        let names = self.own_names();
        record(&mut self.earlier_names, old_names, &names);
    }

    /// Records the names that it and its aliases have lost since `before`, and those of its deleted aliases.
    pub(super) fn record_renames(&mut self, before: &Self) {
        self.record_names(before.own_names());
        for old_alias in &before.aliases {
            match self.aliases.iter_mut().find(|alias| alias.id == old_alias.id) {
                Some(alias) => alias.record_names(old_alias.names()),
                None => self.record_names(old_alias.all_names()),
            }
        }
    }

    /// Records the names that it has not taken over from `source` in a merge. The aliases from there get them too, because a
    /// later unlink may undo a wrong merge, or only give a login to someone else.
    pub fn record_merge(&mut self, before: &Self, source: &Self) {
        self.record_names(source.all_own_names());
        for alias in &mut self.aliases {
            if source.aliases.iter().any(|other| other.id == alias.id) {
                alias.record_names(source.all_own_names());
            }
            // Of two aliases at one mount, the merge keeps only one.
            let rivals = [before, source].map(|entity| entity.alias(&alias.mount_accessor));
            if let Some(dropped) = rivals.into_iter().flatten().find(|other| other.id != alias.id) {
                alias.record_names(dropped.all_names());
            }
        }
    }

    /// Records the names that an import gives for its ID and for those of its aliases.
    pub fn record_import(&mut self, names_by_id: &BTreeMap<String, Vec<String>>) {
        let names = |id: &str| names_by_id.get(id).cloned().unwrap_or_default();
        self.record_names(names(&self.id));
        for alias in &mut self.aliases {
            alias.record_names(names(&alias.id));
        }
    }

    pub(super) fn clear_earlier_names(&mut self) {
        self.earlier_names.clear();
        for alias in &mut self.aliases {
            alias.earlier_names.clear();
        }
    }
}

/// Puts the lost names first. The list never shrinks, so a full one means that names may be missing.
fn record(earlier_names: &mut Vec<String>, old_names: Vec<String>, names: &[String]) {
    for old_name in old_names.into_iter().rev() {
        let folded_name = fold_case(&old_name);
        if names.iter().all(|name| fold_case(name) != folded_name) {
            earlier_names.retain(|name| fold_case(name) != folded_name);
            earlier_names.insert(0, old_name);
            earlier_names.truncate(EARLIER_NAMES_MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entity_with(mount_accessor: &str, name: &str) -> Entity {
        let mut entity = Entity::new(0);
        entity.aliases.push(Alias::new(mount_accessor, name, 0));
        entity
    }

    fn change(entity: &mut Entity, update: impl FnOnce(&mut Entity)) {
        let before = entity.clone();
        update(entity);
        entity.record_renames(&before);
    }

    #[test]
    fn an_alias_keeps_its_newest_names_once() {
        let mut entity = entity_with("auth_ldap_1", "ada");
        for name in ["ADA", "king", "Ada", "lovelace"] {
            change(&mut entity, |entity| entity.aliases[0].name = name.to_owned());
        }
        assert_eq!(entity.aliases[0].earlier_names, ["Ada", "king"]);
        for number in 0..=EARLIER_NAMES_MAX {
            change(&mut entity, |entity| entity.aliases[0].name = number.to_string());
        }
        let newest_first = (0..EARLIER_NAMES_MAX).rev().map(|number| number.to_string());
        assert_eq!(entity.aliases[0].earlier_names, Vec::from_iter(newest_first));
        assert!(entity.earlier_names.is_empty());
    }

    #[test]
    fn a_deleted_alias_leaves_its_names_but_no_role_id() {
        let mut entity = entity_with("auth_approle_1", "role-id");
        entity.aliases.push(Alias::new("auth_userpass_1", "ada", 0));
        change(&mut entity, |entity| {
            entity.name = "employee-17".to_owned();
            entity.aliases[0].name = "other-role-id".to_owned();
            entity.aliases[1].name = "king".to_owned();
        });
        change(&mut entity, |entity| entity.aliases.clear());
        assert_eq!(entity.earlier_names, ["king", "ada"]);
    }

    #[test]
    fn a_merge_records_the_names_that_it_drops() {
        let (before, mut source) = (entity_with("auth_oidc_1", "1"), entity_with("auth_oidc_1", "2"));
        source.name = "lovelace".to_owned();
        source.aliases[0].verified_email = Some("ada@example.org".to_owned());
        let mut entity = before.clone();
        entity.record_merge(&before, &source);
        assert_eq!(entity.earlier_names, ["lovelace"]);

        source.aliases.push(Alias::new("auth_userpass_1", "ada", 0));
        let mut entity = before.clone();
        entity.aliases.push(source.aliases[1].clone());
        entity.record_merge(&before, &source);
        assert_eq!(entity.earlier_names, ["lovelace"]);
        assert_eq!(entity.aliases[0].earlier_names, ["2", "ada@example.org"]);
        assert_eq!(entity.aliases[1].earlier_names, ["lovelace"]);
    }

    #[test]
    fn only_a_login_from_before_a_merge_takes_the_name_of_its_entity() {
        let mut entity = entity_with("auth_github_1", "agh");
        entity.name = "anna".to_owned();
        entity.aliases.push(Alias::new("auth_ldap_1", "bob", 0));
        let names_after_move = |entity: &Entity, index: usize| {
            let mut alias = entity.aliases[index].clone();
            alias.record_move(entity);
            alias.earlier_names
        };
        assert!(names_after_move(&entity, 0).is_empty());
        entity.aliases[1].merged_from.push("other".to_owned());
        assert_eq!(names_after_move(&entity, 0), ["anna"]);
        assert!(names_after_move(&entity, 1).is_empty());
    }
}
