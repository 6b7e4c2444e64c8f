//! Looks up and lists leases. A presented credential is reported as unknown only after a read barrier,
//! because another node may just have granted it.

use super::{
    Lease, LeaseContent, Leases,
    cache::CachedLease,
    content::{self, ContentError},
    path_index::handle_key,
};
use conclave_cluster::{
    command::LeaseView,
    model::{LeaseId, NameHmac},
};
use conclave_operations::operations::OperationError;
use conclave_seal::{DecryptError, Keyring};
use conclave_types::name::NamespacePath;
use std::{net::IpAddr, ops::ControlFlow, sync::Arc};
use tokio::time::Instant;
use zeroize::Zeroizing;

/// The identifier by which to look up a lease.
#[derive(Clone, Copy)]
pub enum LeaseSelector<'a> {
    /// The credential that its holder presents.
    Bearer(&'a [u8]),
    /// Its handle.
    Handle(&'a str),
    /// Its ID.
    Id(LeaseId),
}

/// One page of the leases of one kind, in no meaningful order.
pub struct LeasePage {
    /// Their handles.
    pub handles: Vec<String>,
    /// Whether more leases follow.
    pub has_more: bool,
}

impl Leases {
    /// The valid lease whose bearer the caller at `from` presents. It may come from stale local state, so the
    /// request's commands need the [`Living`](conclave_cluster::command::Precondition::Living) precondition.
    pub async fn presented<T: LeaseContent>(
        &self,
        namespace: &NamespacePath,
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<Lease<T>>, OperationError> {
        let indexed_lease = self.presented_in(&[namespace], bearer, from, deadline).await?;
        Ok(indexed_lease.map(|(_, lease)| lease))
    }

    /// Like [`Self::presented`], for several namespaces. Also returns the index of the lease's namespace.
    pub async fn presented_in<T: LeaseContent>(
        &self,
        namespaces: &[&NamespacePath],
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<(usize, Lease<T>)>, OperationError> {
        if let Some(indexed_lease) = self.find_in(namespaces, bearer, 0, deadline).await? {
            return Ok(Some(indexed_lease));
        }
        let _slot = self
            .barrier_limiter
            .acquire(from)
            .ok_or(OperationError::Overloaded)?;
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        self.find_in(namespaces, bearer, now_ms, deadline).await
    }

    /// Looks up a valid lease after a read barrier.
    pub async fn find_now<T: LeaseContent>(
        &self,
        namespace: &NamespacePath,
        selector: LeaseSelector<'_>,
        deadline: Instant,
    ) -> Result<Option<Lease<T>>, OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        self.find(namespace, selector, now_ms, deadline).await
    }

    /// The handles of at most `limit` valid leases after the handle `after`.
    pub async fn page<T: LeaseContent>(
        &self,
        namespace: &NamespacePath,
        after: Option<&str>,
        limit: usize,
        deadline: Instant,
    ) -> Result<LeasePage, OperationError> {
        let (leases, has_more) = self.list_page::<T>(namespace, after, limit, deadline).await?;
        let handles = leases.iter().map(|lease| lease.handle.to_string()).collect();
        Ok(LeasePage { handles, has_more })
    }

    /// At most `limit` valid leases after the handle `after`, and whether more follow.
    pub async fn list_page<T: LeaseContent>(
        &self,
        namespace: &NamespacePath,
        after: Option<&str>,
        limit: usize,
        deadline: Instant,
    ) -> Result<(Vec<Lease<T>>, bool), OperationError> {
        let (mut leases, mut has_more) = (Vec::new(), false);
        let take = |lease: Lease<T>| {
            has_more = leases.len() == limit;
            if has_more {
                return ControlFlow::Break(());
            }
            leases.push(lease);
            ControlFlow::Continue(())
        };
        self.each(namespace, after, take, deadline).await?;
        Ok((leases, has_more))
    }

    /// Calls `take` for each valid lease of a kind after the handle `after`, until it breaks.
    pub async fn each<T: LeaseContent>(
        &self,
        namespace: &NamespacePath,
        after: Option<&str>,
        mut take: impl FnMut(Lease<T>) -> ControlFlow<()>,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let keyring = self.sealer.keyring()?;
        let store = keyring.lease_store(T::KIND, namespace);
        let mut after = after.map(|handle| handle_key::<T>(&keyring, store, handle));
        loop {
            let views = self
                .cluster
                .view()
                .leases_of(store, after, Self::READ_PAGE_SIZE, now_ms)?;
            let Some(last) = views.last() else {
                return Ok(());
            };
            after = Some(last.handle);
            for view in views.iter().filter(|view| view.is_living) {
                let lease = self.decrypt::<T>(&keyring, view, now_ms, deadline).await?;
                if take(lease).is_break() {
                    return Ok(());
                }
            }
            if Instant::now() >= deadline {
                return Err(OperationError::Overloaded);
            }
            // Decrypting a page takes CPU time, so other tasks run between pages.
            tokio::task::yield_now().await;
        }
    }

    /// The number of leases that are read from storage together.
    pub(super) const READ_PAGE_SIZE: usize = 256;

    /// Whether the bearer belongs to a valid lease of any kind, in any namespace.
    pub async fn is_presented(
        &self,
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let lease = LeaseId(self.sealer.keyring_by(deadline).await?.lease_id(bearer));
        let is_valid_at = |now_ms: u64| {
            let view = self.cluster.view();
            let lease_view = view.lease(lease, now_ms.max(view.time_ms()))?;
            Ok::<_, OperationError>(lease_view.is_some_and(|lease_view| lease_view.is_living))
        };
        if is_valid_at(0)? {
            return Ok(true);
        }
        let _slot = self
            .barrier_limiter
            .acquire(from)
            .ok_or(OperationError::Overloaded)?;
        is_valid_at(self.cluster.read_barrier(deadline).await?.now_ms())
    }

    /// Looks up a bearer in this node's applied state.
    async fn find_in<T: LeaseContent>(
        &self,
        namespaces: &[&NamespacePath],
        bearer: &[u8],
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Option<(usize, Lease<T>)>, OperationError> {
        let keyring = self.sealer.keyring_by(deadline).await?;
        let view = self.cluster.view();
        let now_ms = now_ms.max(view.time_ms());
        let lease_view = view.lease(LeaseId(keyring.lease_id(bearer)), now_ms)?;
        let Some(lease_view) = lease_view.filter(|lease_view| lease_view.is_living) else {
            return Ok(None);
        };
        let is_its = |namespace: &&NamespacePath| keyring.lease_store(T::KIND, namespace) == lease_view.store;
        match namespaces.iter().position(is_its) {
            None => Ok(None),
            Some(index) => {
                let lease = self.decrypt(&keyring, &lease_view, now_ms, deadline).await?;
                Ok(Some((index, lease)))
            }
        }
    }

    /// Looks up a valid lease in this node's applied state, at `now_ms` or the state time, whichever is
    /// later.
    pub async fn find<T: LeaseContent>(
        &self,
        namespace: &NamespacePath,
        selector: LeaseSelector<'_>,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Option<Lease<T>>, OperationError> {
        let keyring = self.sealer.keyring_by(deadline).await?;
        let store = keyring.lease_store(T::KIND, namespace);
        let Some((lease_view, now_ms)) =
            self.find_encrypted(&keyring, store, selector, handle_key::<T>, now_ms)?
        else {
            return Ok(None);
        };
        let lease = self.decrypt::<T>(&keyring, &lease_view, now_ms, deadline).await?;
        // The key of an indexed lease depends on only 32 bits of its handle's digest.
        let is_other = matches!(selector, LeaseSelector::Handle(handle) if handle != &*lease.handle);
        Ok((!is_other).then_some(lease))
    }

    /// The part of [`Self::find`] that is the same for every kind of lease. Also returns the time of the lookup.
    fn find_encrypted(
        &self,
        keyring: &Keyring,
        store: NameHmac,
        selector: LeaseSelector<'_>,
        handle_key: fn(&Keyring, NameHmac, &str) -> NameHmac,
        now_ms: u64,
    ) -> Result<Option<(LeaseView, u64)>, OperationError> {
        let view = self.cluster.view();
        let now_ms = now_ms.max(view.time_ms());
        let lease_view = match selector {
            LeaseSelector::Bearer(bearer) => view.lease(LeaseId(keyring.lease_id(bearer)), now_ms)?,
            LeaseSelector::Id(id) => view.lease(id, now_ms)?,
            LeaseSelector::Handle(handle) => {
                view.lease_by_handle(store, handle_key(keyring, store, handle), now_ms)?
            }
        };
        // A lease of another kind or namespace is treated as not found.
        let lease_view = lease_view.filter(|lease_view| lease_view.is_living && lease_view.store == store);
        Ok(lease_view.map(|lease_view| (lease_view, now_ms)))
    }

    pub(super) async fn decrypt<T: LeaseContent>(
        &self,
        keyring: &Keyring,
        view: &LeaseView,
        seen_ms: u64,
        deadline: Instant,
    ) -> Result<Lease<T>, OperationError> {
        let (handle, content) = match self.cache.find(view) {
            Some(cached_lease) => cached_lease,
            None => {
                let plaintext = self.decrypt_content(keyring, view, deadline).await?;
                self.parse_and_cache(keyring, view, &plaintext)?
            }
        };
        Ok(Lease {
            id: view.lease,
            handle,
            parent: view.parent,
            depth: view.depth,
            made_ms: view.made_ms,
            ends_ms: view.ends_ms,
            last_ms: view.last_ms,
            uses_left: view.uses_left,
            seen_ms,
            content,
        })
    }

    async fn decrypt_content(
        &self,
        keyring: &Keyring,
        view: &LeaseView,
        deadline: Instant,
    ) -> Result<Zeroizing<Vec<u8>>, OperationError> {
        let open = |keyring: &Keyring| keyring.decrypt_lease(view.lease.0, view.store, &view.content);
        let plaintext = match open(keyring) {
            // It was encrypted with a data key that another node has just created.
            Err(DecryptError::UnknownTerm(_)) => {
                let index = self.cluster.view().applied_index().unwrap_or(0);
                open(&*self.sealer.keyring_as_of(index, deadline).await?)
            }
            plaintext => plaintext,
        };
        plaintext.map_err(|error| OperationError::Damaged(error.to_string()))
    }

    fn parse_and_cache<T: LeaseContent>(
        &self,
        keyring: &Keyring,
        view: &LeaseView,
        plaintext: &[u8],
    ) -> Result<CachedLease<T>, OperationError> {
        let (handle, unencrypted_fields, content) = content::parse::<T>(keyring, view, plaintext)
            .map_err(|error: ContentError| OperationError::Damaged(error.to_string()))?;
        let cached_lease = (handle.into(), Arc::new(content));
        self.cache.insert(view, unencrypted_fields, &cached_lease);
        Ok(cached_lease)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `list_page`")]
    pub async fn some<T: LeaseContent>(
        &self,
        namespace: &NamespacePath,
        after: Option<&str>,
        limit: usize,
        deadline: Instant,
    ) -> Result<(Vec<Lease<T>>, bool), OperationError> {
        self.list_page(namespace, after, limit, deadline).await
    }
}
