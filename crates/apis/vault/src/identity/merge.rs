//! The `identity/entity/merge` route, which merges entities into one.

use super::{
    super::{
        body::Body,
        call::Call,
        envelope,
        errors::{VaultError, invalid},
        fields::Fields,
        policies::expiry_clock_ms,
        routes::{Kind, RouteSpec, field},
    },
    entities::replace_members,
    entity::{Alias, Entity, EntityKey, find_in_draft, replace},
    validation::{self, CERTIFICATES_MAX},
};
use conclave_api::ApiResponse;
use conclave_catalog::registry::Draft;
use conclave_cluster::model::Action;
use conclave_service::operations::OperationError;
use std::collections::BTreeSet;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let spec = RouteSpec::new("Merges several entities into one.")
        .write(Action::Put, merge)
        .fields(&[
            field(
                "from_entity_ids",
                Kind::Texts,
                "The entities to merge and delete.",
            ),
            field("to_entity_id", Kind::Text, "The entity that remains."),
            field(
                KEEP,
                Kind::Texts,
                "The alias to keep where two belong to the same mount.",
            ),
            field(
                "force",
                Kind::Flag,
                "Overrides conflicts of MFA secrets, which cannot occur here.",
            )
            .informational(),
        ]);
    vec![("/identity/entity/merge", spec)]
}

const KEEP: &str = "conflicting_alias_ids_to_keep";
/// The maximum number of source entities. All their index records change in one command.
const MERGED_MAX: usize = 16;

async fn merge(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let fields = Fields::read(&body)?;
    let to = validation::parse_name(&fields, "to_entity_id")?;
    let from = fields.strings("from_entity_ids")?.unwrap_or_default();
    let keep = fields.strings(KEEP)?.unwrap_or_default();
    let to = to.ok_or_else(|| invalid("missing entity id to merge to"))?;
    if from.is_empty() {
        return Err(invalid("missing entity ids to merge from"));
    }
    let from = BTreeSet::from_iter(from);
    if from.len() > MERGED_MAX {
        return Err(VaultError::field(
            "from_entity_ids",
            format!("there are more than {MERGED_MAX}"),
        ));
    }
    if from.len() > 1 && keep.len() > 1 {
        return Err(invalid(
            "aliases conflicts cannot be resolved with multiple from entity ids - merge one entity at a time",
        ));
    }
    if from.contains(&to) {
        return Err(invalid("to_entity_id should not be present in from_entity_ids"));
    }
    let change = |draft: &mut Draft<'_>| {
        let find = |draft: &mut Draft<'_>, id: &str, reason: &str| {
            let entity = find_in_draft(draft, call.namespace_path(), EntityKey::Id(id))?;
            entity.ok_or_else(|| OperationError::Invalid(reason.to_owned()))
        };
        let before = find(draft, &to, "entity id to merge to is invalid")?;
        let mut merged_entity = Entity::clone(&before);
        merged_entity.changed_ms = expiry_clock_ms(&call.app);
        for id in &from {
            let source_entity = find(draft, id, "entity id to merge from is invalid")?;
            let target_entity = merged_entity.clone();
            absorb(&mut merged_entity, &source_entity, &keep)?;
            merged_entity.record_merge(&target_entity, &source_entity);
            replace(draft, call.namespace_path(), Some(&source_entity), None)?;
        }
        replace(draft, call.namespace_path(), Some(&before), Some(&merged_entity))?;
        let now = from.iter().map(|id| (id.clone(), Some(to.as_str())));
        replace_members(draft, &call, &now.collect())
    };
    call.change("vault entities", change).await?;
    Ok(envelope::no_content(&call.caller, &[]))
}

/// Takes over another entity's aliases, certificates and IDs, but not its policies. `keep` selects the alias where
/// both have one at the same mount.
fn absorb(entity: &mut Entity, other: &Entity, keep: &[String]) -> Result<(), OperationError> {
    if other.is_disabled && !entity.is_disabled {
        return Err(OperationError::Invalid(format!(
            "entity {} is disabled, and the merge would restore its access: enable it first, or disable entity {} too",
            other.id, entity.id
        )));
    }
    for alias in &other.aliases {
        if let Some(index) = entity
            .aliases
            .iter()
            .position(|existing_alias| existing_alias.mount_accessor == alias.mount_accessor)
        {
            if entity.is_disabled {
                return Err(OperationError::Invalid(format!(
                    "entity {} is disabled, and the merge would drop an alias of the mount {}, whose account could then log in",
                    entity.id, alias.mount_accessor
                )));
            }
            if keep.contains(&entity.aliases[index].id) {
                continue;
            }
            if !keep.contains(&alias.id) {
                return Err(OperationError::Invalid(format!(
                    "both entities have an alias of the mount {}: merge one entity at a time, and name the alias to \
                         keep in {KEEP}: {} or {}",
                    alias.mount_accessor, entity.aliases[index].id, alias.id
                )));
            }
            entity.aliases.remove(index);
        }
        let mut moved_alias = Alias::clone(alias);
        moved_alias.merged_from.push(other.id.clone());
        entity.aliases.push(moved_alias);
    }
    entity
        .certificate_principals
        .extend(other.certificate_principals.iter().cloned());
    if entity.certificate_principals.len() > CERTIFICATES_MAX {
        let reason =
            format!("the merged entity would have more than {CERTIFICATES_MAX} certificate principals");
        return Err(OperationError::Invalid(reason));
    }
    entity.merged.extend(other.merged.iter().cloned());
    entity.merged.push(other.id.clone());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entity(id: &str, aliases: &[&str]) -> Entity {
        let alias = |accessor: &&str| Alias {
            id: format!("{id}-{accessor}"),
            mount_accessor: (*accessor).to_owned(),
            ..Alias::default()
        };
        Entity {
            id: id.to_owned(),
            aliases: aliases.iter().map(alias).collect(),
            ..Entity::default()
        }
    }

    fn merged(keep: &[&str]) -> Result<Vec<String>, OperationError> {
        let keep: Vec<String> = keep.iter().map(|&id| id.to_owned()).collect();
        let mut to = entity("to", &["m1", "m2"]);
        absorb(&mut to, &entity("from", &["m2", "m3"]), &keep)?;
        assert_eq!(to.merged, ["from"]);
        Ok(to.aliases.into_iter().map(|alias| alias.id).collect())
    }

    #[test]
    fn a_merge_keeps_the_chosen_alias_of_a_mount() {
        assert!(merged(&[]).is_err_and(|error| error.to_string().contains("to-m2 or from-m2")));
        assert_eq!(merged(&["to-m2"]).unwrap(), ["to-m1", "to-m2", "from-m3"]);
        assert_eq!(merged(&["from-m2"]).unwrap(), ["to-m1", "from-m2", "from-m3"]);
    }
}
