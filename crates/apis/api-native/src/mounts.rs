//! Handlers that list and restore disabled Vault mounts and deleted namespaces.

use super::{
    call::{Call, Json},
    errors::NativeError,
};
use conclave_proto::{
    messages::{ErrorCode, RemovedMount, RemovedMounts},
    restore::{
        MountLeftDeleted, NamespaceRestored, RemovedNamespace, RemovedNamespaces, RestoreMountTo,
        RestoreNamespace,
    },
};
use conclave_service::{
    mounts::{RestorableMount, RestorableNamespace},
    operations::OperationError,
};
use conclave_types::calendar;

pub(super) async fn list_removed(call: Call) -> Result<Json<RemovedMounts>, NativeError> {
    let (mounts, deadline) = (&call.app.mounts, call.app.deadline());
    let restorable_mounts = mounts.restorable(&call.caller, None, deadline).await?;
    let mounts = restorable_mounts.iter().map(to_removed_mount).collect();
    Ok(Json(RemovedMounts { mounts }))
}

pub(super) async fn restore(call: Call) -> Result<Json<RemovedMount>, NativeError> {
    call.require_unlimited_root("mount restore").await?;
    let request: RestoreMountTo = call.parse_body()?;
    let to = request.to.map(|to| format!("{}/", to.trim_matches('/')));
    let (mounts, deadline) = (&call.app.mounts, call.app.deadline());
    // Without a slash the argument may be an accessor.
    if !request.mount.contains('/') {
        match mounts
            .restore_to(&call.caller, &request.mount, to.as_deref(), deadline)
            .await
        {
            Err(OperationError::NotFound) => {}
            restore_result => return Ok(Json(to_removed_mount(&restore_result?))),
        }
    }
    let path = format!("{}/", request.mount.trim_matches('/'));
    let restorable_mounts = mounts.restorable(&call.caller, Some(&path), deadline).await?;
    let missing = || {
        let message = "no such mount can be restored; `conclave mount deleted` lists them, and `conclave namespace deleted` \
                       those of deleted namespaces";
        NativeError::new(ErrorCode::NotFound, message)
    };
    // If several mounts had this path, restore the latest.
    let accessor = &restorable_mounts.first().ok_or_else(missing)?.mount.accessor;
    let mount = mounts
        .restore_to(&call.caller, accessor, to.as_deref(), deadline)
        .await?;
    Ok(Json(to_removed_mount(&mount)))
}

pub(super) async fn list_removed_namespaces(call: Call) -> Result<Json<RemovedNamespaces>, NativeError> {
    let (mounts, deadline) = (&call.app.mounts, call.app.deadline());
    let namespaces = mounts.restorable_namespaces(&call.caller, None, deadline).await?;
    let namespaces = namespaces.into_iter().map(to_removed_namespace).collect();
    Ok(Json(RemovedNamespaces { namespaces }))
}

pub(super) async fn restore_namespace(call: Call) -> Result<Json<NamespaceRestored>, NativeError> {
    call.require_unlimited_root("namespace restore").await?;
    let request: RestoreNamespace = call.parse_body()?;
    let (mounts, deadline) = (&call.app.mounts, call.app.deadline());
    let name = request.namespace.trim_matches('/');
    let candidates = mounts
        .restorable_namespaces(&call.caller, Some(name), deadline)
        .await?;
    let missing = || {
        let message = "no such namespace can be restored; `conclave namespace deleted` lists them";
        NativeError::new(ErrorCode::NotFound, message)
    };
    let namespace = match (
        candidates.iter().find(|namespace| namespace.id == name),
        &candidates[..],
    ) {
        (Some(namespace), _) | (None, [namespace]) => namespace,
        (None, []) => return Err(missing()),
        // The latest is often just the empty one that was deleted to make room.
        (None, _) => {
            let message = format!(
                "{} deleted namespaces had the path {name}; name one by the ID that `conclave namespace deleted` shows",
                candidates.len()
            );
            return Err(NativeError::new(ErrorCode::InvalidRequest, message));
        }
    };
    match mounts.restore_namespace(&call.caller, namespace, deadline).await {
        Err(OperationError::NotFound) => return Err(missing()),
        restore_result => restore_result?,
    }
    let full_path = |path: &str| format!("{}/{path}", namespace.path);
    let (auth_methods, engines): (Vec<_>, Vec<_>) = namespace
        .mounts
        .iter()
        .partition(|(path, _)| path.starts_with("auth/"));
    let deleted_mounts = auth_methods.into_iter().chain(&namespace.disabled_mounts);
    let deleted_mounts = deleted_mounts.map(|(path, accessor)| MountLeftDeleted {
        path: full_path(path),
        accessor: accessor.clone(),
    });
    Ok(Json(NamespaceRestored {
        id: namespace.id.clone(),
        path: namespace.path.clone(),
        mounts: engines.iter().map(|(path, _)| full_path(path)).collect(),
        deleted_mounts: deleted_mounts.collect(),
        has_metadata: namespace.has_metadata,
    }))
}

fn to_removed_namespace(restorable: RestorableNamespace) -> RemovedNamespace {
    let mounts = restorable.mounts.into_iter().chain(restorable.disabled_mounts);
    RemovedNamespace {
        id: restorable.id,
        path: restorable.path,
        removed_ms: calendar::to_date_ms(restorable.removed_ms),
        until_ms: calendar::to_date_ms(restorable.until_ms),
        mounts: mounts.map(|(path, _)| path).collect(),
    }
}

fn to_removed_mount(restorable: &RestorableMount) -> RemovedMount {
    RemovedMount {
        accessor: restorable.mount.accessor.clone(),
        kind: restorable.mount.engine.name().to_owned(),
        path: restorable.full_path(),
        removed_ms: calendar::to_date_ms(restorable.removed_ms),
        until_ms: restorable.until_ms.map(calendar::to_date_ms),
    }
}
