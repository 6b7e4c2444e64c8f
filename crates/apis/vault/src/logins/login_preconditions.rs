//! The preconditions of a login. The user or role must be unchanged, and the presented credential still
//! valid, when the token is issued. Another node may change them concurrently.

use conclave_api::AppState;
use conclave_catalog::registry::{Record, RecordLookup};
use conclave_cluster::{command::Precondition, model::LeaseId, node::ProposeError};
use conclave_identity::{Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, PreconditionGranularity};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tokio::time::Instant;

/// The user, role or mount configuration that a login is based on.
pub struct LoginRecord<R> {
    /// Its name in the registry.
    name: String,
    pub record: Arc<R>,
    precondition: Precondition,
}

/// Finds a record. It reports a missing one only after a read barrier.
pub async fn find<R: Record>(
    app: &AppState,
    home: &NamespacePath,
    name: String,
    deadline: Instant,
) -> Result<Option<LoginRecord<R>>, OperationError> {
    match read_local(app, home, &name, deadline).await? {
        Some(login_record) => Ok(Some(login_record)),
        None => find_after_barrier(app, home, name, deadline).await,
    }
}

/// Finds a record after a read barrier.
pub async fn find_after_barrier<R: Record>(
    app: &AppState,
    home: &NamespacePath,
    name: String,
    deadline: Instant,
) -> Result<Option<LoginRecord<R>>, OperationError> {
    app.cluster.read_barrier(deadline).await?;
    read_local(app, home, &name, deadline).await
}

async fn read_local<R: Record>(
    app: &AppState,
    home: &NamespacePath,
    name: &str,
    deadline: Instant,
) -> Result<Option<LoginRecord<R>>, OperationError> {
    let lookup = app.operations.registry().lookup(home, name, deadline);
    let RecordLookup {
        record,
        unchanged: precondition,
    } = lookup.await?;
    let name = name.to_owned();
    Ok(record.map(|record| LoginRecord {
        name,
        record,
        precondition,
    }))
}

/// A lease that was presented to log in.
#[derive(Clone, Copy)]
pub struct PresentedLease {
    pub lease: LeaseId,
    /// Whether the lease has limited uses, so that the login spends one.
    pub is_counted: bool,
}

impl<R: Record + PartialEq> LoginRecord<R> {
    /// The preconditions for the command that issues the token.
    pub fn into_preconditions(
        self,
        app: &Arc<AppState>,
        home: &NamespacePath,
        presented_lease: Option<PresentedLease>,
    ) -> AuthzPreconditions {
        let lease_precondition =
            presented_lease.map(|PresentedLease { lease, .. }| Precondition::Living { lease });
        let preconditions = lease_precondition
            .into_iter()
            .chain([self.precondition])
            .collect();
        let authorizer = LoginAuthorizer {
            app: app.clone(),
            home: home.clone(),
            login_record: self,
            presented_lease,
            is_use_spent: AtomicBool::new(false),
        };
        let basis = AuthzPreconditions::new(Arc::new(authorizer), preconditions);
        match presented_lease {
            Some(PresentedLease {
                lease,
                is_counted: true,
            }) => basis.spending(lease),
            _ => basis,
        }
    }

    /// Adds the precondition that this record is unchanged too, for a login that has waited for a provider.
    ///
    /// # Errors
    /// This node already has a change. The login then stops before it updates its entity, which has no preconditions.
    pub async fn add_precondition(
        self,
        basis: AuthzPreconditions,
        app: &Arc<AppState>,
        home: &NamespacePath,
    ) -> Result<AuthzPreconditions, OperationError> {
        let current = read_local::<R>(app, home, &self.name, app.deadline()).await?;
        let current = current.filter(|current| current.record == self.record);
        let current = current.ok_or(OperationError::JudgedAnew)?;
        let precondition = current.precondition;
        let authorizer = LoginAuthorizer {
            app: app.clone(),
            home: home.clone(),
            login_record: current,
            presented_lease: None,
            is_use_spent: AtomicBool::new(false),
        };
        Ok(basis.and(Arc::new(authorizer), vec![precondition]))
    }
}

struct LoginAuthorizer<R> {
    app: Arc<AppState>,
    home: NamespacePath,
    login_record: LoginRecord<R>,
    presented_lease: Option<PresentedLease>,
    /// The login has spent a use. It continues even if that was the last one.
    is_use_spent: AtomicBool,
}

impl<R: Record + PartialEq> Authorizer for LoginAuthorizer<R> {
    fn judge(
        &self,
        _: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            let now_ms = self.app.cluster.read_barrier(deadline).await?.now_ms();
            let lookup =
                self.app
                    .operations
                    .registry()
                    .lookup::<R>(&self.home, &self.login_record.name, deadline);
            let lookup = lookup.await.map_err(|error| to_authz_error(error.into()))?;
            let exists = lookup.record.is_some();
            let is_same = lookup
                .record
                .is_some_and(|record| *record == *self.login_record.record);
            let mut preconditions = vec![lookup.unchanged];
            let mut is_lease_valid = true;
            if let Some(PresentedLease { lease, .. }) = self.presented_lease
                && !self.is_use_spent.load(Ordering::Acquire)
            {
                let view = self.app.cluster.view().lease(lease, now_ms)?;
                is_lease_valid = view.is_some_and(|view| view.is_living);
                preconditions.insert(0, Precondition::Living { lease });
            }
            if exists && !is_same && is_lease_valid {
                // This is not a denial: a retry may succeed with the changed record.
                return Err(AuthzError::Changed);
            }
            let is_allowed = is_same && is_lease_valid;
            Ok(AuthzDecision {
                is_allowed,
                by: preconditions,
            })
        })
    }

    fn note_use_spent(&self) {
        self.is_use_spent.store(true, Ordering::Release);
    }
}

/// Converts an error that occurred while authorizing a login again.
pub fn to_authz_error(error: OperationError) -> AuthzError {
    match error {
        OperationError::Sealed { reason } => reason.into(),
        OperationError::Damaged(message) => AuthzError::Damaged(message),
        _ => ProposeError::NoLeader.into(),
    }
}
