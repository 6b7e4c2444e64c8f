//! Finds what a result cannot know. A scan adds the gaps that depend on what it reads: pruned periods, and the aggregated
//! entries that it meets.

use crate::{
    caller::{IdentityFilter, principal_of_accessor},
    read_windows,
    scan::LogSnapshot,
    selector::{KeyMatch, Selector},
};
use conclave_audit::{
    AuditEntry, KEY_WINDOW_MS, PlainRecord, SearchedPeriod, format_time_ms, last_retained_ms, lost_gap,
};
use conclave_cluster::{
    audit::lost_ranges,
    model::{Action, AuditRecord, OutcomeKind},
    state::{AuditFilter, RestorePoint},
};
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    audit_search::PrunedPeriod,
};
use std::io;

/// The maximum number of restores that are listed. The oldest of them stands for all earlier ones too.
const RESTORES_MAX: usize = 16;
/// The number of operator entries after a restore among which its own is expected.
const RESTORE_ENTRY_DISTANCE: usize = 16;
/// The limits of a lookup that rules a gap out. If they are reached, the gap is reported.
const LOOKUP_PAGES_MAX: usize = 8;
const LOOKUP_PAGE_ENTRIES: usize = 250;
/// How long a denial can wait for its aggregated entry.
pub(crate) const AGGREGATION_DELAY_MS: u64 = 310_000;
/// How long after the start of a key's window its count is logged.
const KEY_COUNT_DELAY_MS: u64 = KEY_WINDOW_MS + 15_000;

/// The gaps of the log itself, whatever is selected.
fn of_log(log: &LogSnapshot, period: &SearchedPeriod<'_>) -> io::Result<Vec<AuditGap>> {
    let restores = log.view.restore_points()?;
    let omitted_count = restores.len().saturating_sub(RESTORES_MAX);
    let mut gaps: Vec<AuditGap> = lost_ranges(&log.view)?
        .iter()
        .map(|range| lost_gap(range, log.view.calendar()))
        .collect();
    for (position, restore) in restores.iter().enumerate().skip(omitted_count) {
        gaps.push(restore_gap(
            log,
            period,
            restore,
            omitted_count > 0 && position == omitted_count,
        )?);
    }
    Ok(gaps)
}

/// The gaps that affect a selector and are known before a scan.
pub(crate) fn of_selector(log: &LogSnapshot, selector: &Selector) -> io::Result<Vec<AuditGap>> {
    let mut gaps = selector.gaps.clone();
    let is_pending = |action: &Action| {
        selector.selects_kind(*action, OutcomeKind::Denied) && selector.location.can_match(*action)
    };
    if log.pending_denials.iter().any(is_pending) {
        let text = "this node has counted denied requests whose aggregated entry is not written yet; search again in a \
                    few minutes";
        let since_ms = log.view.time_ms().saturating_sub(AGGREGATION_DELAY_MS);
        gaps.push(AuditGap::new(GapKind::Aggregated, text).during(Some(since_ms), None));
    }
    gaps.extend(late_denials(log, selector)?);
    gaps.extend(earlier_key_windows(log, selector)?);
    gaps.extend(read_windows::gap(log, selector)?);
    let period = SearchedPeriod::new(&log.cluster, &log.view, selector.since_ms, selector.until_ms)?;
    let dated_gaps = gaps.into_iter().map(|gap| dated(log, gap));
    let mut gaps = Vec::from_iter(of_log(log, &period)?.into_iter().chain(dated_gaps));
    gaps.retain(|gap| period.overlaps(gap));
    gaps.extend(period.misdated_gaps());
    Ok(gaps)
}

/// Converts a gap's period from state time to dates.
fn dated(log: &LogSnapshot, gap: AuditGap) -> AuditGap {
    let [since_ms, until_ms] =
        [gap.since_ms, gap.until_ms].map(|time_ms| log.view.calendar().date_bound_ms(time_ms));
    gap.during(since_ms, until_ms)
}

pub(crate) fn pruned(period: PrunedPeriod) -> AuditGap {
    let from = period.since_ms.map(format_time_ms);
    let from = from.map(|time| format!(" from {time}")).unwrap_or_default();
    let until = format_time_ms(period.until_ms);
    let text = format!("entries{from} up to {until} were pruned and are not in a readable archive");
    AuditGap::new(GapKind::Pruned, text).during(period.since_ms, Some(period.until_ms))
}

/// The gap before the time from which all entries name an identity.
pub(crate) fn before_identities(until_ms: u64) -> AuditGap {
    let text = "older entries may name no identity; search for those by principal";
    AuditGap::new(GapKind::Unattributed, text).during(None, Some(until_ms))
}

/// The gap of an aggregated entry that does not name all its subjects.
pub(crate) fn unnamed_subjects(entry: &AuditEntry) -> AuditGap {
    let text = "aggregated entries count denied requests without naming all their secrets and mounts, so they may \
                include the selected ones; search for denied requests without a secret or mount to see them";
    let since_ms = entry.date_ms().saturating_sub(AGGREGATION_DELAY_MS);
    AuditGap::new(GapKind::Aggregated, text).during(Some(since_ms), Some(entry.date_ms()))
}

/// Whether an entry can be an aggregated denial for several secrets, judging by its unencrypted part.
pub(crate) fn may_be_aggregated(record: &AuditRecord) -> bool {
    record.outcome == OutcomeKind::Denied && record.place.is_none()
}

/// The gaps of a listing by identity. It has only that identity's own entries, unlike the exposure report.
pub(crate) fn of_identity(
    log: &LogSnapshot,
    selector: &Selector,
    is_archive_used: bool,
) -> io::Result<Vec<AuditGap>> {
    let mut gaps = Vec::new();
    if may_have_created_credentials(log, selector)? {
        let text = "requests with credentials that this identity created are not included; `conclave report exposure` \
                    follows them";
        gaps.push(AuditGap::new(GapKind::CredentialNotFollowed, text));
    }
    if may_have_failed_logins(log, selector, is_archive_used)? {
        let text = "failed logins name no identity and are not included; search for the action login with the outcome \
                    denied";
        gaps.push(AuditGap::new(GapKind::Unattributed, text));
    }
    Ok(gaps)
}

impl LogSnapshot {
    /// The gaps of an export of the secrets that any of the selectors match, other than pruning. The selectors must have
    /// the same period. This blocks.
    pub fn export_gaps(&self, selectors: &[Selector]) -> io::Result<Vec<AuditGap>> {
        let Some(first) = selectors.first() else {
            return Ok(Vec::new());
        };
        let mut gaps = of_selector(self, first)?;
        // Windows belong to single secrets, so the first one's say nothing about the others'.
        for find_gap in [earlier_key_windows, read_windows::gap] {
            let mut window_gaps = selectors[1..]
                .iter()
                .filter_map(|selector| find_gap(self, selector).transpose());
            if let Some(gap) = window_gaps.next().transpose()?.map(|gap| dated(self, gap))
                && !gaps.contains(&gap)
            {
                gaps.push(gap);
            }
        }
        let may_concern = |entry: &AuditEntry, details: &PlainRecord| {
            let mut locations = selectors.iter().map(|selector| &selector.location);
            locations.any(|location| location.matches(entry, details) || location.may_be_hidden_in(entry))
        };
        if may_exist(
            self,
            &denials(first, Vec::new()),
            &may_be_aggregated,
            &may_concern,
        )? {
            let text = "aggregated entries may count denied requests for these secrets, and are in no secret's bundle; \
                        list the denied requests, or export the period";
            gaps.push(AuditGap::new(GapKind::Aggregated, text));
        }
        Ok(gaps)
    }
}

/// The gap at the end of a period whose last denials may be in an aggregated entry after it.
fn late_denials(log: &LogSnapshot, selector: &Selector) -> io::Result<Option<AuditGap>> {
    let has_denials = selector
        .outcome
        .is_none_or(|outcome| outcome == OutcomeKind::Denied);
    let Some(until_ms) = selector.until_ms.filter(|_| has_denials) else {
        return Ok(None);
    };
    let later = selector.with_period(
        Some(until_ms),
        Some(until_ms.saturating_add(AGGREGATION_DELAY_MS)),
    );
    let filter = denials(&later, later.actions.clone());
    let is_match = |entry: &AuditEntry, _: &PlainRecord| {
        let key_match = KeyMatch {
            location: later.location.may_be_hidden_in(entry),
            ..KeyMatch::default()
        };
        later.matches_given(entry, key_match)
    };
    if !may_exist(log, &filter, &|record| record.attempts > 1, &is_match)? {
        return Ok(None);
    }
    let text = "an aggregated entry shortly after the period may count denied requests from within it; extend the period \
                by 5 minutes to see it";
    let since_ms = until_ms.saturating_sub(AGGREGATION_DELAY_MS);
    Ok(Some(
        AuditGap::new(GapKind::Aggregated, text).during(Some(since_ms), Some(until_ms)),
    ))
}

/// The gap of a period that is so short that it can have neither the entry that opened a key's window nor the one that
/// counts its calls.
fn earlier_key_windows(log: &LogSnapshot, selector: &Selector) -> io::Result<Option<AuditGap>> {
    let until_ms = selector.until_ms.unwrap_or(u64::MAX).min(log.view.time_ms());
    let Some(since_ms) = selector.since_ms else {
        return Ok(None);
    };
    if until_ms >= since_ms.saturating_add(KEY_COUNT_DELAY_MS)
        || !selector.selects_kind(Action::Use, OutcomeKind::Done)
    {
        return Ok(None);
    }
    let earlier = selector.with_period(Some(since_ms.saturating_sub(KEY_WINDOW_MS)), Some(since_ms));
    let filter = AuditFilter {
        since_ms: earlier.since_ms,
        until_ms: earlier.until_ms,
        actions: vec![Action::Use],
        outcome: Some(OutcomeKind::Done),
        ..AuditFilter::default()
    };
    let is_match = |entry: &AuditEntry, _: &PlainRecord| {
        entry.key_use().is_some_and(|key_use| key_use.opens_window) && earlier.matches(entry)
    };
    if !may_exist(log, &filter, &|_| true, &is_match)? {
        return Ok(None);
    }
    let text = "a key may have been used in a window that opened before the period; start the period a minute earlier to \
                see its entry";
    let gap = AuditGap::new(GapKind::Window, text);
    Ok(Some(gap.during(
        Some(since_ms),
        Some(since_ms.saturating_add(KEY_WINDOW_MS)),
    )))
}

/// The period from the last entry that a restore retained to the restore.
fn restore_gap(
    log: &LogSnapshot,
    period: &SearchedPeriod<'_>,
    restore: &RestorePoint,
    has_earlier: bool,
) -> io::Result<AuditGap> {
    let (tree, calendar) = (log.view.audit_tree()?, log.view.calendar());
    let retained_ms = last_retained_ms(&log.view, restore)?.filter(|_| !has_earlier);
    let since_ms = retained_ms.map(|retained_ms| period.earliest_date_ms(retained_ms));
    let since_ms = since_ms.filter(|&since_ms| since_ms > 0);
    let restored_ms = log.view.restored_ms(restore)?;
    let until_ms = calendar.ordered_date_ms(restored_ms).max(since_ms.unwrap_or(0));
    let mut note = None;
    if let Some(key) = tree.record_of(restore.records)? {
        let filter = AuditFilter {
            actions: vec![Action::Operate],
            ..AuditFilter::default()
        };
        let page = log
            .view
            .audit(&filter, Some(key), RESTORE_ENTRY_DISTANCE, false)?;
        let entries = log.decrypt(&page.records)?.into_iter();
        let mut details = entries.filter_map(|entry| entry.plain.ok()??.detail);
        note = details.find(|detail| detail.contains(" of cluster "));
    }
    let (kind, event) = match note.as_deref().and_then(|note| note.split(' ').next()) {
        Some("recovery") => (GapKind::Recovery, "recovered from one node"),
        Some("restore") => (GapKind::Restore, "restored from a backup"),
        _ => (GapKind::Restore, "restored or recovered"),
    };
    let lost_period = since_ms.map_or_else(
        || "before that".to_owned(),
        |since_ms| format!("between {} and then", format_time_ms(since_ms)),
    );
    let time = format_time_ms(until_ms);
    let is_misdated = period.earliest_date_ms(restored_ms) < calendar.ordered_date_ms(restored_ms);
    let at = if is_misdated { "no later than" } else { "at" };
    let text =
        format!("the cluster was {event} {at} {time}, so entries that were logged {lost_period} may be lost");
    Ok(AuditGap::new(kind, text).during(since_ms, Some(until_ms)))
}

/// Whether the identity filter names one principal that may have created a credential. The credentials that a user, role
/// or entity creates have its identity, so they are found anyway.
fn may_have_created_credentials(log: &LogSnapshot, selector: &Selector) -> io::Result<bool> {
    let principal = match &selector.identity {
        Some(IdentityFilter::Accessor(accessor)) => principal_of_accessor(log, accessor)?,
        Some(IdentityFilter::Indexed { keys, principal }) if keys.is_empty() => principal.clone(),
        _ => return Ok(false),
    };
    if log.view.meta().audit.pruned_through.is_some() {
        return Ok(true);
    }
    let Some(principal) = principal else {
        // The token may be older than the index. Otherwise it never existed.
        let first = log.view.audit(&AuditFilter::default(), None, 1, false)?.records;
        let indexed_ms = log.view.identities_indexed_since_ms()?.unwrap_or(u64::MAX);
        return Ok(first
            .first()
            .is_some_and(|(_, record)| record.time_ms < indexed_ms));
    };
    let filter = AuditFilter {
        until_ms: selector.until_ms,
        principal: Some(log.keyring.principal(&principal)),
        actions: vec![Action::Grant, Action::Operate, Action::Redeem],
        outcome: Some(OutcomeKind::Done),
        ..AuditFilter::default()
    };
    may_exist(log, &filter, &|_| true, &|entry, details| {
        let issued_principal = details
            .identity
            .as_ref()
            .and_then(|identity| identity.issued.as_deref());
        match issued_principal {
            Some(issued_principal) => issued_principal != principal.as_str(),
            // Secret IDs and wrapping tokens have no principal.
            None => entry.action != Action::Operate && !entry.is_internal(),
        }
    })
}

/// Whether a failed login may belong to the selected user, role, entity or auth mount.
fn may_have_failed_logins(log: &LogSnapshot, selector: &Selector, is_archive_used: bool) -> io::Result<bool> {
    let identity = selector.identity.as_ref();
    let is_selected = identity.map_or(selector.auth_mounts.is_some(), IdentityFilter::needs_identities)
        && selector.selects_kind(Action::Login, OutcomeKind::Denied)
        && selector.location.can_match(Action::Login);
    if !is_selected || is_archive_used {
        return Ok(is_selected);
    }
    may_exist(
        log,
        &denials(selector, vec![Action::Login]),
        &|_| true,
        &|_, details| match details
            .detail
            .as_deref()
            .unwrap_or_default()
            .split_once("login as ")
        {
            Some((_, name)) => identity.is_none_or(|identity| identity.may_log_in_as(name)),
            None => true,
        },
    )
}

/// The denials in a selector's period.
fn denials(selector: &Selector, actions: Vec<Action>) -> AuditFilter {
    AuditFilter {
        since_ms: selector.since_ms,
        until_ms: selector.until_ms,
        actions,
        outcome: Some(OutcomeKind::Denied),
        ..AuditFilter::default()
    }
}

/// Whether the live log has an entry that passes both tests, or too many candidates to rule that out.
fn may_exist(
    log: &LogSnapshot,
    filter: &AuditFilter,
    is_candidate: &dyn Fn(&AuditRecord) -> bool,
    is_match: &dyn Fn(&AuditEntry, &PlainRecord) -> bool,
) -> io::Result<bool> {
    let mut cursor = None;
    for _ in 0..LOOKUP_PAGES_MAX {
        let mut page = log.view.audit(filter, cursor, LOOKUP_PAGE_ENTRIES, true)?;
        page.records.retain(|(_, record)| is_candidate(record));
        let matches =
            |entry: &AuditEntry| matches!(&entry.plain, Ok(Some(details)) if is_match(entry, details));
        if log.decrypt(&page.records)?.iter().any(matches) {
            return Ok(true);
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(false);
        }
    }
    Ok(true)
}
