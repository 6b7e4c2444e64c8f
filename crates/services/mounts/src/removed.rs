//! Records of disabled mounts and deleted namespaces. They can be restored for a week, and then the
//! [sweep](super::sweep) destroys their data.

use super::{
    Mount, Mounts, Namespace, NamespaceRecord,
    change::{check_path, check_path_for_engine, record_read_window},
    drafts::{invalid, mount_table},
    table::MountTable,
};
use conclave_catalog::registry::{Draft, Record};
use conclave_operations::{
    mounts::ImportBlocks,
    operations::{Caller, OperationError},
};
use conclave_types::{name::NamespacePath, plaintext};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, collections::HashSet, mem, sync::Arc, time::Duration};
use tokio::time::Instant;
use zeroize::Zeroizing;

pub use conclave_types::RECOVERY_PERIOD;

/// The directory of these records in the root namespace.
pub(super) const REMOVED_PREFIX: &str = "removed";

/// A removed mount or namespace. The record is named by the mount's accessor or the namespace's UUID.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RemovalRecord {
    /// State time of the removal, in milliseconds.
    pub(super) removed_ms: u64,
    /// The path of the namespace that was removed or contained the mount. `home` is its storage path.
    pub(super) namespace: String,
    pub(super) home: String,
    pub(super) what: RemovedItem,
    /// Whether its destruction has begun. Then it cannot be restored.
    #[serde(default)]
    pub(super) is_doomed: bool,
    /// The mount's import blocks, which return with it: a later mount may have resolved those at its path.
    #[serde(default, skip_serializing_if = "ImportBlocks::is_empty")]
    pub(super) import_blocks: ImportBlocks,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RemovedItem {
    Mount {
        path: String,
        mount: Box<Mount>,
    },
    Namespace {
        uuid: String,
        /// Since state machine version 15.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        record: Option<NamespaceRecord>,
    },
}

/// A disabled mount that can be restored.
pub struct RestorableMount {
    /// The path of its namespace.
    pub namespace: String,
    /// Its path in that namespace.
    pub path: String,
    /// Its stored record.
    pub mount: Mount,
    /// State time in milliseconds when it was disabled.
    pub removed_ms: u64,
    /// State time in milliseconds until which it can be restored. `None`: indefinitely, for the default
    /// mount.
    pub until_ms: Option<u64>,
}

/// The name of the record for an accessor or UUID.
pub(super) fn record_name(id: &str) -> String {
    format!("{REMOVED_PREFIX}/{id}")
}

impl RestorableMount {
    /// Its path from the root namespace.
    pub fn full_path(&self) -> String {
        match self.namespace.as_str() {
            "" => self.path.clone(),
            namespace => format!("{namespace}/{}", self.path),
        }
    }
}

impl Record for RemovalRecord {
    const KIND: &'static str = "removed mount or namespace";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl RemovalRecord {
    /// Stores this record in the command that removes the mount or namespace.
    pub(super) fn store(&self, draft: &mut Draft<'_>) -> Result<(), OperationError> {
        let id = match &self.what {
            RemovedItem::Mount { mount, .. } => &mount.accessor,
            RemovedItem::Namespace { uuid, .. } => uuid,
        };
        Ok(draft.put(&NamespacePath::root(), &record_name(id), self)?)
    }

    /// When the data can be destroyed. `None`: never. The period restarts after a [restore or
    /// recovery](Mounts::founded_ms), because the backup may have been restored to get this very mount back.
    pub(super) fn restorable_until_ms(&self, restorable: Duration, founded_ms: u64) -> Option<u64> {
        let is_setec = matches!(&self.what, RemovedItem::Mount { mount, .. } if mount.is_setec());
        let restorable_ms = u64::try_from(restorable.as_millis()).unwrap_or(u64::MAX);
        (!is_setec).then(|| self.removed_ms.max(founded_ms).saturating_add(restorable_ms))
    }

    fn into_restorable(self, founded_ms: u64) -> Option<RestorableMount> {
        if self.is_doomed {
            return None;
        }
        let until_ms = self.restorable_until_ms(RECOVERY_PERIOD, founded_ms);
        let RemovedItem::Mount { path, mount } = self.what else {
            return None;
        };
        Some(RestorableMount {
            namespace: self.namespace,
            path,
            mount: *mount,
            removed_ms: self.removed_ms,
            until_ms,
        })
    }
}

impl Mounts {
    /// The maximum number of mounts or namespaces in a listing.
    pub(super) const LISTED_MAX: usize = 10_000;
    /// The number of records that are read together.
    const PAGE_SIZE: usize = 1_000;

    /// Lists the restorable mounts, newest first: all, or those from one full path. Requires `operate`, and
    /// is audited.
    ///
    /// Those of deleted namespaces are not restorable. They end the list for a path, so that a restore can explain that.
    pub async fn restorable(
        &self,
        caller: &Caller,
        path: Option<&str>,
        deadline: Instant,
    ) -> Result<Vec<RestorableMount>, OperationError> {
        let operations = &self.operations;
        operations
            .look_at_records(caller, "removed mounts", deadline)
            .await?;
        let (root, founded_ms) = (NamespacePath::root(), self.cluster.view().last_restored_ms()?);
        let namespaces = self.namespaces(&Namespace::root(), deadline).await?;
        let homes = namespaces
            .iter()
            .map(|namespace| namespace.home.as_str().to_owned());
        let homes: Arc<HashSet<String>> = Arc::new(homes.chain([String::new()]).collect());
        let (mut mounts, mut after) = (Vec::<(bool, RestorableMount)>::new(), None::<String>);
        loop {
            let (path, homes) = (path.map(str::to_owned), homes.clone());
            let pick = move |_: &str, removal: Arc<RemovalRecord>| {
                let restorable = RemovalRecord::clone(&removal).into_restorable(founded_ms)?;
                let has_namespace = homes.contains(&removal.home);
                let is_meant = path
                    .as_ref()
                    .map_or(has_namespace, |path| restorable.full_path() == *path);
                is_meant.then_some((has_namespace, restorable))
            };
            let page = operations
                .registry()
                .page(
                    &root,
                    REMOVED_PREFIX,
                    after.as_deref(),
                    Self::PAGE_SIZE,
                    pick,
                    deadline,
                )
                .await?;
            after = page
                .picked
                .last()
                .map(|(_, last)| record_name(&last.mount.accessor));
            // Records are stored in no meaningful order.
            mounts.extend(page.picked);
            mounts.sort_unstable_by_key(|(has_namespace, mount)| Reverse((*has_namespace, mount.removed_ms)));
            mounts.truncate(Self::LISTED_MAX);
            if !page.has_more {
                return Ok(mounts.into_iter().map(|(_, mount)| mount).collect());
            }
        }
    }

    /// Restores the mount with this accessor at its old path, with all its data. Its tokens stay revoked. Its window for
    /// repeated reads is turned off, because the caller need not have `audit`.
    ///
    /// # Errors
    /// `NotFound`: no such mount can be restored. `Invalid`: its path is in use or its namespace is gone.
    pub async fn restore(
        &self,
        caller: &Caller,
        accessor: &str,
        deadline: Instant,
    ) -> Result<RestorableMount, OperationError> {
        self.restore_to(caller, accessor, None, deadline).await
    }

    /// Like [`Self::restore`]. `to` is another path from the root namespace, which ends in a slash. It must be in the mount's
    /// own namespace, to which all its ciphertexts are bound. The result has the new path.
    pub async fn restore_to(
        &self,
        caller: &Caller,
        accessor: &str,
        to: Option<&str>,
        deadline: Instant,
    ) -> Result<RestorableMount, OperationError> {
        let (root, founded_ms) = (NamespacePath::root(), self.cluster.view().last_restored_ms()?);
        let change = |draft: &mut Draft<'_>| {
            let removal = draft
                .get::<RemovalRecord>(&root, &record_name(accessor))?
                .ok_or(OperationError::NotFound)?;
            let restorable = RemovalRecord::clone(&removal).into_restorable(founded_ms);
            let mut restorable = restorable.ok_or(OperationError::NotFound)?;
            let namespace = self.namespace_in(draft, &restorable.namespace)?;
            let namespace = namespace.filter(|namespace| namespace.home.as_str() == removal.home);
            let no_namespace = || {
                invalid(format!(
                    "the mount cannot be restored because its namespace {:?} was deleted. Restore that first with \
                     `conclave namespace restore`. Or copy its secrets into a new mount: take a backup, and use \
                     `conclave backup recover`",
                    restorable.namespace
                ))
            };
            let namespace = namespace.ok_or_else(no_namespace)?;
            let (table, mut mount) = (mount_table(draft, &namespace)?, restorable.mount.clone());
            let mut summary = "restored".to_owned();
            if let Some(to) = to.filter(|to| *to != restorable.full_path()) {
                summary = format!("restored from {}", restorable.path);
                let path = table.path_within(&namespace, to)?;
                check_path(path)?;
                check_path_for_engine(path, mount.engine, "restore the mount to")?;
                mount.moved = Some(self.new_move(&mount, &restorable.path));
                // These would apply at its old path, and may have been set since it was disabled.
                ImportBlocks::load(draft, &namespace, &restorable.path)?.copy_to(draft, &namespace, path)?;
                path.clone_into(&mut restorable.path);
            }
            table.check_free(&restorable.path)?;
            self.mount_again(draft, &namespace, &restorable.path, mount)?;
            draft.summarize::<Mount>(&namespace.home, &restorable.path, summary)?;
            removal
                .import_blocks
                .copy_to(draft, &namespace, &restorable.path)?;
            draft.delete::<RemovalRecord>(&root, &record_name(accessor))?;
            Ok(restorable)
        };
        let subject = format!("mount restore {accessor}");
        self.operations
            .change_records(caller, &subject, change, deadline)
            .await
    }

    /// Puts a restored mount at a path, without its leases and its window for repeated reads.
    pub(super) fn mount_again(
        &self,
        draft: &mut Draft<'_>,
        namespace: &Namespace,
        path: &str,
        mut mount: Mount,
    ) -> Result<(), OperationError> {
        let old_window_s = mem::take(&mut mount.config.repeated_read_window);
        record_read_window(draft, namespace, path, old_window_s, &mut mount);
        self.mount_at(draft, namespace, path, mount)
    }

    /// Resolves a namespace path. The command is rejected if the result changes before it applies.
    pub(super) fn namespace_in(
        &self,
        draft: &mut Draft<'_>,
        path: &str,
    ) -> Result<Option<Namespace>, OperationError> {
        let mut namespace = Namespace::root();
        for name in path.split('/').filter(|name| !name.is_empty()) {
            match mount_table(draft, &namespace)?.namespace(name) {
                Some(child) => namespace = child.clone(),
                None => return Ok(None),
            }
        }
        Ok(Some(namespace))
    }
}

impl MountTable {
    /// Converts a path from the root namespace into one of this table's namespace.
    fn path_within<'p>(&self, namespace: &Namespace, full_path: &'p str) -> Result<&'p str, OperationError> {
        let prefix = namespace.path_of("");
        let is_in_child = |path: &str| {
            path.split('/')
                .next()
                .is_some_and(|name| self.namespace(name).is_some())
        };
        let path = full_path.strip_prefix(&prefix).filter(|path| !is_in_child(path));
        path.ok_or_else(|| {
            let own_namespace = match namespace.is_root() {
                true => "the root namespace".to_owned(),
                false => format!("whose paths start with {prefix}"),
            };
            invalid(format!(
                "{full_path:?} is outside the mount's namespace, {own_namespace}. A mount cannot leave its namespace; \
                 `conclave backup recover --from` copies its secrets"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Engine;

    #[test]
    fn the_recovery_period_restarts_after_a_restore() {
        let removed = RemovalRecord {
            removed_ms: 5_000,
            namespace: String::new(),
            home: String::new(),
            what: RemovedItem::Mount {
                path: "kv/".to_owned(),
                mount: Box::new(Mount::new(Engine::KvV2)),
            },
            is_doomed: false,
            import_blocks: ImportBlocks::default(),
        };
        let until_ms = |founded_ms| removed.restorable_until_ms(Duration::from_secs(1), founded_ms);
        assert_eq!(until_ms(0), Some(6_000));
        assert_eq!(until_ms(4_000), Some(6_000));
        assert_eq!(until_ms(90_000), Some(91_000));
    }
}
