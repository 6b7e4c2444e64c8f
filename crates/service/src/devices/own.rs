//! What a machine is told of itself: who it is, and whether it was deleted or only waits. By all that was committed before
//! it asked.

use super::{Device, Devices};
use crate::operations::OperationError;
use conclave_types::name::NamespacePath;
use std::sync::Arc;
use tokio::time::Instant;

impl Devices {
    /// A machine that may call. `None`: not any more.
    pub async fn own(&self, id: &str, deadline: Instant) -> Result<Option<Arc<Device>>, OperationError> {
        self.cluster.read_barrier(deadline).await?;
        let standing = self.standing(id, deadline).await?;
        Ok(standing.map(|standing| standing.device))
    }

    /// Whether a machine may call once somebody approves it, or does so again.
    pub async fn is_unapproved(&self, id: &str, deadline: Instant) -> Result<bool, OperationError> {
        if !Device::is_id(id) {
            return Ok(false);
        }
        self.cluster.read_barrier(deadline).await?;
        let registry = self.operations.registry();
        let seen = registry
            .look::<Device>(&NamespacePath::root(), id, deadline)
            .await?;
        Ok(seen.record.is_some_and(|device| !device.is_authorized()))
    }
}
