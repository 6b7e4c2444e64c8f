//! Resolves a request's location to a KV mount, and authorizes the caller in it.

use crate::{audit::invalid_field, call::Call, errors::NativeError};
use conclave_api::{AppState, token_auth::SecretAccess};
use conclave_audit::Subject;
use conclave_cluster::{command::Precondition, model::Action};
use conclave_identity::PreconditionGranularity;
use conclave_proto::{messages::ErrorCode, store::Location};
use conclave_service::{
    mounts::{Engine, KvMountPath, MountUnchanged, PathResolution},
    operations::{Caller, OperationError},
};
use conclave_types::{
    grants::{Action as Right, Grants},
    name::{FullName, SecretName, StoreName, StorePath},
};
use std::{borrow::Cow, sync::Arc};

/// The KV mount of a request.
pub(super) struct KvMount<'c> {
    call: &'c Call,
    pub(super) store: StorePath,
    pub(super) kind: MountKind,
    /// The caller, before a token is authorized for a secret.
    caller: Cow<'c, Caller>,
    /// How the mount's path was resolved. `None` for a store that was not named by a path.
    resolution: Option<PathGuard>,
    /// What error messages put before a secret's name.
    display_prefix: String,
}

/// The rules by which a mount is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MountKind {
    Default,
    KvV1,
    KvV2,
    /// The CRUD API's `yaml://`, whose writes that API restricts.
    Yaml,
}

/// What keeps a request from reaching a mount that has left its path.
struct PathGuard {
    path: Arc<KvMountPath>,
    preconditions: Vec<Precondition>,
}

/// A secret that a request names, and the caller as whom to execute the request.
pub(super) struct AuthorizedSecret {
    pub(super) caller: Caller,
    pub(super) name: FullName,
}

impl<'c> KvMount<'c> {
    /// Finds the mount. Only a caller with `operate` learns that it does not exist. Others are denied `action` on `secret`,
    /// as they are in a mount that exists.
    pub(super) async fn resolve(
        call: &'c Call,
        location: &Location,
        action: Action,
        secret: &str,
    ) -> Result<Self, NativeError> {
        let location = Location::new(location.namespace.as_deref(), location.mount.as_deref());
        let mut mount = Self {
            call,
            store: StorePath::setec(),
            kind: MountKind::Default,
            caller: Cow::Borrowed(&call.caller),
            resolution: None,
            display_prefix: String::new(),
        };
        if location.is_default() {
            return Ok(mount);
        }
        mount.display_prefix = location.to_string();
        if mount.display_prefix.len() > LOCATION_BYTES_MAX {
            return Err(invalid_field("location", "is too long"));
        }
        if location.namespace.is_none() && location.mount.as_deref() == Some(Location::YAML_STORE) {
            mount.store.store = StoreName::new("yaml").expect("`yaml` is a valid store name");
            mount.kind = MountKind::Yaml;
            return Ok(mount);
        }
        let namespace = location.namespace.as_deref().unwrap_or_default();
        let path = format!("{}/", location.mount.as_deref().unwrap_or(StoreName::SETEC));
        let resolution = find_kv_mount(&call.app, namespace, &path).await?;
        let kv = resolution
            .as_ref()
            .and_then(|resolution| Some((resolution, resolution.kv_mount()?)));
        let Some((resolution, located_mount)) = kv else {
            return Err(mount.unknown(action, secret).await);
        };
        mount.store = located_mount.store();
        mount.kind = match located_mount.mount.engine {
            // The default mount has versions, even if Vault's API serves it as KV v1.
            _ if located_mount.mount.is_setec() => MountKind::Default,
            Engine::KvV1 => MountKind::KvV1,
            _ => MountKind::KvV2,
        };
        mount.resolution = Some(PathGuard {
            path: Arc::new(KvMountPath::from_resolution(resolution)),
            preconditions: resolution.by.clone(),
        });
        if !call.credential.is_token() && is_administrator(call).await? {
            // An administrator can create a root token, so this adds no access, and keeps their name in the audit log.
            mount.caller.to_mut().grants = Arc::new(Grants::all());
        }
        Ok(mount)
    }

    /// What tells this mount from others that were or will be at its path. Version numbers are unique per store (rule 10).
    pub(super) fn id(&self) -> String {
        match self.resolution {
            Some(_) => format!("{}/{}", self.store.namespace.as_str(), self.store.store.as_str()),
            None => String::new(),
        }
    }

    async fn unknown(&self, action: Action, secret: &str) -> NativeError {
        let (app, caller) = (&self.call.app, &self.call.caller);
        if caller.current_grants().allows_cluster(Right::Operate) {
            return NativeError::new(
                ErrorCode::NotFound,
                format!("there is no KV mount at {:?}", self.display_prefix),
            );
        }
        let subject = Subject::Other("a secret in an unknown mount");
        let error = app.operations.deny(caller, action, subject, app.deadline()).await;
        self.error(error, secret)
    }

    /// Authorizes a token for one secret. Grants are checked by the operation itself.
    pub(super) async fn authorize(
        &self,
        secret: &SecretName,
        access: SecretAccess<'_>,
    ) -> Result<AuthorizedSecret, NativeError> {
        let name = self.store.secret(secret.clone());
        let caller = self.call.credential.authorize(&self.caller, &name, access).await;
        let caller = caller.map_err(|error| self.error(error, secret.as_str()))?;
        let caller = self.guard(caller.into_owned());
        Ok(AuthorizedSecret { caller, name })
    }

    /// Like [`Self::authorize`], for an operation on versions or metadata, which KV v1 does not have.
    pub(super) async fn authorize_versioned(
        &self,
        secret: &SecretName,
        access: SecretAccess<'_>,
    ) -> Result<AuthorizedSecret, NativeError> {
        let authorized_secret = self.authorize(secret, access).await?;
        self.reject(
            MountKind::KvV1,
            &authorized_secret,
            "is a KV v1 mount, which has no versions or metadata",
        )?;
        Ok(authorized_secret)
    }

    /// Rejects the request in a mount of this kind. A caller without any grant in it is left to be denied by the operation,
    /// and does not learn its kind.
    pub(super) fn reject(
        &self,
        kind: MountKind,
        secret: &AuthorizedSecret,
        reason: &str,
    ) -> Result<(), NativeError> {
        if self.kind == kind && secret.caller.current_grants().reach_into(&self.store) {
            return Err(NativeError::new(
                ErrorCode::InvalidRequest,
                format!("{} {reason}", self.display_prefix),
            ));
        }
        Ok(())
    }

    /// The caller as whom to list the mount. A caller without any permission in a named mount is denied, so that an empty
    /// listing does not reveal that it exists.
    pub(super) async fn lister(&self) -> Result<Caller, OperationError> {
        let (app, caller) = (&self.call.app, &*self.caller);
        if let Some(token) = self.call.credential.token() {
            return Ok(self.guard(token.for_listing(caller, &self.store).await?));
        }
        let has_grant = || caller.current_grants().reach_into(&self.store);
        if !self.display_prefix.is_empty() && !has_grant() {
            // Another node may just have changed the tags of a device or key.
            caller
                .basis
                .reauthorize(PreconditionGranularity::Records, app.deadline())
                .await?;
            if !has_grant() {
                let subject = Subject::Store(&self.store);
                return Err(app
                    .operations
                    .deny(caller, Action::List, subject, app.deadline())
                    .await);
            }
        }
        Ok(self.guard(caller.clone()))
    }

    fn guard(&self, caller: Caller) -> Caller {
        match &self.resolution {
            Some(guard) => MountUnchanged::require(
                &self.call.app.mounts,
                guard.path.clone(),
                guard.preconditions.clone(),
                caller,
            ),
            None => caller,
        }
    }

    /// The error for a disabled active version. Clients tell it from a deletion by the message's ending.
    pub(super) fn disabled_error(&self, secret: &str) -> NativeError {
        let path = format!("{}{secret}", self.display_prefix);
        let message = format!("{}: {path:?} is disabled", OperationError::NotAvailable);
        NativeError::new(ErrorCode::NotFound, message)
    }

    /// Converts an error, and names the secret in it.
    pub(super) fn error(&self, error: OperationError, secret: &str) -> NativeError {
        let path = format!("{}{secret}", self.display_prefix);
        match error {
            OperationError::NotFound | OperationError::VersionNotFound | OperationError::NotAvailable => {
                NativeError::new(ErrorCode::NotFound, format!("{error}: {path:?}"))
            }
            error => NativeError::from(error).on_secret(&path),
        }
    }
}

/// Longer than any namespace and mount path together. It bounds the error messages that repeat them.
const LOCATION_BYTES_MAX: usize = 4096;

pub(super) fn parse_name(name: &str) -> Result<SecretName, NativeError> {
    SecretName::new(name).map_err(|error| invalid_field("secret", &error.to_string()))
}

/// Resolves a mount path. If the result has no KV mount exactly there, it is as of a read barrier.
pub(crate) async fn find_kv_mount<'p>(
    app: &AppState,
    namespace: &str,
    path: &'p str,
) -> Result<Option<PathResolution<'p>>, OperationError> {
    let deadline = app.deadline();
    let resolution = app.mounts.find(namespace, path, deadline).await?;
    // `find` confirms only that a path has no mount. Another node may just have replaced the one that is known here.
    if resolution
        .as_ref()
        .is_some_and(|resolution| resolution.mounted.is_some() && resolution.kv_mount().is_none())
    {
        app.cluster.read_barrier(deadline).await?;
        let granularity = PreconditionGranularity::Namespaces;
        return app
            .mounts
            .find_local(namespace, path, granularity, deadline)
            .await;
    }
    Ok(resolution)
}

/// Whether the caller is an administrator. Grants that a handler substitutes are not checked again, so those of a device or
/// key, which the cluster stores, are confirmed first.
pub(crate) async fn is_administrator(call: &Call) -> Result<bool, OperationError> {
    let caller = &call.caller;
    if !caller.current_grants().is_administrator() {
        return Ok(false);
    }
    let reauthorization = caller
        .basis
        .reauthorize(PreconditionGranularity::Records, call.app.deadline());
    Ok(reauthorization.await? && caller.current_grants().is_administrator())
}
