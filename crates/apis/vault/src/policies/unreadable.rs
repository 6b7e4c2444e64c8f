//! Finds out whether there is a role, group or entity that the caller may not read, without checking each one.

use super::visibility::{may, may_read_identity, name_ranges};
use crate::{call::Call, logins::RolePolicies};
use conclave_catalog::registry::{Record, RegistryError};
use conclave_service::operations::OperationError;
use conclave_vault_permissions::identity::{
    entity::{self, EntityKey},
    group::Groups,
    search_keys,
};
use conclave_vault_policy::Operation;

/// Which users, roles or mappings of an auth mount the caller may read.
#[derive(Clone, Copy)]
pub(crate) struct RoleVisibility<'a> {
    pub(super) call: &'a Call,
    pub(super) mount: &'a str,
    /// Includes the mount.
    pub(super) role_directory: &'a str,
}

impl RoleVisibility<'_> {
    pub(super) fn may_read(self, role: &RolePolicies) -> bool {
        let (call, mount) = (self.call, self.mount);
        let Some(mapping) = &role.mapping else {
            return may_read_in(call, self.role_directory, &role.name);
        };
        let may_list = |directory| may(call, Operation::List, &format!("{mount}{directory}"));
        mapping.directory().is_none_or(may_list) && may_read_in(call, mount, &mapping.path)
    }

    /// The name of a record in the mount's folder that the caller may not read. `mapping_directory` is within the mount,
    /// and `None` for users or roles.
    pub(crate) async fn first_unreadable<R: Record>(
        self,
        accessor: &str,
        mapping_directory: Option<&str>,
    ) -> Result<Option<String>, RegistryError> {
        let call = self.call;
        let (registry, home) = (call.app.operations.registry(), call.namespace_path());
        let directory = match mapping_directory {
            Some(directory) => format!("{}{directory}", self.mount),
            None => self.role_directory.to_owned(),
        };
        if !may(call, Operation::List, &directory) {
            let mut names = registry
                .names_after::<R>(home, accessor, "", 1, call.deadline())
                .await?;
            return Ok(names.pop().map(|name| format!("{accessor}/{name}")));
        }
        let Some(ranges) = name_ranges(call, &directory) else {
            return Ok(None);
        };
        let names = registry
            .sorted_names::<R>(home, accessor, ranges.ignores_case(), call.deadline())
            .await?;
        let may_read = |name: &str| may_read_in(call, &directory, name);
        let first_entry = ranges.denied(names.entries(), "", may_read).next();
        let secret = first_entry.and_then(|(_, secrets)| secrets.first());
        Ok(secret.map(|secret| names.name(secret).to_owned()))
    }
}

fn may_read_in(call: &Call, directory: &str, name: &str) -> bool {
    may(call, Operation::Read, &format!("{directory}{name}"))
}

/// Such a group is denied both by ID and by name, so the search ends with the shorter of the two lists.
pub(super) fn has_unreadable_group(call: &Call, groups: &Groups) -> bool {
    const BY_ID: &str = "identity/group/id/";
    const BY_NAME: &str = "identity/group/name/";
    let (Some(id_ranges), Some(ranges_by_name)) = (name_ranges(call, BY_ID), name_ranges(call, BY_NAME))
    else {
        return false;
    };
    let [by_id, by_name] = groups.indexes();
    let denied_by_id = id_ranges.denied(by_id, "", |id| may_read_in(call, BY_ID, id));
    let denied_by_name = ranges_by_name.denied(by_name, "", |name| may_read_in(call, BY_NAME, name));
    let mut candidates = denied_by_id.zip(denied_by_name).flat_map(<[_; 2]>::from);
    candidates.any(|(_, group)| !may_read_identity(call, "group", &group.id, &group.name))
}

/// Like [`has_unreadable_group`], with ever longer parts of the two lists.
pub(super) async fn has_unreadable_entity(call: &Call) -> Result<bool, OperationError> {
    const BY_ID: &str = "identity/entity/id/";
    const BY_NAME: &str = "identity/entity/name/";
    let (Some(id_ranges), Some(ranges_by_name)) = (name_ranges(call, BY_ID), name_ranges(call, BY_NAME))
    else {
        return Ok(false);
    };
    let (app, home, mut limit) = (&call.app, call.namespace_path(), 1);
    loop {
        for (is_by_name, directory, ranges) in [(false, BY_ID, &id_ranges), (true, BY_NAME, &ranges_by_name)]
        {
            let may_read = move |key: &str| may_read_in(call, directory, key);
            let keys = search_keys::denied_keys(app, home, is_by_name, ranges, may_read, limit).await?;
            for key in &keys {
                let key = if is_by_name {
                    EntityKey::Name(key)
                } else {
                    EntityKey::Id(key)
                };
                let entity = entity::find(app, home, key, call.deadline()).await?;
                if entity.is_some_and(|entity| !may_read_identity(call, "entity", &entity.id, &entity.name)) {
                    return Ok(true);
                }
            }
            if keys.len() < limit {
                return Ok(false);
            }
        }
        limit *= 4;
    }
}
