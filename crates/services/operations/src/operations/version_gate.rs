//! Waits until the state machine version supports a command, which happens once every node is upgraded.

use super::{OperationError, Operations};
use conclave_cluster::{
    apply::{min_version_of_command, min_version_of_operation},
    command::{Command, Operation},
    node::{Cluster, CommandResponse},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How often the state machine version is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The short wait. A new cluster reaches the latest version within seconds of its first start.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Proposes a command once the state machine version supports all of it, including its audit entries and
/// preconditions. An older version would reject it as malformed.
pub(super) async fn propose(
    cluster: &Cluster,
    command: Command,
    deadline: Instant,
) -> Result<CommandResponse, OperationError> {
    wait_briefly(cluster, min_version_of_command(&command), deadline).await?;
    Ok(cluster.propose(command, deadline).await?)
}

impl Operations {
    /// Waits until the state machine version supports an operation. The version rises within seconds of the
    /// first start, and of the last node's upgrade.
    pub(super) async fn wait_until_supported(
        &self,
        operation: &Operation,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        wait(&self.cluster, min_version_of_operation(operation), deadline).await
    }

    /// As [`Self::wait_until_supported`], for frequent requests: during an upgrade they fail after a few seconds.
    pub async fn wait_briefly_for_version(
        &self,
        rules: u32,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        wait_briefly(&self.cluster, rules, deadline).await
    }
}

async fn wait_briefly(cluster: &Cluster, rules: u32, deadline: Instant) -> Result<(), OperationError> {
    if cluster.state_machine_version() >= rules {
        return Ok(());
    }
    wait(cluster, rules, deadline.min(Instant::now() + TIMEOUT)).await
}

async fn wait(cluster: &Cluster, rules: u32, deadline: Instant) -> Result<(), OperationError> {
    while cluster.state_machine_version() < rules {
        if Instant::now() + POLL_INTERVAL >= deadline {
            return Err(OperationError::NeedsUpgrade);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
