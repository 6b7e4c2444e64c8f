//! Vault tokens on the native and setec APIs.
//!
//! | module | purpose |
//! |---|---|
//! | `grants` | `audit`, `operate` and the visible secrets, as grants that follow the token's policies |
//! | `visible_names` | the names and metadata that KV lists would show |
//! | `kv_requests` | the KV requests that are equivalent to an operation on one secret |
//! | `admitted` | what handlers can ask about an admitted token |

mod admitted;
mod grants;
mod kv_requests;
mod visible_names;

use super::{
    address::RequestTarget, authenticate, backend::Backends, errors::VaultError, identity::TokenEntity,
};
use admitted::NativeToken;
use conclave_api::{
    AppState,
    token_auth::{Credential, TokenAuthenticator, TokenError, TokenScope},
};
use conclave_cluster::model::Action;
use conclave_proto::views::DEFAULT_ACCESSOR;
use conclave_service::{
    mounts::{Engine, LocatedMount, MountMap, Namespace},
    operations::{ApiKind, Caller, OperationError},
};
use conclave_types::name::StorePath;
use conclave_vault_policy::Operation;
use futures::future::BoxFuture;
use hyper::http::request::Parts;
use kv_requests::KvFields;
use std::sync::Arc;
use tokio::time::Instant;
pub(crate) use visible_names::metadata_path;

pub use conclave_proto::tasks::{AUDIT_PATH, OPERATE_PATH};

/// A spent use lets a request outlive its token, so a revocation could not close the stream.
const LIMITED_USES: &str = "access denied: a token with a limited number of uses cannot open a stream";
/// The routes by which the console finds out who is logged in and what they can see. They need no permission, so a
/// disabled person would otherwise seem to be logged in to an empty cluster. Other routes deny them, and audit that.
const LOGIN_STATE_PATHS: [&str; 4] = [
    "/conclave/v1/mounts/list",
    "/conclave/v1/session",
    "/conclave/v1/session/renew",
    "/conclave/v1/whoami",
];

/// Admits Vault tokens to other APIs.
pub struct NativeTokens {
    backends: Backends,
    fields: Arc<KvFields>,
}

impl NativeTokens {
    pub fn new(backends: Backends) -> Self {
        Self {
            backends,
            fields: Arc::new(KvFields::from_routes(backends)),
        }
    }

    async fn admit_token(
        &self,
        app: &Arc<AppState>,
        parts: &Parts,
        api: ApiKind,
        action: Action,
        scope: TokenScope,
    ) -> Result<(Caller, Credential), TokenError> {
        let (path, operation) = match action {
            Action::AuditRead => (AUDIT_PATH, Operation::Read),
            _ => (OPERATE_PATH, Operation::Update),
        };
        let target = Arc::new(RequestTarget::resolve(app, self.backends, "", path).await?);
        let (mut caller, presented_token) =
            authenticate::admit_token(app, parts, &target, api, action, operation).await?;
        if let Some(presented_token) = &presented_token
            && presented_token.session.is_some()
            && LOGIN_STATE_PATHS.contains(&parts.uri.path())
            && let Some(id) = &presented_token.token.content.entity
        {
            let entity = TokenEntity::find(app, &presented_token.namespace.home, id, app.deadline()).await;
            if !entity.map_err(VaultError::from)?.is_enabled() {
                return Err(TokenError::SessionEnded);
            }
        }
        let has_limited_uses = presented_token
            .as_ref()
            .is_some_and(|presented_token| presented_token.token.uses_left.is_some());
        if has_limited_uses && matches!(scope, TokenScope::AuditStream | TokenScope::ChangeStream) {
            return Err(TokenError::Rejected(LIMITED_USES));
        }
        if matches!(action, Action::AuditRead | Action::Operate) {
            caller.asked = Some(authenticate::describe_for_audit(
                presented_token.as_ref(),
                &target,
                operation,
            ));
        }
        caller.grants = Arc::default();
        if scope != TokenScope::Secret {
            let grant_future = grants::grant(
                app,
                &mut caller,
                target.clone(),
                presented_token.clone(),
                action,
                scope,
                StorePath::setec(),
            );
            grant_future.await.map_err(VaultError::from)?;
        }
        let token = NativeToken {
            target,
            app: app.clone(),
            backends: self.backends,
            fields: self.fields.clone(),
            presented_token,
            action,
        };
        Ok((caller, Credential::from_token(Box::new(token))))
    }
}

impl TokenAuthenticator for NativeTokens {
    fn admit<'a>(
        &'a self,
        app: &'a Arc<AppState>,
        parts: &'a Parts,
        api: ApiKind,
        action: Action,
        scope: TokenScope,
    ) -> BoxFuture<'a, Result<(Caller, Credential), TokenError>> {
        Box::pin(self.admit_token(app, parts, api, action, scope))
    }
}

fn is_kv(engine: Engine) -> bool {
    matches!(engine, Engine::KvV1 | Engine::KvV2)
}

/// The KV mount that has a store, among the mounts of one namespace.
fn kv_mount_of<'m>(mounts: &'m MountMap, store: &StorePath) -> Option<&'m Arc<LocatedMount>> {
    // Every other store is named by its mount's accessor.
    let accessor = if *store == StorePath::setec() {
        DEFAULT_ACCESSOR
    } else {
        store.store.as_str()
    };
    mounts
        .get(accessor)
        .filter(|located_mount| is_kv(located_mount.mount.engine) && located_mount.store() == *store)
}

/// Where a store is mounted, in this node's applied state. The default mount may have been moved.
async fn locate(
    app: &AppState,
    store: &StorePath,
    deadline: Instant,
) -> Result<Option<Arc<LocatedMount>>, OperationError> {
    let find = |mounts: Arc<MountMap>| kv_mount_of(&mounts, store).cloned();
    let root = Namespace::root();
    if let Some(located_mount) = find(app.mounts.by_accessor(&root, deadline).await?) {
        return Ok(Some(located_mount));
    }
    for namespace in app.mounts.namespaces(&root, deadline).await? {
        if namespace.home == store.namespace {
            return Ok(find(app.mounts.by_accessor(&namespace, deadline).await?));
        }
    }
    Ok(None)
}

/// Whether a Vault path can address this name. Other APIs can create names such as `a/../b`, which no policy is about.
fn is_addressable(name: &str) -> bool {
    name.split('/').all(super::paths::is_clean_segment)
}
