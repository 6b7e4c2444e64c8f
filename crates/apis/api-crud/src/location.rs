//! Resolves a URI to a KV mount of the root namespace and a secret name in it. If another node disables or
//! moves the mount while the request runs, the request fails.

use super::{
    errors::CrudError,
    uri::{Provider, SecretUri, UriCode},
};
use conclave_api::AppState;
use conclave_cluster::command::Precondition;
use conclave_identity::{Authorizer, AuthzDecision, AuthzError, PreconditionGranularity};
use conclave_service::{
    mounts::{Engine, KvMountPath, MountUnchanged},
    operations::{Caller, OperationError},
};
use conclave_types::name::{FullName, SecretName, StoreName, StorePath};
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;

/// The store that a URI resolves to, and the preconditions under which that holds.
#[derive(Clone)]
pub(super) struct Location {
    pub(super) store: StorePath,
    /// The mounts that the call's URIs resolved to. Empty for `yaml://`, which has none.
    mounts: Vec<ResolvedMount>,
    /// Preconditions that each name still refers to the secret that the policy decision point authorized.
    secret_preconditions: Vec<Precondition>,
}

/// A URI's mount, and the preconditions under which it is unchanged.
#[derive(Clone)]
struct ResolvedMount {
    path: Arc<KvMountPath>,
    preconditions: Vec<Precondition>,
}

/// The store of `yaml://`.
const YAML: &str = "yaml";

impl Location {
    pub(super) async fn resolve(app: &AppState, uri: &SecretUri) -> Result<Self, CrudError> {
        if uri.provider == Provider::Yaml {
            return Ok(Self {
                store: StorePath {
                    store: StoreName::new(YAML).expect("`yaml` is a valid store name"),
                    ..StorePath::setec()
                },
                mounts: Vec::new(),
                secret_preconditions: Vec::new(),
            });
        }
        let path = format!("{}/", uri.mount);
        let mut store_and_mount = find_store(app, &path).await?;
        if store_and_mount.is_none() {
            // Another node may just have upgraded the mount to version 2.
            let barrier = app.cluster.read_barrier(app.deadline()).await;
            barrier.map_err(OperationError::from)?;
            store_and_mount = find_store(app, &path).await?;
        }
        let foreign = || {
            UriCode::TenantMountMismatch
                .with_reason("the URI's mount is not a KV version 2 mount of this cluster")
        };
        let (store, mount) = store_and_mount.ok_or_else(foreign)?;
        Ok(Self {
            store,
            mounts: vec![mount],
            secret_preconditions: Vec::new(),
        })
    }

    /// The full name of the secret that the URI names in this store.
    pub(super) fn secret(&self, uri: &SecretUri) -> Result<FullName, CrudError> {
        let name = name_in_store(uri);
        if name.is_empty() {
            let reason = "the URI names a mount but no secret";
            return Err(UriCode::IllegalSegment.with_reason(reason).into());
        }
        let name = SecretName::new(name);
        let name = name.map_err(|error| UriCode::IllegalSegment.with_reason(error.to_string()))?;
        Ok(self.store.secret(name))
    }

    /// Adds the precondition that the name still refers to the authorized secret.
    pub(super) fn with_precondition(mut self, precondition: Option<Precondition>) -> Self {
        self.secret_preconditions.extend(precondition);
        self
    }

    /// Adds the preconditions of `other`.
    pub(super) fn merge_preconditions(mut self, other: &Self) -> Self {
        self.secret_preconditions
            .extend_from_slice(&other.secret_preconditions);
        self.mounts.extend_from_slice(&other.mounts);
        self
    }

    /// Attaches the preconditions to `caller`, so that its commands fail if a URI resolves differently.
    pub(super) fn bind(&self, app: &Arc<AppState>, mut caller: Caller) -> Caller {
        // Checked first, so that a client is told to retry if both the secret and the mount have changed.
        if !self.secret_preconditions.is_empty() {
            let authorizer = SecretsUnchanged {
                app: app.clone(),
                preconditions: self.secret_preconditions.clone(),
            };
            caller.basis = caller
                .basis
                .and(Arc::new(authorizer), self.secret_preconditions.clone());
        }
        for mount in &self.mounts {
            caller = MountUnchanged::require(
                &app.mounts,
                mount.path.clone(),
                mount.preconditions.clone(),
                caller,
            );
        }
        caller
    }
}

/// The secret name that a URI has in its store. All of `yaml://` is one store, so there the mount is part of
/// the name.
pub(super) fn name_in_store(uri: &SecretUri) -> String {
    match uri.provider {
        Provider::Yaml if uri.path.is_empty() => uri.mount.clone(),
        Provider::Yaml => format!("{}/{}", uri.mount, uri.path),
        Provider::Objects { .. } => uri.path.clone(),
    }
}

/// The KV version 2 store at a mount path of the root namespace.
async fn find_store(app: &AppState, path: &str) -> Result<Option<(StorePath, ResolvedMount)>, CrudError> {
    let resolution = app.mounts.find("", path, app.deadline()).await?;
    Ok(resolution.and_then(|resolution| {
        let mount = resolution.kv_mount();
        let mount = mount.filter(|mount| mount.path == path && mount.mount.engine == Engine::KvV2);
        let (store, path) = (
            mount?.store(),
            Arc::new(KvMountPath::from_resolution(&resolution)),
        );
        Some((
            store,
            ResolvedMount {
                path,
                preconditions: resolution.by,
            },
        ))
    }))
}

/// Checks that each name still refers to the secret that was authorized. If one does not, the client must retry.
struct SecretsUnchanged {
    app: Arc<AppState>,
    preconditions: Vec<Precondition>,
}

impl Authorizer for SecretsUnchanged {
    fn judge(
        &self,
        _: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            self.app.cluster.read_barrier(deadline).await?;
            let view = self.app.cluster.view();
            for condition in &self.preconditions {
                if let Precondition::StillThere { place, secret } = condition
                    && view.secret_at(place)? != *secret
                {
                    return Err(AuthzError::Changed);
                }
            }
            Ok(AuthzDecision {
                is_allowed: true,
                by: self.preconditions.clone(),
            })
        })
    }
}
