//! The names and aliases that only one entity or group of a namespace can have.

use super::{Alias, Entity, Fields, Group, Namespace, Object, relations::mount_of, to_fields};
use std::collections::{BTreeMap, HashMap, HashSet};

/// Something that only one entity or group can have. Names are in lower case.
#[derive(PartialEq, Eq, Hash)]
pub enum Claim {
    Name(String),
    Alias { mount_accessor: String, name: String },
    AliasId(String),
}

/// Which of Conclave's entities or groups has each name and alias.
pub struct Holders {
    pub by_claim: HashMap<Claim, Object>,
    /// The holders that lose a name or alias in this run, and whether each was as an import left it.
    pub previous_holders: BTreeMap<Object, bool>,
    /// Everything that the objects which take from them have.
    pub taken_claims: HashSet<Claim>,
}

impl Holders {
    pub fn new(object_claims: impl Iterator<Item = (Object, Vec<Claim>)>) -> Self {
        let pairs = object_claims
            .flat_map(|(object, claims)| claims.into_iter().map(move |claim| (claim, object.clone())));
        Self {
            by_claim: pairs.collect(),
            previous_holders: BTreeMap::new(),
            taken_claims: HashSet::new(),
        }
    }
}

/// The claims of an entity or group with this name and these aliases.
pub fn claims<'n>(name: &str, aliases: impl IntoIterator<Item = &'n Alias>) -> Vec<Claim> {
    let mut claims = vec![Claim::Name(name.to_lowercase())];
    claims.extend(aliases.into_iter().flat_map(alias_claims));
    claims
}

impl Entity {
    pub fn has_login(&self, mount_accessor: &str, name: &str) -> bool {
        let mut aliases = self.aliases.iter();
        aliases.any(|alias| {
            alias.mount_accessor == mount_accessor && alias.name.to_lowercase() == name.to_lowercase()
        })
    }

    /// Whether replacing this disabled entity with `new_entity` lets one of its logins or certificates in again.
    pub fn is_unlocked_by(&self, new_entity: &Self) -> bool {
        let is_kept = |alias: &Alias| new_entity.has_login(&alias.mount_accessor, &alias.name);
        let (principals, new_principals) = (&self.certificate_principals, &new_entity.certificate_principals);
        !(new_entity.disabled && self.aliases.iter().all(is_kept) && principals.is_subset(new_principals))
    }

    /// For a report: the logins and certificates of this disabled entity that work again once `new_entity` has replaced it or
    /// taken its aliases. Without any, it is the entity's name.
    pub fn unlocked_logins(&self, namespace: &Namespace, new_entity: &Self) -> Vec<String> {
        let is_unlocked = |is_at_new_entity: bool| match is_at_new_entity {
            true => !new_entity.disabled,
            false => self.id == new_entity.id,
        };
        let aliases = self.aliases.iter();
        let aliases =
            aliases.filter(|alias| is_unlocked(new_entity.has_login(&alias.mount_accessor, &alias.name)));
        let mut logins = Vec::from_iter(aliases.map(|alias| match mount_of(namespace, alias) {
            Some((path, mount)) if mount.engine != "approle" => format!("auth/{path}/{}", alias.name),
            // The name may be a role ID.
            _ => format!("a login of {}", self.name),
        }));
        let principals = self.certificate_principals.iter();
        let principals =
            principals.filter(|name| is_unlocked(new_entity.certificate_principals.contains(*name)));
        logins.extend(principals.cloned());
        logins.extend(logins.is_empty().then(|| self.name.clone()));
        logins
    }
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
