//! The stored form of an entity: one record under its ID, and small index records for its unique keys.
//!
//! The fields that are skipped if empty exist since state machine version 15.

use super::{certificate_link, group_age::Confirmation};
use conclave_api::AppState;
use conclave_catalog::registry::{Draft, HistoryView, IndexedRecord, Page, Record, RecordLookup};
use conclave_cluster::apply::CLUSTER_SETTINGS;
use conclave_proto::{kinds::AuthKind, tasks::APP_KEY};
use conclave_service::{
    mounts::Engine,
    operations::{OperationError, Operations},
};
use conclave_types::{audit_details, name::NamespacePath, plaintext};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The registry directory of entities and their index records.
pub(super) const DIRECTORY: &str = "identity";
/// Within that, the index records of the entities' names.
pub(super) const NAME_DIRECTORY: &str = "name/";
/// How many people with one name a search of the audit log follows.
const NAMESAKES_MAX: usize = 100;

/// A user or application, across all auth methods. Fields added later need a default.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entity {
    /// Random and immutable.
    pub id: String,
    /// Unique in the namespace, ignoring case.
    pub name: String,
    pub metadata: BTreeMap<String, String>,
    /// Policies that the entity's tokens have in addition to their own.
    pub policies: Vec<String>,
    /// The tokens of a disabled entity are denied everything.
    pub is_disabled: bool,
    /// The IDs of the entities that were merged into this one.
    pub merged: Vec<String>,
    /// At most one per auth mount.
    pub aliases: Vec<Alias>,
    /// The person's client certificates, such as `cn:ada`. They get no access from the entity, but are denied while it is disabled.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub certificate_principals: BTreeSet<String>,
    /// The names and addresses that it or a deleted alias had, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_names: Vec<String>,
    /// Unix time in milliseconds, by a node's clock, like all times in this module.
    pub made_ms: u64,
    pub changed_ms: u64,
}

/// An entity's name at one auth mount.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alias {
    pub id: String,
    pub mount_accessor: String,
    pub name: String,
    /// The account's immutable ID, which takes precedence over the name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
    /// The former names of a GitHub account that stay reserved for it, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub former_names: Vec<String>,
    /// The names and addresses that it had, whoever changed them, newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub earlier_names: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verified_email: Option<String>,
    /// The metadata of the last login.
    pub metadata: BTreeMap<String, String>,
    /// The group names that the auth method reported at the last login.
    pub groups: BTreeSet<String>,
    /// `None` if it has no groups, or their age is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmation: Option<Confirmation>,
    /// Metadata set by administrators or by the role.
    pub custom_metadata: BTreeMap<String, String>,
    /// The keys of `custom_metadata` that the last login took from its role. The next login replaces them.
    pub role_metadata_keys: BTreeSet<String>,
    /// The IDs of the entities that it belonged to before merges.
    pub merged_from: Vec<String>,
    pub made_ms: u64,
    pub changed_ms: u64,
}

impl Alias {
    /// Of what logins write, it has only the name and the groups. The rest can differ at each login.
    fn history_fields(&self) -> Value {
        let mut custom_metadata = self.custom_metadata.clone();
        custom_metadata.retain(|key, _| !self.role_metadata_keys.contains(key));
        json!({
            "id": self.id,
            "mount_accessor": self.mount_accessor,
            "name": audit_alias(&self.mount_accessor, &self.name),
            "groups": self.groups,
            "custom_metadata": custom_metadata,
        })
    }
}

impl Record for Entity {
    const KIND: &'static str = "vault entity";
    const ARE_MANY: bool = true;

    fn history_view(&self, _: &str) -> Option<HistoryView> {
        let fields = json!({
            "name": self.name,
            "metadata": self.metadata,
            "policies": self.policies,
            "disabled": self.is_disabled,
            "certificate_principals": self.certificate_principals,
            "aliases": self.aliases.iter().map(Alias::history_fields).collect::<Value>(),
        });
        let path = format!("identity/entity/id/{}", self.id);
        let mut view = HistoryView::new("person", &self.name, path, fields);
        let name = self.verified_name();
        view.shown_name = (name != self.name).then(|| name.to_owned());
        Some(view)
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        read(bytes)
    }
}

impl IndexedRecord for Entity {
    const FOLDER: &'static str = DIRECTORY;

    fn index_keys(&self) -> Vec<String> {
        let mut keys: Vec<_> = self.verified_names().map(SharedKey::VerifiedName).collect();
        keys.extend(self.policies.iter().map(String::as_str).map(SharedKey::Policy));
        for alias in &self.aliases {
            let mount_accessor = alias.mount_accessor.as_str();
            let (groups, former_names) = (alias.groups.iter(), alias.former_names.iter());
            keys.extend(groups.map(|name| SharedKey::ReportedGroup { mount_accessor, name }));
            keys.extend(former_names.map(|name| SharedKey::FormerName { mount_accessor, name }));
            let reported_role = ["role_name", "role", "cert_name"]
                .iter()
                .find_map(|key| alias.metadata.get(*key));
            let role = alias.custom_metadata.get(APP_KEY).or(reported_role);
            keys.extend(role.map(|name| SharedKey::Role { mount_accessor, name }));
            let unbound_id = alias.known_provider_id().filter(|_| alias.provider_id.is_none());
            keys.extend(unbound_id.map(|id| SharedKey::UnboundProviderId { mount_accessor, id }));
            keys.extend(self.offboarded_keys(alias));
        }
        let keys = keys.into_iter().map(SharedKey::text);
        keys.chain(self.search_keys()).collect()
    }
}

/// A key that several entities can have. Each node indexes these in memory.
#[derive(Clone, Copy)]
pub enum SharedKey<'a> {
    VerifiedName(&'a str),
    /// One of the entity's own policies.
    Policy(&'a str),
    /// The role of the last login at a mount.
    Role {
        mount_accessor: &'a str,
        name: &'a str,
    },
    /// A group that the last login at a mount reported.
    ReportedGroup {
        mount_accessor: &'a str,
        name: &'a str,
    },
    FormerName {
        mount_accessor: &'a str,
        name: &'a str,
    },
    /// A provider's ID that is only in an alias's metadata.
    UnboundProviderId {
        mount_accessor: &'a str,
        id: &'a str,
    },
    /// The name of a disabled entity's account.
    OffboardedName {
        provider: AuthKind,
        name: &'a str,
    },
    OffboardedProviderId {
        provider: AuthKind,
        id: &'a str,
    },
}

impl SharedKey<'_> {
    pub(super) fn text(self) -> String {
        match self {
            Self::Policy(name) => format!("policy/{name}"),
            Self::Role { mount_accessor, name } => format!("role/{mount_accessor}/{}", fold_case(name)),
            Self::VerifiedName(name) => format!("name/{}", fold_case(name)),
            Self::ReportedGroup { mount_accessor, name } => {
                format!("group/{mount_accessor}/{}", fold_case(name))
            }
            Self::FormerName { mount_accessor, name } => {
                format!("former/{mount_accessor}/{}", fold_case(name))
            }
            Self::UnboundProviderId { mount_accessor, id } => format!("id/{mount_accessor}/{id}"),
            Self::OffboardedName { provider, name } => {
                format!("offboarded-name/{}/{}", provider.name(), fold_case(name))
            }
            Self::OffboardedProviderId { provider, id } => format!("offboarded-id/{}/{id}", provider.name()),
        }
    }
}

/// The IDs of up to `limit` entities that have a key, in this node's applied state.
pub async fn ids_with_key(
    app: &AppState,
    home: &NamespacePath,
    key: SharedKey<'_>,
    limit: usize,
) -> Result<Vec<String>, OperationError> {
    let registry = app.operations.registry();
    let names = registry
        .names_with_key::<Entity>(home, &key.text(), limit, app.deadline())
        .await?;
    let ids = names.iter().filter_map(|name| name.split_once('/'));
    Ok(ids.map(|(_, id)| id.to_owned()).collect())
}

/// A key by which an entity is looked up.
#[derive(Clone, Copy)]
pub enum EntityKey<'a> {
    Id(&'a str),
    /// The ID of an entity that was merged into it.
    FormerId(&'a str),
    Name(&'a str),
    AliasId(&'a str),
    Certificate(&'a str),
    ProviderId {
        mount_accessor: &'a str,
        id: &'a str,
    },
    Alias {
        mount_accessor: &'a str,
        name: &'a str,
    },
}

impl EntityKey<'_> {
    /// The name of the entity's record, or of the index record that points to it.
    pub(crate) fn path(self) -> String {
        match self {
            Self::Id(id) => format!("{DIRECTORY}/{id}"),
            Self::FormerId(id) => format!("{DIRECTORY}/former/{id}"),
            Self::Name(name) => format!("{DIRECTORY}/{NAME_DIRECTORY}{}", fold_case(name)),
            Self::Certificate(principal) => format!("{DIRECTORY}/certificate/{principal}"),
            Self::ProviderId { mount_accessor, id } => {
                format!("{DIRECTORY}/provider-id/{mount_accessor}/{id}")
            }
            Self::AliasId(id) => format!("{DIRECTORY}/alias-id/{id}"),
            Self::Alias { mount_accessor, name } => {
                format!("{DIRECTORY}/alias/{mount_accessor}/{}", fold_case(name))
            }
        }
    }

    /// Describes a lookup by this key for the audit log.
    pub fn audit_description(self) -> String {
        let path = self.path();
        match self {
            Self::Id(_) => format!("{} {path}", Entity::KIND),
            _ => format!("{} {}", EntityIndex::KIND, EntityIndex::audit_name(&path)),
        }
    }
}

/// An alias name as the audit log shows it. AppRole's alias name is the role ID, which can be a whole credential.
///
/// It is left out rather than hashed, because a role ID that an operator chose could be guessed from its hash.
pub fn audit_alias<'a>(mount_accessor: &str, name: &'a str) -> &'a str {
    let engine = mount_accessor
        .strip_prefix("auth_")
        .and_then(|rest| rest.split('_').next());
    if engine == Some(Engine::Approle.name()) {
        "(redacted)"
    } else {
        name
    }
}

/// Folds case, because names are case-insensitive.
pub(super) fn fold_case(name: &str) -> String {
    name.to_lowercase()
}

/// An index record that points to an entity's ID.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct EntityIndex {
    entity: String,
}

impl Record for EntityIndex {
    const KIND: &'static str = audit_details::ENTITY_INDEX;
    const ARE_MANY: bool = true;

    fn audit_name(name: &str) -> Cow<'_, str> {
        match name.splitn(4, '/').collect::<Vec<_>>()[..] {
            [DIRECTORY, "alias", accessor, alias] => {
                format!("{DIRECTORY}/alias/{accessor}/{}", audit_alias(accessor, alias)).into()
            }
            _ => name.into(),
        }
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        read(bytes)
    }
}

pub(super) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    serde_json::from_slice(bytes).ok()
}

/// Reads an entity by ID from this node's applied state, with a precondition that it is unchanged.
pub(super) async fn read_with_precondition(
    app: &AppState,
    home: &NamespacePath,
    id: &str,
    deadline: Instant,
) -> Result<RecordLookup<Entity>, OperationError> {
    let registry = app.operations.registry();
    Ok(registry.lookup(home, &EntityKey::Id(id).path(), deadline).await?)
}

/// Finds an entity in this node's applied state.
pub async fn find(
    app: &AppState,
    home: &NamespacePath,
    key: EntityKey<'_>,
    deadline: Instant,
) -> Result<Option<Arc<Entity>>, OperationError> {
    if let EntityKey::Id(id) = key {
        return Ok(read_with_precondition(app, home, id, deadline).await?.record);
    }
    let registry = app.operations.registry();
    let lookup = registry
        .lookup::<EntityIndex>(home, &key.path(), deadline)
        .await?;
    match lookup.record {
        Some(index) => Ok(read_with_precondition(app, home, &index.entity, deadline)
            .await?
            .record),
        None => Ok(None),
    }
}

/// The IDs under which the audit log knows an entity: its own, then those that were merged into it. `text` is any of
/// them, or its name. Empty if there is no such entity in this node's applied state.
///
/// For `user:NAME`, it returns those IDs of everyone who has that name and may have logged in under another.
pub async fn audited_ids(
    operations: Arc<Operations>,
    home: NamespacePath,
    text: String,
    deadline: Instant,
) -> Result<Vec<String>, OperationError> {
    let registry = operations.registry();
    let mut ids = vec![text.clone()];
    for key in [EntityKey::FormerId(&text), EntityKey::Name(&text)] {
        let index = registry
            .lookup::<EntityIndex>(&home, &key.path(), deadline)
            .await?;
        ids.extend(index.record.map(|index| index.entity.clone()));
    }
    for id in &ids {
        let lookup = registry
            .lookup::<Entity>(&home, &EntityKey::Id(id).path(), deadline)
            .await?;
        if let Some(entity) = lookup.record {
            return Ok([&entity.id].into_iter().chain(&entity.merged).cloned().collect());
        }
    }
    let Some(name) = text.strip_prefix("user:") else {
        return Ok(Vec::new());
    };
    let key = SharedKey::VerifiedName(name).text();
    let paths = registry
        .names_with_key::<Entity>(&home, &key, NAMESAKES_MAX, deadline)
        .await?;
    let mut ids = Vec::new();
    for path in paths {
        let lookup = registry.lookup::<Entity>(&home, &path, deadline).await?;
        if let Some(entity) = lookup.record {
            // Only a provider renames an account.
            let has_one_name = entity.merged.is_empty()
                && matches!(&entity.aliases[..], [alias] if alias.mount_accessor.starts_with("auth_userpass_"));
            if !has_one_name {
                ids.extend([&entity.id].into_iter().chain(&entity.merged).cloned());
            }
        }
    }
    Ok(ids)
}

/// Like [`find`], within a change.
pub fn find_in_draft(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    key: EntityKey<'_>,
) -> Result<Option<Arc<Entity>>, OperationError> {
    if let EntityKey::Id(_) = key {
        return Ok(draft.get(home, &key.path())?);
    }
    match draft.get::<EntityIndex>(home, &key.path())? {
        Some(index) => Ok(draft.get(home, &EntityKey::Id(&index.entity).path())?),
        None => Ok(None),
    }
}

/// Creates, replaces or deletes an entity together with its index records, and records the names that it loses.
pub fn replace(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    before: Option<&Entity>,
    after: Option<&Entity>,
) -> Result<(), OperationError> {
    let mut after = after.cloned();
    if let Some(after) = &mut after {
        if draft.state_machine_version() < CLUSTER_SETTINGS {
            after.clear_earlier_names();
        } else if let Some(before) = before {
            after.record_renames(before);
        }
    }
    store(draft, home, before, after.as_ref())
}

/// Removes an alias that moves to another entity. Its names go with it, because it may never have been this person's.
pub fn detach_alias(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    owner: &Entity,
    alias: &mut Alias,
    now_ms: u64,
) -> Result<(), OperationError> {
    alias.record_move(owner);
    let mut entity = owner.clone();
    entity.aliases.retain(|other_alias| other_alias.id != alias.id);
    entity.changed_ms = now_ms;
    store(draft, home, Some(owner), Some(&entity))
}

fn store(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    before: Option<&Entity>,
    after: Option<&Entity>,
) -> Result<(), OperationError> {
    let (old, new) = (index_keys(before), index_keys(after));
    for key in old.difference(&new) {
        draft.delete::<EntityIndex>(home, key)?;
    }
    if let Some(after) = after {
        for key in new.difference(&old) {
            if draft.get::<EntityIndex>(home, key)?.is_some() {
                let reason = "another entity has the same name or alias".to_owned();
                return Err(OperationError::Invalid(reason));
            }
            let entity = after.id.clone();
            draft.put(home, key, &EntityIndex { entity })?;
        }
        draft.put(home, &EntityKey::Id(&after.id).path(), after)?;
    } else if let Some(before) = before {
        draft.delete::<Entity>(home, &EntityKey::Id(&before.id).path())?;
    }
    certificate_link::replace(draft, home, before, after)
}

/// Deletes an entity that does not exist, so that the attempt is audited.
pub fn audit_absent(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    key: EntityKey<'_>,
) -> Result<(), OperationError> {
    match key {
        EntityKey::Id(_) => draft.delete::<Entity>(home, &key.path())?,
        _ => draft.delete::<EntityIndex>(home, &key.path())?,
    }
    Ok(())
}

/// The names of an entity's index records.
fn index_keys(entity: Option<&Entity>) -> BTreeSet<String> {
    let Some(entity) = entity else {
        return BTreeSet::new();
    };
    let former_ids = entity.merged.iter().map(|id| EntityKey::FormerId(id));
    let aliases = entity.aliases.iter().flat_map(|alias| {
        let by_name = EntityKey::Alias {
            mount_accessor: &alias.mount_accessor,
            name: &alias.name,
        };
        let by_provider_id = alias.provider_id.as_deref().map(|id| EntityKey::ProviderId {
            mount_accessor: &alias.mount_accessor,
            id,
        });
        [EntityKey::AliasId(&alias.id), by_name]
            .into_iter()
            .chain(by_provider_id)
    });
    let principals = entity.certificate_principals.iter();
    let certificates = principals.map(|principal| EntityKey::Certificate(principal));
    let keys = former_ids.chain(aliases).chain([EntityKey::Name(&entity.name)]);
    keys.chain(certificates).map(EntityKey::path).collect()
}

/// Counts a namespace's entities in this node's applied state.
pub async fn count(app: &AppState, home: &NamespacePath, deadline: Instant) -> Result<usize, OperationError> {
    let page_future = page(app, home, None, usize::MAX, |_| Some(()), deadline);
    Ok(page_future.await?.picked.len())
}

/// Maps a page of a namespace's entities with `pick`. It reads this node's applied state, in an arbitrary but
/// stable order.
pub async fn page<T: Send + 'static>(
    app: &AppState,
    home: &NamespacePath,
    after: Option<&str>,
    limit: usize,
    pick: impl Fn(Arc<Entity>) -> Option<T> + Send + Sync + 'static,
    deadline: Instant,
) -> Result<Page<T>, OperationError> {
    let after = after.map(|id| EntityKey::Id(id).path());
    let registry = app.operations.registry();
    let pick = move |_: &str, entity| pick(entity);
    let page = registry.page::<Entity, _>(home, DIRECTORY, after.as_deref(), limit, pick, deadline);
    Ok(page.await?)
}
