//! Looks up devices by ID or name, and lists them in pages. They are read from storage, not cached, because
//! there can be 100,000.

use super::{Device, Devices, device::NameLease};
use crate::{
    leases::{LeaseContent, LeaseSelector},
    operations::{Caller, FairPermit, OperationError},
};
use conclave_types::name::NamespacePath;
use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

/// A device and its ID.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownDevice {
    /// Its random, permanent ID.
    pub id: String,
    /// Its stored record.
    pub device: Arc<Device>,
}

/// One page of devices.
pub struct DevicePage {
    /// In no meaningful order.
    pub devices: Vec<KnownDevice>,
    /// Whether more devices follow.
    pub has_more: bool,
}

/// A cached count of the devices.
#[derive(Default)]
pub(super) struct DeviceCount {
    devices: Mutex<Option<(Instant, usize)>>,
    count_lock: tokio::sync::Mutex<()>,
}

/// The number of name leases that are read together.
const READ_PAGE_SIZE: usize = 1_024;

impl Devices {
    /// Returns a device by ID, after auditing the lookup. Requires `operate`.
    ///
    /// # Errors
    /// `NotFound`: the device does not exist or has expired.
    pub async fn find(
        &self,
        caller: &Caller,
        id: &str,
        deadline: Instant,
    ) -> Result<KnownDevice, OperationError> {
        let subject = format!("device {id}");
        self.operations
            .look_at_records(caller, &subject, deadline)
            .await?;
        let registry = self.operations.registry();
        let lookup = registry
            .lookup::<Device>(&NamespacePath::root(), id, deadline)
            .await?;
        let device = lookup.record.ok_or(OperationError::NotFound)?;
        let view = self.cluster.view();
        if device.has_expired(&view, view.time_ms())? {
            return Err(OperationError::NotFound);
        }
        let id = id.to_owned();
        Ok(KnownDevice { id, device })
    }

    /// Resolves a device ID or name to an ID. Looking up a name is audited and requires `operate`.
    pub async fn id_of(
        &self,
        caller: &Caller,
        id_or_name: &str,
        deadline: Instant,
    ) -> Result<String, OperationError> {
        if Device::is_id(id_or_name) {
            return Ok(id_or_name.to_owned());
        }
        let name = Device::normalize_name(id_or_name).ok_or(OperationError::NotFound)?;
        let subject = format!("{} {name}", NameLease::KIND);
        self.operations
            .look_at_records(caller, &subject, deadline)
            .await?;
        let (root, selector) = (NamespacePath::root(), LeaseSelector::Handle(&name));
        let name_lease = self
            .leases
            .find::<NameLease>(&root, selector, 0, deadline)
            .await?;
        let name_lease = name_lease.ok_or(OperationError::NotFound)?;
        Ok(name_lease.content.device.clone())
    }

    /// Audits a device listing and waits until this node's state is current. Requires `operate`. Concurrent
    /// listings are limited: hold the returned permit until the response is written.
    pub async fn begin_listing(
        &self,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<FairPermit, OperationError> {
        self.operations
            .look_at_records(caller, "all devices", deadline)
            .await?;
        self.listings.acquire(&caller.principal, deadline).await
    }

    /// One page of the matching devices after the one named `after`, from this node's applied state.
    pub async fn list_page(
        &self,
        after: Option<&str>,
        limit: usize,
        is_match: impl Fn(&str, &Device) -> bool + Send + Sync,
        deadline: Instant,
    ) -> Result<DevicePage, OperationError> {
        let cluster = &self.cluster;
        let is_picked = |id: &str, device: &Device| {
            let is_unexpired = || {
                let view = cluster.view();
                let has_ended = device.has_expired(&view, view.time_ms());
                // If the expiry cannot be read, list the device.
                !has_ended.unwrap_or(false)
            };
            is_match(id, device) && is_unexpired()
        };
        self.scan_page(after, limit, is_picked, deadline).await
    }

    /// Like [`Self::some`], but includes expired devices. It scans the name leases, because deleted records
    /// leave their name keys behind: a scan of records would visit every device that ever existed.
    pub(super) async fn scan_page(
        &self,
        after: Option<&str>,
        limit: usize,
        is_picked: impl Fn(&str, &Device) -> bool + Send + Sync,
        deadline: Instant,
    ) -> Result<DevicePage, OperationError> {
        let (root, registry) = (NamespacePath::root(), self.operations.registry());
        let (mut devices, mut after) = (Vec::new(), after.map(str::to_owned));
        loop {
            let page = self
                .leases
                .list_page::<NameLease>(&root, after.as_deref(), READ_PAGE_SIZE, deadline);
            let (name_leases, has_more) = page.await?;
            for name_lease in &name_leases {
                let id = &name_lease.content.device;
                let lookup = registry.lookup::<Device>(&root, id, deadline).await?;
                let Some(device) = lookup.record.filter(|device| is_picked(id, device)) else {
                    continue;
                };
                if devices.len() == limit {
                    let has_more = true;
                    return Ok(DevicePage { devices, has_more });
                }
                let id = id.clone();
                devices.push(KnownDevice { id, device });
            }
            if !has_more {
                return Ok(DevicePage { devices, has_more });
            }
            after = name_leases.last().map(|name_lease| name_lease.handle.to_string());
        }
    }

    /// Whether another device may join. Concurrent joins can exceed the limit slightly.
    pub(super) async fn has_capacity(&self, deadline: Instant) -> Result<bool, OperationError> {
        let limit = self.settings.most;
        if self.device_count.cached(limit).is_none() {
            // One task counts, and the others wait for its result.
            let guard = timeout_at(deadline, self.device_count.count_lock.lock()).await;
            let _guard = guard.map_err(|_| OperationError::Overloaded)?;
            if self.device_count.cached(limit).is_none() {
                self.device_count
                    .set(self.leases.count::<NameLease>(limit, deadline).await?);
            }
        }
        Ok(self
            .device_count
            .cached(limit)
            .is_none_or(|devices| devices < limit))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `list_page`")]
    pub async fn some(
        &self,
        after: Option<&str>,
        limit: usize,
        is_match: impl Fn(&str, &Device) -> bool + Send + Sync,
        deadline: Instant,
    ) -> Result<DevicePage, OperationError> {
        self.list_page(after, limit, is_match, deadline).await
    }
}

impl DeviceCount {
    /// How long a count is cached. Near the limit, the shorter time applies.
    const TTL: Duration = Duration::from_secs(300);
    const TTL_WHEN_FULL: Duration = Duration::from_secs(2);

    fn cached(&self, limit: usize) -> Option<usize> {
        let (count_time, devices) = (*self.devices.lock().unwrap_or_else(PoisonError::into_inner))?;
        let is_nearly_full = devices >= limit - limit / 16;
        let ttl = if is_nearly_full {
            Self::TTL_WHEN_FULL
        } else {
            Self::TTL
        };
        (count_time.elapsed() < ttl).then_some(devices)
    }

    fn set(&self, devices: usize) {
        *self.devices.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), devices));
    }

    /// Counts a device that joined at this node.
    pub(super) fn increment(&self) {
        if let Some((_, devices)) = &mut *self.devices.lock().unwrap_or_else(PoisonError::into_inner) {
            *devices += 1;
        }
    }
}
