//! Streams a state as a backup. The consumer pulls one part at a time, which gives backpressure.

use super::{
    file_parts::FileSplitter,
    format::{Header, PART_BYTES, Pair, Part, TITLE},
};
use crate::state::{KeyRange, Rows, StateView, Table};
use bytes::Bytes;
use conclave_raft::{identity::ClusterId, runtime::Runtime};
use sha2::{Digest, Sha256};
use std::{collections::VecDeque, io, mem, sync::Arc, thread};

/// An iterator over the parts of a backup. Each part reads the disk. It holds a view, so writes and pruning
/// continue, but free no space until it ends.
///
/// It may be the last reader of many audit files, whose deletion is slow. Dropping it never waits for that, because
/// that happens on the threads that serve requests.
pub struct Backup {
    /// The audit files that remain to be written. The view keeps their directory from being deleted.
    files: FileSplitter,
    /// `None` after the last part or an error.
    view: Option<Arc<StateView>>,
    header: Option<Header>,
    /// The tables that remain to be written; `from` is the next key in the first of them.
    tables: VecDeque<Table>,
    from: Vec<u8>,
    hasher: Sha256,
    statement: Option<StatementBuilder>,
}

/// Creates the final statement from the SHA-256 of all preceding bytes.
type StatementBuilder = Box<dyn FnOnce([u8; 32]) -> String + Send>;

/// Overhead of a pair in addition to its key and value.
const PAIR_BYTES: usize = 16;

impl Backup {
    /// Starts a backup of the state in `view`. `dev` marks a development cluster.
    ///
    /// # Errors
    /// The state is empty or corrupt.
    pub fn new(
        view: Arc<StateView>,
        cluster_id: ClusterId,
        cluster_name: String,
        dev: bool,
        statement: impl FnOnce([u8; 32]) -> String + Send + 'static,
    ) -> io::Result<Self> {
        let meta = view.meta();
        let header = Header {
            cluster_id,
            cluster_name,
            dev,
            rules_version: meta.rules_version,
            position: meta
                .applied
                .ok_or_else(|| io::Error::other("there is no state yet"))?,
            time_ms: meta.time_ms,
            digest: view.running_digest()?,
            approximate_bytes: view.approximate_bytes(),
        };
        Ok(Self {
            tables: view.digested_tables().collect(),
            files: FileSplitter::new(view.audit_segments().files()),
            view: Some(view),
            header: Some(header),
            from: Vec::new(),
            hasher: Sha256::new(),
            statement: Some(Box::new(statement)),
        })
    }

    /// The next part between the header and the end.
    fn next_contents(&mut self) -> io::Result<Option<Part>> {
        let pairs = self.next_pairs()?;
        if pairs.is_empty() {
            return Ok(self.files.next_part()?.map(Part::File));
        }
        Ok(Some(Part::Pairs(pairs)))
    }

    fn next_pairs(&mut self) -> io::Result<Vec<Pair>> {
        let (mut pairs, mut bytes) = (Vec::new(), 0);
        while let (Some(&table), Some(view)) = (self.tables.front(), &self.view) {
            let range = KeyRange::from(mem::take(&mut self.from));
            let mut cursor = view.cursor_on_disk(table, &range);
            while let Some((key, value)) = cursor.next()? {
                if bytes >= PART_BYTES {
                    self.from = key.to_vec();
                    return Ok(pairs);
                }
                bytes += PAIR_BYTES + key.len() + value.len();
                pairs.push(Pair {
                    table,
                    key: Bytes::copy_from_slice(key),
                    value: Bytes::copy_from_slice(value),
                });
            }
            self.tables.pop_front();
        }
        Ok(pairs)
    }
}

impl Iterator for Backup {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<io::Result<Bytes>> {
        let bytes = match self.header.take() {
            Some(header) => [TITLE, &Part::Header(header).to_bytes()].concat(),
            None => match self.next_contents() {
                Ok(None) => {
                    self.view = None;
                    let statement = self.statement.take()?(self.hasher.clone().finalize().into());
                    Part::End { statement }.to_bytes()
                }
                Ok(Some(part)) => part.to_bytes(),
                Err(error) => {
                    // Stop here, or a later call would write a valid final part.
                    (self.tables, self.statement) = (VecDeque::new(), None);
                    (self.files, self.view) = (FileSplitter::default(), None);
                    return Some(Err(error));
                }
            },
        };
        self.hasher.update(&bytes);
        Some(Ok(bytes.into()))
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        let Some(view) = self.view.take() else { return };
        let unread_state = (mem::take(&mut self.files), view);
        if !Runtime::is_seeded() {
            // Without a thread it is dropped here.
            let _ = thread::Builder::new()
                .name("aborted-backup".to_owned())
                .spawn(move || drop(unread_state));
        }
    }
}
