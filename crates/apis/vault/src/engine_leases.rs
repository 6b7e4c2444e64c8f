//! The leases of what secrets engines issue, such as certificates. Revoking a lease revokes what it covers.
//!
//! A lease names its token but is not its child, because the state machine removes children without telling anyone. The
//! engine's job finds the leases whose tokens have ended. A lease is removed only after what it covers is revoked, so an
//! interrupted revocation can be repeated.

use crate::{
    address::MountAddress,
    call::Call,
    errors::{VaultError, invalid},
    token_namespace,
    tokens::revoke_lease,
};
use conclave_api::AppState;
use conclave_cluster::model::{Action, LeaseId};
use conclave_service::{
    leases::{Lease, LeaseContent, LeaseIdentifiers, NewLease, PathIndexed, Subgroup},
    operations::Caller,
};
use futures::{
    FutureExt,
    future::{BoxFuture, try_join_all},
};
use serde::{Deserialize, Serialize};
use std::{sync::Arc, time::Duration};

/// Revokes what these leases of one mount cover. It must succeed for what is already revoked or expired.
pub type RevokeLeased = for<'a> fn(
    &'a Arc<AppState>,
    &'a Caller,
    &'a MountAddress,
    &'a [Lease<EngineLease>],
) -> BoxFuture<'a, Result<(), VaultError>>;

/// The content of such a lease.
#[derive(Serialize, Deserialize)]
pub struct EngineLease {
    /// The path that issued it. It stays the same if the mount moves.
    pub path: String,
    /// The accessor of the mount.
    pub accessor: String,
    /// The token whose end revokes it. `None`: the caller had no token with a lease.
    pub token: Option<LeaseId>,
    /// The engine's name for what it covers, such as a serial number.
    pub subject: String,
}

impl LeaseContent for EngineLease {
    const KIND: &'static str = "engine lease";
    const IS_INDEXED: bool = true;
}

impl PathIndexed for EngineLease {
    const IS_SPLIT_BY_SEGMENT: bool = false;

    fn path(&self) -> &str {
        &self.path
    }

    fn stem(&self) -> &str {
        &self.path
    }
}

/// Rejects a request that spends its token's last use, because its lease would be revoked immediately.
pub fn check_token(call: &Call) -> Result<(), VaultError> {
    match call.bearer.token.as_ref().and_then(|token| token.uses_left) {
        Some(1) => Err(invalid(
            "the token has one use left, so the lease would be revoked immediately",
        )),
        _ => Ok(()),
    }
}

/// Grants a lease for what the request has issued, and returns its ID.
pub fn grant(call: &Call, subject: String, ttl: Duration) -> BoxFuture<'_, Result<String, VaultError>> {
    async move {
        let (address, path) = (&call.address, &call.address.path);
        let accessor = &address.mounted.mount.accessor;
        let subgroup = Subgroup {
            group: format!("{accessor} {path}"),
            name: String::new(),
        };
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1);
        let new_lease = NewLease {
            parent: None,
            lifetime_ms: Some(ttl_ms),
            last_ms: Some(ttl_ms),
            uses: None,
            content: EngineLease {
                path: path.to_string(),
                accessor: accessor.clone(),
                token: call.bearer.token.as_ref().map(|token| token.id),
                subject,
            },
        };
        let grant = call.app.leases.grant_indexed(
            &call.caller,
            Action::Grant,
            (call.namespace_path(), &subgroup),
            LeaseIdentifiers::random(""),
            new_lease,
            call.deadline(),
        );
        let id = grant.await?.lease.id;
        let suffix = token_namespace::id_suffix(&address.namespace);
        Ok(format!("{path}/h{id}{suffix}"))
    }
    .boxed()
}

/// The mount that granted a lease of the request's namespace. `None`: it is disabled.
pub async fn mount_of(call: &Call, lease: &EngineLease) -> Result<Option<MountAddress>, VaultError> {
    let (address, mounts) = (&call.address, &call.app.mounts);
    let by_accessor = mounts.by_accessor(&address.namespace, call.deadline()).await?;
    let located_mount = by_accessor.get(&lease.accessor).cloned();
    Ok(located_mount.map(|located_mount| MountAddress {
        namespace: address.namespace.clone(),
        path: located_mount.path.as_str().into(),
        backend: address.backends.for_engine(located_mount.mount.engine),
        backends: address.backends,
        mounted: located_mount,
    }))
}

/// Revokes what these leases of one mount cover, and then the leases.
pub fn revoke<'a>(
    app: &'a Arc<AppState>,
    caller: &'a Caller,
    mount: &'a MountAddress,
    leases: &'a [Lease<EngineLease>],
) -> BoxFuture<'a, Result<(), VaultError>> {
    async move {
        if leases.is_empty() {
            return Ok(());
        }
        let revoke_leased = mount.backend.revoke_leased;
        let revoke_leased =
            revoke_leased.ok_or_else(|| invalid("this node cannot revoke the mount's leases"))?;
        revoke_leased(app, caller, mount, leases).await?;
        let revocations: Vec<_> = leases
            .iter()
            .map(|lease| revoke_lease(app, caller, lease, false))
            .collect();
        try_join_all(revocations).await.map(drop)
    }
    .boxed()
}
