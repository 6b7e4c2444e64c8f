//! Lists and searches the secrets of a store. Each listing writes one audit entry, however many names it
//! returns.

use super::{
    Caller, OperationError, Operations,
    call::{AuditedRead, Call},
    fair_semaphore::FairPermit,
};
use conclave_audit::Subject;
use conclave_catalog::index::{
    DirectoryListing, FolderPage, FolderQuery, FuzzyPage, FuzzyQuery, IndexError, ListedSecret, ListingPage,
    NameIndex, QueryResult, SearchQuery, SearchedStore, Selection, SelectionPage, StorePrefixes,
    VersionedPage, WalkedPage,
};
use conclave_cluster::{command::MetadataRead, model::Action};
use conclave_process::telemetry::in_current_span;
use conclave_types::{
    grants::{Action as Right, Grants, PrincipalKind},
    name::{Folder, FullName, StorePath},
};
use futures::{FutureExt, future::BoxFuture};
use std::{any::Any, ops::Deref, sync::Arc};
use tokio::time::{Instant, timeout_at};

/// The secrets of a store. Concurrent listings are limited, so drop it as soon as the response is written.
pub struct Listing {
    secrets: Vec<ListedSecret>,
    _permit: FairPermit,
}

impl Deref for Listing {
    type Target = [ListedSecret];

    fn deref(&self) -> &[ListedSecret] {
        &self.secrets
    }
}

/// One page of the names below a directory. Like a [`Listing`], drop it as soon as the response is written.
pub struct NamePage {
    /// The names relative to the directory, in byte order.
    pub entries: Vec<String>,
    /// Whether more names follow.
    pub has_more: bool,
    _permit: FairPermit,
}

/// Which names a [`NamePage`] holds.
#[derive(Clone)]
pub enum PageQuery {
    /// The entries below a directory. A subdirectory is listed if any secret in it is visible.
    Section(FolderQuery),
    /// The same without the secrets whose active version is deleted, disabled or expired. Directories stay,
    /// and so do secrets whose active version is destroyed or missing, as in Vault.
    SectionWithoutDeleted(FolderQuery),
    /// The names that contain a substring.
    Search(SearchQuery),
    /// The same, but only of the secrets directly in the directory `prefix`.
    SearchInFolder(SearchQuery),
}

/// A read of the name index. Its type is erased, so that the blocking task that runs it is compiled once.
type IndexRead =
    Arc<dyn Fn(&NameIndex, &Grants, u64) -> Result<QueryResult<AnyMatches>, IndexError> + Send + Sync>;
type AnyMatches = Box<dyn Any + Send>;

impl Operations {
    /// Lists the secrets of a store on which the caller has `info`, in byte order of their names. A caller
    /// without `info` gets an empty list, and one without any grant is denied.
    pub async fn list(
        &self,
        caller: &Caller,
        store: &StorePath,
        deadline: Instant,
    ) -> Result<Listing, OperationError> {
        let owned_store = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.list(&owned_store, |name| grants.lists_with_metadata(name), now_ms)
        };
        let (secrets, _permit) = self.read_names(caller, store, deadline, read).await?;
        Ok(Listing { secrets, _permit })
    }

    /// Lists one page of a store's names. It needs the same permissions as [`Self::list`].
    pub async fn list_page(
        &self,
        caller: &Caller,
        store: &StorePath,
        query: PageQuery,
        deadline: Instant,
    ) -> Result<NamePage, OperationError> {
        let owned_store = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            let is_visible = |name: &FullName| grants.allows(Right::Info, name);
            match &query {
                PageQuery::Section(section) => index.page(&owned_store, section, is_visible),
                PageQuery::SectionWithoutDeleted(section) => {
                    index.page_without_deleted(&owned_store, section, is_visible, now_ms)
                }
                PageQuery::Search(search) => index.search(&owned_store, search, is_visible),
                PageQuery::SearchInFolder(search) => index.search_folder(&owned_store, search, is_visible),
            }
        };
        let (ListingPage { entries, has_more }, _permit) =
            self.read_names(caller, store, deadline, read).await?;
        Ok(NamePage {
            entries,
            has_more,
            _permit,
        })
    }

    /// [`Self::list_page`] with [`PageQuery::FolderQuery`].
    pub async fn page(
        &self,
        caller: &Caller,
        store: &StorePath,
        section: FolderQuery,
        deadline: Instant,
    ) -> Result<NamePage, OperationError> {
        self.list_page(caller, store, PageQuery::Section(section), deadline)
            .await
    }

    /// [`Self::list_page`] with [`PageQuery::SearchQuery`].
    pub async fn search(
        &self,
        caller: &Caller,
        store: &StorePath,
        search: SearchQuery,
        deadline: Instant,
    ) -> Result<NamePage, OperationError> {
        self.list_page(caller, store, PageQuery::Search(search), deadline)
            .await
    }

    /// Like [`Self::search`], with each secret's versions. Also returns the name after which the next page starts.
    pub async fn search_with_versions(
        &self,
        caller: &Caller,
        store: &StorePath,
        search: SearchQuery,
        deadline: Instant,
    ) -> Result<(Listing, Option<String>), OperationError> {
        let owned_store = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.search_with_versions(
                &owned_store,
                &search,
                |name| grants.allows(Right::Info, name),
                now_ms,
            )
        };
        let (VersionedPage { secrets, next }, _permit) =
            self.read_names(caller, store, deadline, read).await?;
        Ok((Listing { secrets, _permit }, next))
    }

    /// Like [`Self::search_with_versions`], but by the caller's list rules, which can show a name without `info`. The API
    /// must then withhold its versions.
    pub async fn walk_prefix(
        &self,
        caller: &Caller,
        store: &StorePath,
        search: SearchQuery,
        deadline: Instant,
    ) -> Result<WalkedPage, OperationError> {
        let store_path = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.walk_prefix(&store_path, &search, grants, now_ms)
        };
        let (page, _) = self.read_names(caller, store, deadline, read).await?;
        Ok(page)
    }

    /// Like [`Self::page`], with each secret's versions and metadata. List rules can show a name without `info`, and the API
    /// must then withhold both.
    pub async fn list_directory(
        &self,
        caller: &Caller,
        store: &StorePath,
        section: FolderQuery,
        deadline: Instant,
    ) -> Result<DirectoryListing, OperationError> {
        let owned_store = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            let is_visible = |name: &FullName| grants.walk(name, section.folder.len()).shows_anything;
            index.directory(&owned_store, &section, is_visible, now_ms)
        };
        let (listing, _) = self.read_names(caller, store, deadline, read).await?;
        Ok(listing)
    }

    /// Finds one page of a store's secrets by their metadata. As in [`Self::list`], only secrets on which the
    /// caller has `info` match.
    pub async fn select(
        &self,
        caller: &Caller,
        store: &StorePath,
        selection: Selection,
        deadline: Instant,
    ) -> Result<SelectionPage, OperationError> {
        let owned_store = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.select(&owned_store, &selection, grants, now_ms)
        };
        // The result is only one page, so release the permit now: a slow client must not block others.
        let (page, _) = self.read_names(caller, store, deadline, read).await?;
        Ok(page)
    }

    /// As [`Self::select`], for the direct contents of a directory. A subdirectory is listed if it contains a
    /// matching secret.
    pub async fn browse(
        &self,
        caller: &Caller,
        store: &StorePath,
        folder: Folder,
        selection: Selection,
        deadline: Instant,
    ) -> Result<FolderPage, OperationError> {
        let owned_store = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.browse(&owned_store, &folder, &selection, grants, now_ms)
        };
        let (level, _) = self.read_names(caller, store, deadline, read).await?;
        Ok(level)
    }

    /// The tags of a store's secrets, in byte order. It needs the same permissions as [`Self::list`].
    pub async fn tags(
        &self,
        caller: &Caller,
        store: &StorePath,
        deadline: Instant,
    ) -> Result<Vec<String>, OperationError> {
        let owned_store = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, _| index.tags(&owned_store, grants);
        let (tags, _) = self.read_names(caller, store, deadline, read).await?;
        Ok(tags)
    }

    /// Finds the `limit` best matches in several stores, among the names that listings show to the caller. Tags and
    /// descriptions match only with `info`, and the API must withhold the versions of secrets without it. The audit entry does not
    /// record the query.
    pub async fn search_stores(
        &self,
        caller: &Caller,
        stores: Vec<SearchedStore>,
        query: FuzzyQuery,
        limit: usize,
        deadline: Instant,
    ) -> Result<FuzzyPage, OperationError> {
        let subject = Subject::Other("a search of all mounts");
        let call = Call::begin(self, caller, Action::List, subject, deadline).await?;
        // A token without access to any mount has no grants. It is a known caller, and finds nothing.
        if caller.principal.kind() != PrincipalKind::Token {
            call.require_any_grant().await?;
        }
        call.audit_read(MetadataRead::Other).await?;
        let (applied_index, now_ms) = {
            let view = self.cluster.view();
            (view.applied_index().unwrap_or(0), view.time_ms())
        };
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.fuzzy_search_with_metadata(
                &stores,
                &query,
                limit,
                &|name| grants.walk(name, 0).shows_secret,
                &|name| grants.allows(Right::Info, name),
                now_ms,
            )
        };
        let (page, _) = self
            .read_whole_index(caller, (applied_index, now_ms), deadline, read)
            .await?;
        Ok(page)
    }

    /// The sorted stores in which [`Self::search_stores`] finds the same as in all, in this node's applied state. It audits
    /// nothing, so the result must only narrow a search.
    pub fn best_stores<'a>(
        &'a self,
        caller: &'a Caller,
        prefixes: Arc<StorePrefixes>,
        query: FuzzyQuery,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<Arc<StorePath>>, OperationError>> {
        let read = move |index: &NameIndex, grants: &Grants, _: u64| {
            let is_listed = |name: &FullName| grants.walk(name, 0).shows_secret;
            let is_readable = |name: &FullName| grants.allows(Right::Info, name);
            index.best_stores(&prefixes, &query, limit, &is_listed, &is_readable)
        };
        let view = self.cluster.view();
        let position = (view.applied_index().unwrap_or(0), view.time_ms());
        async move { Ok(self.read_whole_index(caller, position, deadline, read).await?.0) }.boxed()
    }

    /// The number of secrets in all stores. 0 while this node does not know it.
    pub fn estimated_secret_count(&self) -> usize {
        self.index.try_len().unwrap_or(0)
    }

    /// The stores that have a secret in this node's applied state, in order. `None` if any store may have one. It checks no
    /// permission and audits nothing, so the result must only narrow a search.
    pub fn stores_with_secrets<'a>(
        &'a self,
        caller: &'a Caller,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Option<Vec<Arc<StorePath>>>, OperationError>> {
        let read = |index: &NameIndex, _: &Grants, _: u64| index.stores_with_secrets();
        let view = self.cluster.view();
        let position = (view.applied_index().unwrap_or(0), view.time_ms());
        async move {
            let (stores, _) = self.read_whole_index(caller, position, deadline, read).await?;
            Ok(stores)
        }
        .boxed()
    }

    /// Audits the listing and then reads the name index. `read` gets the caller's grants and the state time
    /// in milliseconds.
    async fn read_names<T: Send + 'static>(
        &self,
        caller: &Caller,
        store: &StorePath,
        deadline: Instant,
        read: impl Fn(&NameIndex, &Grants, u64) -> Result<QueryResult<T>, IndexError> + Send + Sync + 'static,
    ) -> Result<(T, FairPermit), OperationError> {
        let position = self.audit_listing(caller, store, deadline).await?;
        self.read_whole_index(caller, position, deadline, read).await
    }

    /// Audits a listing, and returns the log index and the state time in milliseconds as of which it is read.
    fn audit_listing<'a>(
        &'a self,
        caller: &'a Caller,
        store: &'a StorePath,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(u64, u64), OperationError>> {
        Box::pin(async move {
            let call = Call::begin(self, caller, Action::List, Subject::Store(store), deadline).await?;
            call.require_any_grant().await?;
            let name_key = call.keyring.store_name_key(store);
            let read = MetadataRead::Store(name_key);
            match call.audit_metadata_read(name_key, read).await? {
                AuditedRead::Recorded(_, applied) => {
                    call.wait_applied(applied.index).await?;
                    Ok((applied.index, applied.time_ms))
                }
                AuditedRead::Again(freshness) => Ok((freshness.index, freshness.time_ms)),
            }
        })
    }

    /// Reads the name index, with every name up to the log index in `position`.
    async fn read_whole_index<T: Send + 'static>(
        &self,
        caller: &Caller,
        position: (u64, u64),
        deadline: Instant,
        read: impl Fn(&NameIndex, &Grants, u64) -> Result<QueryResult<T>, IndexError> + Send + Sync + 'static,
    ) -> Result<(T, FairPermit), OperationError> {
        let read: IndexRead = Arc::new(move |index: &NameIndex, grants: &Grants, now_ms: u64| {
            let query_result = read(index, grants, now_ms)?;
            Ok(QueryResult {
                found: Box::new(query_result.found) as AnyMatches,
                is_complete: query_result.is_complete,
            })
        });
        let (matches, permit) = self
            .read_whole_index_boxed(caller, position, deadline, read)
            .await?;
        Ok((*matches.downcast().expect("`read` returns this type"), permit))
    }

    fn read_whole_index_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        (index, now_ms): (u64, u64),
        deadline: Instant,
        read: IndexRead,
    ) -> BoxFuture<'a, Result<(AnyMatches, FairPermit), OperationError>> {
        Box::pin(async move {
            let (query_result, permit) = self.read_index(caller, now_ms, deadline, read.clone()).await?;
            if query_result.is_complete {
                return Ok((query_result.found, permit));
            }
            drop((query_result, permit));
            // Some names may be encrypted with a data key that this node has not loaded yet.
            self.sealer.keyring_as_of(index, deadline).await?;
            let (query_result, permit) = self.read_index(caller, now_ms, deadline, read).await?;
            Ok((query_result.found, permit))
        })
    }

    async fn read_index(
        &self,
        caller: &Caller,
        now_ms: u64,
        deadline: Instant,
        read: IndexRead,
    ) -> Result<(QueryResult<AnyMatches>, FairPermit), OperationError> {
        let permit = self.listings.acquire(caller.account(), deadline).await?;
        let (index, grants) = (self.index.clone(), caller.current_grants());
        let task = tokio::task::spawn_blocking(in_current_span(move || {
            Ok((read(&index, &grants, now_ms)?, permit))
        }));
        match timeout_at(deadline, task).await {
            Err(_) => Err(OperationError::Overloaded),
            Ok(Err(_)) => Err(OperationError::Damaged("the listing was interrupted".to_owned())),
            Ok(Ok(read)) => read.map_err(|error: IndexError| error.into()),
        }
    }
}
