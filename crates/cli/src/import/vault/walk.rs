//! All names of a store, folder by folder and page by page. A few folders are listed ahead, so that copying never waits for a
//! list; of all others no name is in memory, but for the folders that lie beside those.

use super::{server::path_of, source::Source};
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

/// What was found.
pub(super) enum Found {
    /// A secret of this name.
    Secret(String),
    /// A folder that the token may not list.
    Hidden(String),
}

/// Finds them, until it is stopped. An error is the last that it gives.
pub(super) fn all<'a>(
    source: &'a Source,
    is_stopped: &'a AtomicBool,
) -> impl Stream<Item = Result<Found, ClientError>> + 'a {
    let begin = Walk {
        source,
        unlisted: vec![Part::default()],
        listing: FuturesUnordered::new(),
        found: VecDeque::new(),
    };
    stream::unfold(Some(begin), move |walk| async move {
        let mut walk = walk?;
        if is_stopped.load(Ordering::Relaxed) {
            return None;
        }
        match walk.next().await {
            Ok(found) => found.map(|found| (Ok(found), Some(walk))),
            Err(error) => Some((Err(error), None)),
        }
    })
}

struct Walk<'a> {
    source: &'a Source,
    /// What is still to be listed, the next one last.
    unlisted: Vec<Part>,
    listing: FuturesUnordered<LocalBoxFuture<'a, Result<Listed, ClientError>>>,
    found: VecDeque<Found>,
}

/// What a folder has behind one of its names.
#[derive(Default)]
struct Part {
    /// Nothing, or with a slash at its end.
    folder: String,
    after: String,
}

struct Listed {
    found: VecDeque<Found>,
    /// The folders in it, and what else it has.
    unlisted: Vec<Part>,
}

/// So many lists are asked for at once.
const LISTS: usize = 16;
/// None is asked for while so many names wait.
const NAMES: usize = 1_000;

impl Walk<'_> {
    async fn next(&mut self) -> Result<Option<Found>, ClientError> {
        loop {
            while self.found.len() < NAMES && self.listing.len() < LISTS {
                let Some(part) = self.unlisted.pop() else { break };
                self.listing.push(list(self.source, part).boxed_local());
            }
            let listed = match self.found.is_empty() {
                true => self.listing.next().await,
                // They go on while what was found is copied.
                false => self.listing.next().now_or_never().flatten(),
            };
            if let Some(listed) = listed {
                let Listed { found, unlisted } = listed?;
                self.found.extend(found);
                self.unlisted.extend(unlisted);
            } else if let Some(found) = self.found.pop_front() {
                return Ok(Some(found));
            } else if self.unlisted.is_empty() {
                return Ok(None);
            }
        }
    }
}

async fn list(source: &Source, part: Part) -> Result<Listed, ClientError> {
    let Part { folder, after } = part;
    let Some(page) = source.list(&folder, &after).await? else {
        if folder.is_empty() {
            let reason = "the token may not list the store there";
            return Err(ClientError::Denied(reason.to_owned()));
        }
        return Ok(Listed {
            found: [Found::Hidden(folder)].into(),
            unlisted: Vec::new(),
        });
    };
    let mut listed = Listed {
        found: VecDeque::new(),
        unlisted: Vec::new(),
    };
    for name in page.names {
        let name = format!("{folder}{name}");
        // One that no path leads to is told of as a secret would be.
        if name.ends_with('/') && path_of(&name).is_some() {
            listed.unlisted.push(Part {
                folder: name,
                after: String::new(),
            });
        } else {
            listed.found.push_back(Found::Secret(name));
        }
    }
    listed.unlisted.reverse();
    if let Some(after) = page.last {
        listed.unlisted.insert(0, Part { folder, after });
    }
    Ok(listed)
}
