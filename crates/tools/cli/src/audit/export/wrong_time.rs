//! Extends the period of an export while the cluster's time is ahead. Entries of the period are then dated after it, and until a
//! correction, no checkpoint shows that to a verifier.

use crate::{CliError, audit::pages::is_unknown_route};
use conclave_client::Client;
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    audit_search::{AuditSearchRequest, AuditSelection},
};

const EXTENSION_NOTICE: &str = "WARNING: the cluster's time is ahead of its hosts' clocks, so this export continues past --until to \
                                include the entries that are dated late. Run `conclave cluster correct-time`.";

/// For an export that would otherwise claim to cover time that has not happened.
pub(super) const FUTURE_NOTICE: &str = "WARNING: the cluster's time is ahead of this host's clock, so the bundle ends now, before its \
                                        checkpoint's date. If this host's clock is right, run `conclave cluster correct-time`.";

/// Whether a gap says that the cluster's time is still ahead. That of a correction has an end.
pub(super) fn is_uncorrected(gap: &AuditGap) -> bool {
    gap.kind == GapKind::Misdated && gap.until_ms.is_none()
}

/// Removes the end of the selections' period if entries of it may be dated later, and returns the notice for that.
///
/// No earlier end is safe: downtime reduces the error, so entries can be dated later by more than the current one.
pub(super) async fn extend_period(
    client: &Client,
    selections: &mut [AuditSelection],
) -> Result<Option<&'static str>, CliError> {
    let mut period = AuditSelection::default();
    (period.since_ms, period.until_ms) = (selections[0].since_ms, selections[0].until_ms);
    if period.until_ms.is_none() {
        return Ok(None);
    }
    let mut request = AuditSearchRequest::new(period);
    request.limit = Some(1);
    let gaps = match client.audit_search(&request).await {
        // Nodes without searches do not compare their clocks.
        Err(error) if is_unknown_route(&error) => return Ok(None),
        page => page?.coverage.gaps,
    };
    if !gaps.iter().any(is_uncorrected) {
        return Ok(None);
    }
    for selection in selections {
        selection.until_ms = None;
    }
    Ok(Some(EXTENSION_NOTICE))
}
