//! Gives the evaluator the holders of a past time: the current ones, rolled back through history.

use super::{Evaluator, kv_requests, requests_within, visit_role_pages};
use crate::{
    backend::Backends,
    identity::people::People,
    logins::{RolePolicies, past_roles},
};
use conclave_api::{
    AppState,
    past::{KeepAlive, PastConfiguration, PastReader},
    secret_access::{AccessTarget, AccessVisitor, unknown_rows},
};
use conclave_service::{
    mounts::{LocatedMount, Namespace},
    operations::OperationError,
};
use conclave_vault_permissions::past::{PastPermissions, check_count};
use std::{collections::HashMap, sync::Arc};
use tokio::runtime::Handle;

/// A namespace's holders: as they are now until they are rolled back.
pub(super) struct PastHolders {
    pub(super) permissions: PastPermissions,
    pub(super) mounts: Vec<Arc<LocatedMount>>,
    /// By the accessor of their mount.
    pub(super) roles: HashMap<String, Vec<RolePolicies>>,
}

/// A holder whose access is unknown, and why.
type UnknownHolder = (String, &'static str);

pub(super) fn visit_holders(
    backends: Backends,
    reader: &PastReader<'_>,
    past: &mut PastConfiguration,
    targets: &[AccessTarget],
    visit: &mut AccessVisitor<'_>,
) -> Result<(), OperationError> {
    let (app, runtime, root) = (reader.app, Handle::current(), Namespace::root());
    let requests: Vec<_> = targets.iter().flat_map(kv_requests).collect();
    let descendants = runtime.block_on(app.mounts.namespaces(&root, app.deadline()))?;
    for namespace in [root].into_iter().chain(descendants) {
        let requests = requests_within(&namespace, &requests);
        if requests.is_empty() {
            continue;
        }
        let (holders, unknowns) = read(backends, reader, past, &namespace, &mut || visit(Vec::new()))?;
        let evaluator = Evaluator {
            app,
            runtime: &runtime,
            namespace: &namespace,
            requests: &requests,
            people: People::new(app, &namespace, &holders.mounts, Some(&holders.permissions)),
            past: Some(&holders),
        };
        evaluator.visit_all(backends, visit)?;
        let is_within =
            |target: &&AccessTarget| requests.iter().any(|request| request.target.path == target.path);
        for (principal, reason) in unknowns {
            visit(unknown_rows(
                targets.iter().filter(is_within),
                &principal,
                &evaluator.describe(reason),
            ))?;
        }
    }
    Ok(())
}

fn read(
    backends: Backends,
    reader: &PastReader<'_>,
    past: &mut PastConfiguration,
    namespace: &Namespace,
    keep_alive: &mut KeepAlive<'_>,
) -> Result<(PastHolders, Vec<UnknownHolder>), OperationError> {
    let app = reader.app;
    let mut permissions = PastPermissions::read(app, namespace, reader.time_ms, keep_alive)?;
    let current_mounts = Handle::current().block_on(app.mounts.all(namespace, app.deadline()))?;
    let mut current_roles = HashMap::new();
    for located_mount in &current_mounts {
        let roles = read_roles(app, backends, located_mount, keep_alive)?;
        current_roles.insert(located_mount.mount.accessor.clone(), roles);
    }
    reader.update(past, keep_alive)?;
    if past.gaps.iter().any(|gap| reader.is_inside(gap)) {
        let message = "the history of that time was pruned while the report ran";
        return Err(OperationError::Invalid(message.to_owned()));
    }
    let login_engine = |name: &str| backends.by_name(name, true).map(|backend| backend.engine);
    let mounts = past.mounts(namespace, current_mounts, &login_engine);
    permissions.roll_back(past, &mounts)?;
    let (mut roles, mut unknowns) = (HashMap::new(), Vec::new());
    for located_mount in mounts.iter().filter(|mount| mount.mount.engine.is_login()) {
        let accessor = &located_mount.mount.accessor;
        let mount_roles = match current_roles.remove(accessor) {
            Some(mount_roles) => mount_roles,
            None => {
                let reason = "the auth method was disabled since, and its users and roles are destroyed without events";
                unknowns.push((namespace.path_of(&located_mount.path), reason));
                read_roles(app, backends, located_mount, keep_alive)?
            }
        };
        roles.insert(
            accessor.clone(),
            past_roles::roll_back(mount_roles, located_mount, past)?,
        );
    }
    for name in permissions.undecidable_policies() {
        let reason = "its templates use the metadata of logins, which history does not record";
        unknowns.push((format!("policy:{name}"), reason));
    }
    let holders = PastHolders {
        permissions,
        mounts,
        roles,
    };
    Ok((holders, unknowns))
}

fn read_roles(
    app: &AppState,
    backends: Backends,
    located_mount: &LocatedMount,
    keep_alive: &mut KeepAlive<'_>,
) -> Result<Vec<RolePolicies>, OperationError> {
    let mut roles = Vec::new();
    visit_role_pages(app, backends, located_mount, &mut |page| {
        roles.extend(page);
        check_count(roles.len())?;
        keep_alive()
    })?;
    Ok(roles)
}
