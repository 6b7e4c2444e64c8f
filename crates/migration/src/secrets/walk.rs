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
    stream::{self, FuturesUnordered, Stream, StreamExt},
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
