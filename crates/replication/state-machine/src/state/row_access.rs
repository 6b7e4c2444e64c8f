//! The reads that views and transactions share.

use super::{
    key_range::{Direction, KeyRange},
    rows::Row,
    table::Table,
};
use crate::audit::segments::SegmentSet;
use conclave_raft::codec;
use serde::de::DeserializeOwned;
use std::{io, ops::ControlFlow};

/// Read access to rows, implemented by both transactions and views.
pub trait Rows {
    /// Reads a row as it is stored.
    fn row(&self, table: Table, key: &[u8]) -> io::Result<Option<Row>>;

    /// Reads a record.
    fn get<T: DeserializeOwned>(&self, table: Table, key: &[u8]) -> io::Result<Option<T>> {
        let Some(row) = self.row(table, key)? else {
            return Ok(None);
        };
        let record = codec::decode(&row);
        record
            .map(Some)
            .map_err(|error| self.corruption_error(table, &error.to_string()))
    }

    /// Visits pairs in order until `visit` breaks.
    fn scan(
        &self,
        table: Table,
        range: &KeyRange,
        direction: Direction,
        visit: impl FnMut(&[u8], &[u8]) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()>;

    /// The audit segments. A transaction's include its own changes.
    fn audit_segments(&self) -> &SegmentSet;

    /// Builds the error for corruption in a table.
    fn corruption_error(&self, table: Table, reason: &str) -> io::Error;
}
