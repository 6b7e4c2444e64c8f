//! Decides whether a database or AWS credential that the identity obtained can still be used, and how to revoke it.

use crate::{ReportError, ReportOutput, log_scan::scan_log};
use conclave_audit::PlainRecord;
use conclave_audit_search::{FoundEntry, LogSnapshot, Selector};
use conclave_cluster::model::{Action, LeaseId};
use conclave_types::{
    audit_details::{IRREVOCABLE_FOR, ISSUED_CREDENTIAL},
    calendar,
    shell::{namespace_option, shell_word},
    time::format_time_ms,
};
use std::collections::BTreeSet;

/// How the detail of a forced revocation starts. `ACCOUNT of PRINCIPAL` follows.
const ABANDONED: &str = "gave up removing ";
pub(super) const ABANDONED_EXPLANATION: &str =
    "its lease was revoked by force, so it may still exist; look for it among the mount's leftovers";

/// The accounts that `revoke-force` gave up on, as their mounts' paths and their descriptions. Only the audit log has them.
pub(super) fn find_abandoned(
    log: &LogSnapshot,
    revocations: &Selector,
    output: &mut ReportOutput,
) -> Result<BTreeSet<(String, String)>, ReportError> {
    let mut accounts = BTreeSet::new();
    scan_log(log, revocations, output, 1000..1000, &mut |_, details, _| {
        let rest = details
            .detail
            .as_deref()
            .and_then(|detail| detail.strip_prefix(ABANDONED));
        if let (Some(rest), Some(store)) = (rest, details.store_path()) {
            let path = revocations.mounts().mount_path(&store);
            // A name can contain the separator too.
            let ends = rest.match_indices(" of ");
            accounts.extend(ends.map(|(end, _)| (path.clone(), rest[..end].to_owned())));
        }
        Ok(())
    })?;
    Ok(accounts)
}

/// What became of such a credential.
pub(super) struct AccountState {
    /// The detail of its row, such as `database user NAME`.
    pub(super) description: String,
    pub(super) is_valid: bool,
    pub(super) explanation: Option<String>,
}

/// Returns `None` unless the entry is the disclosure of such a credential.
pub(super) fn assess(
    log: &LogSnapshot,
    hit: &FoundEntry,
    details: &PlainRecord,
) -> Result<Option<AccountState>, ReportError> {
    let (entry, view) = (&hit.entry, log.view());
    let detail = details
        .detail
        .as_deref()
        .filter(|_| entry.action == Action::Grant && details.store.is_some());
    let account = detail.and_then(|detail| detail.strip_prefix(ISSUED_CREDENTIAL));
    let (Some(account), Some(lease), Some(request)) = (account, entry.lease, &details.asked) else {
        return Ok(None);
    };
    let state = |description: &str, explanation: Option<String>| {
        Ok(Some(AccountState {
            description: description.to_owned(),
            is_valid: explanation.is_some(),
            explanation,
        }))
    };
    // Revoking the lease of such a credential does not end it, so only its TTL counts.
    if let Some((account, ttl)) = account.rsplit_once(IRREVOCABLE_FOR)
        && let Some(Ok(ttl_s)) = ttl.strip_suffix(" s").map(str::parse::<u64>)
    {
        let expires_ms = calendar::to_date_ms(entry.time_ms).saturating_add(ttl_s.saturating_mul(1_000));
        let explanation = format!("cannot be revoked here; expires {}", format_time_ms(expires_ms));
        return state(
            account,
            (expires_ms > calendar::to_date_ms(view.time_ms())).then_some(explanation),
        );
    }
    let is_living = |lease| Ok::<_, ReportError>(view.lease(lease, 0)?.is_some_and(|lease| lease.is_living));
    // The record of the duty to remove the account has an ID that is derived from the lease's (rule 19).
    let effect = LeaseId::unaudited(std::array::from_fn(|index| lease.0[index]));
    let explanation = if is_living(lease)? {
        Some(format!(
            "ends with its token; revoke: conclave lease revoke {}{}",
            shell_word(&format!("{}/h{lease}", request.path)),
            namespace_option(request.namespace.as_deref().unwrap_or_default())
        ))
    } else {
        let explanation =
            "its lease has ended, but it is not removed yet; if that lasts, see `conclave lease cleanups`";
        is_living(effect)?.then(|| explanation.to_owned())
    };
    state(account, explanation)
}
