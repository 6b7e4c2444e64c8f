//! The first argument of a handler: an authorized request.

use super::{
    address::{MountAddress, RequestTarget},
    authenticate::AuthorizedCaller,
    authorize::Bearer,
    body,
    errors::{VaultError, invalid},
};
use axum::extract::FromRequestParts;
use conclave_api::AppState;
use conclave_catalog::registry::Draft;
use conclave_server::RequestContext;
use conclave_service::operations::{Caller, OperationError};
use conclave_types::name::NamespacePath;
use conclave_vault_permissions::records::change_records;
use futures::future::BoxFuture;
use hyper::{Uri, http::request::Parts};
use std::{convert::Infallible, sync::Arc};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// An authorized request. A handler can extract it only once.
pub struct Call<B = Bearer> {
    pub app: Arc<AppState>,
    pub caller: Caller,
    /// The namespace, mount and path.
    pub address: MountAddress,
    /// The presented token and its permissions.
    pub bearer: B,
    /// The connection, and when the request arrived.
    pub arrival: Arc<RequestContext>,
    uri: Uri,
}

/// The call at a route that admits callers without a token, such as a login. A plain [`Call`] cannot be extracted there.
pub type PublicCall = Call<Option<Bearer>>;

impl FromRequestParts<Arc<AppState>> for Call {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<AppState>) -> Result<Self, Infallible> {
        Ok(Self::with_token(parts, app))
    }
}

impl FromRequestParts<Arc<AppState>> for PublicCall {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<AppState>) -> Result<Self, Infallible> {
        Ok(Self::with_optional_token(parts, app))
    }
}

impl PublicCall {
    fn with_optional_token(parts: &mut Parts, app: &Arc<AppState>) -> Self {
        let bearer = parts.extensions.remove();
        Self::new(parts, app, bearer)
    }

    /// Reads a body that is not Vault's JSON. The route must declare no body field, or the router has read the body.
    pub async fn read_raw_body(&self, limit_bytes: usize) -> Result<Zeroizing<Vec<u8>>, VaultError> {
        body::read_unauthenticated(&self.app, &self.arrival, limit_bytes).await
    }
}

impl<B> Call<B> {
    fn new(parts: &mut Parts, app: &Arc<AppState>, bearer: B) -> Self {
        let AuthorizedCaller(caller) = parts
            .extensions
            .remove()
            .expect("the router has admitted the caller");
        Self {
            app: app.clone(),
            caller,
            address: MountAddress::from_target(RequestTarget::from_extensions(&parts.extensions))
                .expect("a route matches only where something is mounted"),
            bearer,
            arrival: RequestContext::of(&parts.extensions).clone(),
            uri: parts.uri.clone(),
        }
    }

    /// The storage path of the namespace.
    pub fn namespace_path(&self) -> &NamespacePath {
        self.address.namespace_path()
    }

    /// This node's state of this type for the mount. See [`MountStates`](conclave_api::MountStates).
    pub fn mount_state<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.app.mount_states.get(&self.address.mounted)
    }

    /// The query string, still percent-encoded.
    pub fn query(&self) -> Option<&str> {
        self.uri.query()
    }

    /// The deadline for an operation that starts now.
    pub fn deadline(&self) -> Instant {
        self.app.deadline()
    }

    /// Fails unless this state machine version is in effect. Call it before storing what an older node would ignore.
    pub async fn require_version(&self, version: u32) -> Result<(), VaultError> {
        let wait = self
            .app
            .operations
            .wait_briefly_for_version(version, self.deadline());
        // Clients would retry a 503 until they time out, and then show no reason.
        wait.await.map_err(|_| {
            invalid("this can be used once every node runs this version; `conclave status` names the others")
        })
    }
}

impl Call {
    fn with_token(parts: &mut Parts, app: &Arc<AppState>) -> Self {
        let bearer = parts.extensions.remove().expect("the route requires a token");
        Self::new(parts, app, bearer)
    }

    /// Writes the audit entry for a lookup, with this `description`. Afterwards this node's state is current.
    pub fn audit_lookup<'a>(&'a self, description: &'a str) -> BoxFuture<'a, Result<(), OperationError>> {
        let operations = &self.app.operations;
        Box::pin(async move {
            operations
                .look_at_records(&self.caller, description, self.deadline())
                .await
        })
    }

    /// Changes records atomically. `change` may run more than once.
    pub async fn change<T: Send>(
        &self,
        description: &str,
        change: impl Fn(&mut Draft<'_>) -> Result<T, OperationError> + Send + Sync,
    ) -> Result<T, OperationError> {
        change_records(
            &self.app.operations,
            &self.caller,
            description,
            change,
            self.deadline(),
        )
        .await
    }
}
