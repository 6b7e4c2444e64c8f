//! Deletes a cluster's old backups.
//!
//! Invariant: a file is deleted only if `keep` newer ones were verified, so the newest verified backup never is. A file
//! that was never verified does not count, because it may be corrupt. The newest backup from before a recent restart of the
//! whole cluster also stays, because this cluster may be a snapshot of the one that wrote it.
//!
//! An extra backup for new keys does not count either, so that rotations cannot shorten the period that `keep` covers. It is
//! deleted as soon as one newer backup was verified.

use crate::{catalog::ScheduledFile, history::Restart};
use conclave_object_storage::Storage;
use std::io;

/// Deletes those of `files` that `keep` verified backups make unnecessary, oldest first. The caller has checked that one
/// history wrote all of them, because the indexes of two histories cannot be compared.
pub(crate) fn prune(
    directory: &Storage,
    files: Vec<ScheduledFile>,
    keep: u32,
    restarts: &[Restart],
    is_verified: &dyn Fn(u64) -> bool,
    is_extra: &dyn Fn(u64) -> bool,
) -> io::Result<()> {
    let mut backups: Vec<(u64, String)> = files
        .into_iter()
        .map(|(file_name, name)| (file_name.entry, name))
        .collect();
    backups.sort_unstable();
    let entries: Vec<u64> = backups.iter().map(|(entry, _)| *entry).collect();
    let is_counted = |entry| is_verified(entry) && !is_extra(entry);
    let cutoff_entry = oldest_kept(&entries, keep, &is_counted).unwrap_or(0);
    let newest_entry = oldest_kept(&entries, 1, is_verified).unwrap_or(0);
    backups.retain(|(entry, _)| *entry < cutoff_entry || (is_extra(*entry) && *entry < newest_entry));
    backups.retain(|(entry, _)| !restarts.iter().any(|restart| restart.protects(*entry)));
    for (_, name) in &backups {
        let delete_result = directory.child(name).delete();
        delete_result
            .map_err(|error| io::Error::new(error.kind(), format!("cannot delete {name}: {error}")))?;
    }
    Ok(())
}

/// The Raft index of the oldest backup to keep, among ascending ones. `None`: all are kept.
fn oldest_kept(entries: &[u64], keep: u32, is_verified: &dyn Fn(u64) -> bool) -> Option<u64> {
    let mut verified_entries: Vec<u64> = entries
        .iter()
        .copied()
        .filter(|entry| is_verified(*entry))
        .collect();
    verified_entries.dedup();
    verified_entries
        .into_iter()
        .rev()
        .nth(keep.checked_sub(1)? as usize)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::{file_name, scheduled_files};
    use proptest::{collection::btree_map, prelude::*};
    use std::fs;

    #[test]
    fn unverified_files_neither_count_nor_stay_forever() {
        let directory = tempfile::tempdir().unwrap();
        let name = |entry| file_name(entry, 0, None, "a");
        for file in [1, 2, 3, 4, 5, 6]
            .map(name)
            .into_iter()
            .chain(["manual.backup".to_owned()])
        {
            fs::write(directory.path().join(file), "").unwrap();
        }
        let storage = Storage::directory(directory.path().to_owned());
        let files = scheduled_files(&storage.list().unwrap());
        prune(
            &storage,
            files,
            2,
            &[],
            &|entry| [2, 3, 5].contains(&entry),
            &|_| false,
        )
        .unwrap();
        let left: Vec<String> = storage
            .list()
            .unwrap()
            .files
            .into_iter()
            .map(|file| file.name)
            .collect();
        assert_eq!(
            left,
            [name(3), name(4), name(5), name(6), "manual.backup".to_owned()]
        );
    }

    #[test]
    fn extra_backups_replace_only_each_other() {
        let directory = tempfile::tempdir().unwrap();
        for entry in 1..=7 {
            fs::write(directory.path().join(file_name(entry, 0, None, "a")), "").unwrap();
        }
        let storage = Storage::directory(directory.path().to_owned());
        let files = || scheduled_files(&storage.list().unwrap());
        let is_extra = |entry| [3, 5, 6].contains(&entry);
        prune(&storage, files(), 2, &[], &|entry| entry < 7, &is_extra).unwrap();
        let left: Vec<u64> = files().iter().map(|(name, _)| name.entry).collect();
        assert_eq!(left, [2, 4, 6, 7]);
    }

    proptest! {
        #[test]
        fn the_newest_verified_backups_stay(files in btree_map(0..50_u64, any::<bool>(), 0..20), keep in 1..5_u32) {
            let entries: Vec<u64> = files.keys().copied().collect();
            let oldest = oldest_kept(&entries, keep, &|entry| files[&entry]).unwrap_or(0);
            let verified_from = |first: u64| files.range(first..).filter(|(_, is_verified)| **is_verified).count();
            prop_assert_eq!(verified_from(oldest), verified_from(0).min(keep as usize));
        }
    }
}
