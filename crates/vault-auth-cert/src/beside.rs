//! What a mount has beside its roles, once. A login is judged by it too: when the token is made it has to be as it was, or
//! still not there.

use conclave_api::Edge;
use conclave_catalog::registry::{Record, Seen};
use conclave_cluster::command::Precondition;
use conclave_identity::{Basis, By, Judge, Judgement, Unjudged};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use conclave_vault::logins::standing::unjudged;
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::time::Instant;

/// Such a record, as it was found.
pub(super) struct Beside<R> {
    /// Its name in the registry.
    name: String,
    record: Option<Arc<R>>,
    unchanged: Precondition,
}

impl<R: Record + Default + PartialEq> Beside<R> {
    /// The one of this name, as this node has applied it by now.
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

    /// What it says, or what holds where there is none.
    pub(super) fn said(&self) -> Arc<R> {
        self.record.clone().unwrap_or_default()
    }

    /// The basis of a call that was judged by it as well.
    pub(super) fn and(self, basis: Basis, edge: &Arc<Edge>, home: &NamespacePath) -> Basis {
        let unchanged = self.unchanged;
        let judge = StillSame {
            edge: edge.clone(),
            home: home.clone(),
            found: self,
        };
        basis.and(Arc::new(judge), vec![unchanged])
    }
}

struct StillSame<R> {
    edge: Arc<Edge>,
    home: NamespacePath,
    found: Beside<R>,
}

impl<R: Record + Default + PartialEq> Judge for StillSame<R> {
    fn judge(&self, _: By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
        Box::pin(async move {
            self.edge.cluster.read_barrier(deadline).await?;
            let name = self.found.name.clone();
            let now = Beside::<R>::look(&self.edge, &self.home, name, deadline).await;
            let now = now.map_err(unjudged)?;
            if now.record != self.found.record {
                // That is nobody's fault: the same login may be right by what it says now.
                return Err(Unjudged::Changed);
            }
            Ok(Judgement {
                is_allowed: true,
                by: vec![now.unchanged],
            })
        })
    }
}
