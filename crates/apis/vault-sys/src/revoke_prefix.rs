//! Revokes all leases below a path prefix. All logins at a mount are revoked through one parent lease. Other leases are
//! found through the path index and revoked individually, each batch with its own deadline.

use super::lease_lookup::{Unrevoked, find, normalize_prefix, revocation_mode, revoke_engine_leases};
use conclave_api::{ApiResponse, AppState};
use conclave_cluster::model::LeaseId;
use conclave_service::{
    leases::{Lease, PathIndexed, PathScan, Token},
    mounts::LocatedMount,
    operations::OperationError,
};
use conclave_vault::{
    body::Body, call::Call, engine_leases::EngineLease, errors::VaultError, fields::Fields,
    lease_id::split_lease_path, tokens::revoke_lease, wrapping,
};
use futures::future::try_join_all;
use std::sync::Arc;

/// The number of tokens that are revoked concurrently.
const TOKEN_BATCH: usize = 256;
/// The same for wrapped responses, which can take megabytes of memory each.
const WRAPPED_BATCH: usize = 16;

/// Revokes the leases below a prefix, or the lease with exactly this ID. The caller's own token goes last, because every
/// revocation needs it.
pub(super) async fn revoke_prefix(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let sync = Fields::read(&body)?.flag("sync")?;
    let (app, caller, namespace) = (&call.app, &call.caller, &call.address.namespace);
    let prefix = split_lease_path(call.address.rest()).1;
    if let Some(lease) = find(&call, prefix.unwrap_or_default()).await? {
        return Ok(lease.revoke(&call, sync).await?.response(&call, sync));
    }
    let directory = normalize_prefix(prefix);
    // An engine's error is returned last, so that it leaves no token valid.
    let engine_result = revoke_all_of_engines(&call, &directory).await;
    let credential_result =
        conclave_effects::revoke_prefix(&call, &directory, revocation_mode(&call, sync)).await;
    // Starting a scan is a read barrier, so the list of mounts below is current too.
    let wrapping_scan = wrapping::scan(app, namespace, &directory).await?;
    let caller_lineage = token_lineage(app, call.bearer.token.as_ref())?;
    let prefixes = vec![directory.clone()];
    let mut mounts = app
        .mounts
        .overlapping(namespace, prefixes, call.deadline())
        .await?;
    mounts.retain(|located_mount| {
        let auth = call.address.backends.for_engine(located_mount.mount.engine).auth;
        is_within(
            located_mount,
            auth.map_or("", |auth| auth.login_prefix),
            &directory,
        )
    });
    let holds_own = |located_mount: &Arc<LocatedMount>| {
        let logins = located_mount.mount.logins;
        logins.is_some_and(|logins| caller_lineage.contains(&logins))
    };
    let caller_mount = mounts
        .iter()
        .position(holds_own)
        .map(|index| mounts.remove(index));
    for located_mount in &mounts {
        app.mounts.log_out(caller, located_mount, call.deadline()).await?;
    }
    let deferred_leases = DeferredLeases {
        logins: caller_mount
            .as_ref()
            .and_then(|located_mount| located_mount.mount.logins),
        caller_lineage,
    };
    let tokens = app
        .leases
        .scan::<Token>(call.namespace_path(), &directory, call.deadline());
    let caller_lease = revoke_all(&call, tokens.await?, TOKEN_BATCH, &deferred_leases).await?;
    revoke_all(&call, wrapping_scan, WRAPPED_BATCH, &deferred_leases).await?;
    if let Some(located_mount) = caller_mount {
        app.mounts
            .log_out(caller, &located_mount, call.deadline())
            .await?;
    } else if let Some(token) = caller_lease {
        revoke_lease(app, caller, &token, false).await?;
    }
    let mut unrevoked = engine_result?;
    unrevoked.credential_warnings = credential_result?;
    Ok(unrevoked.response(&call, sync))
}

/// Revokes the leases of secrets engines in a directory.
async fn revoke_all_of_engines(call: &Call, directory: &str) -> Result<Unrevoked, VaultError> {
    let leases = &call.app.leases;
    let scan = leases.scan::<EngineLease>(call.namespace_path(), directory, call.deadline());
    let (mut scan, mut batch, mut unrevoked) = (scan.await?, Vec::new(), Unrevoked::default());
    while let Some(lease) = scan.next_lease(call.deadline()).await? {
        batch.push(lease);
        if batch.len() == TOKEN_BATCH {
            revoke_engine_leases(call, &batch, &mut unrevoked).await?;
            batch.clear();
        }
    }
    revoke_engine_leases(call, &batch, &mut unrevoked).await?;
    Ok(unrevoked)
}

/// Whether all login paths of a mount are below `directory`.
fn is_within(located_mount: &LocatedMount, login_prefix: &str, directory: &str) -> bool {
    let path = format!("{}{login_prefix}", located_mount.path);
    located_mount.mount.logins.is_some() && path.starts_with(directory)
}

/// The IDs of a token and all its ancestors.
fn token_lineage(app: &AppState, token: Option<&Lease<Token>>) -> Result<Vec<LeaseId>, VaultError> {
    let (view, mut line) = (app.cluster.view(), Vec::new());
    let mut next = token.map(|token| token.id);
    while let Some(lease) = next {
        line.push(lease);
        let lease_view = view.lease(lease, view.time_ms()).map_err(OperationError::from)?;
        next = lease_view.and_then(|lease_view| lease_view.parent);
    }
    Ok(line)
}

/// The leases that are revoked last.
struct DeferredLeases {
    /// The parent of all logins at the caller's own mount, if that mount is below the prefix.
    logins: Option<LeaseId>,
    /// The caller's token and its ancestors.
    caller_lineage: Vec<LeaseId>,
}

/// Revokes what a scan finds, except deferred leases. Returns the highest of the caller's token and its
/// ancestors that it found.
async fn revoke_all<T: PathIndexed>(
    call: &Call,
    mut scan: PathScan<'_, T>,
    batch_size: usize,
    deferred_leases: &DeferredLeases,
) -> Result<Option<Lease<T>>, VaultError> {
    let (mut caller_lease, mut batch) = (None::<Lease<T>>, Vec::new());
    while let Some(lease) = scan.next_lease(call.deadline()).await? {
        if deferred_leases.caller_lineage.contains(&lease.id) {
            caller_lease = caller_lease
                .into_iter()
                .chain([lease])
                .min_by_key(|lease| lease.depth);
        } else if deferred_leases.logins.is_none() || lease.parent != deferred_leases.logins {
            batch.push(lease);
        }
        if batch.len() == batch_size {
            revoke_batch(call, std::mem::take(&mut batch)).await?;
        }
    }
    revoke_batch(call, batch).await?;
    Ok(caller_lease)
}

async fn revoke_batch<T: PathIndexed>(call: &Call, batch: Vec<Lease<T>>) -> Result<(), VaultError> {
    let revocations: Vec<_> = batch
        .iter()
        .map(|lease| revoke_lease(&call.app, &call.caller, lease, false))
        .collect();
    try_join_all(revocations).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_service::mounts::{Engine, Mount, Namespace};

    #[test]
    fn a_prefix_covers_a_mount_if_it_covers_all_its_logins() {
        for (engine, folder, expected) in [
            (Engine::Userpass, "auth/", true),
            (Engine::Userpass, "auth/a/", true),
            (Engine::Userpass, "auth/a/login/", true),
            (Engine::Userpass, "auth/a/login/ada/", false),
            (Engine::Userpass, "auth/b/", false),
            (Engine::Oidc, "auth/a/", true),
            (Engine::Oidc, "auth/a/login/", false),
            (Engine::Token, "auth/a/", false),
        ] {
            let logins = (engine != Engine::Token).then_some(LeaseId([0; 16]));
            let mounted = LocatedMount {
                namespace: Namespace::root(),
                path: "auth/a/".to_owned(),
                mount: Arc::new(Mount {
                    logins,
                    ..Mount::new(engine)
                }),
            };
            let login_prefix = if engine == Engine::Userpass { "login/" } else { "" };
            assert_eq!(
                is_within(&mounted, login_prefix, folder),
                expected,
                "{engine:?} {folder}"
            );
        }
    }
}
