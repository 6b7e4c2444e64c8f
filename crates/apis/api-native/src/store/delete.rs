//! The handlers that soft-delete, undelete and destroy.

use super::{
    mount::{AuthorizedSecret, KvMount, MountKind, parse_name},
    parse_version, versions_changed,
    write::cas_condition,
};
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
};
use conclave_api::token_auth::SecretAccess;
use conclave_cluster::{
    apply::CHANGED_VERSIONS_MAX,
    model::{Action, Version, VersionState},
};
use conclave_proto::{
    messages::SecretDeleted,
    store::{DestroySecret, SoftDeleteVersions, VersionRequest, VersionsChanged, VersionsRequest},
};
use conclave_service::operations::{
    Change, CheckedChange, OperationError, Pagination, SecretDetails, Selection, Target, UNDELETE,
    USER_DELETION, VersionSelection,
};
use conclave_types::name::Folder;

/// How many deleted secrets of one name are searched for the one that was deleted last.
const DELETED_NAMESAKES_MAX: usize = 1000;

pub(crate) async fn soft_delete(call: Call) -> Result<Json<VersionsChanged>, NativeError> {
    let request: SoftDeleteVersions = call.parse_body()?;
    let (name, versions) = (parse_name(&request.secret)?, parse_versions(&request.versions)?);
    let mount = KvMount::resolve(&call, &request.location, Action::DeleteVersion, &request.secret).await?;
    let secret = mount
        .authorize_versioned(&name, SecretAccess::SoftDelete(&versions))
        .await?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let before = operations.versions_of(&secret.name, deadline).await?;
    if request.if_state.is_some() || request.cas.is_some() {
        let (state, cas) = (request.if_state.as_deref(), request.cas);
        let change = CheckedChange::SoftDelete {
            versions: &versions,
            cas,
        };
        let deletion = operations.change_checked(&secret.caller, &secret.name, change, state, deadline);
        deletion
            .await
            .map_err(|error| mount.error(error, &request.secret))?;
        let is_target = |version| match versions.as_slice() {
            [] => Some(version) == before.active,
            versions => versions.contains(&version),
        };
        let deleted_versions = before.states.iter().filter_map(|&(version, state)| {
            (is_target(version) && matches!(state, VersionState::Enabled | VersionState::Disabled))
                .then_some(version)
        });
        return Ok(versions_changed(deleted_versions));
    }
    let (target_versions, change) = if versions.is_empty() {
        (
            Vec::from_iter(before.active),
            Change::Delete(VersionSelection::Active),
        )
    } else {
        (versions.clone(), Change::All(versions, USER_DELETION))
    };
    let after = operations
        .change_and_see(&secret.caller, &secret.name, change, deadline)
        .await;
    let after = after.map_err(|error| mount.error(error, &request.secret))?;
    Ok(changed_among(&target_versions, &before.states, &after))
}

pub(crate) async fn undelete(call: Call) -> Result<Json<VersionsChanged>, NativeError> {
    let request: VersionsRequest = call.parse_body()?;
    let (name, mut versions) = (parse_name(&request.secret)?, parse_versions(&request.versions)?);
    if request.cas.is_some() && versions.is_empty() {
        return Err(invalid_field("cas", "needs `versions`"));
    }
    let deleted_id = request.deleted_id.as_deref();
    if deleted_id.is_some() && !versions.is_empty() {
        return Err(invalid_field("deleted_id", "cannot be combined with `versions`"));
    }
    let mount = KvMount::resolve(&call, &request.location, Action::Restore, &request.secret).await?;
    // A KV v1 mount has no versions to undelete, but an import may have scheduled a secret's deletion.
    if deleted_id.is_some() || (mount.kind == MountKind::KvV1 && versions.is_empty()) {
        let secret = mount.authorize(&name, SecretAccess::Undelete(&versions)).await?;
        match Box::pin(restore(&call, &mount, &secret, deleted_id)).await {
            Err(OperationError::NotFound) if deleted_id.is_none() => {}
            restore_result => return restore_result.map_err(|error| mount.error(error, &request.secret)),
        }
    }
    let secret = mount
        .authorize_versioned(&name, SecretAccess::Undelete(&versions))
        .await?;
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let before = operations.versions_of(&secret.name, deadline).await?;
    if versions.is_empty() {
        versions.extend(version_to_undelete(before.active, &before.states));
    }
    let change = if versions.is_empty() {
        // This changes nothing, but checks the permission and that the secret exists.
        Change::Undelete(Vec::new())
    } else {
        Change::AllIf(versions.clone(), UNDELETE, cas_condition(request.cas))
    };
    let response = match operations
        .change_and_see(&secret.caller, &secret.name, change, deadline)
        .await
    {
        Ok(after) => Ok(changed_among(&versions, &before.states, &after)),
        Err(OperationError::NotFound) if request.versions.is_empty() => {
            Box::pin(restore(&call, &mount, &secret, None)).await
        }
        Err(error) => Err(error),
    };
    response.map_err(|error| mount.error(error, &request.secret))
}

/// Restores the secret of this name that has `id`, or otherwise whose deletion was scheduled last. Finding it is a listing,
/// which requires `info`.
async fn restore(
    call: &Call,
    mount: &KvMount<'_>,
    secret: &AuthorizedSecret,
    id: Option<&str>,
) -> Result<Json<VersionsChanged>, OperationError> {
    let (folder, name) = Folder::of(&secret.name.name).ok_or(OperationError::NotFound)?;
    let selection = Selection {
        name: Some(name.to_owned()),
        folder: Some(folder),
        is_deleted: true,
        part: Pagination {
            limit: DELETED_NAMESAKES_MAX,
            ..Pagination::default()
        },
        ..Selection::default()
    };
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let lister = mount.lister().await?;
    let page = operations
        .select(&lister, &mount.store, selection, deadline)
        .await?;
    let latest = page
        .secrets
        .iter()
        .filter(|candidate| id.is_none_or(|id| id == hex::encode(candidate.secret.0)))
        .max_by_key(|candidate| candidate.deletion.map(|deletion| deletion.since_ms));
    let target = Target::Id {
        secret: latest.ok_or(OperationError::NotFound)?.secret,
        store: &mount.store,
    };
    let after = operations
        .change_and_see(&secret.caller, target, Change::Restore, deadline)
        .await?;
    let restored_versions = after
        .versions
        .iter()
        .filter(|version| version.state != VersionState::Destroyed);
    Ok(versions_changed(restored_versions.map(|version| version.version)))
}

pub(crate) async fn destroy_version(call: Call) -> Result<Json<VersionsChanged>, NativeError> {
    let request: VersionRequest = call.parse_body()?;
    let (name, version) = (
        parse_name(&request.secret)?,
        parse_version("version", request.version)?,
    );
    let mount = KvMount::resolve(&call, &request.location, Action::DeleteVersion, &request.secret).await?;
    let secret = mount
        .authorize_versioned(&name, SecretAccess::DestroyVersion(version))
        .await?;
    let app = &call.app;
    let delete_result = app
        .operations
        .delete_version(&secret.caller, &secret.name, version, app.deadline())
        .await;
    delete_result.map_err(|error| mount.error(error, &request.secret))?;
    Ok(versions_changed([version]))
}

pub(crate) async fn destroy(call: Call) -> Result<Json<SecretDeleted>, NativeError> {
    let request: DestroySecret = call.parse_body()?;
    let name = parse_name(&request.secret)?;
    let mount = KvMount::resolve(&call, &request.location, Action::Delete, &request.secret).await?;
    let secret = mount.authorize(&name, SecretAccess::Destroy).await?;
    let app = &call.app;
    if let Some(state) = &request.if_state {
        let (caller, change) = (&secret.caller, CheckedChange::Destroy);
        let deletion =
            app.operations
                .change_checked(caller, &secret.name, change, Some(state), app.deadline());
        deletion
            .await
            .map_err(|error| mount.error(error, &request.secret))?;
        return Ok(Json(SecretDeleted { deleted: true }));
    }
    let was_deleted = app
        .operations
        .delete_if_exists(&secret.caller, &secret.name, app.deadline())
        .await;
    let was_deleted = was_deleted.map_err(|error| mount.error(error, &request.secret))?;
    Ok(Json(SecretDeleted { deleted: was_deleted }))
}

fn parse_versions(numbers: &[u32]) -> Result<Vec<Version>, NativeError> {
    if numbers.len() > CHANGED_VERSIONS_MAX {
        return Err(invalid_field(
            "versions",
            &format!("may have at most {CHANGED_VERSIONS_MAX} entries"),
        ));
    }
    let versions = numbers.iter().map(|&number| parse_version("versions", number));
    let mut versions = versions.collect::<Result<Vec<_>, _>>()?;
    versions.sort_unstable();
    versions.dedup();
    Ok(versions)
}

/// The active version if it is deleted, and otherwise the highest deleted one.
fn version_to_undelete(active: Option<Version>, states: &[(Version, VersionState)]) -> Option<Version> {
    let deleted_versions = states.iter().filter_map(|&(version, state)| {
        matches!(
            state,
            VersionState::Deleted { .. } | VersionState::DeletedDisabled { .. }
        )
        .then_some(version)
    });
    deleted_versions.max_by_key(|&version| (Some(version) == active, version))
}

/// The named versions whose state is no longer what it was. `target_versions` and `before` are sorted.
fn changed_among(
    target_versions: &[Version],
    before: &[(Version, VersionState)],
    after: &SecretDetails,
) -> Json<VersionsChanged> {
    let changed_versions = after.versions.iter().filter(|now| {
        let position = before.binary_search_by_key(&now.version, |&(version, _)| version);
        target_versions.binary_search(&now.version).is_ok()
            && position.is_ok_and(|index| before[index].1 != now.state)
    });
    versions_changed(changed_versions.map(|now| now.version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undelete_prefers_the_active_version() {
        let (version, deleted) = (Version::new, VersionState::Deleted { until_ms: None });
        let states = [(1, deleted), (2, deleted), (3, VersionState::Enabled)];
        let states = states.map(|(number, state)| (version(number).unwrap(), state));
        assert_eq!(version_to_undelete(version(1), &states), version(1));
        assert_eq!(version_to_undelete(version(3), &states), version(2));
        assert_eq!(version_to_undelete(version(3), &states[2..]), None);
    }
}
