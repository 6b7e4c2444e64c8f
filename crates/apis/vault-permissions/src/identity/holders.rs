//! Lists entities and groups for the `access` report and for the holders of a policy.
//! The names of AppRole aliases are redacted, because they are role IDs.

use super::{
    entity::{self, Entity, EntityKey, audit_alias},
    group::Groups,
};
use conclave_api::AppState;
use conclave_catalog::registry::Page;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use std::sync::Arc;

const PAGE_SIZE: usize = 256;

/// An entity, and the auth mounts at which it has logged in.
pub struct EntitySummary {
    pub id: String,
    pub name: String,
    pub verified_name: String,
    pub policies: Vec<String>,
    pub aliases: Vec<AliasSummary>,
}

/// An entity's name at one auth mount.
pub struct AliasSummary {
    pub mount_accessor: String,
    pub name: String,
}

/// One page of a namespace's entities, after the one with the ID `after`.
pub async fn entity_page(
    app: &AppState,
    home: &NamespacePath,
    after: Option<&str>,
) -> Result<Page<EntitySummary>, OperationError> {
    let summarize = |entity: Arc<Entity>| Some(summarize(&entity));
    entity::page(app, home, after, PAGE_SIZE, summarize, app.deadline()).await
}

pub fn summarize(entity: &Entity) -> EntitySummary {
    let aliases = entity.aliases.iter().map(|alias| AliasSummary {
        mount_accessor: alias.mount_accessor.clone(),
        name: audit_alias(&alias.mount_accessor, &alias.name).to_owned(),
    });
    EntitySummary {
        id: entity.id.clone(),
        name: entity.name.clone(),
        verified_name: entity.verified_name().to_owned(),
        policies: entity.policies.clone(),
        aliases: aliases.collect(),
    }
}

/// The ID of the entity that has this alias.
pub async fn entity_of_alias(
    app: &AppState,
    home: &NamespacePath,
    mount_accessor: &str,
    name: &str,
) -> Result<Option<String>, OperationError> {
    let key = EntityKey::Alias { mount_accessor, name };
    let entity = entity::find(app, home, key, app.deadline()).await?;
    Ok(entity.map(|entity| entity.id.clone()))
}

/// The name of each group, and the policies that it gives its members, including those of its ancestors.
pub fn group_policies(groups: &Groups) -> Vec<(String, Vec<String>)> {
    let mut entries = Vec::new();
    for group in groups.all() {
        let mut policies = group.policies.clone();
        for ancestor in groups.ancestors_of([group.id.as_str()]).into_values() {
            policies.extend(ancestor.policies.iter().cloned());
        }
        policies.sort_unstable();
        policies.dedup();
        entries.push((group.name.clone(), policies));
    }
    entries
}
