//! Devices: client hosts that enroll with an auth key and then authenticate by certificate.
//!
//! | module | purpose |
//! |---|---|
//! | `device` | the stored record |
//! | `join` | join requests: first, repeated and rejected |
//! | `enroll` | the command that enrolls a device |
//! | `certificate` | issuing and renewing certificates |
//! | `ca` | the CA that signs them |
//! | `device_status` | whether a device is authorized, and keeping ephemeral ones alive |
//! | `whoami` | what a device can learn about itself |
//! | `find` | lookup and listing |
//! | `change` | approval, tags and deletion |
//! | `sweep` | the background job that removes expired devices |
//!
//! A device is a registry record under its random ID. Every command of a device has a precondition on that
//! record's revision, so an acknowledged deletion rejects all later commands, whichever node authorized them.
//! The device's name is the handle of a lease, which makes names unique.

mod ca;
mod certificate;
mod change;
mod device;
mod device_status;
mod enroll;
mod find;
mod join;
pub mod sweep;
mod whoami;

pub use ca::{CaRotation, DeviceAuthenticator, DeviceCa, PreviousCaTrust, SignedCertificate};
pub use certificate::DeviceCertificate;
pub use device::Device;
pub use device_status::AuthorizedDevice;
pub use find::{DevicePage, KnownDevice};
pub use join::{JoinError, JoinOutcome, JoinRequest};
pub use sweep::sweep;

use crate::{
    leases::Leases,
    operations::{FairSemaphore, Operations},
};
use conclave_cluster::node::Cluster;
use conclave_seal::Sealer;
use device_status::ActiveDevices;
use find::DeviceCount;
use std::sync::Arc;

/// The device operations of a node.
pub struct Devices {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    leases: Arc<Leases>,
    ca: DeviceCa,
    settings: DeviceSettings,
    contacts: ActiveDevices,
    device_count: DeviceCount,
    listings: FairSemaphore,
}

/// The device settings from the node's configuration.
#[derive(Clone, Copy, Debug)]
pub struct DeviceSettings {
    /// Whether a device needs approval unless its auth key is preauthorized.
    pub needs_approval: bool,
    /// The maximum number of devices.
    pub most: usize,
    /// How long an ephemeral device stays valid after its last request, in milliseconds.
    pub ephemeral_ms: u64,
    /// How long a device waits for approval, in milliseconds.
    pub awaited_ms: u64,
}

impl Default for DeviceSettings {
    fn default() -> Self {
        Self {
            needs_approval: false,
            most: 100_000,
            ephemeral_ms: 30 * 60 * 1_000,
            awaited_ms: 24 * 60 * 60 * 1_000,
        }
    }
}

impl Devices {
    /// The maximum number of concurrent listings. Each may hold every device in memory.
    const LISTINGS_MAX: usize = 4;

    /// Creates the device operations.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        operations: Arc<Operations>,
        leases: Arc<Leases>,
        ca: DeviceCa,
        settings: DeviceSettings,
    ) -> Self {
        Self {
            cluster,
            sealer,
            operations,
            leases,
            ca,
            settings,
            contacts: ActiveDevices::default(),
            device_count: DeviceCount::default(),
            listings: FairSemaphore::new(Self::LISTINGS_MAX),
        }
    }

    /// The device CA.
    pub fn authority(&self) -> &DeviceCa {
        &self.ca
    }
}
