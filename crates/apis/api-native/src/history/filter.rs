//! Checks a query, and decides which events it selects and the caller may see.

use super::{
    describe::{Locations, ObjectLocation, full_path, location_of},
    replacement::PathQuery,
};
use crate::{audit::invalid_field, call::Call, errors::NativeError};
use conclave_api::token_auth::{PathFilter, ReadablePaths, SecretAccess};
use conclave_audit::history_note::{ObjectChange, ObjectOutline, OutlineFilter};
use conclave_cluster::{
    model::{HistoryTag, NameHmac, NameKey},
    state::HistoryLane,
};
use conclave_proto::{
    history::{ConfigurationFilter, HistoryQuery, SecretFilter},
    messages::ErrorCode,
    store::Location,
};
use conclave_service::{
    mounts::LocatedMount,
    operations::{
        OperationError,
        history::{ChangedObject, DecryptedEvent, HistoryRows, HistorySelection},
    },
};
use conclave_types::{
    calendar::to_state_ms,
    grants::Action as Right,
    name::{FullName, SecretName, StorePath},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const GROUP_BY_ID: &str = "identity/group/id/";
const GROUP_BY_NAME: &str = "identity/group/name/";
pub(super) const KINDS: [&str; 10] = [
    "policy",
    "password policy",
    "group",
    "person",
    "user",
    "role",
    "mapping",
    "settings",
    "mount",
    "namespace",
];

pub(super) struct EventFilter<'a> {
    pub(super) call: &'a Call,
    pub(super) query: &'a HistoryQuery,
    pub(super) locations: &'a Locations,
    pub(super) selection: HistorySelection,
    /// The store that the query selects, if it exists.
    pub(super) store: Option<StorePath>,
    /// The mount whose configuration the query selects, if the caller has a permission in it. Hidden events elsewhere then
    /// do not count.
    pub(super) usable_mount: Option<Arc<LocatedMount>>,
    /// `None` if the caller has `audit`, and so sees everything.
    pub(super) restriction: Option<Restriction<'a>>,
    /// See [`conclave_proto::history::HistoryPage::has_hidden_events`]. It must not confirm a name that the caller guesses.
    pub(super) has_hidden_events: bool,
    /// See [`conclave_proto::history::HistoryPage::hidden_parents`].
    pub(super) hidden_parents: BTreeMap<String, BTreeSet<String>>,
}

/// What a caller without `audit` may see.
pub(super) struct Restriction<'a> {
    pub(super) paths: ReadablePaths,
    /// The decisions about secrets so far.
    visible_secrets: BTreeMap<FullName, bool>,
    /// The query's namespace, if that is the token's own. The token did not guess it, so hidden events elsewhere do not count.
    own_namespace: Option<String>,
    pub(super) path_query: Option<PathQuery<'a>>,
}

/// Rejects a malformed query, before it is audited.
pub(super) fn validate(query: &HistoryQuery) -> Result<(), NativeError> {
    if query.secrets.is_some() && query.configuration.is_some() {
        return Err(invalid_field(
            "configuration",
            "cannot be combined with `secrets`",
        ));
    }
    if query
        .since_ms
        .zip(query.until_ms)
        .is_some_and(|(since_ms, until_ms)| since_ms > until_ms)
    {
        return Err(invalid_field("since_ms", "is after until_ms"));
    }
    let configuration = query.configuration.as_ref();
    let kind = configuration.and_then(|filter| filter.kind.as_deref());
    if kind.is_some_and(|kind| !KINDS.contains(&kind)) {
        return Err(invalid_field(
            "kind",
            &format!("must be one of: {}", KINDS.join(", ")),
        ));
    }
    parse_id("change", query.change.as_deref())?;
    parse_id(
        "object",
        configuration.and_then(|filter| filter.object.as_deref()),
    )?;
    query.secrets.as_ref().map(parse_name).transpose().map(drop)
}

impl<'a> EventFilter<'a> {
    pub(super) async fn new(
        call: &'a Call,
        query: &'a HistoryQuery,
        locations: &'a Locations,
        is_restricted: bool,
    ) -> Result<Self, NativeError> {
        let object = query
            .configuration
            .as_ref()
            .and_then(|filter| filter.object.as_deref());
        let secrets = query.secrets.as_ref();
        let store = secrets.and_then(|filter| store_of(filter, locations));
        let name_key = secrets.map(|filter| name_key(call, filter, store.as_ref(), is_restricted));
        let selection = HistorySelection {
            lanes: match (&query.secrets, &query.configuration) {
                (Some(_), _) => &[HistoryLane::Secrets],
                (None, Some(_)) => &[HistoryLane::Configuration],
                (None, None) => &HistoryLane::ALL,
            },
            since_ms: query.since_ms.map_or(0, to_state_ms),
            until_ms: query.until_ms.map_or(u64::MAX, to_state_ms),
            change: parse_id("change", query.change.as_deref())?.map(u64::from_be_bytes),
            object: parse_id("object", object)?.map(HistoryTag),
            name_key: name_key.transpose()?,
            rows: HistoryRows::all(),
        };
        let is_operator = call.caller.current_grants().allows_cluster(Right::Operate);
        let paths = match call.credential.token() {
            _ if !is_restricted => None,
            Some(token) => Some(token.readable_paths().await?),
            // As for the native API's views of policies and mounts.
            None => Some(ReadablePaths::all_or_none(is_operator)),
        };
        let namespace = query
            .configuration
            .as_ref()
            .and_then(|filter| filter.namespace.as_deref());
        let own_namespace = match (namespace, call.credential.token()) {
            (Some(namespace), Some(token)) if is_restricted => {
                let own_namespace = token.describe().await?.namespace;
                (namespace.trim_matches('/') == own_namespace).then_some(own_namespace)
            }
            _ => None,
        };
        let (mut usable_mount, mut path_query) = (None, None);
        if let Some(filter) = &query.configuration {
            if let (Some(namespace), Some(mount)) = (namespace, &filter.mount) {
                let path = full_path(namespace, mount);
                let mounts = locations.usable_mounts(call, &path, true);
                usable_mount = mounts.await?.into_iter().next();
            }
            if is_restricted {
                path_query = PathQuery::new(call, filter, locations).await?;
            }
        }
        Ok(Self {
            call,
            query,
            locations,
            selection,
            store,
            usable_mount,
            restriction: paths.map(|paths| Restriction {
                paths,
                visible_secrets: BTreeMap::new(),
                own_namespace,
                path_query,
            }),
            has_hidden_events: false,
            hidden_parents: BTreeMap::new(),
        })
    }

    /// Selects the objects whose events can no longer affect the page. Once `has_hidden_events` is set, those are all hidden
    /// ones except groups, which can add to `hidden_parents`.
    pub(super) fn skipped_objects(&self) -> Option<Arc<OutlineFilter>> {
        let is_hidden = self.hidden_objects().filter(|_| self.has_hidden_events)?;
        Some(Arc::new(move |object: &ObjectOutline| {
            !object.path.starts_with(GROUP_BY_ID) && is_hidden(object)
        }))
    }

    /// Selects the objects that a restricted caller may not read.
    pub(super) fn hidden_objects(&self) -> Option<Arc<OutlineFilter>> {
        let (is_readable, locations) = (
            self.restriction.as_ref()?.paths.is_readable.clone(),
            self.locations.clone(),
        );
        Some(Arc::new(move |object: &ObjectOutline| {
            !may_read_object(object, &locations.of_object(object), &*is_readable)
        }))
    }

    /// Applies the conditions that the selection could not, and removes the names that the caller may not read.
    pub(super) async fn admits(&mut self, event: &mut DecryptedEvent) -> Result<bool, OperationError> {
        let (name, new_name, present_name) = match &mut event.object {
            ChangedObject::Configuration(object) => return Ok(self.admits_object(object)),
            ChangedObject::Secret {
                name,
                new_name,
                present_name,
                ..
            } => (name, new_name, present_name),
        };
        if self.restriction.is_some() && !self.has_hidden_events {
            let names = [present_name.as_ref(), new_name.as_ref(), Some(&*name)];
            self.has_hidden_events = self.may_miss_secret(names).await?;
        }
        // A hidden name is replaced by the present one, so only that can select the event in its place.
        if !self.selects_any([Some(&*name), new_name.as_ref(), present_name.as_ref()]) {
            return Ok(false);
        }
        let present_name = present_name
            .take()
            .or_else(|| new_name.clone())
            .unwrap_or_else(|| name.clone());
        if !self.may_see_secret(&present_name).await? {
            return Ok(false);
        }
        if let Some(new_name) = new_name.as_mut()
            && !self.may_see_secret(new_name).await?
        {
            new_name.clone_from(&present_name);
        }
        if !self.may_see_secret(name).await? {
            *name = new_name.take().unwrap_or(present_name);
        }
        Ok(self.selects_any([Some(&*name), new_name.as_ref(), None]))
    }

    /// Whether a secret with these names, newest first, is hidden and counts as selected. A prefix counts only up to its last
    /// slash, and only if the caller may see that directory.
    async fn may_miss_secret(&mut self, names: [Option<&FullName>; 3]) -> Result<bool, OperationError> {
        let query = self.query;
        let Some(name) = names.into_iter().flatten().next() else {
            return Ok(false);
        };
        if let Some(filter) = &query.secrets {
            if filter.name.is_some() {
                return Ok(false);
            }
            let directory = filter.prefix.trim_end_matches(|character: char| character != '/');
            let is_inside = names
                .into_iter()
                .flatten()
                .any(|name| name.name.as_str().starts_with(directory));
            if !is_inside {
                let Ok(sample) = SecretName::copy_of(&format!("{directory}_")) else {
                    return Ok(false);
                };
                if self.may_see_secret(&name.store_path().secret(sample)).await? {
                    return Ok(false);
                }
            }
        }
        Ok(!self.may_see_secret(name).await?)
    }

    fn selects_any(&self, names: [Option<&FullName>; 3]) -> bool {
        let Some(filter) = &self.query.secrets else {
            return true;
        };
        let mut names = names.into_iter().flatten().map(|name| name.name.as_str());
        names.clone().any(|name| name.starts_with(&filter.prefix))
            && filter
                .name
                .as_deref()
                .is_none_or(|wanted| names.any(|name| name == wanted))
    }

    async fn may_see_secret(&mut self, name: &FullName) -> Result<bool, OperationError> {
        let Some(restriction) = &mut self.restriction else {
            return Ok(true);
        };
        let Some(token) = self.call.credential.token() else {
            return Ok(self.call.caller.current_grants().allows(Right::Info, name));
        };
        if let Some(is_visible) = restriction.visible_secrets.get(name) {
            return Ok(*is_visible);
        }
        let is_visible = match token.would_allow(name, SecretAccess::ReadMetadata, false).await {
            Err(OperationError::Denied) => false,
            decision => decision?,
        };
        restriction.visible_secrets.insert(name.clone(), is_visible);
        Ok(is_visible)
    }

    fn admits_object(&mut self, object: &ObjectChange) -> bool {
        let locations = self.locations;
        let location = locations.of_object(object);
        let is_selected = |filter: &ConfigurationFilter| {
            let is_path = |wanted: &Option<String>, path: Option<&str>| {
                let wanted = wanted.as_deref().map(|wanted| wanted.trim_matches('/'));
                wanted.is_none() || wanted == path.map(|path| path.trim_matches('/'))
            };
            // The name of a mount or namespace is its path.
            let has_name = |name: &str| {
                name.trim_end_matches('/')
                    .eq_ignore_ascii_case(object.name.trim_end_matches('/'))
                    || object
                        .shown_name
                        .as_ref()
                        .is_some_and(|shown_name| shown_name.eq_ignore_ascii_case(name))
            };
            is_path(
                &filter.namespace,
                location.namespace.map(|namespace| namespace.as_str()),
            ) && is_path(&filter.mount, location.mount)
                && filter.kind.as_ref().is_none_or(|kind| *kind == object.kind)
                && filter.name.as_deref().is_none_or(has_name)
        };
        let is_selected = self.query.configuration.as_ref().is_none_or(is_selected);
        let Some(restriction) = &self.restriction else {
            return is_selected;
        };
        if let Some(own_namespace) = &restriction.own_namespace
            && location
                .namespace
                .is_none_or(|namespace| namespace.as_str() != own_namespace)
        {
            return false;
        }
        let counts_if_hidden = self.query.configuration.as_ref().is_none_or(|filter| {
            filter.name.is_none()
                && filter.object.is_none()
                && (is_selected || self.usable_mount.is_none())
                && filter.kind.as_ref().is_none_or(|kind| *kind == object.kind)
        });
        let Some(namespace) = location.namespace else {
            self.has_hidden_events |= counts_if_hidden;
            return false;
        };
        if may_read_object(object, &location, &*restriction.paths.is_readable) {
            return is_selected;
        }
        let is_readable = |path: &str| (restriction.paths.is_readable)(namespace, path);
        let path_query = restriction.path_query.as_ref();
        self.has_hidden_events |=
            counts_if_hidden || path_query.is_some_and(|query| query.may_be_replaced_by(object, is_selected));
        if let Some(parent_id) = object.path.strip_prefix(GROUP_BY_ID) {
            for (id, name) in object.removed_subgroups() {
                if is_readable(&format!("{GROUP_BY_ID}{id}"))
                    || is_readable(&format!("{GROUP_BY_NAME}{name}"))
                {
                    let parent_ids = self.hidden_parents.entry(id.clone()).or_default();
                    parent_ids.insert(parent_id.to_owned());
                }
            }
        }
        false
    }
}

/// Whether a restricted caller may read an object by any of its paths.
fn may_read_object<Difference>(
    object: &ObjectChange<Difference>,
    location: &ObjectLocation<'_>,
    is_readable: &PathFilter,
) -> bool {
    let Some(namespace) = location.namespace else {
        return false;
    };
    let path_by_name = object.path_by_name();
    let mut paths = location.path.iter().chain(&path_by_name);
    paths.any(|path| is_readable(namespace, path.as_str()))
}

fn store_of(filter: &SecretFilter, locations: &Locations) -> Option<StorePath> {
    let location = Location::new(
        filter.location.namespace.as_deref(),
        filter.location.mount.as_deref(),
    );
    if location.is_default() {
        return Some(StorePath::setec());
    }
    let path = location.to_string();
    let mount = locations.mounts.current_below(&path).next()?;
    (location_of(mount).is_some() && mount.full_path() == path).then(|| mount.store.clone())
}

/// The name key of the filter's secret or store. Only an auditor learns that its mount does not exist.
fn name_key(
    call: &Call,
    filter: &SecretFilter,
    store: Option<&StorePath>,
    is_restricted: bool,
) -> Result<NameKey, NativeError> {
    let keyring = call.app.sealer.keyring().map_err(OperationError::from)?;
    match (store, parse_name(filter)?) {
        (Some(store), Some(name)) => Ok(keyring.name_key(&store.secret(name))),
        (Some(store), None) => Ok(keyring.store_name_key(store)),
        (None, _) if is_restricted => Ok(NameKey {
            namespace: NameHmac::NONE,
            store: NameHmac::NONE,
            name: NameHmac::NONE,
        }),
        (None, _) => Err(NativeError::new(
            ErrorCode::NotFound,
            "no KV mount is at this location",
        )),
    }
}

fn parse_name(filter: &SecretFilter) -> Result<Option<SecretName>, NativeError> {
    let name = filter.name.as_deref().map(SecretName::new).transpose();
    name.map_err(|error| invalid_field("name", &error.to_string()))
}

fn parse_id(field: &str, text: Option<&str>) -> Result<Option<[u8; 8]>, NativeError> {
    let id = text.map(hex::FromHex::from_hex).transpose();
    id.map_err(|_| invalid_field(field, "must be 16 hexadecimal digits"))
}
