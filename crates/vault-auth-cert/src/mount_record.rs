//! Mount-wide records that a certificate login depends on: the configuration and the CRLs. When the token is
//! issued, each must be unchanged, or still absent.

use conclave_api::Edge;
use conclave_catalog::registry::{Record, Seen};
use conclave_cluster::command::Precondition;
use conclave_identity::{Basis, By, Judge, Judgement, Unjudged};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use conclave_vault::logins::login_preconditions::unjudged;
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;

/// A mount-wide record as a login found it.
pub(super) struct MountRecord<R> {
    /// Its name in the registry.
    name: String,
    record: Option<Arc<R>>,
    unchanged: Precondition,
}

impl<R: Record + Default + PartialEq> MountRecord<R> {
    /// Reads the record from this node's applied state.
    pub(super) async fn look(
        edge: &Edge,
        home: &NamespacePath,
        name: String,
        deadline: Instant,
    ) -> Result<Self, OperationError> {
        let looking = edge.operations.registry().look(home, &name, deadline);
        let Seen { record, unchanged } = looking.await?;
        Ok(Self {
            name,
            record,
            unchanged,
        })
    }

    /// The record, or its default if there is none.
    pub(super) fn record_or_default(&self) -> Arc<R> {
        self.record.clone().unwrap_or_default()
    }

    /// Adds the precondition that this record is unchanged.
    pub(super) fn and(self, basis: Basis, edge: &Arc<Edge>, home: &NamespacePath) -> Basis {
        let unchanged = self.unchanged;
        let judge = MountRecordAuthorizer {
            edge: edge.clone(),
            home: home.clone(),
            found: self,
        };
        basis.and(Arc::new(judge), vec![unchanged])
    }
}

struct MountRecordAuthorizer<R> {
    edge: Arc<Edge>,
    home: NamespacePath,
    found: MountRecord<R>,
}

impl<R: Record + Default + PartialEq> Judge for MountRecordAuthorizer<R> {
    fn judge(&self, _: By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
        Box::pin(async move {
            self.edge.cluster.read_barrier(deadline).await?;
            let name = self.found.name.clone();
            let now = MountRecord::<R>::look(&self.edge, &self.home, name, deadline).await;
            let now = now.map_err(unjudged)?;
            if now.record != self.found.record {
                // This is not a denial: a retry may succeed with the changed record.
                return Err(Unjudged::Changed);
            }
            Ok(Judgement {
                is_allowed: true,
                by: vec![now.unchanged],
            })
        })
    }
}
