//! The background job for devices. It renews ephemeral devices, removes expired ones and stores the nodes'
//! public keys.
//!
//! Removal is not urgent, because expired devices are already rejected. The leader does it, and other nodes
//! step in after a day.

use super::{Device, Devices, ca::sync_node_keys};
use crate::operations::{
    Caller, OperationError,
    sweep::{BATCH_PAUSE, COMMAND_TIMEOUT},
};
use conclave_jobs::{JobOwner, JobRunner, JobSchedule, record_success};
use conclave_operations::operations::sweep::CLEAN_UP_TIMING;
use conclave_types::grants::Grants;
use futures::future::BoxFuture;
use std::{
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const LOG_TARGET: &str = "conclave::devices::sweep";

/// Each run renews the devices that called this node. Ended devices are removed only at the clean-up interval.
const JOB: JobSchedule = JobSchedule {
    interval: Duration::from_secs(15),
    ..CLEAN_UP_TIMING
};
/// The number of devices that one command removes.
const BATCH_SIZE: usize = 64;

impl JobOwner for Devices {
    fn is_unsealed(&self) -> bool {
        self.sealer.is_unsealed()
    }

    fn is_leader(&self) -> bool {
        self.sealer.is_leader()
    }
}

/// Runs the job while this node is unsealed, until [`Devices`] is dropped.
pub async fn sweep(devices: Weak<Devices>, cluster_name: String, node_name: String) {
    let caller = Caller {
        grants: Arc::new(Grants::all()),
        ..Caller::node_itself(&cluster_name, &node_name)
    };
    tokio::join!(
        sync_node_keys(devices.clone(), &caller),
        run_job(devices, &caller)
    );
}

async fn run_job(devices: Weak<Devices>, caller: &Caller) {
    let mut swept = Instant::now();
    let mut runner = JobRunner::new(devices, JOB);
    while let Some(run) = runner.next_run().await {
        let devices = &run.owner;
        devices
            .renew_active(caller, Instant::now() + COMMAND_TIMEOUT)
            .await;
        if !run.is_due(swept + CLEAN_UP_TIMING.interval) {
            continue;
        }
        swept = Instant::now();
        match devices.remove_ended(caller).await {
            Ok(_) => record_success(),
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "failed to remove expired devices; will retry")
            }
        }
    }
}

impl Devices {
    /// Removes all expired devices and returns their number.
    pub async fn remove_ended(&self, caller: &Caller) -> Result<usize, OperationError> {
        self.remove_ended_boxed(caller).await
    }

    fn remove_ended_boxed<'a>(&'a self, caller: &'a Caller) -> BoxFuture<'a, Result<usize, OperationError>> {
        Box::pin(async move {
            let deadline = || Instant::now() + COMMAND_TIMEOUT;
            let now_ms = self.cluster.read_barrier(deadline()).await?.now_ms();
            let (mut after, mut removed_count) = (None::<String>, 0);
            loop {
                let has_ended = |device: &Device| device.has_expired(&self.cluster.view(), now_ms);
                let is_picked = |_: &str, device: &Device| has_ended(device).unwrap_or(false);
                let page = self.scan_page(after.as_deref(), BATCH_SIZE, is_picked, deadline());
                let page = page.await?;
                // Check again: a device may have been approved just in time.
                let is_to_go = |device: &Device| Ok(has_ended(device)?);
                removed_count += self
                    .delete_batch(caller, &page.devices, is_to_go, deadline())
                    .await?;
                if !page.has_more {
                    return Ok(removed_count);
                }
                after = page.devices.last().map(|last| last.device.name.clone());
                sleep(BATCH_PAUSE).await;
            }
        })
    }
}
