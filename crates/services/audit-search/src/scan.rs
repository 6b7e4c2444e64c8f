//! Scans one snapshot of the audit log, and the archive for what was pruned from it.
//!
//! Invariant: each matching entry of the period is visited once and in order, or its time is in a gap of the
//! coverage. Pruning does not affect a snapshot. Memory use does not depend on the number of entries.

use crate::{
    archive::{ArchivePart, ArchivePlan, ArchiveReader, LiveStart, report_unreadable},
    caller::{IdentityFilter, creation_filter, principal_of_accessor},
    exact_names::ExactNames,
    gaps,
    live::{FILTERS_MAX, LiveCandidates},
    location_index::{LocationIndex, LocationIndexes, store_key},
    mounts::MountDirectory,
    prefilter::Prefilter,
    secret_history,
    selector::Selector,
};
use conclave_audit::{
    AuditEntry, CommitmentCache, KEY_COUNTS_NOTICE, KeyUseDetails, Log, PlainRecord, READ_COUNTS_NOTICE,
    VerifierKeys, redact_tokens,
};
use conclave_cluster::{
    model::{Action, AuditKey, AuditRecord, NameHmac, NameKey, OutcomeKind, SecretId},
    node::Cluster,
    state::{AuditFilter, StateView},
};
use conclave_proto::{
    audit_entry::DecryptedEntry,
    audit_search::{AuditCoverage, AuditSearchEntry, PrunedPeriod},
};
use conclave_seal::Keyring;
use conclave_service::operations::{FairPermit, OperationError};
use std::{
    collections::BTreeSet,
    io,
    ops::ControlFlow,
    sync::Arc,
    time::{Duration, Instant},
};

/// The audit log at one moment. It holds one of the node's scan slots.
pub struct LogSnapshot {
    pub(crate) cluster: Cluster,
    pub(crate) view: Arc<StateView>,
    pub(crate) keyring: Arc<Keyring>,
    pub(crate) commitments: CommitmentCache,
    pub(crate) locations: Arc<LocationIndexes>,
    pub(crate) archive: Option<Arc<ArchiveReader>>,
    /// The actions of the denials that this node has counted but not yet logged.
    pub(crate) pending_denials: BTreeSet<Action>,
    pub(crate) _slot: FairPermit,
}

/// The direction and limits of a scan.
#[derive(Clone, Copy, Default)]
pub struct ScanOptions {
    /// Newest first; otherwise oldest first.
    pub newest_first: bool,
    /// Where to start: a [`ScanResult::next`].
    pub cursor: Option<AuditKey>,
    /// Stop after about this long.
    pub time_limit: Option<Duration>,
}

/// How far a scan is.
#[derive(Clone, Copy, Debug)]
pub struct ScanProgress {
    /// The number of candidates so far.
    pub examined: u64,
    /// The part of the period that is done, from 0 to 1.
    pub fraction: f64,
}

/// The result of a scan.
pub struct ScanResult {
    /// What the scan covers, including the parts before its cursor and after `next`.
    pub coverage: AuditCoverage,
    /// Where to resume. `None` if the scan reached the end.
    pub next: Option<AuditKey>,
}

/// A matching entry.
pub struct FoundEntry {
    /// The decrypted entry.
    pub entry: AuditEntry,
    /// The ID of the secret that it is about, if that existed.
    pub secret: Option<SecretId>,
    /// The name key that it is about.
    pub name_key: Option<NameKey>,
}

/// The state of one scan.
struct Scan<'a> {
    log: &'a LogSnapshot,
    selector: &'a Selector,
    prefilter: Prefilter<'a>,
    newest_first: bool,
    start: AuditKey,
    stop_at: Option<Instant>,
    visit: &'a mut dyn FnMut(FoundEntry) -> ControlFlow<()>,
    progress: &'a mut dyn FnMut(ScanProgress) -> ControlFlow<()>,
    /// If set, it receives the matching entries instead of `visit`, and nothing is decrypted.
    count: Option<&'a mut EntryCounter<'a>>,
    /// Whether the entries of the live log with the outcome `done` are left out.
    skips_done: bool,
    candidate_count: u64,
    /// The time of the last candidate.
    reached_ms: Option<u64>,
    /// Whether a matching entry was about the window of a key.
    has_key_counts: bool,
    /// Whether one was about a window for repeated reads.
    has_read_counts: bool,
    coverage: AuditCoverage,
}

/// Receives an entry, and whether it is in the live log.
pub(crate) type EntryCounter<'a> = dyn FnMut(&AuditRecord, bool) + 'a;

/// Whether a scan continues. `Break` has the key at which to resume.
type Flow = ControlFlow<AuditKey>;

const FIRST_KEY: AuditKey = AuditKey {
    index: 0,
    position: 0,
    step: 0,
};
const LAST_KEY: AuditKey = AuditKey {
    index: u64::MAX,
    position: u32::MAX,
    step: u16::MAX,
};

impl FoundEntry {
    /// The decrypted details, unless the entry has none or they cannot be decrypted.
    pub fn details(&self) -> Option<&PlainRecord> {
        self.entry.plain.as_ref().ok()?.as_ref()
    }

    /// The entry as a search returns it.
    pub fn to_wire(&self, mounts: &MountDirectory) -> AuditSearchEntry {
        let mut wire = AuditSearchEntry::from(self.entry.with_access(|store| mounts.uri_mount(store)));
        wire.is_internal = self.entry.is_internal();
        wire.last_read_ms = self
            .entry
            .repeated_reads()
            .and_then(|reads| Some(self.entry.date_of(reads.counted?.last_ms)));
        if let Some(details) = self.details() {
            wire.summary.clone_from(&details.summary);
            let name = redact_tokens(details.name.as_deref().unwrap_or_default());
            wire.path = details
                .store_path()
                .map(|store| mounts.mount_path(&store) + &*name);
            wire.paths = details.subject_paths(|store| mounts.mount_path(store));
            wire.identity = details.identity.as_deref().cloned();
        }
        wire
    }
}

impl LogSnapshot {
    /// The state at the snapshot.
    pub fn view(&self) -> &Arc<StateView> {
        &self.view
    }

    /// The keys that decrypt that state.
    pub fn keyring(&self) -> &Arc<Keyring> {
        &self.keyring
    }

    /// Calls `visit` for each matching entry, and `progress` after each batch of candidates. Either can stop the scan. The
    /// entry at which `visit` stops is the first one after resuming. This blocks.
    pub fn scan(
        &self,
        selector: &Selector,
        options: ScanOptions,
        visit: &mut dyn FnMut(FoundEntry) -> ControlFlow<()>,
        progress: &mut dyn FnMut(ScanProgress) -> ControlFlow<()>,
    ) -> Result<ScanResult, OperationError> {
        self.run_scan(selector, options, visit, progress, None, false)
    }

    /// Like [`Self::scan`] without decrypting, for a selector that filters only by time, action and outcome. With
    /// `skips_done` it must filter only by time, and the live log's entries with the outcome `done` are not visited.
    pub(crate) fn scan_unencrypted_fields(
        &self,
        selector: &Selector,
        options: ScanOptions,
        skips_done: bool,
        count: &mut EntryCounter<'_>,
    ) -> Result<ScanResult, OperationError> {
        let proceed = ControlFlow::Continue(());
        self.run_scan(
            selector,
            options,
            &mut |_| proceed,
            &mut |_| proceed,
            Some(&mut |record: &AuditRecord, is_live: bool| count(record, is_live)),
            skips_done,
        )
    }

    fn run_scan<'a>(
        &'a self,
        selector: &'a Selector,
        options: ScanOptions,
        visit: &'a mut dyn FnMut(FoundEntry) -> ControlFlow<()>,
        progress: &'a mut dyn FnMut(ScanProgress) -> ControlFlow<()>,
        count: Option<&'a mut EntryCounter<'a>>,
        skips_done: bool,
    ) -> Result<ScanResult, OperationError> {
        let end_of_log = if options.newest_first { LAST_KEY } else { FIRST_KEY };
        let names = ExactNames::look_up(self, selector)?;
        let mut notices = selector.notices.clone();
        if options.cursor.is_none() {
            notices.extend(secret_history::notices(self, selector, names.as_ref())?);
            notices.extend(selector.read_window_notice());
        }
        let mut scan = Scan {
            log: self,
            selector,
            prefilter: Prefilter::new(selector, &self.keyring, names),
            newest_first: options.newest_first,
            start: options.cursor.unwrap_or(end_of_log),
            stop_at: options.time_limit.map(|limit| Instant::now() + limit),
            visit,
            progress,
            count,
            skips_done,
            candidate_count: 0,
            reached_ms: None,
            has_key_counts: false,
            has_read_counts: false,
            coverage: AuditCoverage::default(),
        };
        scan.coverage.notices = notices;
        for gap in gaps::of_selector(self, selector)? {
            scan.coverage.add_gap(gap);
        }
        let next = scan.run()?.break_value();
        let coverage = scan.coverage;
        Ok(ScanResult { coverage, next })
    }

    /// Says whether the secret that a selector names exactly was renamed, was deleted or never existed. A scan's coverage
    /// includes these notices. This blocks.
    pub fn history_notices(&self, selector: &Selector) -> io::Result<Vec<String>> {
        secret_history::notices(self, selector, ExactNames::look_up(self, selector)?.as_ref())
    }

    pub(crate) fn decrypt(&self, records: &[(AuditKey, AuditRecord)]) -> io::Result<Vec<AuditEntry>> {
        AuditEntry::open_all(&self.view, &self.keyring, &self.commitments, records)
    }
}

impl Scan<'_> {
    fn run(&mut self) -> io::Result<Flow> {
        let (parts, keys) = self.plan()?;
        if self.newest_first
            && let flow @ Flow::Break(_) = self.scan_live()?
        {
            return Ok(flow);
        }
        for part in in_order(parts, self.newest_first) {
            match self.scan_bundle(&part, &keys) {
                Ok(Flow::Continue(())) => {}
                Ok(flow) => return Ok(flow),
                Err(error) => self.skip_bundle(&part, &error),
            }
        }
        if self.newest_first {
            return Ok(Flow::Continue(()));
        }
        self.scan_live()
    }

    /// Works out the coverage. Returns the parts of the archive that are left to read, and the keys that verify them.
    fn plan(&mut self) -> io::Result<(Vec<ArchivePart>, Vec<String>)> {
        let (log, selector) = (self.log, self.selector);
        let (since_ms, now_ms) = (selector.since_ms.unwrap_or(0), log.view.time_ms());
        let oldest = log
            .view
            .audit(&AuditFilter::default(), None, 1, false)?
            .records
            .pop();
        let live_ms = oldest.as_ref().map_or(now_ms, |(_, record)| record.time_ms);
        let (mut plan, mut keys) = (ArchivePlan::default(), Vec::new());
        if log.view.meta().audit.pruned_through.is_some() && since_ms <= live_ms {
            let leaf = match &oldest {
                Some((key, _)) => log.view.audit_tree()?.leaf_of(*key)?,
                None => None,
            };
            match log.archive.as_ref().zip(leaf) {
                Some((archive, leaf)) => {
                    keys = VerifierKeys::read(&log.cluster, &log.keyring)?.of_log();
                    let live = LiveStart {
                        leaf,
                        time_ms: live_ms,
                    };
                    plan = archive.plan(&Log::of(&log.view, &log.keyring)?, &keys, live);
                }
                None => plan.gaps.push(PrunedPeriod {
                    since_ms: None,
                    until_ms: live_ms,
                }),
            }
        }
        let available_ms = plan
            .parts
            .first()
            .map_or(live_ms, |part| part.bundle.first.time_ms);
        let calendar = log.view.calendar();
        self.coverage.until_ms = calendar.ordered_date_ms(selector.until_ms.unwrap_or(now_ms).min(now_ms));
        self.coverage.since_ms = calendar
            .ordered_date_ms(since_ms.max(available_ms))
            .min(self.coverage.until_ms);
        self.coverage.notices.extend(plan.notices);
        for gap in plan.gaps {
            self.add_pruned(gap);
        }
        if selector.needs_identities() {
            let indexed_ms = log.view.identities_indexed_since_ms()?;
            if indexed_ms.is_none() {
                let notice = "entries name an identity only if their node has been upgraded, and not all nodes have been";
                self.coverage.notices.push(notice.to_owned());
            }
            let indexed_ms = Some(calendar.ordered_date_ms(indexed_ms.unwrap_or(now_ms)));
            self.coverage.identities_since_ms =
                indexed_ms.filter(|time_ms| *time_ms > self.coverage.since_ms);
            // Not `add_gap`, because clients that do not know gaps print `identities_since_ms`.
            let gap = self.coverage.identities_since_ms.map(gaps::before_identities);
            self.coverage.gaps.extend(gap);
        }

        let mut parts = plan.parts;
        parts.retain(|part| {
            selector.overlaps(part.bundle.first.time_ms, part.until_ms)
                && selector.scan_since_ms() <= Some(part.until_ms)
        });
        self.coverage.is_archive_used = !parts.is_empty();
        // The parts that start at or before the cursor.
        let started_parts = parts.partition_point(|part| part.bundle.first.key <= self.start);
        if self.newest_first {
            parts.truncate(started_parts);
        } else if Some(self.start) > log.view.meta().audit.pruned_through {
            parts.clear();
        } else {
            parts.drain(..started_parts.saturating_sub(1));
        }
        Ok((parts, keys))
    }

    /// Adds the part of a pruned period that is in the selected period to the coverage.
    fn add_pruned(&mut self, gap: PrunedPeriod) {
        if self.selector.overlaps(gap.since_ms.unwrap_or(0), gap.until_ms) {
            let calendar = self.log.view.calendar();
            self.coverage.add_gap(gaps::pruned(PrunedPeriod {
                since_ms: calendar.date_bound_ms(gap.since_ms.max(self.selector.since_ms)),
                until_ms: calendar
                    .ordered_date_ms(gap.until_ms.min(self.selector.until_ms.unwrap_or(u64::MAX))),
            }));
        }
    }

    fn skip_bundle(&mut self, part: &ArchivePart, error: &io::Error) {
        if let Some(archive) = &self.log.archive {
            archive.forget(&part.bundle);
        }
        self.coverage
            .add_notice(report_unreadable(&part.bundle.path, error));
        self.add_pruned(PrunedPeriod {
            since_ms: Some(part.bundle.first.time_ms),
            until_ms: part.until_ms,
        });
    }

    fn scan_bundle(&mut self, part: &ArchivePart, keys: &[String]) -> io::Result<Flow> {
        let (mut file, index) = part.bundle.open(keys)?;
        for chunk in in_order(index.chunks.iter().collect(), self.newest_first) {
            let (from, to) = match self.newest_first {
                true => (chunk.last, chunk.first),
                false => (chunk.first, chunk.last),
            };
            if chunk.leaves.start >= part.end
                || self.precedes_start(to.key)
                || !self.selector.overlaps(chunk.first.time_ms, chunk.last.time_ms)
            {
                continue;
            }
            // A chunk that extends into the live log has no key at which a scan towards older entries could resume.
            if chunk.leaves.end <= part.end && self.should_stop_at(from.key) {
                return Ok(Flow::Break(from.key));
            }
            for archived_entry in in_order(chunk.read(&mut file, part.end)?, self.newest_first) {
                if self.precedes_start(archived_entry.key)
                    || !self.count_candidate(&archived_entry.record, false)
                {
                    continue;
                }
                let entry =
                    AuditEntry::from_bundle(&archived_entry.line).ok_or(io::ErrorKind::InvalidData)?;
                if self
                    .offer(&archived_entry.record, entry.dated(self.log.view.calendar()))
                    .is_break()
                {
                    return Ok(Flow::Break(archived_entry.key));
                }
            }
        }
        Ok(Flow::Continue(()))
    }

    fn scan_live(&mut self) -> io::Result<Flow> {
        let log = self.log;
        if self.newest_first && Some(self.start) <= log.view.meta().audit.pruned_through {
            return Ok(Flow::Continue(()));
        }
        let filters = self.index_filters()?;
        let mut locations = match &filters[..] {
            // A filter on exact names also matches by the name key alone.
            [filter] if self.prefilter.names.is_none() => log.locations.open(
                &self.selector.location,
                filter,
                &log.keyring,
                log.view.meta().audit.pruned_through,
                self.newest_first,
            ),
            _ => None,
        };
        let mut candidates = LiveCandidates::new(&log.view, filters, self.start, self.newest_first)?;
        while let Some(position) = candidates.position() {
            if let Some(next) = locations
                .as_ref()
                .and_then(|index| index.skip(position, &self.prefilter))
            {
                candidates.skip_to(next);
                continue;
            }
            if self.should_stop_at(position) {
                return Ok(Flow::Break(position));
            }
            let mut batch = candidates.next_batch()?;
            let is_new = |index: &LocationIndex<'_>| batch.first().is_some_and(|(key, _)| index.lacks(*key));
            let entries = match locations.as_mut() {
                Some(index) if is_new(index) => {
                    self.summarize_and_decrypt(index, &mut batch, candidates.position())?
                }
                _ => {
                    batch.retain(|(_, record)| self.count_candidate(record, true));
                    log.decrypt(&batch)?
                }
            };
            for ((key, record), entry) in batch.iter().zip(entries) {
                if self.offer(record, entry).is_break() {
                    return Ok(Flow::Break(*key));
                }
            }
        }
        Ok(Flow::Continue(()))
    }

    /// Adds a batch to the index of locations. Then it keeps the candidates that may match, and returns them decrypted.
    fn summarize_and_decrypt(
        &mut self,
        index: &mut LocationIndex<'_>,
        batch: &mut Vec<(AuditKey, AuditRecord)>,
        next: Option<AuditKey>,
    ) -> io::Result<Vec<AuditEntry>> {
        let (mut needed, mut are_candidates) = (Vec::new(), Vec::new());
        for (key, record) in batch.iter() {
            let is_candidate = self.count_candidate(record, true);
            if is_candidate || store_key(record).is_none() {
                needed.push((*key, record.clone()));
                are_candidates.push(is_candidate);
            }
        }
        let entries = self.log.decrypt(&needed)?;
        index.summarize(batch, &entries, next);
        let pairs = needed.into_iter().zip(entries).zip(are_candidates);
        let (candidates, entries) = pairs
            .filter_map(|(pair, is_candidate)| is_candidate.then_some(pair))
            .unzip();
        *batch = candidates;
        Ok(entries)
    }

    /// The index queries whose union contains all matching entries of the live log.
    fn index_filters(&mut self) -> io::Result<Vec<AuditFilter>> {
        let (actions, outcome) = (&self.selector.actions, self.selector.outcome);
        let base_filter = AuditFilter {
            since_ms: self.selector.scan_since_ms(),
            until_ms: self.selector.until_ms,
            actions: actions.clone(),
            // Nearly all entries are `done`, so that index alone would cost more than it saves.
            outcome: outcome.filter(|outcome| *outcome != OutcomeKind::Done || !actions.is_empty()),
            ..AuditFilter::default()
        };
        if self.skips_done {
            let outcomes = OutcomeKind::ALL.into_iter();
            let outcomes = outcomes.filter(|outcome| *outcome != OutcomeKind::Done);
            let filters = outcomes.map(|outcome| AuditFilter {
                outcome: Some(outcome),
                ..base_filter.clone()
            });
            return Ok(filters.collect());
        }
        let mut filters = vec![base_filter.clone()];
        if let Some((principals, identities)) = self.indexed_callers()? {
            let principal_filter = |principal| AuditFilter {
                principal: Some(principal),
                ..base_filter.clone()
            };
            filters = principals.into_iter().map(principal_filter).collect();
            if !identities.is_empty() {
                filters.push(AuditFilter {
                    identities,
                    ..base_filter
                });
            }
        }
        let names = self.prefilter.names.as_ref().map(|names| &names.used);
        let Some(names) = names.filter(|names| names.len() * filters.len() <= FILTERS_MAX) else {
            return Ok(filters);
        };
        let by_name = names.iter().flat_map(|name| {
            filters.iter().map(move |filter| AuditFilter {
                place: Some(name.key),
                ..filter.clone()
            })
        });
        // An aggregated denial for several secrets has no name key.
        let has_denials = outcome.is_none_or(|outcome| outcome == OutcomeKind::Denied);
        let denials = filters.iter().filter(|_| has_denials).map(|filter| AuditFilter {
            outcome: Some(OutcomeKind::Denied),
            ..filter.clone()
        });
        // A move is indexed by the old name only.
        let has_moves = self.selector.selects_kind(Action::Move, OutcomeKind::Done);
        let moves = filters.iter().filter(|_| has_moves).map(|filter| AuditFilter {
            actions: vec![Action::Move],
            ..filter.clone()
        });
        Ok(by_name.chain(denials).chain(moves).collect())
    }

    /// The principals and identities under which all matching entries are indexed, if those are known.
    fn indexed_callers(&mut self) -> io::Result<Option<(Vec<NameHmac>, Vec<NameHmac>)>> {
        let (log, selector) = (self.log, self.selector);
        if let Some(principals) = self
            .prefilter
            .principals
            .as_ref()
            .filter(|principals| principals.len() <= FILTERS_MAX)
        {
            return Ok(Some((principals.iter().copied().collect(), Vec::new())));
        }
        let has_index = log.view.identities_indexed_since_ms()?.is_some();
        match &selector.identity {
            Some(IdentityFilter::Indexed { keys, .. }) if has_index || keys.is_empty() => {
                let identities = keys.iter().map(|key| log.keyring.identity(key)).collect();
                Ok(Some((
                    Vec::from_iter(self.prefilter.identity_principal),
                    identities,
                )))
            }
            Some(IdentityFilter::Accessor(accessor)) if has_index => {
                let creation = creation_filter(log, accessor);
                let principal = principal_of_accessor(log, accessor)?;
                if principal.is_none() {
                    let notice = "the live log does not record the creation of a token with this accessor; check that \
                                  it is correct. Only `conclave report exposure` also accepts that of a secret ID or \
                                  a wrapping token";
                    self.coverage.add_notice(notice.to_owned());
                }
                Ok(principal.map(|principal| (vec![log.keyring.principal(&principal)], creation.identities)))
            }
            _ => Ok(None),
        }
    }

    /// Whether a key comes before the cursor in the direction of the scan.
    fn precedes_start(&self, key: AuditKey) -> bool {
        if self.newest_first {
            key > self.start
        } else {
            key < self.start
        }
    }

    /// Counts a candidate, and returns whether it needs to be decrypted.
    fn count_candidate(&mut self, record: &AuditRecord, is_live: bool) -> bool {
        self.candidate_count += 1;
        self.reached_ms = Some(record.time_ms);
        let may_match = self.prefilter.may_match(record);
        match &mut self.count {
            Some(count) if may_match => {
                count(record, is_live);
                false
            }
            _ => may_match,
        }
    }

    /// Visits an entry if it matches.
    fn offer(&mut self, record: &AuditRecord, entry: AuditEntry) -> ControlFlow<()> {
        if self.prefilter.may_hide_match(record, &entry) {
            self.coverage.add_gap(gaps::unnamed_subjects(&entry));
        }
        if !self.prefilter.matches(record, &entry) {
            return ControlFlow::Continue(());
        }
        if !self.has_key_counts && entry.key_use().is_some_and(KeyUseDetails::is_windowed) {
            self.has_key_counts = true;
            self.coverage.add_notice(KEY_COUNTS_NOTICE.to_owned());
        }
        if !self.has_read_counts && entry.repeated_reads().is_some() {
            self.has_read_counts = true;
            self.coverage.add_notice(READ_COUNTS_NOTICE.to_owned());
        }
        (self.visit)(FoundEntry {
            entry,
            secret: record.secret.filter(|_| record.lease().is_none()),
            name_key: record.place,
        })
    }

    /// Reports progress, and returns whether to stop before `position`. A scan never stops where it started.
    fn should_stop_at(&mut self, position: AuditKey) -> bool {
        if position == self.start || self.precedes_start(position) {
            return false;
        }
        let (since_ms, until_ms) = (self.coverage.since_ms, self.coverage.until_ms);
        let reached_ms = self.log.view.calendar().date_bound_ms(self.reached_ms);
        let done_ms = reached_ms.map_or(0, |reached_ms| match self.newest_first {
            true => until_ms.saturating_sub(reached_ms),
            false => reached_ms.saturating_sub(since_ms),
        });
        let progress = ScanProgress {
            examined: self.candidate_count,
            fraction: (done_ms as f64 / (until_ms - since_ms).max(1) as f64).min(1.0),
        };
        (self.progress)(progress).is_break() || self.stop_at.is_some_and(|stop_at| Instant::now() >= stop_at)
    }
}

/// Puts items that are in log order into the order of the scan.
fn in_order<T>(mut items: Vec<T>, newest_first: bool) -> Vec<T> {
    if newest_first {
        items.reverse();
    }
    items
}
