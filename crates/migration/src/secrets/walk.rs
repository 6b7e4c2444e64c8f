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
        unlisted: vec![PendingPage::default()],
        listing: FuturesUnordered::new(),
        found: VecDeque::new(),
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
    unlisted: Vec<PendingPage>,
    listing: FuturesUnordered<LocalBoxFuture<'a, Result<Listing, ClientError>>>,
    found: VecDeque<WalkItem>,
}

/// A page to list: the names in `folder` that sort after `after`.
#[derive(Default)]
struct PendingPage {
    /// Empty, or with a trailing slash.
    folder: String,
    after: String,
}

struct Listing {
    found: VecDeque<WalkItem>,
    /// The subfolders, and the folder's next page.
    unlisted: Vec<PendingPage>,
}

/// The maximum number of concurrent list requests.
const CONCURRENT_LISTS_MAX: usize = 16;
/// No further listing starts while this many names are queued.
const QUEUED_NAMES_MAX: usize = 1_000;

impl Walk<'_> {
    async fn next(&mut self) -> Result<Option<WalkItem>, ClientError> {
        loop {
            while self.found.len() < QUEUED_NAMES_MAX && self.listing.len() < CONCURRENT_LISTS_MAX {
                let Some(part) = self.unlisted.pop() else { break };
                self.listing.push(list(self.source, part).boxed_local());
            }
            let listing = match self.found.is_empty() {
                true => self.listing.next().await,
                // Poll the listings without waiting, so that they progress while queued secrets are copied.
                false => self.listing.next().now_or_never().flatten(),
            };
            if let Some(listing) = listing {
                let Listing { found, unlisted } = listing?;
                self.found.extend(found);
                self.unlisted.extend(unlisted);
            } else if let Some(item) = self.found.pop_front() {
                return Ok(Some(item));
            } else if self.unlisted.is_empty() {
                return Ok(None);
            }
        }
    }
}

async fn list(source: &Source, part: PendingPage) -> Result<Listing, ClientError> {
    let PendingPage { folder, after } = part;
    let Some(page) = source.list(&folder, &after).await? else {
        if folder.is_empty() {
            let reason = "the source token may not list the mount";
            return Err(ClientError::Denied(reason.to_owned()));
        }
        return Ok(Listing {
            found: [WalkItem::Hidden(folder)].into(),
            unlisted: Vec::new(),
        });
    };
    let mut listing = Listing {
        found: VecDeque::new(),
        unlisted: Vec::new(),
    };
    for name in page.names {
        let name = format!("{folder}{name}");
        // A folder that no URL can address is reported like a secret.
        if name.ends_with('/') && encode_path(&name).is_some() {
            listing.unlisted.push(PendingPage {
                folder: name,
                after: String::new(),
            });
        } else {
            listing.found.push_back(WalkItem::Secret(name));
        }
    }
    listing.unlisted.reverse();
    if let Some(after) = page.last {
        listing.unlisted.insert(0, PendingPage { folder, after });
    }
    Ok(listing)
}
