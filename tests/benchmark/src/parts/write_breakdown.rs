//! Breaks down the bytes that Conclave's nodes wrote to disk by column family.

use crate::{
    measure::{Rounds, TablesWritten, tables_written, thousands},
    peers::{Cluster, Conclave},
    progress::log_progress,
    report::Table,
};
use std::io;

/// What a cluster had written before the rounds of one workload.
pub(super) struct WriteBreakdown<'c> {
    cluster: &'c Conclave,
    before: io::Result<TablesWritten>,
}

impl<'c> WriteBreakdown<'c> {
    pub(super) fn begin(cluster: &'c Conclave) -> Self {
        Self {
            cluster,
            before: tables(cluster),
        }
    }

    /// Prints the breakdown to the terminal, if the host exposes its disks.
    pub(super) fn show(self, rounds: &Rounds) {
        let Some(total_bytes) = rounds.written_bytes() else {
            return;
        };
        let (before, after) = match (self.before, tables(self.cluster)) {
            (Ok(before), Ok(after)) => (before, after),
            (Err(error), _) | (_, Err(error)) => return log_progress(format!("RocksDB's info log: {error}")),
        };
        let mut table = Table::new(&["written by conclave's nodes, all together", "bytes per operation"]);
        let mut other_bytes = total_bytes;
        for (family, bytes) in &after {
            let bytes =
                bytes.saturating_sub(before.get(family).copied().unwrap_or(0)) as f64 / rounds.operations();
            other_bytes -= bytes;
            if bytes >= 1.0 {
                table.row([format!("tables of {family}"), thousands(bytes)]);
            }
        }
        let other = "other: audit files, Raft logs in whole pages, and file system metadata";
        table.row([other.to_owned(), thousands(other_bytes)]);
        table.row(["all".to_owned(), thousands(total_bytes)]);
        table.show();
    }
}

/// Returns the SST bytes that all nodes have written since they started.
fn tables(cluster: &Conclave) -> io::Result<TablesWritten> {
    let mut written = TablesWritten::new();
    for node in 0..cluster.len() {
        for (table, bytes) in tables_written(cluster.data_dir(node))? {
            *written.entry(table).or_default() += bytes;
        }
    }
    Ok(written)
}
