//! Listings: all secrets of a store, or what lies below a folder of it. One record each, whatever is shown.

use super::{
    Caller, OperationError, Operations,
    call::{Call, Looked},
    turns::Turn,
};
use conclave_audit::Subject;
use conclave_catalog::index::{
    Entries, Found, IndexError, Level, ListedSecret, NameIndex, Search, Section, Selected, Selection,
};
use conclave_cluster::{command::Look, model::Action};
use conclave_process::telemetry::in_current_span;
use conclave_types::{
    grants::{Action as Right, Grants},
    name::{Folder, FullName, StorePath},
};
use std::ops::Deref;
use tokio::time::{Instant, timeout_at};

/// The secrets of a store. There are only a few listings at once, so each is to be dropped as soon as its
/// answer is written.
pub struct Listing {
    secrets: Vec<ListedSecret>,
    _turn: Turn,
}

impl Deref for Listing {
    type Target = [ListedSecret];

    fn deref(&self) -> &[ListedSecret] {
        &self.secrets
    }
}

/// What lies below a folder of a store. To be dropped as soon as its answer is written, as a [`Listing`].
pub struct Page {
    /// Without the folder's name, in byte order.
    pub entries: Vec<String>,
    /// Whether others follow.
    pub has_more: bool,
    _turn: Turn,
}

/// Which names a [`Page`] holds.
#[derive(Clone)]
pub enum PageQuery {
    /// The entries below a folder. A subfolder is shown if any secret in it is.
    Section(Section),
    /// The same without the secrets whose active version is deleted, disabled or expired. Folders stay, and so do
    /// secrets whose active version is destroyed or missing, as in Vault.
    SectionWithoutDeleted(Section),
    /// The names that contain a substring.
    Search(Search),
    /// The same, but only of the secrets directly in the folder `prefix`.
    SearchInFolder(Search),
}

impl Operations {
    /// Lists the secrets of a store that the caller has `info` for, in byte order of their names.
    /// Needs no right of its own: without `info` for anything the list is empty. Denied without any
    /// right at all.
    pub async fn list(
        &self,
        caller: &Caller,
        store: &StorePath,
        deadline: Instant,
    ) -> Result<Listing, OperationError> {
        let asked = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.list(&asked, |name| grants.allows(Right::Info, name), now_ms)
        };
        let (secrets, _turn) = self.read_names(caller, store, deadline, read).await?;
        Ok(Listing { secrets, _turn })
    }

    /// Lists one page of a store's names. It needs the same permissions as [`Self::list`].
    pub async fn list_page(
        &self,
        caller: &Caller,
        store: &StorePath,
        query: PageQuery,
        deadline: Instant,
    ) -> Result<Page, OperationError> {
        let asked = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            let is_shown = |name: &FullName| grants.allows(Right::Info, name);
            match &query {
                PageQuery::Section(section) => index.page(&asked, section, is_shown),
                PageQuery::SectionWithoutDeleted(section) => {
                    index.page_without_deleted(&asked, section, is_shown, now_ms)
                }
                PageQuery::Search(search) => index.search(&asked, search, is_shown),
                PageQuery::SearchInFolder(search) => index.search_folder(&asked, search, is_shown),
            }
        };
        let (Entries { entries, has_more }, _turn) = self.read_names(caller, store, deadline, read).await?;
        Ok(Page {
            entries,
            has_more,
            _turn,
        })
    }

    /// [`Self::list_page`] with [`PageQuery::Section`].
    pub async fn page(
        &self,
        caller: &Caller,
        store: &StorePath,
        section: Section,
        deadline: Instant,
    ) -> Result<Page, OperationError> {
        self.list_page(caller, store, PageQuery::Section(section), deadline)
            .await
    }

    /// [`Self::list_page`] with [`PageQuery::Search`].
    pub async fn search(
        &self,
        caller: &Caller,
        store: &StorePath,
        search: Search,
        deadline: Instant,
    ) -> Result<Page, OperationError> {
        self.list_page(caller, store, PageQuery::Search(search), deadline)
            .await
    }

    /// Finds secrets of a store by what is said of them, a page at a time. Rights are those of [`Self::list`]: only what the
    /// caller has `info` for counts.
    pub async fn select(
        &self,
        caller: &Caller,
        store: &StorePath,
        selection: Selection,
        deadline: Instant,
    ) -> Result<Selected, OperationError> {
        let asked = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.select(&asked, &selection, grants, now_ms)
        };
        // It is no more than a page: whoever takes it slowly keeps nobody else waiting.
        let (selected, _) = self.read_names(caller, store, deadline, read).await?;
        Ok(selected)
    }

    /// As [`Self::select`], for what lies directly in a folder. A folder is shown where such a secret lies in it or below.
    pub async fn browse(
        &self,
        caller: &Caller,
        store: &StorePath,
        folder: Folder,
        selection: Selection,
        deadline: Instant,
    ) -> Result<Level, OperationError> {
        let asked = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, now_ms| {
            index.browse(&asked, &folder, &selection, grants, now_ms)
        };
        let (level, _) = self.read_names(caller, store, deadline, read).await?;
        Ok(level)
    }

    /// The tags of a store's secrets, in byte order. Rights are those of [`Self::list`].
    pub async fn tags(
        &self,
        caller: &Caller,
        store: &StorePath,
        deadline: Instant,
    ) -> Result<Vec<String>, OperationError> {
        let asked = store.clone();
        let read = move |index: &NameIndex, grants: &Grants, _| index.tags(&asked, grants);
        let (tags, _) = self.read_names(caller, store, deadline, read).await?;
        Ok(tags)
    }

    /// Records the look at a store, and reads the index of names as it is then. `read` is given the rights of the caller
    /// and the state time in milliseconds.
    async fn read_names<T: Send + 'static>(
        &self,
        caller: &Caller,
        store: &StorePath,
        deadline: Instant,
        read: impl Fn(&NameIndex, &Grants, u64) -> Result<Found<T>, IndexError> + Clone + Send + 'static,
    ) -> Result<(T, Turn), OperationError> {
        let call = Call::begin(self, caller, Action::List, Subject::Store(store), deadline).await?;
        call.require_any().await?;
        let place = call.keyring.store_place(store);
        let (index, now_ms) = match call.look_at(place, Look::Store(place)).await? {
            Looked::Recorded(_, applied) => {
                call.wait_applied(applied.index).await?;
                (applied.index, applied.time_ms)
            }
            Looked::Again(freshness) => (freshness.index, freshness.time_ms),
        };
        let (found, turn) = self.read_index(caller, now_ms, deadline, read.clone()).await?;
        if found.is_complete {
            return Ok((found.found, turn));
        }
        drop((found, turn));
        // Perhaps names are under a term that is newer than the keyring that is held here.
        self.sealer.keyring_as_of(index, deadline).await?;
        let (found, turn) = self.read_index(caller, now_ms, deadline, read).await?;
        Ok((found.found, turn))
    }

    async fn read_index<T: Send + 'static>(
        &self,
        caller: &Caller,
        now_ms: u64,
        deadline: Instant,
        read: impl FnOnce(&NameIndex, &Grants, u64) -> Result<Found<T>, IndexError> + Send + 'static,
    ) -> Result<(Found<T>, Turn), OperationError> {
        let turn = self.listings.take(caller.account(), deadline).await?;
        let (index, grants) = (self.index.clone(), caller.rights());
        let reading = tokio::task::spawn_blocking(in_current_span(move || {
            Ok((read(&index, &grants, now_ms)?, turn))
        }));
        match timeout_at(deadline, reading).await {
            Err(_) => Err(OperationError::Overloaded),
            Ok(Err(_)) => Err(OperationError::Damaged("the listing was interrupted".to_owned())),
            Ok(Ok(read)) => read.map_err(|error: IndexError| error.into()),
        }
    }
}
