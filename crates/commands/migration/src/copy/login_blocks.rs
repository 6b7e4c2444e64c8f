//! The roles that must not be written, because a login through them would meet an entity, a group or a restriction
//! that did not move.

use crate::{
    report::Status,
    snapshot::{
        Entity, Fields, Namespace,
        relations::{mount_of, with_member_groups},
    },
};
use serde_json::Value;
use std::collections::BTreeMap;

/// The first reason for each blocked mount or alias.
#[derive(Clone, Default)]
pub(super) struct LoginBlocks {
    /// By the mount's path, and the lower-case alias name if only one role has that alias.
    reasons: BTreeMap<(String, Option<String>), (Status, String)>,
}

impl LoginBlocks {
    pub(super) fn block_mount(&mut self, path: &str, status: Status, reason: String) {
        self.reasons
            .entry((path.to_owned(), None))
            .or_insert((status, reason));
    }

    /// Blocks the roles through which an entity can log in.
    pub(super) fn block_entity(&mut self, source: &Namespace, entity: &Entity, status: Status, reason: &str) {
        for alias in &entity.aliases {
            if let Some((path, mount)) = mount_of(source, alias) {
                let name = mount.has_alias_per_role().then(|| alias.name.to_lowercase());
                self.reasons
                    .entry((path.clone(), name))
                    .or_insert_with(|| (status, reason.to_owned()));
            }
        }
    }

    /// Blocks the roles through which a member of a group can log in, or become a member.
    pub(super) fn block_group(&mut self, source: &Namespace, id: &str, status: Status, reason: &str) {
        for group in with_member_groups(source, id) {
            if let Some((path, _)) = group.alias.as_ref().and_then(|alias| mount_of(source, alias)) {
                self.block_mount(path, status, reason.to_owned());
            }
            for entity in group
                .member_entity_ids
                .iter()
                .filter_map(|id| source.entities.get(id))
            {
                self.block_entity(source, entity, status, reason);
            }
        }
    }

    /// Why a role is blocked.
    pub(super) fn of_role(&self, mount: &str, name: &str, role: &Fields) -> Option<(Status, String)> {
        let alias = role.get("role_id").and_then(Value::as_str).unwrap_or(name);
        let keys = [None, Some(alias.to_lowercase())].map(|alias| (mount.to_owned(), alias));
        keys.iter().find_map(|key| self.reasons.get(key)).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::snapshot::{Object, to_fields};
    use serde_json::json;

    #[test]
    fn a_group_blocks_the_roles_of_its_indirect_members() {
        let mut source = Namespace::default();
        for engine in ["approle", "jwt", "userpass"] {
            let mount = to_fields(&json!({"type": engine, "accessor": engine}));
            Object::AuthMount(engine.to_owned()).set(&mut source, Some(mount));
        }
        let mut add = |object: Object, fields: Value| object.set(&mut source, Some(to_fields(&fields)));
        let aliases = json!([{"mount_accessor": "approle", "name": "ID"}, {"mount_accessor": "userpass", "name": "Ada"}]);
        add(
            Object::Entity("e".to_owned()),
            json!({"id": "e", "aliases": aliases}),
        );
        add(
            Object::Group("top".to_owned()),
            json!({"id": "top", "member_group_ids": ["mid", "sso"]}),
        );
        add(
            Object::Group("mid".to_owned()),
            json!({"id": "mid", "member_entity_ids": ["e"], "member_group_ids": ["top"]}),
        );
        add(
            Object::Group("sso".to_owned()),
            json!({"id": "sso", "alias": {"mount_accessor": "jwt", "name": "x"}}),
        );
        let mut blocks = LoginBlocks::default();
        blocks.block_group(&source, "top", Status::Blocked, "why");
        for (mount, name, role, is_blocked) in [
            ("approle", "web", json!({"role_id": "ID"}), true),
            ("approle", "id", json!({"role_id": "other"}), false),
            ("userpass", "ada", json!({}), true),
            ("userpass", "eve", json!({}), false),
            ("jwt", "any", json!({}), true),
        ] {
            assert_eq!(
                blocks.of_role(mount, name, &to_fields(&role)).is_some(),
                is_blocked,
                "{mount} {name}"
            );
        }
    }
}
