//! The secrets that are due or were written last, for a caller who may list their metadata.

use super::{Caller, OperationError, Operations, call::Call};
use conclave_audit::Subject;
use conclave_cluster::{command::MetadataRead, model::Action};
use conclave_process::telemetry::in_current_span;
use conclave_types::{grants::PrincipalKind, name::StorePath};
use conclave_usage::WatchedSecrets;
use futures::{FutureExt, future::BoxFuture};
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

impl Operations {
    /// Examines the secrets of these stores that a listing shows to the caller with their metadata. It writes one
    /// `list` audit entry, and counts as a listing.
    pub fn overview<'a>(
        &'a self,
        caller: &'a Caller,
        stores: Vec<StorePath>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<WatchedSecrets, OperationError>> {
        async move {
            let subject = Subject::Other("an overview of all mounts");
            let call = Call::begin(self, caller, Action::List, subject, deadline).await?;
            // A token without access to any mount has no grants. It is a known caller, and finds nothing.
            if caller.principal.kind() != PrincipalKind::Token {
                call.require_any_grant().await?;
            }
            call.audit_read(MetadataRead::Other).await?;
            let usage = self.usage().ok_or(OperationError::Stopping)?;
            let permit = self.listings.acquire(caller.account(), deadline).await?;
            let snapshot = usage.snapshot(deadline).await?;
            let (watchlist, grants) = (usage.watchlist(), caller.current_grants());
            let task = spawn_blocking(in_current_span(move || {
                let _permit = permit;
                let stores = snapshot.store_set(&stores);
                snapshot.watched_secrets(watchlist.as_deref(), &stores, &|name| {
                    grants.lists_with_metadata(name)
                })
            }));
            match timeout_at(deadline, task).await {
                Err(_) => Err(OperationError::Overloaded),
                Ok(Err(_)) => Err(OperationError::Damaged("the overview was interrupted".to_owned())),
                Ok(Ok(watched)) => watched.map_err(OperationError::from),
            }
        }
        .boxed()
    }
}
