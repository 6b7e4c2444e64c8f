//! Checks the signed statement at the end of a backup.

use conclave_audit::{Checkpoint, CheckpointError};
use conclave_cluster::backup::Contents;

/// Checks that the checkpoint at the end of a backup covers this backup and, unless `keys` is empty, that they signed it.
pub fn check_signature(contents: &Contents, keys: &[String]) -> Result<Checkpoint, String> {
    let checkpoint_error = |error| format!("the backup's checkpoint: {error}");
    let checkpoint = Checkpoint::read_unverified(&contents.statement).map_err(checkpoint_error)?;
    if !keys.is_empty() {
        // The node that wrote the backup signed it alone, with the log's key. Node keys sign only audit checkpoints.
        let key_prefix = format!("{}+", checkpoint.origin);
        let keys: Vec<String> = keys
            .iter()
            .filter(|key| key.starts_with(&key_prefix))
            .cloned()
            .collect();
        if keys.is_empty() {
            return Err(format!(
                "none of the given keys (--key) belongs to the log {}",
                checkpoint.origin
            ));
        }
        Checkpoint::open(&contents.statement, &keys).map_err(|error| match error {
            CheckpointError::Unsigned { .. } => format!(
                "it was signed with another key of the log {} than the given ones. Either it is forged, or \
                 `conclave seal rotate --after-leak` changed the key, and --key needs the output of `conclave audit key` \
                 from both before and after that",
                checkpoint.origin
            ),
            error => checkpoint_error(error),
        })?;
    }
    if checkpoint.backup != Some(contents.sha256) {
        return Err("the backup's checkpoint belongs to another backup: the file was altered".to_owned());
    }
    let is_its_audit = checkpoint.entry == contents.header.position.index;
    if !is_its_audit || Some(checkpoint.roots) != contents.roots {
        return Err("the audit log in the backup does not match the backup's checkpoint".to_owned());
    }
    Ok(checkpoint)
}
