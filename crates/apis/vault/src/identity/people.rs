//! Entities as people and applications: their search, and the owners of rows in the `access` report.

use super::entity::{self, Entity, EntityKey, audit_alias};
use crate::{
    call::Call,
    envelope,
    errors::VaultError,
    query,
    search::{self, SearchBounds},
};
use conclave_api::{ApiResponse, AppState};
use conclave_proto::{
    kinds::AuthKind,
    reports::AccessOwner,
    tasks::people::{Application, LoginMetadata, Person, PersonLogin, fold_for_search},
};
use conclave_service::{
    leases::Token,
    mounts::{LocatedMount, MountMap, Namespace},
    operations::OperationError,
};
use conclave_vault_permissions::{identity::search_keys, past::PastPermissions};
use conclave_vault_policy::{NameRanges, Operation};
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc};

const ENTITIES_PER_READ: usize = 1_024;

/// Describes the entities of one namespace, from this node's applied state.
pub struct People<'a> {
    app: &'a AppState,
    namespace: &'a Namespace,
    /// By accessor.
    mounts: Arc<MountMap>,
    /// Replaces the applied state.
    past: Option<&'a PastPermissions>,
}

impl<'a> People<'a> {
    pub async fn of(app: &'a AppState, namespace: &'a Namespace) -> Result<Self, OperationError> {
        let mounts = app.mounts.by_accessor(namespace, app.deadline()).await?;
        Ok(Self {
            app,
            namespace,
            mounts,
            past: None,
        })
    }

    pub(crate) fn new(
        app: &'a AppState,
        namespace: &'a Namespace,
        mounts: &[Arc<LocatedMount>],
        past: Option<&'a PastPermissions>,
    ) -> Self {
        let mounts = mounts
            .iter()
            .map(|located_mount| (located_mount.mount.accessor.clone(), located_mount.clone()));
        Self {
            app,
            namespace,
            mounts: Arc::new(mounts.collect()),
            past,
        }
    }

    /// The path and type of a mount.
    fn mount(&self, accessor: &str) -> Option<(&str, &'static str)> {
        let located_mount = self.mounts.get(accessor)?;
        Some((located_mount.path.as_str(), located_mount.mount.engine.name()))
    }

    /// The owner of a user or role. A token role has none, and the roles of an OIDC method are for many people.
    pub(crate) async fn owner_of_role(
        &self,
        accessor: &str,
        name: &str,
    ) -> Result<Option<AccessOwner>, OperationError> {
        let Some((mount, method)) = self.mount(accessor) else {
            return Ok(None);
        };
        Ok(match AuthKind::parse(method) {
            Some(AuthKind::Token | AuthKind::Oidc) | None => None,
            Some(AuthKind::Userpass) => {
                let key = EntityKey::Alias {
                    mount_accessor: accessor,
                    name,
                };
                let person = self.find(key).await?;
                let person = person.unwrap_or_else(|| Person::of_user(mount, accessor, name));
                Some(self.owner("person", person.id, person.name))
            }
            // Only a user's mapping has an owner, and only once that user has logged in.
            Some(AuthKind::Ldap | AuthKind::Github) => match name.strip_prefix("user:") {
                Some(name) => {
                    let person = self
                        .find(EntityKey::Alias {
                            mount_accessor: accessor,
                            name,
                        })
                        .await?;
                    person.map(|person| self.owner("person", person.id, person.name))
                }
                None => None,
            },
            Some(
                AuthKind::Approle | AuthKind::Kubernetes | AuthKind::Jwt | AuthKind::Aws | AuthKind::Cert,
            ) => self.application(accessor, name),
        })
    }

    /// The owner of an entity, or of a token that has this entity.
    pub(crate) async fn owner_of_entity(
        &self,
        id: &str,
        token: Option<&Token>,
    ) -> Result<Option<AccessOwner>, OperationError> {
        let person = match self.find(EntityKey::Id(id)).await? {
            None => self.find(EntityKey::FormerId(id)).await?,
            person => person,
        };
        let Some(person) = person else {
            return Ok(None);
        };
        if !person.is_application {
            return Ok(Some(self.owner("person", person.id, person.name)));
        }
        // One entity can log in with several roles, so the token's own login is more exact than the entity's last.
        let login = token.and_then(|token| token.identity.as_deref()?.chain().last());
        let own_role = login.and_then(|login| login.auth_accessor.as_ref().zip(login.role.as_ref()));
        let last_role = person
            .logins
            .iter()
            .find_map(|login| Some((&login.accessor, login.role.as_ref()?)));
        Ok(own_role
            .or(last_role)
            .and_then(|(accessor, role)| self.application(accessor, role)))
    }

    fn application(&self, accessor: &str, role: &str) -> Option<AccessOwner> {
        let (mount, method) = self.mount(accessor)?;
        let id = format!("{}{role}", Application::directory(mount, method)?);
        Some(self.owner("application", id, role.to_owned()))
    }

    fn owner(&self, kind: &str, id: String, name: String) -> AccessOwner {
        let mut owner = AccessOwner::default();
        (owner.kind, owner.id, owner.name) = (kind.to_owned(), id, name);
        owner.namespace = self.namespace.path.as_str().to_owned();
        owner
    }

    async fn find(&self, key: EntityKey<'_>) -> Result<Option<Person>, OperationError> {
        Ok(self.entity(key).await?.map(|entity| self.describe(&entity)))
    }

    pub(crate) async fn entity(&self, key: EntityKey<'_>) -> Result<Option<Arc<Entity>>, OperationError> {
        match self.past {
            Some(past) => Ok(past.entity(key).cloned()),
            None => entity::find(self.app, &self.namespace.home, key, self.app.deadline()).await,
        }
    }

    pub fn describe(&self, entity: &Entity) -> Person {
        let mut person = Person::of_entity(&entity.id, &entity.name, &entity.metadata, entity.is_disabled);
        for alias in &entity.aliases {
            let (mount, method) = self.mount(&alias.mount_accessor).unwrap_or_default();
            let login = PersonLogin {
                mount: mount.to_owned(),
                method: method.to_owned(),
                accessor: alias.mount_accessor.clone(),
                name: audit_alias(&alias.mount_accessor, &alias.name).to_owned(),
                role: None,
            };
            let metadata = LoginMetadata {
                reported: &alias.metadata,
                custom: &alias.custom_metadata,
            };
            person.add_login(login, metadata);
        }
        // Without a verified name, a role or claim is still more readable than the generated one.
        if entity.verified_name() != entity.name {
            entity.verified_name().clone_into(&mut person.name);
        }
        for name in entity.verified_names() {
            person.add_name(name);
        }
        person.certificate_principals = entity.certificate_principals.iter().cloned().collect();
        person
    }
}

/// `LIST identity/entity/id?search=TEXT`: the entities with any of these texts in a name or ID, and those with a name
/// that starts with a `prefix`.
///
/// An entity that the caller may not read is only counted, whether or not it matches.
pub(super) async fn search(call: &Call, texts: &[String]) -> Result<ApiResponse, VaultError> {
    let is_exact = query::flag_parameter(call.query(), "exact")?;
    let wants_applications = !query::flag_parameter(call.query(), "people_only")?;
    let is_disabled_only = query::flag_parameter(call.query(), "disabled_only")?;
    let texts: Vec<String> = texts.iter().map(|text| fold_for_search(text)).collect();
    let prefixes = search::parameters(call, "prefix");
    let prefixes: Vec<String> = prefixes.iter().map(|prefix| fold_for_search(prefix)).collect();
    let has_prefix = |name: &String| {
        prefixes
            .iter()
            .any(|prefix| fold_for_search(name).starts_with(prefix))
    };
    call.audit_lookup("all vault entities").await?;
    let acl = search::current_acl(call).await?;
    let bounds = SearchBounds::begin(call, acl.as_deref())?;
    // No ID needs a decision of its own if the caller may read them all.
    let acl =
        acl.filter(|acl| !acl.allows_all_reads_below(&call.address.namespace.path, "identity/entity/id/"));
    let people = People::of(&call.app, &call.address.namespace).await?;
    let may_read = |id: &str| {
        acl.as_ref().is_none_or(|acl| {
            let path = format!("identity/entity/id/{id}");
            acl.decide(&search::request(call, Operation::Read, &path))
                .is_some()
        })
    };
    let select = |entity: &Entity| {
        let (person, identifiers) = (people.describe(entity), entity.identifiers());
        let is_match = texts.iter().any(|text| person.matches(text, is_exact))
            || identifiers
                .iter()
                .any(|identifier| texts.contains(&fold_for_search(identifier)))
            || person.names.iter().any(has_prefix);
        (is_match && (wants_applications || !person.is_application)).then(|| (entity.id.clone(), person))
    };
    let (mut key_info, mut unreadable, mut after) = (BTreeMap::new(), 0_usize, bounds.after.clone());
    let (home, mut candidates) = (call.namespace_path(), None);
    if is_exact && !is_disabled_only && after.is_none() {
        candidates = match search_keys::candidates(&call.app, home, &texts, &prefixes, bounds.limit).await {
            // The scan skips a corrupt record.
            Err(OperationError::Damaged(_)) => None,
            result => result?,
        };
    }
    // A search that matches most entities needs little more than its limit.
    let mut read_size = bounds.limit.min(ENTITIES_PER_READ);
    // The IDs that can match, from an index. Only those are decrypted.
    let indexed_ids = if is_disabled_only {
        let mut ids = search_keys::disabled_ids(&call.app, home).await?;
        ids.retain(|id| Some(id) > after.as_ref());
        Some(ids)
    } else if !is_exact && prefixes.is_empty() && !texts.iter().any(String::is_empty) {
        Some(search_keys::partial_candidates(&call.app, home, &texts, after.as_deref()).await?)
    } else {
        None
    };
    let is_indexed = candidates.is_some() || indexed_ids.is_some();
    let next = if let Some(entities) = candidates {
        let readable_entities = entities.iter().filter(|entity| may_read(&entity.id));
        key_info.extend(readable_entities.filter_map(|entity| select(entity)));
        None
    } else if let Some(ids) = indexed_ids {
        let mut last_id = None;
        for id in ids {
            if !may_read(&id) {
                continue;
            }
            match people.entity(EntityKey::Id(&id)).await {
                Ok(Some(entity)) if entity.is_disabled || !is_disabled_only => {
                    key_info.extend(select(&entity))
                }
                Ok(_) | Err(OperationError::Damaged(_)) => {}
                Err(error) => return Err(error.into()),
            }
            if bounds.is_reached(key_info.len()) {
                last_id = Some(id);
                break;
            }
        }
        last_id
    } else {
        'scan: loop {
            let page = entity::page(
                &call.app,
                home,
                after.as_deref(),
                read_size,
                Some,
                call.deadline(),
            )
            .await?;
            read_size = (read_size * 2).clamp(1, ENTITIES_PER_READ);
            for entity in &page.picked {
                if may_read(&entity.id) {
                    key_info.extend(select(entity));
                } else {
                    unreadable += 1;
                }
                if bounds.is_reached(key_info.len()) {
                    break 'scan Some(entity.id.clone());
                }
            }
            if !page.has_more {
                break None;
            }
            after = page.picked.last().map(|entity| entity.id.clone());
        }
    };
    // The disabled entities are not in the scan's order, so their first page counts for all pages.
    if let Some(acl) = acl
        .as_ref()
        .filter(|_| is_indexed && (!is_disabled_only || after.is_none()))
    {
        let ranges = NameRanges::new(acl, &call.address.namespace.path, "identity/entity/id/");
        let page_bounds = (after.as_deref(), next.as_deref().filter(|_| !is_disabled_only));
        unreadable = search_keys::count_denied(&call.app, home, &ranges, may_read, page_bounds).await?;
    }
    let keys: Vec<&String> = key_info.keys().collect();
    let result = json!({ "keys": keys, "key_info": key_info, "next": next, "unreadable": unreadable });
    Ok(envelope::ok(&call.caller, &result))
}
