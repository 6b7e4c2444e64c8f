//! `conclave backup list`: shows the backups in a directory or bucket.

use super::{
    source::{is_of_cluster, read_catalog},
    storage::StorageOptions,
};
use crate::{
    CliError,
    output::{Format, table, write_line},
};
use clap::Args;
use conclave_backup::FoundBackup;
use conclave_cli_portable::backup::format_size;
use conclave_types::time::saturating_timestamp;
use serde_json::json;
use std::path::PathBuf;

/// List the backups in a directory or bucket
///
/// Shows the files that end in ".backup", oldest first for each cluster ID. It needs no cluster, and verifies nothing.
#[derive(Args, Debug)]
pub(super) struct List {
    /// A directory, or s3://BUCKET/PREFIX. Default: backup.to in the file of --config
    address: Option<PathBuf>,
    /// Show only the backups of the cluster with this name or ID
    #[arg(long, value_name = "NAME|ID")]
    cluster: Option<String>,
    #[command(flatten)]
    storage: StorageOptions,
}

impl List {
    pub(super) fn run(self, format: Format) -> Result<(), CliError> {
        let address = match self.address {
            Some(address) => address,
            None => self.storage.load()?.backup.to.ok_or_else(|| {
                CliError::Usage(
                    "give a directory or s3://BUCKET/PREFIX, or --config with a file that sets backup.to"
                        .to_owned(),
                )
            })?,
        };
        let storage = self.storage.open(&address)?;
        let mut backups = read_catalog(&storage, format)?.backups;
        backups.retain(|backup| is_of_cluster(backup, self.cluster.as_deref()));
        match format {
            Format::Json => backups.iter().try_for_each(|backup| {
                let line = json!({
                    "location": backup.file.address().to_string(), "cluster_name": backup.cluster_name,
                    "cluster_id": backup.cluster_id, "entry": backup.entry, "time_ms": backup.time_ms,
                    "bytes": backup.bytes,
                });
                format.print(&line, String::new)
            }),
            Format::Text if backups.is_empty() => {
                format.print_stderr(&format!("There are no backups in {}.", storage.address()));
                Ok(())
            }
            Format::Text => {
                let rows: Vec<_> = backups.iter().map(row).collect();
                write_line(&table(["CLUSTER", "TIME", "ENTRY", "SIZE", "FILE"], &rows))
            }
        }
    }
}

fn row(backup: &FoundBackup) -> [String; 5] {
    [
        backup.cluster_name.clone(),
        format!("{:.0}", saturating_timestamp(backup.time_ms)),
        backup.entry.to_string(),
        format_size(backup.bytes),
        backup.file.address().to_string(),
    ]
}
