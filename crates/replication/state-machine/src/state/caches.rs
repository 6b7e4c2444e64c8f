//! The in-memory caches of apply. All are derived from the stored rows, and are rebuilt if they may have
//! diverged.

use super::{
    database::Database, deferred_delete_index::DeferredDeleteIndex, row_cache::RowCache,
    version_terms::VersionTerms, window_index::WindowIndex,
};
use crate::audit::segments::{ChainHeads, SegmentSet};
use std::{io, sync::Arc};

/// The caches. They match the database, plus the writes of the run in progress.
pub(crate) struct ApplyCaches {
    pub rows: Arc<RowCache>,
    pub window: WindowIndex,
    pub lingering: DeferredDeleteIndex,
    pub version_terms: VersionTerms,
    pub chain_heads: ChainHeads,
}

impl ApplyCaches {
    /// Loads the caches from the database and its audit segments. `rows` is shared with readers.
    pub(crate) fn load(database: &Database, segments: &SegmentSet, rows: Arc<RowCache>) -> io::Result<Self> {
        Ok(Self {
            rows,
            window: WindowIndex::load(database)?,
            lingering: DeferredDeleteIndex::load(database)?,
            version_terms: VersionTerms::default(),
            chain_heads: ChainHeads::load(segments)?,
        })
    }
}
