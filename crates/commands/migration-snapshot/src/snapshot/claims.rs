//! The names and aliases that only one entity or group of a namespace can have.

use super::{Alias, Entity, Fields, Group, Namespace, Object, to_fields};
use std::collections::HashSet;

/// Something that only one entity or group can have. Names are in lower case.
#[derive(PartialEq, Eq, Hash)]
pub enum Claim {
    Name(String),
    Alias { mount_accessor: String, name: String },
    AliasId(String),
}

/// The claims of an entity or group with this name and these aliases.
pub fn claims<'n>(name: &str, aliases: impl IntoIterator<Item = &'n Alias>) -> Vec<Claim> {
    let mut claims = vec![Claim::Name(name.to_lowercase())];
    claims.extend(aliases.into_iter().flat_map(alias_claims));
    claims
}

fn alias_claims(alias: &Alias) -> [Claim; 2] {
    let by_name = Claim::Alias {
        mount_accessor: alias.mount_accessor.clone(),
        name: alias.name.to_lowercase(),
    };
    [Claim::AliasId(alias.id.clone()), by_name]
}

/// Predicts, for a dry run, the fields of an entity or group after others have taken over `lost_claims`.
pub fn without_claims(
    namespace: &Namespace,
    object: &Object,
    lost_claims: &HashSet<Claim>,
) -> Option<Fields> {
    let is_kept = |alias: &Alias| {
        !alias_claims(alias)
            .iter()
            .any(|claim| lost_claims.contains(claim))
    };
    let kept_name =
        |name: &str, generated_name: String| match lost_claims.contains(&Claim::Name(name.to_lowercase())) {
            true => generated_name,
            false => name.to_owned(),
        };
    match object {
        Object::Entity(id) => {
            let entity = namespace.entities.get(id)?;
            Some(to_fields(&Entity {
                name: kept_name(&entity.name, format!("entity_{id}")),
                aliases: entity
                    .aliases
                    .iter()
                    .filter(|alias| is_kept(alias))
                    .cloned()
                    .collect(),
                ..entity.clone()
            }))
        }
        Object::Group(id) => {
            let group = namespace.groups.get(id)?;
            Some(to_fields(&Group {
                name: kept_name(&group.name, format!("group_{id}")),
                alias: group.alias.clone().filter(is_kept),
                ..group.clone()
            }))
        }
        _ => None,
    }
}
