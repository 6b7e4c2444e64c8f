//! The traits for the log's storage engine: an ordered key-value store with synced and buffered writes.
//!
//! An engine makes two guarantees. Batches are applied atomically and in order. Once a synced write has
//! returned, it and all earlier writes survive a power cut. Buffered writes survive a process crash only. All
//! calls block, so callers keep them off the async threads.

use bytes::Bytes;
use std::{io, ops::Range, path::Path, sync::Arc, time::Duration};

/// The location of a node's log, whether or not it is open. Calls block.
pub trait LogDisk: Send + Sync + 'static {
    /// Opens the log exclusively, or creates an empty one. Everything that is then readable must survive a
    /// power cut, including writes that a crashed process never synced, because the node reports all of it to
    /// its peers as durable.
    ///
    /// # Errors
    /// The log is corrupt or in use.
    fn open(&self) -> io::Result<Arc<dyn LogEngine>>;

    /// Whether there is a log.
    fn exists(&self) -> bool;

    /// Reads a non-entry key from a log that is not open. It may overlook corruption elsewhere, and the value
    /// may not be durable.
    ///
    /// # Errors
    /// The log is corrupt.
    fn look(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.open()?.get(key)
    }

    /// Moves the log, which must not be open, into a subdirectory of the data directory. The next
    /// [`Self::open`] creates an empty one.
    ///
    /// # Errors
    /// An I/O error.
    fn set_aside(&self, destination: &Path) -> io::Result<()>;
}

/// What a write must be able to survive when it returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// A power cut. This also covers all earlier writes.
    Synced,
    /// A process crash.
    Buffered,
}

/// A change in a [`Batch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Sets a key.
    Put { key: Bytes, value: Bytes },
    /// Deletes every key in the range.
    DeleteRange { keys: Range<Bytes> },
}

/// Changes that are applied together, in order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Batch {
    changes: Vec<Change>,
}

impl Batch {
    /// Sets a key.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push(Change::Put {
            key: key.into(),
            value: value.into(),
        });
    }

    /// Deletes every key from `keys.start` up to, not including, `keys.end`.
    pub fn delete_range(&mut self, keys: Range<Bytes>) {
        self.changes.push(Change::DeleteRange { keys });
    }

    /// The changes, in order.
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// The changes, in order.
    pub fn into_changes(self) -> Vec<Change> {
        self.changes
    }
}

/// A callback for each key and value of a scan. It returns whether to continue.
pub type ScanVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> io::Result<bool> + 'a;

/// An ordered key-value store, with the guarantees in the module documentation.
pub trait LogEngine: Send + Sync + 'static {
    /// The log's directory, for error messages.
    fn location(&self) -> String;

    /// Reads the value of a key.
    ///
    /// # Errors
    /// The stored bytes are corrupt. The error names the file.
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>>;

    /// Gives `visit` each pair of the range in order, from one consistent view, until it returns
    /// false.
    ///
    /// # Errors
    /// As [`Self::get`], and whatever `visit` returns.
    fn scan(&self, keys: Range<Bytes>, visit: &mut ScanVisitor<'_>) -> io::Result<()>;

    /// Applies a batch.
    ///
    /// # Errors
    /// After a failure it is unknown what is durable, so the caller must not retry or write anything else.
    fn write(&self, batch: Batch, durability: Durability) -> io::Result<()>;

    /// Frees the disk space of deleted keys in the range. It can be slow, and runs concurrently with other
    /// calls.
    ///
    /// # Errors
    /// As [`Self::write`].
    fn reclaim(&self, keys: Range<Bytes>) -> io::Result<()>;

    /// Frees what [`Self::reclaim`] kept for reuse at least `age` ago. It runs concurrently with other calls.
    fn erase_purged(&self, _age: Duration) {}

    /// Updates the engine's metrics, if it has any.
    fn show_metrics(&self) {}

    /// Cancels running and future [`Self::reclaim`] calls, which could otherwise outlast the shutdown. The
    /// first one after the next start frees the rest. Nothing is written after this call.
    fn stop_reclaiming(&self);
}

// The released names of renamed items.
#[doc(hidden)]
pub use self::ScanVisitor as Visit;
