//! The part of the `access` report that grants decide: principals in the grants file, devices and API keys.

use super::{every_permission, is_ca_key, is_key};
use conclave_api::{
    AppState,
    secret_access::{AccessTarget, AccessVisitor, AllowedAccess, access_rows, with_condition},
};
use conclave_proto::{
    reports::{HolderKind, SecretPermission},
    tailnet_permissions::{Access, Scope},
};
use conclave_service::{
    leases::{ApiKey, KeyPermissions, Lease, OauthClient, ProjectPermissions},
    operations::OperationError,
};
use conclave_types::{
    grants::{Action, Grants, Principal, PrincipalKind},
    name::{NamespacePath, StoreName, StorePath, Tags},
};
use std::{collections::BTreeMap, slice, sync::Arc};
use tokio::runtime::Handle;

/// The number of devices or keys that are read together.
const PAGE_SIZE: usize = 1024;

/// The actions that give each permission.
const ACTIONS: [(SecretPermission, &[Action]); 3] = [
    (SecretPermission::Read, &[Action::Get]),
    (
        SecretPermission::Write,
        &[Action::Put, Action::CreateVersion, Action::Activate],
    ),
    (SecretPermission::Delete, &[Action::Delete]),
];

/// What the grants file allows, by principal. A device or key has the union of its own grants and its tags'.
struct GrantedAccess(BTreeMap<String, Vec<AllowedAccess>>);

impl GrantedAccess {
    fn of_tagged(&self, own_principal: Option<&str>, tags: &Tags) -> Vec<AllowedAccess> {
        let tags: Vec<Principal> = tags.iter().map(Principal::tagged).collect();
        let principals = own_principal
            .into_iter()
            .chain(tags.iter().map(Principal::as_str));
        let accesses = principals.filter_map(|principal| self.0.get(principal));
        accesses.flatten().cloned().collect()
    }
}

/// Visits every principal, device and key. It blocks.
pub(super) fn visit_holders(
    app: &AppState,
    targets: &[AccessTarget],
    visit: &mut AccessVisitor<'_>,
) -> Result<(), OperationError> {
    let runtime = Handle::current();
    let mut access_by_principal = GrantedAccess(BTreeMap::new());
    for (principal, grants) in app.grants.all() {
        let grants = runtime.block_on(app.mounts.resolve_grants(&grants, app.deadline()))?;
        let principal_name = principal.as_str();
        let mut accesses = allowed_by(&grants, targets, |position, pattern| {
            format!("grant {position} of {principal_name}: secret {pattern}")
        });
        if !accesses.is_empty() {
            access_by_principal
                .0
                .insert(principal_name.to_owned(), accesses.clone());
        }
        let description = match principal.kind() {
            PrincipalKind::Uri | PrincipalKind::Email | PrincipalKind::Dns | PrincipalKind::Cn => {
                "client certificate"
            }
            PrincipalKind::Tag => "any device or key with this tag",
            PrincipalKind::Jwt if app.crud.provider.is_some() => "JWT in the CRUD API",
            // Devices and keys are listed below if they exist. The grants file gives the other kinds nothing.
            _ => continue,
        };
        if grants.is_administrator() {
            let is_missing = |access: &AllowedAccess| {
                !accesses
                    .iter()
                    .any(|direct| direct.path == access.path && direct.permission == access.permission)
            };
            let mount_targets = targets
                .iter()
                .filter(|target| target.mount.is_some() && !is_key(target));
            let mut indirect = every_permission(mount_targets, "administrator");
            indirect.retain(is_missing);
            let condition = "through the native API, or after creating a Vault root token";
            accesses.extend(with_condition(indirect, condition));
            let key_targets = targets.iter().filter(|target| is_key(target));
            let uses = key_targets
                .clone()
                .map(|target| every_use(target, "administrator"));
            let keys = Vec::from_iter(uses.chain(every_permission(key_targets, "administrator")));
            accesses.extend(with_condition(keys, "after creating a Vault root token"));
        }
        visit(access_rows(
            HolderKind::Principal,
            principal_name,
            description,
            accesses,
        ))?;
    }
    if app.identifier.is_for_development() {
        let mut accesses = every_permission(targets.iter(), "development cluster");
        let ca_keys = targets.iter().filter(|target| is_ca_key(target));
        accesses.extend(ca_keys.map(|target| every_use(target, "development cluster")));
        visit(access_rows(
            HolderKind::Principal,
            Principal::dev().as_str(),
            "any local process",
            accesses,
        ))?;
    }
    visit_devices(app, &runtime, &access_by_principal, visit)?;
    let (root, mut after) = (NamespacePath::root(), None::<Arc<str>>);
    loop {
        let page = app
            .leases
            .list_page::<ApiKey>(&root, after.as_deref(), PAGE_SIZE, app.deadline());
        let (keys, has_more) = runtime.block_on(page)?;
        for key in &keys {
            let principal_name = format!("key:{}", key.handle);
            let accesses = allowed_for_key(app, key, &principal_name, &access_by_principal, targets);
            visit(access_rows(
                HolderKind::Key,
                &principal_name,
                &key.content.description,
                accesses,
            ))?;
        }
        if !has_more {
            return Ok(());
        }
        after = keys.last().map(|key| key.handle.clone());
    }
}

fn visit_devices(
    app: &AppState,
    runtime: &Handle,
    access_by_principal: &GrantedAccess,
    visit: &mut AccessVisitor<'_>,
) -> Result<(), OperationError> {
    let mut after: Option<String> = None;
    loop {
        let page = app
            .devices
            .list_page(after.as_deref(), PAGE_SIZE, |_, _| true, app.deadline());
        let page = runtime.block_on(page)?;
        let now_ms = app.cluster.view().time_ms();
        for known_device in &page.devices {
            let (principal_name, device) = (format!("device:{}", known_device.id), &known_device.device);
            let has_expired = device.expires_ms.is_some_and(|expires_ms| expires_ms <= now_ms);
            let accesses = if device.is_authorized() && !has_expired {
                access_by_principal.of_tagged(Some(&principal_name), &device.tags)
            } else {
                Vec::new()
            };
            visit(access_rows(
                HolderKind::Device,
                &principal_name,
                &known_device.device.name,
                accesses,
            ))?;
        }
        if !page.has_more {
            return Ok(());
        }
        after = page
            .devices
            .last()
            .map(|known_device| known_device.device.name.clone());
    }
}

fn allowed_for_key(
    app: &AppState,
    key: &Lease<ApiKey>,
    principal_name: &str,
    access_by_principal: &GrantedAccess,
    targets: &[AccessTarget],
) -> Vec<AllowedAccess> {
    match &key.content.allows {
        KeyPermissions::Project(project) => {
            let mut accesses = Vec::new();
            for target in targets
                .iter()
                .filter(|target| is_in_project(app, project, target))
            {
                let store = StorePath {
                    namespace: target.name.namespace.clone(),
                    store: target.name.store.clone(),
                };
                accesses.extend(allowed_by(
                    &project.grants(&store),
                    slice::from_ref(target),
                    |_, pattern| format!("Scaleway key of project {}: secret {pattern}", project.project),
                ));
            }
            accesses
        }
        KeyPermissions::Machines(devices) => with_condition(
            access_by_principal.of_tagged(None, &devices.tags),
            "after enrolling a device",
        ),
        KeyPermissions::Tailnet(rights) | KeyPermissions::Client(OauthClient { rights, .. }) => {
            if rights.scopes.allow(Scope::Secrets, Access::Write) {
                access_by_principal.of_tagged(Some(principal_name), &rights.tags)
            } else {
                Vec::new()
            }
        }
    }
}

/// Whether the secret's mount is a region that a Scaleway key may use.
fn is_in_project(app: &AppState, project: &ProjectPermissions, target: &AccessTarget) -> bool {
    let default = StorePath::setec();
    let is_region = |region: &StoreName| {
        // This region is the default mount, wherever that is mounted.
        if project.namespace == default.namespace && *region == default.store {
            return target.name.namespace == default.namespace && target.name.store == default.store;
        }
        target.mount.as_ref().is_some_and(|mount| {
            mount.namespace.path == project.namespace
                && mount.path.trim_end_matches('/') == region.as_str().trim_matches('/')
        })
    };
    let mut regions = app.scaleway.regions.values();
    regions.any(|region| project.includes_mount(region) && is_region(region))
}

/// The permissions that these grants give. `describe` names a rule by its position and its matching pattern.
fn allowed_by(
    grants: &Grants,
    targets: &[AccessTarget],
    describe: impl Fn(usize, &str) -> String,
) -> Vec<AllowedAccess> {
    let mut accesses = Vec::new();
    for target in targets.iter().filter(|target| !is_key(target)) {
        for (permission, actions) in ACTIONS {
            let rule = actions
                .iter()
                .find_map(|action| grants.deciding_rule(*action, &target.name));
            accesses.extend(rule.map(|(position, pattern)| AllowedAccess {
                path: target.path.clone(),
                permission,
                key_use: None,
                rule: describe(position, pattern.as_str()),
                conditions: Vec::new(),
            }));
        }
    }
    accesses
}

fn every_use(target: &AccessTarget, rule: &str) -> AllowedAccess {
    AllowedAccess {
        path: target.path.clone(),
        permission: SecretPermission::Read,
        key_use: Some("all"),
        rule: rule.to_owned(),
        conditions: Vec::new(),
    }
}
