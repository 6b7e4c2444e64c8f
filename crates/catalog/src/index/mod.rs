//! The ordered index of opened names, in memory: what a listing is made from.
//!
//! | file        | idea                                                                       |
//! |-------------|----------------------------------------------------------------------------|
//! | `state`     | what the index holds, and how it follows the local state                   |
//! | `names`     | all secrets that have a name, by store and by id                           |
//! | `entry`     | one of them, and what listings show of it                                  |
//! | `held`      | which versions it has                                                      |
//! | `shelf`     | the secrets of one store, by their names                                   |
//! | `paths`     | the same in every other order, and by what is said of them                 |
//! | `sorted`    | one such order                                                             |
//! | `below`     | names below a folder, from one on                                          |
//! | `selection` | secrets by what is said of them, a page at a time                          |
//! | `folders`   | the folders and tags that there are                                        |
//! | `selected`  | a page of secrets as it is shown                                           |
//! | `versions`  | which versions the secrets of a listing have now                           |
//!
//! It follows the local state: whoever asks brings it up to date first, by what the cluster reported
//! as changed, so that it is never behind the state that the asker waited for. It is rebuilt when
//! reports were missed, when a snapshot replaced the state, and when the keyring became another.
//! Names that do not open, or whose place is not theirs, are left out.
//!
//! A listing also shows which versions a secret has. That is remembered beside its name, and read again only where the
//! secret was written since.

mod below;
mod entry;
#[cfg(test)]
mod figures;
mod folders;
mod held;
mod names;
mod paths;
mod selected;
mod selection;
mod shelf;
mod sorted;
mod state;
mod versions;

pub use below::Depth;
pub use held::HeldVersions;
pub use paths::OrderBy;
pub use selected::{Level, Selected, SelectedSecret};
pub use selection::{Kind, Part, Selection};

use below::Below;
use conclave_cluster::node::Cluster;
use conclave_seal::{SealedReason, Sealer};
use conclave_types::name::{FullName, SecretName, StorePath};
use state::State;
use std::{
    io,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

/// The index of one node.
pub struct NameIndex {
    cluster: Cluster,
    sealer: Arc<Sealer>,
    state: RwLock<State>,
}

/// What the index has.
pub struct Found<T> {
    /// That.
    pub found: T,
    /// False when some name anywhere did not open under the keyring in use.
    pub is_complete: bool,
}

/// A secret of a store, in a listing: in byte order of their names.
pub struct ListedSecret {
    /// Its name within the store.
    pub name: SecretName,
    /// Its versions.
    pub versions: HeldVersions,
}

/// Which part of a store's names is asked for.
#[derive(Clone)]
pub struct Section {
    /// Below this: empty, or with a `/` at its end.
    pub folder: String,
    /// How far down.
    pub depth: Depth,
    /// From the first entry behind this one on, which need not be there.
    pub after: String,
    /// So many entries at most.
    pub limit: usize,
}

/// Names that are looked for.
#[derive(Clone)]
pub struct Search {
    /// What they begin with.
    pub prefix: String,
    /// What is anywhere in them.
    pub piece: String,
    /// From the first one behind this on, which need not be there.
    pub after: String,
    /// So many at most.
    pub limit: usize,
}

/// What lies below a folder of a store.
pub struct Entries {
    /// In byte order, as their [`Depth`] says.
    pub entries: Vec<String>,
    /// Whether others follow.
    pub has_more: bool,
}

/// Why the index is not up to date.
#[derive(Debug, thiserror::Error)]
pub enum IndexError {
    /// There are no keys to open names with.
    #[error(transparent)]
    Sealed(#[from] SealedReason),
    /// Local damage.
    #[error(transparent)]
    State(#[from] io::Error),
}

impl NameIndex {
    /// Names looked at for a page before others have their turn.
    const LOOKED_AT_ONCE: usize = 4096;

    /// An empty index that follows the cluster in the background until the last handle is dropped.
    pub fn start(cluster: Cluster, sealer: Arc<Sealer>) -> Arc<Self> {
        let changes = cluster.changes();
        let index = Arc::new(Self {
            state: RwLock::new(State::new(&cluster)),
            cluster,
            sealer,
        });
        tokio::spawn(state::follow(Arc::downgrade(&index), changes));
        index
    }

    /// Brings the index up to what this node has applied, and returns the secrets of a store whose names pass the filter,
    /// as they are at this state time in milliseconds or later. May read the whole state: not for an async thread.
    pub fn list(
        &self,
        store: &StorePath,
        filter: impl Fn(&FullName) -> bool,
        now_ms: u64,
    ) -> Result<Found<Vec<ListedSecret>>, IndexError> {
        let mut is_shown = in_store(store, filter);
        let (found, is_complete) = {
            let state = self.current()?;
            let shelf = state.names.store(store).map(|store| &store.present);
            let entries = shelf.into_iter().flat_map(|shelf| shelf.by_name.entries());
            let shown = entries.filter(|entry| is_shown(&entry.name));
            (shown.cloned().collect(), state.is_complete())
        };
        let listed = self.see(found, now_ms)?.map(|(entry, seen)| ListedSecret {
            name: entry.name.clone(),
            versions: seen.versions,
        });
        Ok(Found {
            found: listed.collect(),
            is_complete,
        })
    }

    /// Brings the index up to what this node has applied, and returns what lies below a folder of a store; only of names
    /// that pass the filter. May read the whole state when it is first asked.
    pub fn page(
        &self,
        store: &StorePath,
        section: &Section,
        filter: impl Fn(&FullName) -> bool,
    ) -> Result<Found<Entries>, IndexError> {
        let below = Below::new(&section.folder, section.depth, &section.after);
        self.look_below(store, below, section.limit, in_store(store, filter))
    }

    /// As [`Self::page`], for names that are looked for.
    pub fn search(
        &self,
        store: &StorePath,
        search: &Search,
        filter: impl Fn(&FullName) -> bool,
    ) -> Result<Found<Entries>, IndexError> {
        self.search_in(
            store,
            Below::beginning(&search.prefix, &search.after),
            search,
            filter,
        )
    }

    /// As [`Self::search`], but only for the secrets directly in the folder `search.prefix`.
    pub fn search_folder(
        &self,
        store: &StorePath,
        search: &Search,
        filter: impl Fn(&FullName) -> bool,
    ) -> Result<Found<Entries>, IndexError> {
        let below = Below::beginning(&search.prefix, &search.after).without_subfolders();
        self.search_in(store, below, search, filter)
    }

    fn search_in(
        &self,
        store: &StorePath,
        below: Below<'_>,
        search: &Search,
        filter: impl Fn(&FullName) -> bool,
    ) -> Result<Found<Entries>, IndexError> {
        let mut is_shown = in_store(store, filter);
        let is_found = |name: &SecretName| name.as_str().contains(&search.piece) && is_shown(name);
        self.look_below(store, below, search.limit, is_found)
    }

    fn look_below(
        &self,
        store: &StorePath,
        mut below: Below<'_>,
        limit: usize,
        mut is_shown: impl FnMut(&SecretName) -> bool,
    ) -> Result<Found<Entries>, IndexError> {
        // One more tells whether others follow.
        let entries_max = limit.saturating_add(1);
        let is_complete = loop {
            let state = self.current()?;
            let store = state.names.store(store);
            // Others have their turn between names of which the asker may see none.
            let has_more = store.is_some_and(|store| {
                below.look(&store.present, entries_max, Self::LOOKED_AT_ONCE, &mut is_shown)
            });
            if !has_more || below.entries.len() >= entries_max {
                break state.is_complete();
            }
        };
        let mut entries = below.entries;
        let has_more = entries.len() > limit;
        entries.truncate(limit);
        Ok(Found {
            found: Entries { entries, has_more },
            is_complete,
        })
    }

    /// Drops all names, until somebody asks for them again.
    pub fn forget(&self) {
        self.lock().forget();
    }

    /// How many names it holds.
    pub fn len(&self) -> usize {
        self.state
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .names
            .len()
    }

    /// Whether it holds no name.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// What the index holds, as it is in the state that this node has now, or a later one.
    fn current(&self) -> Result<RwLockReadGuard<'_, State>, IndexError> {
        let keyring = self.sealer.keyring()?;
        // Most find nothing that has to be read, and look beside one another.
        if let Ok(state) = self.state.read()
            && state.is_current(&keyring)
        {
            return Ok(state);
        }
        loop {
            self.lock().catch_up(&self.cluster, &self.sealer)?;
            // What was reported since then is later than the question.
            if let Ok(state) = self.state.read()
                && state.is_read()
            {
                return Ok(state);
            }
        }
    }

    fn lock(&self) -> RwLockWriteGuard<'_, State> {
        // A panic leaves it half updated at worst: it is then built anew.
        self.state.write().unwrap_or_else(|poisoned| {
            self.state.clear_poison();
            let mut state = poisoned.into_inner();
            state.reset();
            state
        })
    }
}

/// What a filter of full names says of names in one store.
fn in_store(store: &StorePath, filter: impl Fn(&FullName) -> bool) -> impl FnMut(&SecretName) -> bool {
    let mut full_name: Option<FullName> = None;
    move |name| {
        let full_name = full_name.get_or_insert_with(|| store.secret(name.clone()));
        full_name.name = name.clone();
        filter(full_name)
    }
}
