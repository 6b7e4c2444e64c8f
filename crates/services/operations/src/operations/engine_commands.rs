//! Commands whose steps a crate above this one builds, for the records of secrets engines (rule 18).

use super::{Caller, OperationError, Operations, call::Call};
use conclave_audit::Subject;
use conclave_cluster::{
    command::Step,
    model::Action,
    node::{Cluster, CommandResponse},
};
use conclave_seal::Sealer;
use conclave_types::name::StorePath;
use futures::{FutureExt, future::BoxFuture};
use tokio::time::Instant;

impl Operations {
    /// The cluster node and the sealer, for a mount's clean-up, which has only these operations.
    pub fn cluster_and_sealer(&self) -> (&Cluster, &Sealer) {
        (&self.cluster, &self.sealer)
    }

    /// This node's name, for audit entries.
    pub fn node_name(&self) -> &str {
        &self.node_name
    }

    /// Proposes steps about a mount on the preconditions of the caller's authorization, which the engine has decided. A denial is
    /// audited as `action`. Without steps, it only checks that authorization after a read barrier, and returns `None`.
    pub fn propose_for_engine<'a>(
        &'a self,
        caller: &'a Caller,
        action: Action,
        store: &'a StorePath,
        steps: Vec<Step>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Option<CommandResponse>, OperationError>> {
        async move {
            let call = Call::begin(self, caller, action, Subject::Store(store), deadline).await?;
            match steps.is_empty() {
                true => call.read_barrier().await.map(|_| None),
                false => call.propose_steps(steps).await.map(Some),
            }
        }
        .boxed()
    }
}
