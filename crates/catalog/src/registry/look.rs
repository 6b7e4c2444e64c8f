//! Records found by their name alone, and those of which there are many in pages.

use super::{
    Record, Registry, RegistryError,
    stored::{self, Layout, Stored},
};
use conclave_cluster::{
    command::Precondition,
    model::{Place, PlaceRecord, SecretId, Token},
    state::StateView,
};
use conclave_seal::{Keyring, SYSTEM_NAMESPACE};
use conclave_types::{cache::BoundedCache, name::NamespacePath};
use std::{io, sync::Arc};
use tokio::time::Instant;

/// A record, as it was at one index.
pub struct Seen<R> {
    /// `None`: there is none.
    pub record: Option<Arc<R>>,
    /// That it still is so. Whoever is judged by the record names this.
    pub unchanged: Precondition,
}

/// Some of the records of a kind, in an order that says nothing.
pub struct Page<T> {
    /// What was picked of them.
    pub picked: Vec<T>,
    /// Whether there are more after the last one.
    pub has_more: bool,
}

/// Records that are read at once for a page.
const READ_AT_ONCE: usize = 256;
/// Places that are looked at for those that lie first.
const FIRST: usize = 16;

/// Records that were opened, while they are the same still.
pub(super) struct OpenedLately(BoundedCache<SecretId, Stored>);

impl Registry {
    /// The record of this name, as this node has applied it by now.
    pub async fn look<R: Record>(
        &self,
        namespace: &NamespacePath,
        name: &str,
        deadline: Instant,
    ) -> Result<Seen<R>, RegistryError> {
        let keyring = self.sealer.keyring()?;
        let index = {
            let view = self.cluster.view();
            let (place, stored) = self.find::<R>(&view, &keyring, namespace, name)?;
            if !stored.as_ref().is_some_and(Stored::lacks_keys) {
                return seen(place, stored);
            }
            view.applied_index().unwrap_or(0)
        };
        // Somebody sealed with keys that are committed, and not held here yet.
        let keyring = self.sealer.keyring_as_of(index, deadline).await?;
        let (place, stored) = self.find::<R>(&self.cluster.view(), &keyring, namespace, name)?;
        seen(place, stored)
    }

    /// What `pick` makes of records of which there are many and whose names begin with `folder` and a slash (or have no
    /// slash, where it is empty), until it has picked `limit`: of those after the one of a name, or from the beginning.
    /// Those that do not open are left out.
    pub async fn page<R: Record, T: Send + 'static>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
        after: Option<&str>,
        limit: usize,
        pick: impl Fn(&str, Arc<R>) -> Option<T> + Send + Sync + 'static,
        deadline: Instant,
    ) -> Result<Page<T>, RegistryError> {
        const { assert!(R::ARE_MANY, "the others are in `Records`") };
        let index = self.cluster.view().applied_index().unwrap_or(0);
        let keyring = self.sealer.keyring_as_of(index, deadline).await?;
        let (cluster, namespace, folder) = (self.cluster.clone(), namespace.clone(), folder.to_owned());
        let after = after.map(str::to_owned);
        let reading = tokio::task::spawn_blocking(move || {
            let layout = Layout::of::<R>(&keyring, &namespace);
            let mut after = after.map(|name| layout.token(R::KIND, &name));
            let mut picked = Vec::new();
            loop {
                let read = cluster.read("records", |view| {
                    read_some(view, layout, R::KIND, (&folder, after), READ_AT_ONCE)
                })?;
                let Some((last, _)) = read.last() else {
                    return Ok(Page {
                        picked,
                        has_more: false,
                    });
                };
                after = Some(*last);
                for stored in read.into_iter().filter_map(|(_, stored)| stored) {
                    let Ok(opened) = &stored.opened else { continue };
                    let Ok(record) = stored.record::<R>() else {
                        continue;
                    };
                    let Some(found) = pick(&opened.name, record) else {
                        continue;
                    };
                    if picked.len() == limit {
                        return Ok(Page {
                            picked,
                            has_more: true,
                        });
                    }
                    picked.push(found);
                }
                if Instant::now() >= deadline {
                    return Err(RegistryError::Late);
                }
            }
        });
        reading.await.map_err(io::Error::other)?
    }

    /// The first of the records that lie in a folder of which there are many, as this node has applied them by now. It is
    /// always as quick, whatever else lies there or did. Those that do not open are left out.
    pub fn first<R: Record>(
        &self,
        namespace: &NamespacePath,
        folder: &str,
    ) -> Result<Page<Arc<R>>, RegistryError> {
        const { assert!(R::ARE_MANY, "the others are in `Records`") };
        let keyring = self.sealer.keyring()?;
        let layout = Layout::of::<R>(&keyring, namespace);
        let read = read_some(&self.cluster.view(), layout, R::KIND, (folder, None), FIRST)?;
        let stored = || read.iter().filter_map(|(_, stored)| stored.as_ref());
        Ok(Page {
            // One whose keys are not held here yet is there for others.
            has_more: read.len() == FIRST || stored().any(Stored::lacks_keys),
            picked: stored().filter_map(|stored| stored.record().ok()).collect(),
        })
    }

    fn find<R: Record>(
        &self,
        view: &StateView,
        keyring: &Keyring,
        namespace: &NamespacePath,
        name: &str,
    ) -> io::Result<(Place, Option<Stored>)> {
        let layout = Layout::of::<R>(keyring, namespace);
        let place = layout.place(R::KIND, name);
        // Whoever writes what decides every call makes the counter: what lies there without it is nobody's.
        if !R::ARE_MANY && stored::lying_at(view, &stored::counter(place.store))?.is_none() {
            return Ok((place, None));
        }
        let mut cached_revision = None;
        let held = |secret| {
            let cached = self.opened_lately.0.get(&secret)?;
            cached_revision = Some(cached.sealed_revision);
            Some(cached)
        };
        let stored = Stored::find(view, layout, place, held)?;
        if let Some(stored) = &stored
            && stored.opened.is_ok()
            && cached_revision != Some(stored.sealed_revision)
        {
            self.opened_lately.note(stored);
        }
        Ok((place, stored))
    }
}

fn seen<R: Record>(place: Place, stored: Option<Stored>) -> Result<Seen<R>, RegistryError> {
    Ok(Seen {
        unchanged: stored::unchanged(place, stored.as_ref()),
        record: stored.as_ref().map(Stored::record).transpose()?,
    })
}

/// Some records of a kind and folder after a place there, by their names' tokens. `None`: one that is there no more.
fn read_some(
    view: &StateView,
    layout: Layout<'_>,
    kind: &str,
    (folder, after): (&str, Option<Token>),
    at_once: usize,
) -> io::Result<Vec<(Token, Option<Stored>)>> {
    let (store, beginning) = (layout.store(folder), layout.beginning(kind));
    let places = view.places_after(SYSTEM_NAMESPACE, store, &beginning, after, at_once)?;
    let open = |(name, at): (Token, PlaceRecord)| {
        let place = Place {
            namespace: SYSTEM_NAMESPACE,
            store,
            name,
        };
        let stored = match at.secret {
            Some(secret) => Stored::open(view, layout, (place, secret), None)?,
            None => None,
        };
        Ok((name, stored))
    };
    places.into_iter().map(open).collect()
}

impl OpenedLately {
    const BYTES_MAX: usize = 64 << 20;

    pub(super) fn forget(&self) {
        self.0.clear();
    }

    fn note(&self, stored: &Stored) {
        self.0
            .insert(stored.secret, stored.clone(), stored.memory_bytes());
    }
}

impl Default for OpenedLately {
    fn default() -> Self {
        Self(BoundedCache::new(Self::BYTES_MAX))
    }
}
