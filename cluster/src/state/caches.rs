//! The in-memory caches of apply. All are derived from the stored rows, and are rebuilt if they may have
//! diverged.

use super::{
    database::Database, deferred_delete_index::RecentLingering, row_cache::RecentRows,
    window_index::RecentWindow,
};
use std::{io, sync::Arc};

/// The caches. They match the database, plus the writes of the run in progress.
pub struct Recent {
    pub rows: Arc<RecentRows>,
    pub window: RecentWindow,
    pub lingering: RecentLingering,
}

impl Recent {
    /// Loads the caches from the database. `rows` is shared with readers.
    pub fn of(database: &Database, rows: Arc<RecentRows>) -> io::Result<Self> {
        Ok(Self {
            rows,
            window: RecentWindow::of(database)?,
            lingering: RecentLingering::of(database)?,
        })
    }
}
