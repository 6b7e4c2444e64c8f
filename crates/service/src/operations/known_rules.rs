//! What the cluster can do only once every node runs a build that knows it.

use super::{OperationError, Operations};
use conclave_cluster::{
    apply::{first_rules, first_rules_of_command},
    command::{Command, Operation},
    node::{Answer, Cluster},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often it is looked whether the rules were raised.
const PAUSE: Duration = Duration::from_millis(100);
/// A new cluster knows everything within seconds of its first start.
const PATIENCE: Duration = Duration::from_secs(5);

/// Has a command done, once the cluster's rules know all that it asks for: its records and conditions too. By older ones
/// it would be refused as no command at all.
pub(super) async fn propose(
    cluster: &Cluster,
    command: Command,
    deadline: Instant,
) -> Result<Answer, OperationError> {
    wait_briefly(cluster, first_rules_of_command(&command), deadline).await?;
    Ok(cluster.propose(command, deadline).await?)
}

impl Operations {
    /// Waits until the cluster's rules know an operation: within seconds of its first start, and of the last
    /// node's upgrade.
    pub(super) async fn wait_until_known(
        &self,
        operation: &Operation,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        wait(&self.cluster, first_rules(operation), deadline).await
    }

    /// As [`Self::wait_until_known`], for what is asked all day: while an upgrade goes on it is refused soon.
    pub async fn wait_briefly_for_rules(&self, rules: u32, deadline: Instant) -> Result<(), OperationError> {
        wait_briefly(&self.cluster, rules, deadline).await
    }
}

async fn wait_briefly(cluster: &Cluster, rules: u32, deadline: Instant) -> Result<(), OperationError> {
    if cluster.rules_in_force() >= rules {
        return Ok(());
    }
    wait(cluster, rules, deadline.min(Instant::now() + PATIENCE)).await
}

async fn wait(cluster: &Cluster, rules: u32, deadline: Instant) -> Result<(), OperationError> {
    while cluster.rules_in_force() < rules {
        if Instant::now() + PAUSE >= deadline {
            return Err(OperationError::NeedsUpgrade);
        }
        sleep(PAUSE).await;
    }
    Ok(())
}
