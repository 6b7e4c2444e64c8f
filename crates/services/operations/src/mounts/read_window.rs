//! Finds the window in which repeated reads of a secret share audit entries (rule 20).

use super::{Mount, MountSettings};
use conclave_catalog::registry::{ChangedRecord, CorruptRecordError, Record, Records};
use conclave_types::name::{FullName, NamespacePath, StoreName};
use std::collections::BTreeMap;

/// The windows in seconds of a namespace's stores that have one.
struct StoreWindows(BTreeMap<StoreName, u32>);

/// The window in seconds of the mount that has this secret, given its namespace's records. 0 if there is none, or if the
/// store is not mounted.
pub(crate) fn read_window_s(records: &Records, name: &FullName) -> u32 {
    let windows = records.updatable_index_of::<StoreWindows, CorruptRecordError>(
        &[Mount::KIND],
        |earlier, changes| changes.iter().all(has_no_window).then_some(earlier),
        || store_windows(records, &name.namespace),
    );
    windows.map_or(0, |windows| windows.0.get(&name.store).copied().unwrap_or(0))
}

fn has_no_window(change: &ChangedRecord) -> bool {
    matches!(change.of_kind::<Mount>(), Some(Ok(mount)) if mount.config.repeated_read_window == 0)
}

fn store_windows(records: &Records, home: &NamespacePath) -> Result<StoreWindows, CorruptRecordError> {
    let mut windows = BTreeMap::new();
    for (_, mount) in records.all::<Mount>() {
        let mount = mount?;
        if mount.engine.is_readable()
            && (1..=MountSettings::REPEATED_READ_WINDOW_MAX_S).contains(&mount.config.repeated_read_window)
        {
            windows.insert(mount.store_in(home).store, mount.config.repeated_read_window);
        }
    }
    Ok(StoreWindows(windows))
}
