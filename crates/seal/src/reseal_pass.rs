//! What the passes that re-encrypt secrets and leases have in common.

use super::sealer::{ResealProgress, Sealer};
use conclave_cluster::command::{Command, Outcome, Step};
use std::{io, time::Duration};
use tokio::time::Instant;

/// Secrets read at once.
pub(super) const PAGE: usize = 64;

/// How long one command may take.
const PATIENCE: Duration = Duration::from_secs(10);

/// What a pass found under an older term.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Found {
    /// Parts that it replaced.
    pub(super) resealed: u64,
    /// Parts that it could not replace yet, because the secret kept changing.
    pub(super) left: u64,
    /// Parts that do not open: no pass will ever replace them.
    pub(super) unopenable: u64,
}

/// Whoever closes a node closes it for what is under way too.
pub(super) fn check_unsealed(sealer: &Sealer) -> io::Result<()> {
    sealer.keyring().map(drop).map_err(io::Error::other)
}

/// Answers once this node has applied it.
pub(super) async fn propose(sealer: &Sealer, steps: Vec<Step>) -> io::Result<Outcome> {
    let command = Command {
        guards: Vec::new(),
        steps,
    };
    let deadline = Instant::now() + PATIENCE;
    let answer = sealer.cluster.propose(command, deadline).await;
    let answer = answer.map_err(io::Error::other)?;
    if !sealer.cluster.wait_applied(answer.index, deadline).await {
        return Err(io::Error::other("the answer was not applied here in time"));
    }
    Ok(answer.outcome)
}

pub(super) fn pace(bytes: usize, bytes_per_s: u64) -> Duration {
    Duration::from_secs_f64(bytes as f64 / bytes_per_s.max(1) as f64).min(PATIENCE)
}

/// Shows how far this node is.
pub(super) fn progress(sealer: &Sealer, key_term: u32, change: impl FnOnce(&mut ResealProgress)) {
    sealer.status.send_modify(|status| {
        let fresh = ResealProgress {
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
