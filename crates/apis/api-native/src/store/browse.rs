//! The handlers for interactive clients: one level of a directory, and what the caller may do with a secret.

use super::{
    check_name_part,
    mount::{KvMount, MountKind, parse_name},
    parse_page_limit,
};
use crate::{
    audit::invalid_field,
    call::{Call, Json},
    errors::NativeError,
    views::confirm_caller,
};
use conclave_api::token_auth::SecretAccess;
use conclave_audit::Subject;
use conclave_catalog::index::DescribedSecret;
use conclave_cluster::model::{Action, Version};
use conclave_proto::browse::{
    DirectoryPage, DirectorySecret, ListDirectory, PermissionsRequest, SecretPermissions,
};
use conclave_service::operations::{Depth, FolderQuery};
use conclave_types::{calendar, grants::Action as Right, plaintext::Plaintext};

pub(crate) async fn directory(call: Call) -> Result<Json<DirectoryPage>, NativeError> {
    let request: ListDirectory = call.parse_body()?;
    let limit = parse_page_limit(request.limit)?;
    check_name_part("directory", &request.directory)?;
    check_name_part("after", &request.after)?;
    if !request.directory.is_empty() && !request.directory.ends_with('/') {
        return Err(invalid_field("directory", "must be empty or end in a slash"));
    }
    let pattern = format!("{}*", request.directory);
    let mount = KvMount::resolve(&call, &request.location, Action::List, &pattern).await?;
    let caller = mount
        .lister()
        .await
        .map_err(|error| mount.error(error, &pattern))?;
    let query = FolderQuery {
        folder: request.directory.clone(),
        depth: Depth::Folder,
        after: request.after,
        limit,
    };
    let app = &call.app;
    let listing = app
        .operations
        .list_directory(&caller, &mount.store, query, app.deadline())
        .await;
    let listing = listing.map_err(|error| mount.error(error, &pattern))?;
    let (grants, mut page) = (caller.current_grants(), DirectoryPage::default());
    for secret in listing.secrets {
        let has_info = grants.allows(Right::Info, &mount.store.secret(secret.name.clone()));
        page.secrets.push(to_directory_secret(secret, has_info));
    }
    page.is_list_denied =
        listing.directories.is_empty() && grants.denies_list(&mount.store, &request.directory);
    (page.directories, page.next) = (listing.directories, listing.next);
    Ok(Json(page))
}

fn to_directory_secret(secret: DescribedSecret, has_info: bool) -> DirectorySecret {
    let mut view = DirectorySecret::default();
    view.name = secret.name.as_str().to_owned();
    if !has_info {
        view.is_metadata_hidden = true;
        return view;
    }
    view.active = secret.versions.active().map(Version::get);
    view.latest = secret.versions.numbers().map(Version::get).max();
    (view.description, view.tags) = (secret.description, secret.tags);
    (view.created_ms, view.is_protected) = (calendar::to_date_ms(secret.created_ms), secret.is_protected);
    view
}

/// Lists the actions that the caller's grants or policies allow. It does not look at the secret, so it is not audited.
pub(crate) async fn permissions(call: Call) -> Result<Json<SecretPermissions>, NativeError> {
    let request: PermissionsRequest = call.parse_body()?;
    if request.other_secrets.len() >= PermissionsRequest::SECRETS_MAX {
        let reason = format!("must have fewer than {} entries", PermissionsRequest::SECRETS_MAX);
        return Err(invalid_field("other_secrets", &reason));
    }
    let mut secrets = vec![parse_name(&request.secret)?];
    for secret in &request.other_secrets {
        secrets.push(parse_name(secret)?);
    }
    confirm_caller(&call).await?;
    let mount = KvMount::resolve(&call, &request.location, Action::List, &request.secret).await?;
    let on_secret = |error| mount.error(error, &request.secret);
    let app = &call.app;
    let caller = mount.lister().await.map_err(on_secret)?;
    let grants = caller.current_grants();
    if grants.is_empty() {
        // An empty result would reveal that the mount exists.
        let subject = Subject::Store(&mount.store);
        let denial = app
            .operations
            .deny(&caller, Action::List, subject, app.deadline());
        return Err(on_secret(denial.await));
    }

    // A policy that constrains parameters is asked about an empty object and version 1.
    let value = Plaintext::new(b"{}".to_vec());
    let first = [super::parse_version("version", 1)?];
    let write = SecretAccess::WriteChecked(&value, 0);
    let actions: [(&str, &[Right], SecretAccess<'_>); 12] = [
        ("info", &[Right::Info], SecretAccess::ReadMetadata),
        ("get", &[Right::Get], SecretAccess::Read(None)),
        ("create", &[Right::Put], write),
        ("put", &[Right::Put], write),
        ("activate", &[Right::Activate], SecretAccess::Activate(first[0])),
        (
            "soft-delete-active",
            &[Right::Delete],
            SecretAccess::SoftDelete(&[]),
        ),
        ("soft-delete", &[Right::Delete], SecretAccess::SoftDelete(&first)),
        ("undelete", &[Right::Delete], SecretAccess::Undelete(&first)),
        (
            "destroy-version",
            &[Right::Delete],
            SecretAccess::DestroyVersion(first[0]),
        ),
        ("delete", &[Right::Delete], SecretAccess::Destroy),
        ("metadata", &[Right::Put], SecretAccess::EditMetadata),
        (
            "protect",
            &[Right::Put, Right::Delete],
            SecretAccess::EditProtection,
        ),
    ];
    let mut permissions = SecretPermissions::default();
    for secret in secrets {
        let (name, mut allowed_actions) = (mount.store.secret(secret), Vec::new());
        for (action, required_permissions, access) in actions {
            let is_requested = request
                .actions
                .as_ref()
                .is_none_or(|actions| actions.iter().any(|requested| requested == action));
            if !is_requested || !is_supported(mount.kind, action) {
                continue;
            }
            let is_allowed = match call.credential.token() {
                Some(token) => token
                    .would_allow(&name, access, action == "create")
                    .await
                    .map_err(on_secret)?,
                None => required_permissions
                    .iter()
                    .all(|&right| grants.allows(right, &name)),
            };
            if is_allowed {
                allowed_actions.push(action.to_owned());
            }
        }
        permissions.other_actions.push(allowed_actions);
    }
    permissions.actions = permissions.other_actions.remove(0);
    Ok(Json(permissions))
}

fn is_supported(kind: MountKind, action: &str) -> bool {
    match kind {
        MountKind::Default | MountKind::KvV2 => true,
        MountKind::KvV1 => matches!(action, "info" | "get" | "create" | "put" | "delete"),
        MountKind::Yaml => !matches!(action, "create" | "put"),
    }
}
