//! `conclave audit mirror`: copies the audit log's Merkle tree to a directory, for verifiers without access
//! to the cluster.

use crate::{CliError, connection::Connection, output::Format};
use clap::Args;
use conclave_audit as audit;
use std::path::PathBuf;

/// Mirror the audit log's Merkle tree to a directory
///
/// The directory holds only hashes and the newest checkpoint, so any web server can publish it. Later runs
/// fetch what is new, and fail if the log does not extend the mirrored one.
#[derive(Args, Debug)]
pub(super) struct Mirror {
    /// The mirror directory. It is created if necessary
    folder: PathBuf,
    /// The output of `conclave audit key`. A quorum of these nodes must have signed the checkpoint
    #[arg(long, value_name = "KEY", required = true, value_delimiter = '\n')]
    key: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

impl Mirror {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let fetch = async |path: String| Ok::<_, CliError>(client.audit_log(&path).await?);
        let summary = audit::Mirror::new(self.folder.clone())
            .update(&self.key, fetch)
            .await?;
        format.print(&summary, || {
            let (size, tiles) = (summary.size, summary.new_tiles);
            format!("{size} records, {tiles} new tiles, in {}", self.folder.display())
        })
    }
}
