//! `conclave audit mirror`: the log's tree in a folder, for whoever verifies without asking the cluster.

use crate::{Failure, connection::Connection, output::Format};
use clap::Args;
use conclave_audit as audit;
use std::path::PathBuf;

/// Copies the tree of the audit log into a folder that any web server can serve: hashes and the newest checkpoint,
/// and nothing about who did what. Run again it fetches what is new, and refuses a log that does not continue the
/// mirrored one.
#[derive(Args, Debug)]
pub struct Mirror {
    /// The folder. It is made if it is not there.
    folder: PathBuf,
    /// What `conclave audit key` printed: a majority of these nodes must have signed what is mirrored.
    #[arg(long, value_name = "KEY", required = true, value_delimiter = '\n')]
    key: Vec<String>,
    #[command(flatten)]
    connection: Connection,
}

impl Mirror {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        let client = self.connection.client()?;
        let fetch = async |path: String| Ok::<_, Failure>(client.audit_log(&path).await?);
        let mirrored = audit::Mirror::new(self.folder.clone())
            .update(&self.key, fetch)
            .await?;
        format.print(&mirrored, || {
            let (size, tiles) = (mirrored.size, mirrored.new_tiles);
            format!("{size} records, {tiles} new tiles, in {}", self.folder.display())
        })
    }
}
