//! The in-memory caches of apply. All are derived from the stored rows, and are rebuilt if they may have
//! diverged.

use super::{
    database::Database, deferred_delete_index::DeferredDeleteIndex, row_cache::RowCache,
    window_index::WindowIndex,
};
use std::{io, sync::Arc};

/// The caches. They match the database, plus the writes of the run in progress.
pub struct ApplyCaches {
    pub rows: Arc<RowCache>,
    pub window: WindowIndex,
    pub lingering: DeferredDeleteIndex,
}

impl ApplyCaches {
    /// Loads the caches from the database. `rows` is shared with readers.
    pub fn load(database: &Database, rows: Arc<RowCache>) -> io::Result<Self> {
        Ok(Self {
            rows,
            window: WindowIndex::load(database)?,
            lingering: DeferredDeleteIndex::load(database)?,
        })
    }
}
