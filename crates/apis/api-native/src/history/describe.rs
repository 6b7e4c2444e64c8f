//! Converts an event to its wire form. History names mounts and namespaces by their IDs, and this finds their current paths.

use crate::{call::Call, views::retain_usable};
use conclave_api::AppState;
use conclave_audit::{
    PlainRecord,
    history_note::{ObjectChange, administrator_behind},
    redact_tokens,
};
use conclave_audit_search::{KnownMount, MountDirectory};
use conclave_cluster::{
    command::VersionChange,
    model::{SecretChange, SecretChangeKind, Version},
};
use conclave_proto::{
    history::{ChangeOptions, ConfigurationEvent, HistoryAuthor, HistoryEvent, SecretAction, SecretEvent},
    store::Location,
};
use conclave_service::{
    mounts::{Engine, LocatedMount},
    operations::{
        OperationError,
        history::{ChangedObject, DecryptedEvent},
    },
};
use conclave_types::{
    calendar::to_date_ms,
    name::{FullName, NamespacePath, StoreName, StorePath},
};
use std::sync::Arc;

/// Further versions of an event are only counted in its summary.
const NAMED_VERSIONS_MAX: usize = 5;

/// Where mounts and namespaces are now.
#[derive(Clone)]
pub(super) struct Locations {
    pub(super) mounts: Arc<MountDirectory>,
}

/// Where a configuration object is now.
#[derive(Default)]
pub(super) struct ObjectLocation<'a> {
    pub(super) namespace: Option<&'a NamespacePath>,
    pub(super) mount: Option<&'a str>,
    pub(super) path: Option<String>,
}

impl Locations {
    pub(super) async fn read(app: &AppState) -> Result<Self, OperationError> {
        let mounts = app.audit_search.mounts(app.deadline()).await?;
        Ok(Self { mounts })
    }

    /// The present mounts at a full path or, unless `is_exact`, below it, in which the caller has a permission.
    pub(super) async fn usable_mounts(
        &self,
        call: &Call,
        path: &str,
        is_exact: bool,
    ) -> Result<Vec<Arc<LocatedMount>>, OperationError> {
        let mounts = self.mounts.current_below(path);
        let mounts = mounts.take_while(|mount| !is_exact || mount.full_path() == path);
        let mut mounts = Vec::from_iter(mounts.filter_map(|mount| mount.live.clone()));
        retain_usable(call, &mut mounts).await?;
        Ok(mounts)
    }

    pub(super) fn of_object<Difference>(&self, object: &ObjectChange<Difference>) -> ObjectLocation<'_> {
        let Some(namespace) = self.mounts.live_namespace(&object.namespace) else {
            return ObjectLocation::default();
        };
        let mount = object.mount_accessor.as_deref().map(|accessor| {
            let store = StorePath {
                namespace: namespace.home.clone(),
                store: StoreName::new(accessor).ok()?,
            };
            self.mounts.get(&store)?.live.as_ref()
        });
        let mount = mount.map(|mount| Some(mount?.path.as_str()));
        ObjectLocation {
            namespace: Some(&namespace.path),
            mount: mount.flatten(),
            path: mount
                .unwrap_or(Some(""))
                .map(|mount| format!("{mount}{}", object.path)),
        }
    }

    pub(super) fn describe(&self, event: DecryptedEvent) -> HistoryEvent {
        let mut wire_event = match event.object {
            ChangedObject::Secret {
                name,
                new_name,
                change,
                ..
            } => self.describe_secret(&name, new_name.as_ref(), &change),
            ChangedObject::Configuration(object) => self.describe_object(object),
        };
        wire_event.time_ms = to_date_ms(event.cursor.row.time_ms);
        wire_event.request_id = event.details.request_id;
        wire_event
    }

    fn describe_secret(
        &self,
        old_name: &FullName,
        new_name: Option<&FullName>,
        change: &SecretChange,
    ) -> HistoryEvent {
        let name = new_name.unwrap_or(old_name);
        let redacted = |name: &FullName| redact_tokens(name.name.as_str()).into_owned();
        let secret = SecretEvent {
            id: hex::encode(change.id.0),
            location: self.mounts.get(&name.store_path()).and_then(location_of),
            name: redacted(name),
            previous_name: new_name.map(|_| redacted(old_name)),
            action: action_of(&change.kind),
            is_new: change.is_new,
            versions: change.versions.iter().map(|version| version.get()).collect(),
            active_before: change.active_before.map(Version::get),
            active_after: change.active_after.map(Version::get),
        };
        HistoryEvent {
            subject: self.mounts.printed_name_of(name),
            summary: summarize(&secret),
            secret: Some(secret),
            ..HistoryEvent::default()
        }
    }

    fn describe_object(&self, object: ObjectChange) -> HistoryEvent {
        let location = self.of_object(&object);
        let mut subject = format!(
            "{} {}",
            object.kind,
            object.shown_name.as_ref().unwrap_or(&object.name)
        );
        match (location.namespace, location.mount, &object.mount_accessor) {
            (None, ..) => subject.push_str(" in a deleted namespace"),
            (Some(_), None, Some(accessor)) => subject.push_str(&format!(" in the removed mount {accessor}")),
            (Some(namespace), mount, _) => match (namespace.as_str(), mount.unwrap_or_default()) {
                ("", "") => {}
                ("", mount) => subject.push_str(&format!(" in {mount}")),
                (namespace, mount) => subject.push_str(&format!(" in {namespace}/{mount}")),
            },
        }
        let configuration = ConfigurationEvent {
            object: object
                .state
                .chars()
                .take(ChangeOptions::STATE_DIGITS / 2)
                .collect(),
            namespace: location.namespace.map(|namespace| namespace.as_str().to_owned()),
            mount: location.mount.map(str::to_owned),
            path: location.path,
            state: object.state,
            kind: object.kind,
            name: object.name,
            difference: object.difference,
        };
        HistoryEvent {
            subject: redact_tokens(&subject).into_owned(),
            summary: object.summary,
            configuration: Some(configuration),
            ..HistoryEvent::default()
        }
    }
}

pub(super) fn author(details: &PlainRecord) -> HistoryAuthor {
    let identity = details.identity.as_deref();
    let name = match (administrator_behind(&details.principal, identity), identity) {
        (Some(administrator), _) => administrator.label().or_else(|| administrator.principal.clone()),
        (None, Some(identity)) if identity.label().is_none() && identity.created_by.is_some() => {
            Some(format!("{} {identity}", details.principal))
        }
        (None, identity) => identity.map(ToString::to_string).filter(|name| !name.is_empty()),
    };
    HistoryAuthor {
        name: name.unwrap_or_else(|| details.principal.clone()),
        principal: details.principal.clone(),
        identity: identity.cloned(),
        api: details.api.clone(),
        remote: details.remote.clone(),
    }
}

/// The path of a mount or namespace from the root namespace, with a final slash.
pub(super) fn full_path(namespace: &str, name: &str) -> String {
    let path = format!("{}/{}/", namespace.trim_matches('/'), name.trim_matches('/'));
    path.trim_start_matches('/').to_owned()
}

/// How the `store/` routes address a mount, if they can.
pub(super) fn location_of(mount: &KnownMount) -> Option<Location> {
    if mount.store == StorePath::setec() {
        return Some(Location::default());
    }
    let is_kv = match &mount.live {
        Some(live) => matches!(live.mount.engine, Engine::KvV1 | Engine::KvV2),
        None => mount.path == Location::YAML_STORE,
    };
    is_kv.then(|| Location::new(Some(&mount.namespace), Some(&mount.path)))
}

fn action_of(kind: &SecretChangeKind) -> SecretAction {
    match kind {
        SecretChangeKind::Create => SecretAction::Create,
        SecretChangeKind::Put => SecretAction::Put,
        SecretChangeKind::Activate => SecretAction::Activate,
        SecretChangeKind::Versions(VersionChange::Enable) => SecretAction::EnableVersions,
        SecretChangeKind::Versions(VersionChange::Disable) => SecretAction::DisableVersions,
        SecretChangeKind::Versions(VersionChange::Delete { .. }) => SecretAction::SoftDeleteVersions,
        SecretChangeKind::Versions(VersionChange::Undelete | VersionChange::UndeleteFor { .. }) => {
            SecretAction::UndeleteVersions
        }
        SecretChangeKind::Versions(VersionChange::Destroy) => SecretAction::DestroyVersions,
        SecretChangeKind::ScheduleDeletion => SecretAction::ScheduleDeletion,
        SecretChangeKind::Restore => SecretAction::Restore,
        SecretChangeKind::Destroy => SecretAction::Destroy,
        SecretChangeKind::Move { .. } => SecretAction::Move,
        SecretChangeKind::Configure => SecretAction::Configure,
    }
}

fn summarize(event: &SecretEvent) -> String {
    let versions = match event.versions.as_slice() {
        [version] => format!("version {version}"),
        versions if versions.len() > NAMED_VERSIONS_MAX => format!("{} versions", versions.len()),
        versions => format!(
            "versions {}",
            Vec::from_iter(versions.iter().map(u32::to_string)).join(", ")
        ),
    };
    let replaced = event
        .active_before
        .map(|version| format!(", replacing {version}"));
    let replaced = replaced.unwrap_or_default();
    match event.action {
        SecretAction::Create => "created without a version".to_owned(),
        SecretAction::Put if event.active_after == event.active_before && event.is_new => {
            format!("created with {versions} staged")
        }
        SecretAction::Put if event.active_after == event.active_before => format!("{versions} staged"),
        SecretAction::Put if event.is_new => format!("created with {versions}"),
        SecretAction::Put => format!("{versions} added and activated{replaced}"),
        SecretAction::Activate => format!("{versions} activated{replaced}"),
        SecretAction::EnableVersions => format!("{versions} enabled"),
        SecretAction::DisableVersions => format!("{versions} disabled"),
        SecretAction::SoftDeleteVersions => format!("{versions} soft-deleted"),
        SecretAction::UndeleteVersions => format!("{versions} restored"),
        SecretAction::DestroyVersions => format!("{versions} destroyed"),
        SecretAction::ScheduleDeletion => "scheduled for deletion".to_owned(),
        SecretAction::Restore => "restored".to_owned(),
        SecretAction::Destroy => "destroyed".to_owned(),
        SecretAction::Move => format!(
            "moved from {}",
            event
                .previous_name
                .as_deref()
                .unwrap_or("a name that you may not read")
        ),
        SecretAction::Configure if event.versions.is_empty() => "metadata or settings changed".to_owned(),
        SecretAction::Configure => format!("metadata or limits of {versions} changed"),
    }
}
