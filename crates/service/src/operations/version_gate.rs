//! Waits until the state machine version supports a command, which happens once every node is upgraded.

use super::{OperationError, Operations};
use conclave_cluster::{
    apply::{first_rules, first_rules_of_command},
    command::{Command, Operation},
    node::{Answer, Cluster},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the state machine version is checked.
const PAUSE: Duration = Duration::from_millis(100);
/// The short wait. A new cluster reaches the latest version within seconds of its first start.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Proposes a command once the state machine version supports all of it, including its audit entries and
/// preconditions. An older version would reject it as malformed.
pub(super) async fn propose(
    cluster: &Cluster,
    command: Command,
    deadline: Instant,
) -> Result<Answer, OperationError> {
    wait_briefly(cluster, first_rules_of_command(&command), deadline).await?;
    Ok(cluster.propose(command, deadline).await?)
}

impl Operations {
    /// Waits until the state machine version supports an operation. The version rises within seconds of the
    /// first start, and of the last node's upgrade.
    pub(super) async fn wait_until_known(
        &self,
        operation: &Operation,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        wait(&self.cluster, first_rules(operation), deadline).await
    }

    /// As [`Self::wait_until_known`], for frequent requests: during an upgrade they fail after a few seconds.
    pub async fn wait_briefly_for_rules(&self, rules: u32, deadline: Instant) -> Result<(), OperationError> {
        wait_briefly(&self.cluster, rules, deadline).await
    }
}

async fn wait_briefly(cluster: &Cluster, rules: u32, deadline: Instant) -> Result<(), OperationError> {
    if cluster.rules_in_force() >= rules {
        return Ok(());
    }
    wait(cluster, rules, deadline.min(Instant::now() + TIMEOUT)).await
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
