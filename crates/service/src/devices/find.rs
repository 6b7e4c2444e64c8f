//! Devices by their ids and names, and all of them in pages: read where they lie, since there may be a hundred thousand.

use super::{Device, Devices, device::Named};
use crate::{
    leases::{By, Kept},
    operations::{Caller, OperationError, Turn},
};
use conclave_types::name::NamespacePath;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

/// A device with the id by which it is found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownDevice {
    /// Random, for good.
    pub id: String,
    /// What is kept of it.
    pub device: Arc<Device>,
}

/// Some of the devices.
pub struct Page {
    /// In an order that says nothing.
    pub devices: Vec<KnownDevice>,
    /// Whether there are more after the last of them.
    pub has_more: bool,
}

/// How many devices there are, as it was counted lately.
#[derive(Default)]
pub(super) struct Counted {
    devices: Mutex<Option<(Instant, usize)>>,
    counting: tokio::sync::Mutex<()>,
}

/// Devices that are looked for at once.
const READ_AT_ONCE: usize = 1_024;

impl Devices {
    /// A device by its id, once it is recorded who looks at it. Needs `operate`.
    ///
    /// # Errors
    /// Not found: there is none, or no longer.
    pub async fn find(
        &self,
        caller: &Caller,
        id: &str,
        deadline: Instant,
    ) -> Result<KnownDevice, OperationError> {
        let what = format!("device {id}");
        self.operations.look_at_records(caller, &what, deadline).await?;
        let registry = self.operations.registry();
        let seen = registry
            .look::<Device>(&NamespacePath::root(), id, deadline)
            .await?;
        let device = seen.record.ok_or(OperationError::NotFound)?;
        let view = self.cluster.view();
        if device.has_ended(&view, view.time_ms())? {
            return Err(OperationError::NotFound);
        }
        let id = id.to_owned();
        Ok(KnownDevice { id, device })
    }

    /// The id of a device that is called by it or by its name. A look for a name is recorded, and needs `operate`.
    pub async fn id_of(
        &self,
        caller: &Caller,
        id_or_name: &str,
        deadline: Instant,
    ) -> Result<String, OperationError> {
        if Device::is_id(id_or_name) {
            return Ok(id_or_name.to_owned());
        }
        let name = Device::name_of(id_or_name).ok_or(OperationError::NotFound)?;
        let what = format!("{} {name}", Named::KIND);
        self.operations.look_at_records(caller, &what, deadline).await?;
        let (root, by) = (NamespacePath::root(), By::Handle(&name));
        let named = self.leases.find::<Named>(&root, by, 0, deadline).await?;
        let named = named.ok_or(OperationError::NotFound)?;
        Ok(named.content.device.clone())
    }

    /// Records that somebody lists the devices, before they are shown, and waits until this node knows all that were there
    /// before. Needs `operate`. A few do it at once: the turn is to be kept until the answer is written.
    pub async fn begin_listing(&self, caller: &Caller, deadline: Instant) -> Result<Turn, OperationError> {
        self.operations
            .look_at_records(caller, "all devices", deadline)
            .await?;
        self.listings.take(&caller.principal, deadline).await
    }

    /// Some of those that are wanted, after the one of a name, as this node has applied them.
    pub async fn some(
        &self,
        after: Option<&str>,
        limit: usize,
        is_wanted: impl Fn(&str, &Device) -> bool + Send + Sync,
        deadline: Instant,
    ) -> Result<Page, OperationError> {
        let cluster = &self.cluster;
        let is_picked = |id: &str, device: &Device| {
            let is_there = || {
                let view = cluster.view();
                let has_ended = device.has_ended(&view, view.time_ms());
                // What cannot be told is shown.
                !has_ended.unwrap_or(false)
            };
            is_wanted(id, device) && is_there()
        };
        self.pick(after, limit, is_picked, deadline).await
    }

    /// The same, also of what is left of those that ended. They are found by the leases that hold their names: of a record
    /// that was deleted its place stays, and one would go through those of all devices that ever were.
    pub(super) async fn pick(
        &self,
        after: Option<&str>,
        limit: usize,
        is_picked: impl Fn(&str, &Device) -> bool + Send + Sync,
        deadline: Instant,
    ) -> Result<Page, OperationError> {
        let (root, registry) = (NamespacePath::root(), self.operations.registry());
        let (mut devices, mut after) = (Vec::new(), after.map(str::to_owned));
        loop {
            let some = self
                .leases
                .some::<Named>(&root, after.as_deref(), READ_AT_ONCE, deadline);
            let (named, has_more) = some.await?;
            for named in &named {
                let id = &named.content.device;
                let seen = registry.look::<Device>(&root, id, deadline).await?;
                let Some(device) = seen.record.filter(|device| is_picked(id, device)) else {
                    continue;
                };
                if devices.len() == limit {
                    let has_more = true;
                    return Ok(Page { devices, has_more });
                }
                let id = id.clone();
                devices.push(KnownDevice { id, device });
            }
            if !has_more {
                return Ok(Page { devices, has_more });
            }
            after = named.last().map(|named| named.handle.to_string());
        }
    }

    /// Whether there may be one more. Too many come in only where several join within a moment.
    pub(super) async fn have_room(&self, deadline: Instant) -> Result<bool, OperationError> {
        let most = self.settings.most;
        if self.counted.lately(most).is_none() {
            // One counts, and the others wait for what it finds.
            let turn = timeout_at(deadline, self.counted.counting.lock()).await;
            let _turn = turn.map_err(|_| OperationError::Overloaded)?;
            if self.counted.lately(most).is_none() {
                self.counted
                    .note(self.leases.count::<Named>(most, deadline).await?);
            }
        }
        Ok(self.counted.lately(most).is_none_or(|devices| devices < most))
    }
}

impl Counted {
    /// For so long a count is believed; where there may be no room, for less.
    const BELIEVED: Duration = Duration::from_secs(300);
    const BELIEVED_WHEN_FULL: Duration = Duration::from_secs(2);

    fn lately(&self, most: usize) -> Option<usize> {
        let (at, devices) = (*self.devices.lock().unwrap_or_else(PoisonError::into_inner))?;
        let is_nearly_full = devices >= most - most / 16;
        let believed = if is_nearly_full {
            Self::BELIEVED_WHEN_FULL
        } else {
            Self::BELIEVED
        };
        (at.elapsed() < believed).then_some(devices)
    }

    fn note(&self, devices: usize) {
        *self.devices.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), devices));
    }

    /// One more joined here.
    pub(super) fn note_another(&self) {
        if let Some((_, devices)) = &mut *self.devices.lock().unwrap_or_else(PoisonError::into_inner) {
            *devices += 1;
        }
    }
}
