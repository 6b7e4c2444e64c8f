//! Machines that joined: who let them in, what they are called, which tags they have, and whether they may do anything.
//!
//! | file          | idea                                                                |
//! |---------------|---------------------------------------------------------------------|
//! | `device`      | what is kept of a device                                            |
//! | `join`        | who joins with an auth key, who has before, and who is refused      |
//! | `admit`       | letting one in: one command, all or nothing                         |
//! | `certificate` | certificates, given again for an hour to whoever has the same key pair |
//! | `authority`   | the certificate authority that signs them                           |
//! | `standing`    | whether a device may do anything now, and which call                |
//! | `own`         | what a machine is told of itself                                    |
//! | `find`        | one by its id or name, and all of them in pages                     |
//! | `change`      | approval, tags and deletion                                         |
//! | `sweep`       | removing those that ended by themselves                             |
//!
//! A device is a record of the registry, by its random id: whoever judges by it names its revision, so that a deletion that
//! was answered refuses every later command, whichever node judged it. Its name is the handle of a lease: so no two devices
//! have the same, and one that lives only while it calls gives its name up when it ends.

mod admit;
mod authority;
mod certificate;
mod change;
mod device;
mod find;
mod join;
mod own;
mod standing;
pub mod sweep;

pub use authority::{DeviceAuthority, DeviceCallers, Replaced, Rotated, SignedCertificate};
pub use certificate::DeviceCertificate;
pub use device::Device;
pub use find::{KnownDevice, Page};
pub use join::{Joined, Joining, NotJoined};
pub use standing::Standing;
pub use sweep::sweep;

use crate::{
    leases::Leases,
    operations::{Operations, Turns},
};
use conclave_cluster::node::Cluster;
use conclave_seal::Sealer;
use find::Counted;
use standing::Contacts;
use std::sync::Arc;

/// The devices of a cluster.
pub struct Devices {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    operations: Arc<Operations>,
    leases: Arc<Leases>,
    authority: DeviceAuthority,
    settings: DeviceSettings,
    contacts: Contacts,
    counted: Counted,
    listings: Turns,
}

/// What a node's configuration says of them.
#[derive(Clone, Copy, Debug)]
pub struct DeviceSettings {
    /// Whether a device waits for somebody's approval whose key is not preauthorized.
    pub needs_approval: bool,
    /// So many there are at most.
    pub most: usize,
    /// For so long after it called an ephemeral one lives, in milliseconds.
    pub ephemeral_ms: u64,
    /// For so long one waits for approval, in milliseconds.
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
    /// Listings that are made at once: each may hold every device.
    const LISTINGS: usize = 4;

    /// Those of this node's cluster.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        operations: Arc<Operations>,
        leases: Arc<Leases>,
        authority: DeviceAuthority,
        settings: DeviceSettings,
    ) -> Self {
        Self {
            cluster,
            sealer,
            operations,
            leases,
            authority,
            settings,
            contacts: Contacts::default(),
            counted: Counted::default(),
            listings: Turns::new(Self::LISTINGS),
        }
    }

    /// Who signs for them.
    pub fn authority(&self) -> &DeviceAuthority {
        &self.authority
    }
}
