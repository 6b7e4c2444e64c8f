//! Helpers shared by the passes that re-encrypt secrets and leases.

use super::sealer::{ReencryptionProgress, Sealer};
use conclave_cluster::command::{Command, Outcome, Step};
use std::{io, time::Duration};
use tokio::time::Instant;

/// Secrets or leases per page of a scan.
pub(super) const PAGE_SIZE: usize = 64;

/// The timeout of one command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The ciphertexts under older keys that a pass found.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct PassStats {
    /// Parts that it replaced.
    pub(super) replaced_parts: u64,
    /// Parts that it could not replace yet, because the secret kept changing.
    pub(super) pending_parts: u64,
    /// Parts that cannot be decrypted, which no pass will ever replace.
    pub(super) unopenable: u64,
}

/// Fails if the node is sealed, so that sealing it also stops a running pass.
pub(super) fn check_unsealed(sealer: &Sealer) -> io::Result<()> {
    sealer.keyring().map(drop).map_err(io::Error::other)
}

/// Proposes a command and waits until this node has applied it.
pub(super) async fn propose(sealer: &Sealer, steps: Vec<Step>) -> io::Result<Outcome> {
    let command = Command {
        guards: Vec::new(),
        steps,
    };
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    let response = sealer.cluster.propose(command, deadline).await;
    let response = response.map_err(io::Error::other)?;
    if !sealer.cluster.wait_applied(response.index, deadline).await {
        return Err(io::Error::other(
            "timed out waiting for this node to apply the command",
        ));
    }
    Ok(response.outcome)
}

pub(super) fn rate_limit_delay(bytes: usize, bytes_per_s: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / bytes_per_s.max(1) as f64).min(COMMAND_TIMEOUT)
}

/// Updates the re-encryption progress in the seal status.
pub(super) fn update_progress(
    sealer: &Sealer,
    key_term: u32,
    change: impl FnOnce(&mut ReencryptionProgress),
) {
    sealer.status.send_modify(|status| {
        let fresh = ReencryptionProgress {
            key_term,
            secrets_seen: 0,
            parts_resealed: 0,
            finished: false,
        };
        let mut progress = status
            .reseal
            .filter(|progress| progress.key_term == key_term)
            .unwrap_or(fresh);
        change(&mut progress);
        status.reseal = Some(progress);
    });
}
