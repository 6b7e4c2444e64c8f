//! Breaks down the bytes that Conclave's nodes wrote to disk by column family.

use crate::{
    BenchmarkError,
    measure::{Round, TablesWritten, tables_written, thousands},
    peers::{Cluster, Conclave},
    report::Table,
};

/// Write totals over the rounds of one workload.
#[derive(Default)]
pub(super) struct WriteBreakdown {
    operations: f64,
    /// The bytes written to disk; 0 if the host exposes no disks.
    bytes: f64,
    tables: TablesWritten,
}

impl WriteBreakdown {
    /// Runs a round and adds its writes.
    ///
    /// # Errors
    /// Fails if the round does, or a node's RocksDB info log cannot be read.
    pub(super) async fn round(
        &mut self,
        cluster: &Conclave,
        round: impl Future<Output = Result<Round, BenchmarkError>>,
    ) -> Result<Round, BenchmarkError> {
        let before = tables(cluster)?;
        let round = round.await?;
        for (table, bytes) in tables(cluster)? {
            let written = bytes.saturating_sub(before.get(&table).copied().unwrap_or(0));
            *self.tables.entry(table).or_default() += written;
        }
        self.operations += round.operations;
        self.bytes += round.written_bytes.unwrap_or_default() * round.operations;
        Ok(round)
    }

    /// Prints the breakdown to the terminal.
    pub(super) fn show(&self, name: &str) {
        if self.bytes == 0.0 {
            return;
        }
        let mut table = Table::new(&["written by conclave's nodes, all together", "bytes per operation"]);
        let mut rest = self.bytes;
        for (family, bytes) in &self.tables {
            let bytes = *bytes as f64;
            rest -= bytes;
            // Omit column families with less than one byte per operation.
            if bytes >= self.operations {
                table.row([format!("tables of {family}"), thousands(bytes / self.operations)]);
            }
        }
        table.row([
            "other: Raft logs, in whole pages, and file system metadata".to_owned(),
            thousands(rest / self.operations),
        ]);
        table.row([
            format!("all, for each {name} of {:.0}", self.operations),
            thousands(self.bytes / self.operations),
        ]);
        table.show();
    }
}

/// Returns the SST bytes that all nodes have written since they started.
fn tables(cluster: &Conclave) -> Result<TablesWritten, BenchmarkError> {
    let mut written = TablesWritten::new();
    for node in 0..cluster.len() {
        for (table, bytes) in tables_written(cluster.data_dir(node))? {
            *written.entry(table).or_default() += bytes;
        }
    }
    Ok(written)
}
