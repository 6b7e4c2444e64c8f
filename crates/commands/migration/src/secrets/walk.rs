//! Lists all secrets in a KV mount recursively, in bounded memory.
//!
//! A few folders are listed ahead, so that copying never waits for a listing. Of the remaining folders, only
//! the names of their siblings are in memory.

use super::source::Source;
use crate::server::encode_path;
use conclave_client::ClientError;
use futures::{
    FutureExt,
    future::LocalBoxFuture,
    stream::{self, FuturesUnordered, LocalBoxStream, Stream, StreamExt},
};
use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering},
};

/// An item found by the walk.
pub enum WalkItem {
    /// A secret with this name.
    Secret(String),
    /// A folder that the token may not list.
    Hidden(String),
}

/// Walks the mount until `is_stopped` is set. The stream ends after an error.
pub fn all<'a>(
    source: &'a Source,
    is_stopped: &'a AtomicBool,
) -> impl Stream<Item = Result<WalkItem, ClientError>> + 'a {
    let begin = Walk {
        source,
        pending_pages: vec![PendingPage::default()],
        listing: FuturesUnordered::new(),
        items: VecDeque::new(),
    };
    stream::unfold(Some(begin), move |walk| async move {
        let mut walk = walk?;
        if is_stopped.load(Ordering::Relaxed) {
            return None;
        }
        match walk.next().await {
            Ok(item) => item.map(|item| (Ok(item), Some(walk))),
            Err(error) => Some((Err(error), None)),
        }
    })
}

/// The items of a finished walk. Those of a very large mount are only counted, and listed again.
#[derive(Default)]
pub(crate) struct Inventory {
    count: usize,
    /// The names of the secrets, without separators.
    names: String,
    name_ends: Vec<u32>,
    hidden_prefixes: Vec<String>,
    /// The size of all items, including those that are not stored.
    size_bytes: usize,
}

/// Enough for a million names of 60 bytes.
const INVENTORY_BYTES_MAX: usize = 64 << 20;

impl Inventory {
    pub(crate) fn push(&mut self, item: WalkItem) {
        let (WalkItem::Secret(name) | WalkItem::Hidden(name)) = &item;
        self.count += 1;
        self.size_bytes += name.len() + size_of::<u32>();
        match item {
            _ if !self.is_complete() => {
                (self.names, self.name_ends, self.hidden_prefixes) = Default::default();
            }
            WalkItem::Secret(name) => {
                self.names.push_str(&name);
                self.name_ends.push(self.names.len() as u32);
            }
            WalkItem::Hidden(prefix) => self.hidden_prefixes.push(prefix),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Like [`all`].
    pub(crate) fn items<'a>(
        &'a self,
        source: &'a Source,
        is_stopped: &'a AtomicBool,
    ) -> LocalBoxStream<'a, Result<WalkItem, ClientError>> {
        let Some(items) = self.stored_items() else {
            return all(source, is_stopped).boxed_local();
        };
        stream::iter(items.take_while(|_| !is_stopped.load(Ordering::Relaxed)).map(Ok)).boxed_local()
    }

    fn stored_items(&self) -> Option<impl Iterator<Item = WalkItem>> {
        let secrets = self.name_ends.iter().scan(0, |start, &end| {
            let name = &self.names[std::mem::replace(start, end as usize)..end as usize];
            Some(WalkItem::Secret(name.to_owned()))
        });
        let hidden = self.hidden_prefixes.iter().cloned().map(WalkItem::Hidden);
        self.is_complete().then(|| secrets.chain(hidden))
    }

    fn is_complete(&self) -> bool {
        self.size_bytes <= INVENTORY_BYTES_MAX
    }
}

struct Walk<'a> {
    source: &'a Source,
    /// A stack of the pages that remain to be listed.
    pending_pages: Vec<PendingPage>,
    listing: FuturesUnordered<LocalBoxFuture<'a, Result<Listing, ClientError>>>,
    items: VecDeque<WalkItem>,
}

/// A page to list: the names in `prefix` that sort after `after`.
#[derive(Default)]
struct PendingPage {
    /// Empty, or with a trailing slash.
    prefix: String,
    after: String,
}

struct Listing {
    items: VecDeque<WalkItem>,
    /// The subfolders, and the folder's next page.
    pending_pages: Vec<PendingPage>,
}

/// The maximum number of concurrent list requests.
const CONCURRENT_LISTS_MAX: usize = 16;
/// No further listing starts while this many names are queued.
const QUEUED_NAMES_MAX: usize = 1_000;

impl Walk<'_> {
    async fn next(&mut self) -> Result<Option<WalkItem>, ClientError> {
        loop {
            while self.items.len() < QUEUED_NAMES_MAX && self.listing.len() < CONCURRENT_LISTS_MAX {
                let Some(part) = self.pending_pages.pop() else {
                    break;
                };
                self.listing.push(list(self.source, part).boxed_local());
            }
            let listing = match self.items.is_empty() {
                true => self.listing.next().await,
                // Poll the listings without waiting, so that they progress while queued secrets are copied.
                false => self.listing.next().now_or_never().flatten(),
            };
            if let Some(listing) = listing {
                let Listing { items, pending_pages } = listing?;
                self.items.extend(items);
                self.pending_pages.extend(pending_pages);
            } else if let Some(item) = self.items.pop_front() {
                return Ok(Some(item));
            } else if self.pending_pages.is_empty() {
                return Ok(None);
            }
        }
    }
}

async fn list(source: &Source, part: PendingPage) -> Result<Listing, ClientError> {
    let PendingPage { prefix, after } = part;
    let Some(page) = source.list(&prefix, &after).await? else {
        if prefix.is_empty() {
            let reason = "the source token may not list the mount";
            return Err(ClientError::Denied(reason.to_owned()));
        }
        return Ok(Listing {
            items: [WalkItem::Hidden(prefix)].into(),
            pending_pages: Vec::new(),
        });
    };
    let mut listing = Listing {
        items: VecDeque::new(),
        pending_pages: Vec::new(),
    };
    for name in page.names {
        let name = format!("{prefix}{name}");
        // A folder that no URL can address is reported like a secret.
        if name.ends_with('/') && encode_path(&name).is_some() {
            listing.pending_pages.push(PendingPage {
                prefix: name,
                after: String::new(),
            });
        } else {
            listing.items.push_back(WalkItem::Secret(name));
        }
    }
    listing.pending_pages.reverse();
    if let Some(after) = page.last {
        listing.pending_pages.insert(0, PendingPage { prefix, after });
    }
    Ok(listing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inventory_has_all_items_or_none() {
        let mut inventory = Inventory::default();
        inventory.push(WalkItem::Secret("a/ü".to_owned()));
        inventory.push(WalkItem::Hidden("b/".to_owned()));
        inventory.push(WalkItem::Secret("c".to_owned()));
        let items = inventory.stored_items().unwrap().map(|item| match item {
            WalkItem::Secret(name) => name,
            WalkItem::Hidden(prefix) => format!("hidden {prefix}"),
        });
        assert_eq!(Vec::from_iter(items), ["a/ü", "c", "hidden b/"]);

        inventory.push(WalkItem::Secret("d".repeat(INVENTORY_BYTES_MAX)));
        inventory.push(WalkItem::Secret("e".to_owned()));
        assert!(inventory.stored_items().is_none());
        assert_eq!((inventory.count(), inventory.names.capacity()), (5, 0));
    }
}
