//! Mount-wide records that a certificate login depends on: the configuration and the CRLs. When the token is
//! issued, each must be unchanged, or still absent.

use conclave_api::AppState;
use conclave_catalog::registry::{Record, RecordLookup};
use conclave_cluster::command::Precondition;
use conclave_identity::{Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, PreconditionGranularity};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use conclave_vault::logins::login_preconditions::to_authz_error;
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;

/// A mount-wide record as a login found it.
pub(super) struct MountRecord<R> {
    /// Its name in the registry.
    name: String,
    record: Option<Arc<R>>,
    precondition: Precondition,
}

impl<R: Record + Default + PartialEq> MountRecord<R> {
    /// Reads the record from this node's applied state.
    pub(super) async fn load(
        app: &AppState,
        home: &NamespacePath,
        name: String,
        deadline: Instant,
    ) -> Result<Self, OperationError> {
        let lookup = app.operations.registry().lookup(home, &name, deadline);
        let RecordLookup {
            record,
            unchanged: precondition,
        } = lookup.await?;
        Ok(Self {
            name,
            record,
            precondition,
        })
    }

    /// The record, or its default if there is none.
    pub(super) fn record_or_default(&self) -> Arc<R> {
        self.record.clone().unwrap_or_default()
    }

    /// Adds the precondition that this record is unchanged.
    pub(super) fn add_precondition(
        self,
        basis: AuthzPreconditions,
        app: &Arc<AppState>,
        home: &NamespacePath,
    ) -> AuthzPreconditions {
        let precondition = self.precondition;
        let authorizer = MountRecordAuthorizer {
            app: app.clone(),
            home: home.clone(),
            mount_record: self,
        };
        basis.and(Arc::new(authorizer), vec![precondition])
    }
}

struct MountRecordAuthorizer<R> {
    app: Arc<AppState>,
    home: NamespacePath,
    mount_record: MountRecord<R>,
}

impl<R: Record + Default + PartialEq> Authorizer for MountRecordAuthorizer<R> {
    fn judge(
        &self,
        _: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            self.app.cluster.read_barrier(deadline).await?;
            let name = self.mount_record.name.clone();
            let now = MountRecord::<R>::load(&self.app, &self.home, name, deadline).await;
            let now = now.map_err(to_authz_error)?;
            if now.record != self.mount_record.record {
                // This is not a denial: a retry may succeed with the changed record.
                return Err(AuthzError::Changed);
            }
            Ok(AuthzDecision {
                is_allowed: true,
                by: vec![now.precondition],
            })
        })
    }
}
