//! The setting that lets repeated reads of a mount's secrets share audit entries (rule 20).

use super::{Mount, MountSettings, Mounts, drafts::invalid};
use crate::operations::OperationError;
use conclave_catalog::registry::{CorruptRecordError, Record, Records};
use conclave_cluster::apply::KEY_USES;
use conclave_types::name::{FullName, NamespacePath, StoreName};
use std::collections::BTreeMap;

/// The windows in seconds of a namespace's stores that have one.
struct StoreWindows(BTreeMap<StoreName, u32>);

/// The window in seconds of the mount that has this secret, given its namespace's records. 0 if there is none, or if the
/// store is not mounted.
pub(crate) fn read_window_s(records: &Records, name: &FullName) -> u32 {
    let windows = records.index_of(&[Mount::KIND], || store_windows(records, &name.namespace));
    windows.map_or(0, |windows| windows.0.get(&name.store).copied().unwrap_or(0))
}

fn store_windows(records: &Records, home: &NamespacePath) -> Result<StoreWindows, CorruptRecordError> {
    let mut windows = BTreeMap::new();
    for path in records.names::<Mount>() {
        if let Some(mount) = records.get::<Mount>(&path)?
            && mount.engine.is_readable()
            && (1..=MountSettings::REPEATED_READ_WINDOW_MAX_S).contains(&mount.config.repeated_read_window)
        {
            windows.insert(mount.store_in(home).store, mount.config.repeated_read_window);
        }
    }
    Ok(StoreWindows(windows))
}

impl Mounts {
    /// Checks a mount's `repeated_read_window` before it is stored.
    ///
    /// # Errors
    /// `Invalid` if it is too long or the mount is no KV mount. `NeedsUpgrade` while a node could ignore or drop it.
    pub fn check_repeated_read_window(&self, mount: &Mount) -> Result<(), OperationError> {
        const MAX_S: u32 = MountSettings::REPEATED_READ_WINDOW_MAX_S;
        match mount.config.repeated_read_window {
            0 => Ok(()),
            _ if !mount.engine.is_readable() => {
                Err(invalid("repeated_read_window applies only to KV mounts"))
            }
            window_s if window_s > MAX_S => Err(invalid(format!(
                "repeated_read_window cannot be longer than {MAX_S} seconds"
            ))),
            _ if self.cluster.state_machine_version() < KEY_USES => Err(OperationError::NeedsUpgrade),
            _ => Ok(()),
        }
    }
}
