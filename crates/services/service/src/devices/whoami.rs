//! Lookups that a device makes about itself: its record, and whether it is unapproved or deleted. Both use a
//! read barrier.

use super::{Device, Devices};
use crate::operations::OperationError;
use conclave_types::name::NamespacePath;
use std::sync::Arc;
use tokio::time::Instant;

impl Devices {
    /// Returns the device if it is authorized.
    pub async fn own(&self, id: &str, deadline: Instant) -> Result<Option<Arc<Device>>, OperationError> {
        self.cluster.read_barrier(deadline).await?;
        let authorized_device = self.find_authorized(id, deadline).await?;
        Ok(authorized_device.map(|authorized_device| authorized_device.device))
    }

    /// Whether the device exists but its approval is pending or withdrawn.
    pub async fn is_unapproved(&self, id: &str, deadline: Instant) -> Result<bool, OperationError> {
        if !Device::is_id(id) {
            return Ok(false);
        }
        self.cluster.read_barrier(deadline).await?;
        let registry = self.operations.registry();
        let lookup = registry
            .lookup::<Device>(&NamespacePath::root(), id, deadline)
            .await?;
        Ok(lookup.record.is_some_and(|device| !device.is_authorized()))
    }
}
