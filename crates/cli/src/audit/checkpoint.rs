//! `conclave audit checkpoint`: the signed state of the log. `conclave audit key`: who signed it.

use crate::{
    Failure,
    connection::Connection,
    output::{Format, say},
};
use clap::Args;
use conclave_proto::messages::{AuditCheckpoint, AuditCheckpointRequest};

/// Prints the keys that sign checkpoints, for `conclave audit verify --key`: the log's, then each node's. Get them
/// when you begin to trust the cluster, and keep them where its operators cannot change them.
#[derive(Args, Debug)]
pub struct Key {
    #[command(flatten)]
    connection: Connection,
}

/// Has the nodes sign the present state of the audit log, and prints that. Kept elsewhere, it shows later that
/// nothing up to now was changed or removed.
#[derive(Args, Debug)]
pub struct Checkpoint {
    #[command(flatten)]
    connection: Connection,
}

impl Key {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        let keys = self.connection.client()?.audit_key().await?;
        if format == Format::Text && !keys.former.is_empty() {
            // Not among the others: whoever has these could sign a backup or another history with them.
            eprintln!(
                "The log signed with other keys before they were replaced, which vouch only for what you had then: {}",
                keys.former.join(" ")
            );
        }
        let lines = || [&[keys.key.clone()][..], &keys.nodes].concat().join("\n");
        format.print(&keys, lines)
    }
}

impl Checkpoint {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        let client = self.connection.client()?;
        let made = client
            .audit_checkpoint(&AuditCheckpointRequest::default())
            .await?;
        warn_of_missing(format, &made);
        format.print(&made, || made.checkpoint.trim_end().to_owned())
    }
}

/// Tells people who has not signed; programs have it in the answer.
pub(super) fn warn_of_missing(format: Format, made: &AuditCheckpoint) {
    if format == Format::Text && !made.unsigned_by.is_empty() {
        let missing = made.unsigned_by.join(", ");
        say(&format!(
            "Not signed by {missing}. Whoever verifies it wants a majority of the nodes."
        ));
    }
}
