//! The handlers that bring secrets back from a backup. They require `operate` besides the permissions on the secret.
//!
//! A mount that no longer exists has no path by which to authorize it. So only an administrator may list a backup, or copy
//! from another mount.

use super::{
    mount::{KvMount, MountKind, is_administrator, parse_name},
    write::{YAML_IS_READ_ONLY, write_rules},
};
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
    mount_filter::accessor_of,
};
use conclave_api::token_auth::SecretAccess;
use conclave_audit::Subject;
use conclave_cluster::model::{Action, Ciphertext, SecretId};
use conclave_proto::{
    backups::{LocateSecret, RecoverSecret, SecretLocated},
    messages::ErrorCode,
    restore::{BackupMount, BackupName, BackupNames, ReadBackupNames},
    store::VersionWritten,
};
use conclave_raft::codec;
use conclave_service::{
    mounts::Namespace,
    operations::{AuditMode, BackedUpVersion, Caller, OperationError},
};
use conclave_types::{
    grants::{Action as Right, Grants, path_of_stored_namespace},
    name::{FullName, SecretName, StorePath},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

pub(crate) async fn locate(call: Call) -> Result<Json<SecretLocated>, NativeError> {
    let request: LocateSecret = call.parse_body()?;
    let name = parse_name(&request.secret)?;
    require_operate(&call, "backup locate").await?;
    let mount = KvMount::resolve(&call, &request.location, Action::Get, &request.secret).await?;
    let reader = mount.authorize(&name, SecretAccess::Read(None)).await?;
    let app = &call.app;
    let name_key = app
        .operations
        .backup_name_key(&reader.caller, &reader.name, app.deadline())
        .await;
    let name_key = name_key.map_err(|error| mount.error(error, &request.secret).for_action(Action::Get))?;
    let mut response = SecretLocated::default();
    response.name_key = hex::encode(name_key.to_key());
    Ok(Json(response))
}

pub(crate) async fn recover(call: Call) -> Result<Json<VersionWritten>, NativeError> {
    let request: RecoverSecret = call.parse_body()?;
    let name = parse_name(&request.secret)?;
    let old: BackedUpVersion = codec::decode(request.rows.0.as_bytes())
        .map_err(|_| invalid_field("rows", "is not a version from a backup"))?;
    let administrator = match request.from_other_mount || request.skip_unchanged || request.dry_run {
        true => Some(require_administrator(&call, "backup recover").await?),
        false => None,
    };
    require_operate(
        &call,
        if request.dry_run {
            "backup recover (dry run)"
        } else {
            "backup recover"
        },
    )
    .await?;
    let mount = KvMount::resolve(&call, &request.location, Action::Get, &request.secret).await?;
    let version = Some(old.version()).filter(|_| mount.kind != MountKind::KvV1);
    let reader = mount.authorize(&name, SecretAccess::Read(version)).await?;
    mount.reject(MountKind::Yaml, &reader, YAML_IS_READ_ONLY)?;
    if !request.activate {
        let reason = "is a KV v1 mount, which cannot stage a version; to replace the value, use --activate";
        mount.reject(MountKind::KvV1, &reader, reason)?;
    }
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let backup = (request.statement.as_str(), &old);
    let (source_reader, source) = match administrator.as_ref().filter(|_| request.from_other_mount) {
        Some(administrator) => (administrator, name_in_backup(&call, backup, &name).await?),
        None => (&reader.caller, reader.name.clone()),
    };
    let decryption =
        operations.open_backed_up_version(source_reader, &source, backup, request.force, deadline);
    let backup_version = decryption.await;
    let backup_version =
        backup_version.map_err(|error| mount.error(error, &request.secret).for_action(Action::Get))?;

    let mut response = VersionWritten::default();
    if request.skip_unchanged
        && let Some((version, is_active)) =
            operations.version_with_recovered(&reader.name, &backup_version, !request.activate)?
    {
        (response.version, response.is_active) = (version.get(), is_active);
        return Ok(Json(response));
    }
    if request.dry_run {
        (response.is_new, response.is_active) = (true, request.activate);
        return Ok(Json(response));
    }
    let writer = mount
        .authorize(&name, SecretAccess::Write(&backup_version.value))
        .await?;
    let rules = write_rules(mount.kind, request.activate, None);
    let write = operations.write_recovered(&writer.caller, &writer.name, &backup_version, rules, deadline);
    let write_result = write.await.map_err(|error| {
        let may_put = writer.caller.current_grants().allows(Right::Put, &writer.name);
        let action = if may_put && request.activate {
            Action::Activate
        } else {
            Action::Put
        };
        mount.error(error, &request.secret).for_action(action)
    })?;
    response.version = write_result.version.version.get();
    response.is_active = write_result.secret.active == Some(write_result.version.version);
    response.is_new = write_result.stored;
    Ok(Json(response))
}

/// The full name of a backed-up secret that is called `name` in some KV mount.
async fn name_in_backup(
    call: &Call,
    (statement, old): (&str, &BackedUpVersion),
    name: &SecretName,
) -> Result<FullName, NativeError> {
    let (operations, encrypted_names) = (&call.app.operations, [old.encrypted_name()]);
    let mut names = operations
        .decrypt_backup_names(statement, &encrypted_names, call.app.deadline())
        .await?;
    let full_name = names.pop().flatten().filter(|full_name| full_name.name == *name);
    full_name.ok_or_else(|| invalid_field("rows", "is not a version of a KV secret with this name"))
}

pub(crate) async fn names(call: Call) -> Result<Json<BackupNames>, NativeError> {
    let request: ReadBackupNames = call.parse_body()?;
    require_administrator(&call, "backup names").await?;
    let encrypted_names: Vec<(SecretId, Ciphertext)> = codec::decode(request.rows.0.as_bytes())
        .map_err(|_| invalid_field("rows", "are not names from a backup"))?;
    if encrypted_names.len() > ReadBackupNames::NAMES_MAX {
        return Err(invalid_field(
            "rows",
            &format!("has more than {} names", ReadBackupNames::NAMES_MAX),
        ));
    }
    require_operate(&call, "backup names").await?;
    let decryption =
        call.app
            .operations
            .decrypt_backup_names(&request.statement, &encrypted_names, call.app.deadline());
    let names = decryption.await?;
    let stores = names.iter().flatten().map(FullName::store_path).collect();
    let mounts = describe_mounts(&call, stores).await?;
    let describe = |name: FullName| {
        Some(BackupName {
            accessor: mounts.get(&name.store_path())?.accessor.clone(),
            name: name.name.as_str().to_owned(),
        })
    };
    Ok(Json(BackupNames {
        secrets: names.into_iter().map(|name| name.and_then(describe)).collect(),
        mounts: mounts.into_values().collect(),
    }))
}

/// The mounts of these stores, whether they exist, were deleted or were destroyed.
async fn describe_mounts(
    call: &Call,
    stores: BTreeSet<StorePath>,
) -> Result<BTreeMap<StorePath, BackupMount>, OperationError> {
    let (mounts, deadline) = (&call.app.mounts, call.app.deadline());
    let mut descriptions = BTreeMap::new();
    let mut describe =
        |store: StorePath, accessor: &str, path: &str, former_paths: Vec<&String>, is_deleted| {
            let prefix = path_of_stored_namespace(&store.namespace).map(|namespace| format!("{namespace}/"));
            let full_path = |path: &str| format!("{}{path}", prefix.as_deref().unwrap_or_default());
            if stores.contains(&store) {
                let mount = BackupMount {
                    accessor: accessor.to_owned(),
                    path: full_path(path),
                    former_paths: former_paths.into_iter().map(|path| full_path(path)).collect(),
                    is_deleted,
                };
                descriptions.insert(store, mount);
            }
        };
    // Early releases destroyed mounts without retaining their paths.
    for store in &stores {
        let accessor = store.store.as_str();
        describe(store.clone(), accessor, &format!("{accessor}/"), Vec::new(), true);
    }
    for mount in mounts.deleted(deadline).await? {
        let former_paths = mount.earlier_paths.iter().chain(&mount.former_path).collect();
        describe(mount.store()?, &mount.accessor, &mount.path, former_paths, true);
    }
    let root = Namespace::root();
    for namespace in mounts.namespaces(&root, deadline).await?.iter().chain([&root]) {
        let by_accessor = mounts.by_accessor(namespace, deadline).await?;
        let own_stores = stores.iter().filter(|store| store.namespace == namespace.home);
        for located_mount in own_stores.filter_map(|store| by_accessor.get(accessor_of(store))) {
            let mount = &located_mount.mount;
            let former_paths = mount
                .moved
                .iter()
                .flat_map(|moved| moved.earlier_paths.iter().chain([&moved.from]));
            describe(
                located_mount.store(),
                &mount.accessor,
                &located_mount.path,
                former_paths.collect(),
                false,
            );
        }
    }
    Ok(descriptions)
}

/// Returns the caller with permissions in every store. An administrator can create a root token, so that adds no access.
async fn require_administrator(call: &Call, operation: &str) -> Result<Caller, NativeError> {
    if is_administrator(call).await? {
        return Ok(Caller {
            grants: Arc::new(Grants::all()),
            ..call.caller.clone()
        });
    }
    let (operations, deadline) = (&call.app.operations, call.app.deadline());
    let denial = operations.deny(&call.caller, Action::Operate, Subject::Other(operation), deadline);
    Err(match denial.await {
        OperationError::Denied => {
            let message = "access denied: only an administrator may list a backup, recover a prefix or recover from another mount";
            NativeError::new(ErrorCode::Denied, message)
        }
        error => error.into(),
    })
}

async fn require_operate(call: &Call, operation: &str) -> Result<(), NativeError> {
    let app = &call.app;
    let audit_write =
        app.operations
            .record_operate(&call.caller, operation, AuditMode::Required, app.deadline());
    Ok(audit_write.await?)
}
