//! The disk space that is kept free for the audit log's files, in addition to `cluster.reserve_bytes`.
//!
//! Every node must write these files to apply the log, and pruning, which is meant to free space, causes the
//! largest ones. Without headroom, disks that fill up together would stop all nodes at the same entry.

use crate::state::Store;
use conclave_raft::storage::space::SpaceProbe;
use std::{
    io,
    sync::{Arc, Weak},
};

/// Adds the audit files' headroom to a probe of the free space.
pub(super) struct HeadroomProbe {
    disk: Arc<dyn SpaceProbe>,
    /// Weak, so that a connection that outlives the node does not keep the database open.
    store: Weak<Store>,
}

impl HeadroomProbe {
    pub(super) fn new(disk: Arc<dyn SpaceProbe>, store: &Arc<Store>) -> Self {
        Self {
            disk,
            store: Arc::downgrade(store),
        }
    }
}

impl SpaceProbe for HeadroomProbe {
    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }

    fn headroom_bytes(&self) -> u64 {
        let Some(view) = self.store.upgrade().map(|store| store.view()) else {
            return 0;
        };
        view.audit_headroom_bytes()
            .saturating_add(self.disk.headroom_bytes())
    }
}
