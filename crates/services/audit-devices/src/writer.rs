//! Copies audit entries to a device's output.
//!
//! Invariant: the stored position never passes an entry that the output has not confirmed. For a socket that means no
//! error within [`confirmation_delay`], not an acknowledgment by the collector. After any error the writer is
//! dropped, and the next one starts at the stored position.

use crate::{
    AuditDevices, LOG_TARGET,
    device::Device,
    lines, metric_definitions as metrics,
    options::DeviceOptions,
    output::{Output, confirmation_delay},
    progress::Progress,
};
use conclave_audit::AuditEntry;
use conclave_catalog::registry::audit_description;
use conclave_cluster::{
    model::{Action, OutcomeKind},
    time::{Clocks, SystemClocks},
};
use conclave_proto::audit_devices::AuditDeviceGap;
use conclave_service::{
    operations::OperationError,
    stream::{AuditFollower, FollowedEntries},
};
use conclave_types::name::NamespacePath;
use std::{collections::VecDeque, time::Duration};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The writer of one device, on the node that has claimed it.
pub(crate) struct Writer<'a> {
    devices: &'a AuditDevices,
    path: &'a str,
    device: &'a Device,
    options: DeviceOptions,
    output: Output,
    follower: AuditFollower,
    /// The position up to which the output has confirmed the entries.
    confirmed_position: u64,
    /// Oldest first. There are as many as batches are written within the confirmation delay and one interval.
    unconfirmed: VecDeque<WrittenBatch>,
}

struct WrittenBatch {
    written_at: Instant,
    end_position: u64,
    last_entry_ms: u64,
    gap: Option<AuditDeviceGap>,
}

/// How often the output is confirmed and the position stored, while there are new entries.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a writer continues with the backlog of a disabled device.
pub(crate) const FINISH_TIMEOUT: Duration = Duration::from_secs(10);

impl<'a> Writer<'a> {
    pub(crate) fn new(
        devices: &'a AuditDevices,
        path: &'a str,
        device: &'a Device,
        options: DeviceOptions,
        output: Output,
        position: u64,
    ) -> Self {
        Self {
            devices,
            path,
            device,
            options,
            output,
            follower: devices.streams.follow(position),
            confirmed_position: position,
            unconfirmed: VecDeque::new(),
        }
    }

    pub(crate) fn confirmed_position(&self) -> u64 {
        self.confirmed_position
    }

    /// Writes until the device is disabled, another node claims it, or this node stops.
    pub(crate) async fn run(&mut self, stop: &CancellationToken) -> Result<(), String> {
        let mut store_at = Instant::now() + STORE_INTERVAL;
        loop {
            let Some(batch) = stop
                .run_until_cancelled(self.follower.next_entries(store_at))
                .await
            else {
                return self.store_position().await;
            };
            let batch = batch.map_err(read_error)?;
            // The state is read after the batch, so no entry that follows the disabling is written.
            let device = self.devices.find(self.path, &self.device.id).await;
            if device.map_err(read_error)?.is_none() {
                return self.finish(batch, Instant::now() + FINISH_TIMEOUT).await;
            }
            if !self
                .devices
                .is_writer(&self.devices.progress().load(self.device).map_err(read_error)?)
            {
                return Ok(());
            }
            if let Some(batch) = batch {
                self.write(&batch, usize::MAX).await?;
            }
            if Instant::now() >= store_at {
                self.store_position().await?;
                store_at = Instant::now() + STORE_INTERVAL;
            }
        }
    }

    /// Writes the entries up to the one that disabled the device, so that the collector learns who did it. Those that are
    /// left at the deadline are abandoned.
    pub(crate) async fn finish(
        &mut self,
        mut batch: Option<FollowedEntries>,
        deadline: Instant,
    ) -> Result<(), String> {
        let description = audit_description::<Device>(&NamespacePath::root(), self.path);
        let is_disabling = |entry: &AuditEntry| {
            let details = entry.plain.as_ref().ok().and_then(Option::as_ref);
            (entry.action, entry.outcome) == (Action::Delete, OutcomeKind::Done)
                && details.is_some_and(|details| details.detail.as_deref() == Some(description.as_str()))
        };
        let mut is_complete = false;
        while Instant::now() < deadline {
            if let Some(batch) = &batch {
                let last = batch.entries().position(is_disabling);
                self.write(batch, last.map_or(usize::MAX, |last| last + 1))
                    .await?;
                if last.is_some() {
                    is_complete = true;
                    break;
                }
            }
            batch = self.follower.next_entries(deadline).await.map_err(read_error)?;
        }
        sleep(confirmation_delay(&self.options.destination)).await;
        self.output.confirm().await?;
        if !is_complete {
            let position = self
                .unconfirmed
                .back()
                .map_or(self.confirmed_position, |batch| batch.end_position);
            log_abandoned(self.path, position, "it did not catch up in time");
        }
        Ok(())
    }

    /// Writes the gap before a batch, if there is one, and at most `limit` of its entries.
    async fn write(&mut self, batch: &FollowedEntries, limit: usize) -> Result<(), String> {
        let gap = batch.gap().map(|(entries, ids)| {
            let mut gap = AuditDeviceGap::default();
            (gap.time_ms, gap.entries, gap.first, gap.last) = (
                SystemClocks::default().wall_ms(),
                entries,
                *ids.start(),
                *ids.end(),
            );
            gap
        });
        let mut lines: Vec<String> = gap.iter().map(lines::gap_line).collect();
        let keyring = self
            .devices
            .sealer
            .keyring()
            .map_err(|reason| read_error(reason.into()))?;
        for entry in batch.entries().take(limit) {
            lines.extend(lines::entry_lines(&self.options, &keyring, entry));
        }
        // A blocked output must not keep the keys in memory after a seal.
        drop(keyring);
        self.output.write(lines, self.devices.allowlist()).await?;
        self.unconfirmed.push_back(WrittenBatch {
            written_at: Instant::now(),
            end_position: batch.end_position(),
            last_entry_ms: batch.entries().last().map_or(0, |entry| entry.time_ms),
            gap,
        });
        Ok(())
    }

    /// Confirms the output, and stores the position after the batches that this covers.
    async fn store_position(&mut self) -> Result<(), String> {
        if self.unconfirmed.is_empty() {
            return Ok(());
        }
        let (now, delay) = (Instant::now(), confirmation_delay(&self.options.destination));
        self.output.confirm().await?;
        let count = self
            .unconfirmed
            .partition_point(|batch| batch.written_at + delay <= now);
        let batches: Vec<WrittenBatch> = self.unconfirmed.drain(..count).collect();
        let Some(last) = batches.last() else {
            return Ok(());
        };
        self.confirmed_position = last.end_position;
        let gaps: Vec<&AuditDeviceGap> = batches.iter().filter_map(|batch| batch.gap.as_ref()).collect();
        let advance = |progress: &mut Progress| {
            let is_due = self.devices.is_writer(progress) && progress.position < last.end_position;
            (progress.position, progress.position_ms) = (last.end_position, last.last_entry_ms);
            progress.is_failing = false;
            for gap in &gaps {
                progress.add_gap(AuditDeviceGap::clone(gap));
            }
            is_due
        };
        let store_result = self.devices.update_progress(self.device, &advance).await;
        if store_result.map_err(|error| format!("cannot store the position: {error}"))? {
            for AuditDeviceGap {
                first, last, entries, ..
            } in gaps
            {
                tracing::error!(target: LOG_TARGET, device = self.path, first, last, "an audit device skipped pruned or lost entries");
                metrics::count_skipped(self.path, *entries);
            }
        }
        Ok(())
    }
}

/// Logs that a disabled device's output may lack the entries after `position`.
pub(crate) fn log_abandoned(path: &str, position: u64, reason: &str) {
    tracing::warn!(target: LOG_TARGET, device = path, position, reason, "a disabled audit device may lack its last entries");
}

fn read_error(error: OperationError) -> String {
    format!("cannot read the audit log: {error}")
}
