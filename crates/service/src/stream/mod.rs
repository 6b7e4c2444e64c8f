//! Streams: what is recorded, told to whoever may know it, as it happens.
//!
//! A record's number is the same on every node, and greater than that of each one before it. So a client that says
//! which number it saw last goes on there at any node. The invariant: a stream shows each record once and in order, and
//! only what a majority has committed and this node has applied.
//!
//! | file           | idea                                                                     |
//! |----------------|--------------------------------------------------------------------------|
//! | `source`       | reads records from this node's state, and opens them                     |
//! | `batch`        | records with consecutive numbers                                         |
//! | `record`       | a record as it is told                                                   |
//! | `event`        | a record as an event                                                     |
//! | `vault_entries` | the same as Vault's audit devices write it                              |
//! | `messages`     | what streams take and send, shared with the client                       |
//! | `numbering`    | which number each has, also after a restore                              |
//! | `feed`         | what is recorded now, read once for all streams                          |
//! | `reader`       | a stream's place: from the state where it is behind, else from the feed  |
//! | `filter`       | what of it is shown to whom                                              |
//! | `telling`      | one stream from its first part to its last                               |
//! | `open_streams` | how many there are at once                                               |

mod batch;
mod event;
mod feed;
mod filter;
mod numbering;
mod open_streams;
mod reader;
mod source;
mod telling;
mod vault_entries;

pub use filter::Filter;
pub use open_streams::{OpenStream, TooManyStreams};
pub use source::Beginning;
pub use telling::Telling;
pub use vault_entries::hashed;

use crate::operations::{OperationError, Operations};
use conclave_cluster::node::Cluster;
use conclave_config::LimitsSection;
use conclave_identity::Identifier;
use conclave_seal::Sealer;
use conclave_types::grants::Principal;
use feed::Feed;
use open_streams::OpenStreams;
use reader::Reader;
use source::Source;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The streams of one node.
pub struct Streams {
    source: Source,
    feed: Arc<Feed>,
    open: Arc<OpenStreams>,
    /// They record that streams end.
    operations: Arc<Operations>,
    /// Whether a caller is still who it was.
    identifier: Arc<Identifier>,
    sealer: Arc<Sealer>,
    stop: CancellationToken,
}

impl Streams {
    /// They end when `stop` is cancelled.
    pub fn new(
        cluster: Cluster,
        sealer: Arc<Sealer>,
        operations: Arc<Operations>,
        identifier: Arc<Identifier>,
        limits: &LimitsSection,
        stop: CancellationToken,
    ) -> Arc<Self> {
        telling::count_ends();
        let source = Source::new(cluster, sealer.clone());
        Arc::new(Self {
            feed: Arc::new(Feed::new(source.clone())),
            source,
            open: OpenStreams::new(limits.streams),
            operations,
            identifier,
            sealer,
            stop,
        })
    }

    /// Opens one for a principal, if there are not too many.
    pub fn open(&self, principal: &Principal) -> Result<OpenStream, TooManyStreams> {
        self.open.open(principal)
    }

    /// Where a stream begins, in the state that this node has applied.
    pub fn position(&self, beginning: Beginning) -> Result<u64, OperationError> {
        self.source.position(beginning)
    }

    /// Whether nothing that was recorded before a time follows a beginning, and nothing ever will.
    pub fn is_over(&self, beginning: Beginning, until_ms: u64) -> Result<bool, OperationError> {
        self.source.is_over(beginning, until_ms)
    }

    /// How many are open.
    pub fn count(&self) -> usize {
        self.open.count()
    }

    /// How many records the slowest of them has not taken yet.
    pub fn lag_records(&self) -> u64 {
        let newest = self.source.view().audit_tree().map_or(0, |tree| tree.size());
        self.open.lag_records(newest)
    }

    /// Reads from a position on.
    fn read_after(&self, position: u64) -> Reader {
        Reader::new(self.source.clone(), self.feed.clone(), position)
    }
}
