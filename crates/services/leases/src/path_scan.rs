//! Finds the leases that were issued below a path prefix, using the [index](super::path_index).
//!
//! A scan reads the matching leases, a few rows for each other group, and every lease that is not indexed.

use super::{
    Lease, Leases, PathIndexed,
    path_index::{KeySpan, handle_key, key_to_number, number_to_key, subgroup_in},
};
use conclave_cluster::{
    command::LeaseView,
    model::{LeaseId, NameHmac},
};
use conclave_operations::operations::OperationError;
use conclave_seal::Keyring;
use conclave_types::name::NamespacePath;
use std::{collections::VecDeque, marker::PhantomData};
use tokio::time::Instant;

/// A lease's parent. `None`: it has none.
type Parent = Option<LeaseId>;

/// An iterator over the valid leases whose paths are in a directory.
pub struct PathScan<'a, T> {
    leases: &'a Leases,
    store: NameHmac,
    /// Empty, or ends in a slash.
    directory: &'a str,
    /// If set, the parent that a matching lease has.
    parent: Option<Parent>,
    now_ms: u64,
    /// The key after which the scan continues. `None`: the start of the store.
    after: Option<NameHmac>,
    /// Leases after that key that were read ahead.
    page: VecDeque<LeaseView>,
    /// Doubles with each page and restarts at 1 after a skip, so that little is read ahead in vain.
    page_size: usize,
    /// The subgroup of the last lease that was decrypted.
    last_subgroup: Option<KeySpan>,
    kind: PhantomData<fn() -> T>,
}

impl Leases {
    /// Starts a scan that sees every lease granted before this call. `directory` is empty or ends in a slash.
    pub async fn scan<'a, T: PathIndexed>(
        &'a self,
        namespace: &NamespacePath,
        directory: &'a str,
        deadline: Instant,
    ) -> Result<PathScan<'a, T>, OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let keyring = self.sealer.keyring_by(deadline).await?;
        Ok(PathScan {
            leases: self,
            store: keyring.lease_store(T::KIND, namespace),
            directory,
            parent: None,
            now_ms,
            after: None,
            page: VecDeque::new(),
            page_size: 1,
            last_subgroup: None,
            kind: PhantomData,
        })
    }
}

impl<T: PathIndexed> PathScan<'_, T> {
    /// Matches only leases with this parent. All leases of a group must have the same parent.
    #[must_use]
    pub fn children_of(mut self, parent: Option<LeaseId>) -> Self {
        self.parent = Some(parent);
        self
    }

    /// Continues after the lease with this handle.
    pub fn seek_past(&mut self, handle: &str) -> Result<(), OperationError> {
        let keyring = self.leases.sealer.keyring()?;
        self.continue_after(Some(handle_key::<T>(&keyring, self.store, handle)));
        Ok(())
    }

    /// The next matching lease. The deadline limits only waiting for keys: a scan that gave up among many unindexed
    /// leases would never reach the later ones.
    pub async fn next_lease(&mut self, deadline: Instant) -> Result<Option<Lease<T>>, OperationError> {
        while let Some(view) = self.next_view().await? {
            let subgroup = KeySpan::subgroup_of(key_to_number(view.handle));
            // An expired or revoked lease is decrypted only to learn whether its neighbors can be skipped.
            if self.last_subgroup.replace(subgroup) == Some(subgroup) && !view.is_living {
                continue;
            }
            let keyring = self.leases.sealer.keyring()?;
            let lease = self
                .leases
                .decrypt::<T>(&keyring, &view, self.now_ms, deadline)
                .await?;
            if self.parent.is_some_and(|parent| parent != lease.parent) {
                self.skip_group(&lease);
            } else if !format!("{}/", lease.content.path()).starts_with(self.directory) {
                self.skip_mismatches(&keyring, &lease);
            } else if view.is_living {
                return Ok(Some(lease));
            }
        }
        Ok(None)
    }

    /// Skips leases that are known to be in the same subdirectory as the one just returned. A listing needs only one.
    pub fn skip_subdirectory(&mut self, lease: &Lease<T>) {
        let (path, stem) = (lease.content.path(), lease.content.stem());
        if stem.len() > self.directory.len() {
            self.skip_group(lease);
        } else if T::IS_SPLIT_BY_SEGMENT
            && stem.len() + 1 == self.directory.len()
            && path.len() > self.directory.len()
            && let Some(subgroup) = subgroup_in::<T>(&lease.handle)
        {
            self.continue_after(Some(number_to_key(subgroup.last)));
        }
    }

    fn skip_group(&mut self, lease: &Lease<T>) {
        if let Some(subgroup) = subgroup_in::<T>(&lease.handle) {
            self.continue_after(Some(number_to_key(KeySpan::group_of(subgroup.first).last)));
        }
    }

    /// Skips the neighbors of a lease outside the directory that must be outside it too.
    fn skip_mismatches(&mut self, keyring: &Keyring, lease: &Lease<T>) {
        let Some(subgroup) = subgroup_in::<T>(&lease.handle) else {
            return;
        };
        let below_stem = self.directory.strip_prefix(lease.content.stem());
        let Some(below_stem) = below_stem.and_then(|rest| rest.strip_prefix('/')) else {
            return self.skip_group(lease);
        };
        if !T::IS_SPLIT_BY_SEGMENT {
            return;
        }
        let segment = below_stem.split('/').next().unwrap_or_default();
        let target_subgroup = KeySpan::group_of(subgroup.first).subgroup(keyring, self.store, segment);
        if subgroup.last < target_subgroup.first {
            self.continue_after(target_subgroup.before());
        } else if subgroup.first > target_subgroup.last {
            self.skip_group(lease);
        }
    }

    fn continue_after(&mut self, key: Option<NameHmac>) {
        self.after = key;
        self.page.clear();
        self.page_size = 1;
    }

    async fn next_view(&mut self) -> Result<Option<LeaseView>, OperationError> {
        if self.page.is_empty() {
            // Decrypting a page takes CPU time, so other tasks run between pages.
            tokio::task::yield_now().await;
            let state = self.leases.cluster.view();
            let page = state.leases_of(self.store, self.after, self.page_size, self.now_ms)?;
            self.page = page.into();
            self.page_size = (2 * self.page_size).min(Leases::READ_PAGE_SIZE);
        }
        let view = self.page.pop_front();
        if let Some(view) = &view {
            self.after = Some(view.handle);
        }
        Ok(view)
    }
}
