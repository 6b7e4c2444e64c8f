//! Live streams of audit entries and secret changes.
//!
//! An event's ID is the same on every node and increases with each entry, so a client can resume from its
//! last ID at any node. Invariant: a stream sends each entry once and in order, and only after it is
//! committed and this node has applied it.
//!
//! | module | purpose |
//! |---|---|
//! | `source` | reads and decrypts entries from this node's state |
//! | `batch` | consecutive entries with their rendered events |
//! | `event` | renders server-sent events |
//! | `numbering` | event IDs, also across a restore |
//! | `feed` | broadcasts new entries to all streams |
//! | `interest` | the entries that a change stream may sleep through |
//! | `index` | wakes the change streams that a batch concerns |
//! | `reader` | a stream's cursor, over the state and then the feed |
//! | `recent_topics` | lets a lagging change stream skip the batches that do not concern it |
//! | `filter` | selects the events for a caller |
//! | `session` | one stream's session, from opening to closing |
//! | `barrier` | shares read barriers among the sessions |
//! | `follower` | a cursor for a task of this node |
//! | `open_streams` | the limit on concurrent streams |

mod barrier;
mod batch;
mod event;
mod feed;
mod filter;
mod follower;
mod index;
mod interest;
mod numbering;
mod open_streams;
mod reader;
mod recent_topics;
mod session;
mod source;

pub use conclave_audit::vault_entries::hashed;
pub use event::retry_message;
pub use filter::{EntrySelector, Filter};
pub use follower::{AuditFollower, FollowedEntries};
pub use open_streams::{OpenStream, StreamLimitError};
pub use session::StreamSession;
pub use source::StreamStart;

use crate::operations::{OperationError, Operations, StreamKind};
use barrier::SharedBarrier;
use conclave_cluster::node::Cluster;
use conclave_config::LimitsSection;
use conclave_identity::Authenticator;
use conclave_seal::Sealer;
use conclave_types::grants::Principal;
use feed::Feed;
use open_streams::OpenStreams;
use reader::Reader;
use source::EntrySource;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The streams of one node.
pub struct Streams {
    source: EntrySource,
    feed: Arc<Feed>,
    barrier: SharedBarrier,
    open: Arc<OpenStreams>,
    /// Audits the closing of streams.
    operations: Arc<Operations>,
    /// Reauthenticates the callers of open streams.
    identifier: Arc<Authenticator>,
    sealer: Arc<Sealer>,
    stop: CancellationToken,
}

impl Streams {
    /// All streams close when `stop` is cancelled.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        operations: Arc<Operations>,
        identifier: Arc<Authenticator>,
        limits: &LimitsSection,
        stop: CancellationToken,
    ) -> Arc<Self> {
        session::init_closed_counters();
        let source = EntrySource::new(cluster, sealer.clone());
        Arc::new(Self {
            feed: Arc::new(Feed::new(source.clone(), identifier.clone())),
            source,
            barrier: SharedBarrier::new(),
            open: OpenStreams::new(limits.streams),
            operations,
            identifier,
            sealer,
            stop,
        })
    }

    /// Takes a stream slot for a principal, unless a limit is reached.
    pub fn open(&self, principal: &Principal) -> Result<OpenStream, StreamLimitError> {
        self.open.open(principal)
    }

    /// The position at which a stream starts, in this node's applied state.
    pub fn position(&self, start: StreamStart) -> Result<u64, OperationError> {
        self.source.position(start)
    }

    /// Whether no entry between `start` and `until_ms` exists or ever will.
    pub fn is_over(&self, start: StreamStart, until_ms: u64) -> Result<bool, OperationError> {
        self.source.is_over(start, until_ms)
    }

    /// The number of open streams.
    pub fn count(&self) -> usize {
        self.open.count()
    }

    /// The number of entries by which the slowest stream lags.
    pub fn lag_records(&self) -> u64 {
        let newest = self.source.view().audit_tree().map_or(0, |tree| tree.size());
        self.open.lag_records(newest)
    }

    /// Creates a reader that starts after a position.
    fn read_after(&self, position: u64, kind: StreamKind) -> Reader {
        Reader::new(self.source.clone(), self.feed.clone(), position, kind)
    }
}
