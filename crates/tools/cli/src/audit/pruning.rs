//! Tells whether pruning has shortened the period of an export.

use conclave_audit::{Checkpoint, format_time_ms};

/// The date up to which the log was pruned at a checkpoint, if that is within a period that starts at the state time `since_ms`.
pub(super) fn pruned_until_ms(checkpoint: &Checkpoint, since_ms: Option<u64>) -> Option<u64> {
    let gone_ms = checkpoint.roots.gone_until_ms;
    (gone_ms > 0 && since_ms.unwrap_or(0) <= gone_ms).then(|| checkpoint.gone_until_date_ms())
}

/// The warning that an export's period starts before the oldest entry of the log.
pub(super) fn pruned_export_warning(until_ms: u64) -> String {
    let time = format_time_ms(until_ms);
    format!(
        "WARNING: the log was pruned up to {time}. Earlier entries are not exported; an archive has them with \
         their own proofs."
    )
}
