//! `conclave audit checkpoint` and `conclave audit key`: a signed checkpoint of the audit log, and the keys
//! that verify it.

use crate::{
    CliError,
    connection::Connection,
    output::{Format, print_stderr},
};
use clap::Args;
use conclave_proto::messages::{AuditCheckpoint, AuditCheckpointRequest};

/// Print the public keys that verify audit checkpoints
///
/// Prints the log's key, then each node's, for `conclave audit verify --key`. Fetch them while you trust the
/// cluster, and store them where its operators cannot change them.
#[derive(Args, Debug)]
pub struct Key {
    #[command(flatten)]
    connection: Connection,
}

/// Print a new signed checkpoint of the audit log
///
/// Store it outside the cluster to prove later that no earlier entry was changed or removed.
#[derive(Args, Debug)]
pub struct Checkpoint {
    #[command(flatten)]
    connection: Connection,
}

impl Key {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let keys = self.connection.client()?.audit_key().await?;
        if format == Format::Text && !keys.former.is_empty() {
            // Not on standard output: an attacker who has a former key could sign a forged backup or history
            // with it.
            print_stderr(&format!(
                "The log's former keys, which were replaced. Trust them only for checkpoints and backups \
                 that you obtained before that: {}",
                keys.former.join(" ")
            ));
        }
        let lines = || [&[keys.key.clone()][..], &keys.nodes].concat().join("\n");
        format.print(&keys, lines)
    }
}

impl Checkpoint {
    pub(super) async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let checkpoint = client
            .audit_checkpoint(&AuditCheckpointRequest::default())
            .await?;
        warn_about_missing_signatures(format, &checkpoint);
        format.print(&checkpoint, || checkpoint.checkpoint.trim_end().to_owned())
    }
}

/// Warns about nodes that did not sign. JSON output already lists them.
pub fn warn_about_missing_signatures(format: Format, checkpoint: &AuditCheckpoint) {
    if format == Format::Text && !checkpoint.unsigned_by.is_empty() {
        let missing = checkpoint.unsigned_by.join(", ");
        print_stderr(&format!(
            "Not signed by {missing}. Verification requires signatures from a quorum of the nodes."
        ));
    }
}
