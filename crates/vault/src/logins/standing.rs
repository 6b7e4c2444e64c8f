//! What a login was judged by has to stand when its token is made: the user or the role, and what was presented. That may be
//! changed at another node meanwhile.

use conclave_api::Edge;
use conclave_catalog::registry::{Record, Seen};
use conclave_cluster::{command::Precondition, model::LeaseId, node::ProposeError};
use conclave_identity::{Basis, By, Judge, Judgement, Unjudged};
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use futures::future::BoxFuture;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use tokio::time::Instant;

/// A record by which somebody may log in, as it was found.
pub struct Found<R> {
    /// Its name in the registry.
    name: String,
    pub record: Arc<R>,
    unchanged: Precondition,
}

/// Finds the record of this name. That there is none is said only after asking the others.
pub async fn find<R: Record>(
    edge: &Edge,
    home: &NamespacePath,
    name: String,
    deadline: Instant,
) -> Result<Option<Found<R>>, OperationError> {
    match look(edge, home, &name, deadline).await? {
        Some(found) => Ok(Some(found)),
        None => find_now(edge, home, name, deadline).await,
    }
}

/// The same as of now: all that was committed before counts.
pub async fn find_now<R: Record>(
    edge: &Edge,
    home: &NamespacePath,
    name: String,
    deadline: Instant,
) -> Result<Option<Found<R>>, OperationError> {
    edge.cluster.read_barrier(deadline).await?;
    look(edge, home, &name, deadline).await
}

async fn look<R: Record>(
    edge: &Edge,
    home: &NamespacePath,
    name: &str,
    deadline: Instant,
) -> Result<Option<Found<R>>, OperationError> {
    let looking = edge.operations.registry().look(home, name, deadline);
    let Seen { record, unchanged } = looking.await?;
    let name = name.to_owned();
    Ok(record.map(|record| Found {
        name,
        record,
        unchanged,
    }))
}

/// A lease that was presented to log in.
#[derive(Clone, Copy)]
pub struct Presented {
    pub lease: LeaseId,
    /// Whether its uses are counted: the login spends one.
    pub is_counted: bool,
}

impl<R: Record + PartialEq> Found<R> {
    /// The basis of a call that makes the token.
    pub fn basis(self, edge: &Arc<Edge>, home: &NamespacePath, presented: Option<Presented>) -> Basis {
        let living = presented.map(|Presented { lease, .. }| Precondition::Living { lease });
        let by = living.into_iter().chain([self.unchanged]).collect();
        let judge = Standing {
            edge: edge.clone(),
            home: home.clone(),
            found: self,
            presented,
            is_use_spent: AtomicBool::new(false),
        };
        let basis = Basis::new(Arc::new(judge), by);
        match presented {
            Some(Presented {
                lease,
                is_counted: true,
            }) => basis.spending(lease),
            _ => basis,
        }
    }
}

struct Standing<R> {
    edge: Arc<Edge>,
    home: NamespacePath,
    found: Found<R>,
    presented: Option<Presented>,
    /// That may have been the last one, and the login goes on.
    is_use_spent: AtomicBool,
}

impl<R: Record + PartialEq> Judge for Standing<R> {
    fn judge(&self, _: By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
        Box::pin(async move {
            let now_ms = self.edge.cluster.read_barrier(deadline).await?.now_ms();
            let seen = self
                .edge
                .operations
                .registry()
                .look::<R>(&self.home, &self.found.name, deadline);
            let seen = seen.await.map_err(|error| unjudged(error.into()))?;
            let is_there = seen.record.is_some();
            let is_same = seen.record.is_some_and(|record| *record == *self.found.record);
            let mut by = vec![seen.unchanged];
            let mut lives = true;
            if let Some(Presented { lease, .. }) = self.presented
                && !self.is_use_spent.load(Ordering::Acquire)
            {
                let view = self.edge.cluster.view().lease(lease, now_ms)?;
                lives = view.is_some_and(|view| view.is_living);
                by.insert(0, Precondition::Living { lease });
            }
            if is_there && !is_same && lives {
                // That is nobody's fault: the same login may be right by what it says now.
                return Err(Unjudged::Changed);
            }
            let is_allowed = is_same && lives;
            Ok(Judgement { is_allowed, by })
        })
    }

    fn note_use_spent(&self) {
        self.is_use_spent.store(true, Ordering::Release);
    }
}

/// Why a login cannot be judged again.
pub fn unjudged(error: OperationError) -> Unjudged {
    match error {
        OperationError::Sealed { reason } => reason.into(),
        OperationError::Damaged(what) => Unjudged::Damaged(what),
        _ => ProposeError::NoLeader.into(),
    }
}
