//! Verifies an audit bundle offline, entry by entry, against a checkpoint that the given keys signed.
//!
//! Invariant: a bundle without faults holds every entry in its declared scope, unaltered. Each entry has its
//! own proof, so a bad entry is identified and the others stay valid. No proof covers the scope itself, so
//! the user must check that it is the one they requested. A scope that cannot be proven complete is a fault.

pub use conclave_shared_errors::audit::{Fault, VerifyError};
pub use conclave_types::time::format_time_ms;

use super::{
    AuditEntry, PlainRecord,
    action_names::{action_name, outcome_name, parse_action, parse_outcome},
    bundle_gaps::BundleGaps,
    checkpoint::Checkpoint,
    log::ContinuedLog,
    lost::{self, lost_fault, lost_gap},
    misdated::header_dates,
    plain_record::commitment,
    proven_action,
};
use conclave_cluster::{
    audit::{HASH_BYTES, LostRange, NameKeyLeaf, NameKeyPath, NameKeyProof, leaf_hash, parse_preimage},
    model::{Action, AuditRecord, NameKey},
};
use conclave_proto::{
    audit_gap::{AuditGap, GapKind},
    bundle::{BundleHeader, BundleTrailer, ExportReceipt, FORMAT, Preimage, ProvenRecord},
};
use conclave_types::name::{FullName, SecretName, StorePath};
use serde::Serialize;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet, HashSet},
    mem,
    ops::{Range, RangeInclusive},
};
use tlog_tiles::Hash;

/// Verifies a bundle line by line.
pub struct Verifier {
    header: BundleHeader,
    checkpoint: Checkpoint,
    secret: Option<FullName>,
    /// The positions seen: leaf indexes or, in a bundle about one secret, that secret's sequence numbers.
    positions: BTreeSet<u64>,
    /// The leaf at each of a secret's positions, if the log has lost ranges.
    leaves: BTreeMap<u64, u64>,
    /// The first 128 bits of each commitment, which suffice to detect duplicates.
    commitments: HashSet<u128>,
    first: Option<VerifiedEntry>,
    last: Option<VerifiedEntry>,
    /// The number of entries before and after the requested time range. One neighbour is allowed on each
    /// side.
    neighbours: [u64; 2],
    /// The number of entries in the time range whose action or outcome is not selected.
    unselected_count: u64,
    /// Whether an opened entry has tied the secret's name to the name key that all entries share.
    is_named: bool,
    /// The leaf index and claimed position of each entry whose proof failed.
    altered_entries: Vec<(u64, Option<u64>)>,
    key_uses: KeyUseTotals,
    repeated_reads: RepeatedReadTotals,
    gaps: BundleGaps,
    faults: Vec<Fault>,
    has_ended: bool,
}

/// The result of verifying a bundle.
#[derive(Debug)]
pub struct Report {
    /// The checkpoint that the entries were verified against.
    pub checkpoint: Checkpoint,
    /// The secret that the bundle claims to cover. `None` means all entries.
    pub secret: Option<String>,
    /// The secret's mount, as in the `store` field of entries. `None` is the default mount.
    pub store: Option<String>,
    /// The actions that the bundle claims to cover. Empty means all.
    pub actions: Vec<String>,
    /// The outcome that the bundle claims to cover. `None` means all.
    pub outcome: Option<String>,
    /// The unproven description of a filter that makes the bundle partial.
    pub partial: Option<String>,
    /// The proven receipts of the export.
    pub receipts: Vec<ExportReceipt>,
    /// The start of the claimed time range, in Unix milliseconds.
    pub since_ms: Option<u64>,
    /// The exclusive end of the claimed time range, in Unix milliseconds.
    pub until_ms: Option<u64>,
    /// The range of leaves, if the bundle is part of an archive.
    pub leaves: Option<Range<u64>>,
    /// The number of selected entries, not counting the neighbours of the time range.
    pub records: u64,
    /// The uses of keys among them.
    pub key_uses: KeyUseTotals,
    /// How many of them open a window for repeated reads, or count its reads.
    pub repeated_read_records: u64,
    /// The number of reads that those stand for. There may have been more.
    pub repeated_reads: u64,
    /// The gap left by pruning, if pruning was allowed.
    pub allowed: Option<Fault>,
    /// What the bundle cannot show, even if it has no faults.
    pub gaps: Vec<AuditGap>,
    /// The faults found. Empty if the whole bundle is proven.
    pub faults: Vec<Fault>,
}

/// The successful uses of keys in a bundle.
#[derive(Clone, Copy, Default, Debug, Serialize)]
pub struct KeyUseTotals {
    /// The number of entries.
    pub records: u64,
    /// The number of calls that they stand for.
    pub calls: u64,
    /// Whether calls were counted in windows, so that there may have been more.
    pub has_windows: bool,
}

/// The entries in a bundle that open a window for repeated reads, or count its reads.
#[derive(Default)]
struct RepeatedReadTotals {
    records: u64,
    reads: u64,
}

/// The maximum number of faults reported.
const FAULTS_MAX: usize = 1000;

#[derive(Clone, Copy)]
struct VerifiedEntry {
    position: u64,
    time_ms: u64,
    name_key: Option<NameKey>,
    leaf_hash: [u8; HASH_BYTES],
    /// The leaf hash of the previous entry with the same name key.
    previous_leaf: [u8; HASH_BYTES],
}

impl Verifier {
    /// Parses the header line and verifies its checkpoint. The log must continue the checkpoint `previous`.
    pub fn begin(line: &str, keys: &[String], previous: Option<&Checkpoint>) -> Result<Self, VerifyError> {
        let header: BundleHeader = serde_json::from_str(line).map_err(|error| not_a_bundle_error(&error))?;
        if header.conclave_audit_bundle != FORMAT {
            return Err(VerifyError::Format(header.conclave_audit_bundle));
        }
        let checkpoint = Checkpoint::open(&header.checkpoint, keys)?;
        Self::of(header, checkpoint, previous)
    }

    /// Starts without checking signatures, so that a bundle's writer can check that it is complete.
    pub fn of_own(header: BundleHeader) -> Result<Self, VerifyError> {
        let checkpoint = Checkpoint::read_unverified(&header.checkpoint)?;
        Self::of(header, checkpoint, None)
    }

    fn of(
        header: BundleHeader,
        checkpoint: Checkpoint,
        previous: Option<&Checkpoint>,
    ) -> Result<Self, VerifyError> {
        let secret = claimed_secret(&header)?;
        check_scope(&header)?;
        let is_about_more = secret.is_some() || header.since_ms.or(header.until_ms).is_some();
        if header.leaves.is_some() && is_about_more {
            let reason = "its header combines a range of records with a secret or a time range";
            return Err(VerifyError::NoBundle(reason.to_owned()));
        }
        let fault = previous.and_then(|previous| broken_continuation(&header, &checkpoint, previous));
        Ok(Self {
            gaps: BundleGaps::new(&checkpoint),
            header,
            checkpoint,
            secret,
            positions: BTreeSet::new(),
            leaves: BTreeMap::new(),
            commitments: HashSet::new(),
            first: None,
            last: None,
            neighbours: [0; 2],
            unselected_count: 0,
            is_named: false,
            altered_entries: Vec::new(),
            key_uses: KeyUseTotals::default(),
            repeated_reads: RepeatedReadTotals::default(),
            faults: fault.into_iter().collect(),
            has_ended: false,
        })
    }

    /// Verifies the next line. `number` is its line number.
    pub fn read(&mut self, number: u64, line: &str) {
        let line_fault = |reason: &str| Fault::Malformed {
            line: number,
            // The reason can quote untrusted input.
            reason: reason.escape_debug().to_string(),
        };
        if self.has_ended {
            return self.add_fault(line_fault("it follows the end"));
        }
        if let Ok(BundleTrailer { records }) = serde_json::from_str(line) {
            self.has_ended = records >= self.positions.len() as u64;
            return;
        }
        match serde_json::from_str(line) {
            Ok(record) => self.add(&record),
            Err(error) => self.add_fault(line_fault(&error.to_string())),
        }
    }

    /// Whether the trailer was read.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Marks the bundle as complete, in place of a trailer line.
    pub fn end(&mut self) {
        self.has_ended = true;
    }

    /// Checks for missing entries and returns the report. Pruned entries are a fault unless `allow_pruned` is
    /// set.
    pub fn finish(mut self, allow_pruned: bool) -> Report {
        if !self.has_ended {
            self.add_fault(Fault::CutOff);
        }
        // An entry with a bad proof was inserted if the real one is present too. Otherwise it replaced the
        // real one.
        for (leaf, position) in mem::take(&mut self.altered_entries) {
            let is_added = position.is_some_and(|position| !self.positions.insert(position));
            self.add_fault(if is_added {
                Fault::MadeUp { leaf }
            } else {
                Fault::Altered { leaf }
            });
        }
        let allowed_gap = if self.header.scope.partial.is_some() {
            // Not `add_fault`, so that no number of other faults can displace it.
            self.faults.push(Fault::Partial);
            None
        } else {
            self.check_completeness(allow_pruned)
        };
        let mut receipts = Vec::new();
        for line in mem::take(&mut self.header.scope.receipts) {
            match self.open_receipt(&line) {
                Some(receipt) => receipts.push(receipt),
                None => self.add_fault(Fault::InvalidReceipt { leaf: line.leaf }),
            }
        }
        let mut gaps = self.gaps.finish(&self.header);
        // Nothing proves from which time the numbers that a secret's chain skips are.
        if self
            .faults
            .iter()
            .any(|fault| matches!(fault, Fault::LostAbout(_)))
        {
            gaps.extend(
                self.checkpoint
                    .lost
                    .iter()
                    .map(|range| lost_gap(range, &self.checkpoint.calendar)),
            );
        } else {
            gaps.extend(
                lost::in_scope(&self.checkpoint, &self.header)
                    .map(|range| lost_gap(range, &self.checkpoint.calendar)),
            );
        }
        if let Some(fault @ Fault::Gone { until_ms }) = &allowed_gap {
            gaps.push(AuditGap::new(GapKind::Pruned, fault.to_string()).during(None, Some(*until_ms)));
        }
        let (since_ms, until_ms) = header_dates(&self.checkpoint.calendar, &self.header);
        let skipped_count = self.unselected_count + self.neighbours.iter().sum::<u64>();
        Report {
            checkpoint: self.checkpoint,
            secret: self.header.secret,
            store: self.secret.and_then(|name| name.store_path().store_field()),
            actions: self.header.scope.actions,
            outcome: self.header.scope.outcome,
            partial: self.header.scope.partial,
            receipts,
            since_ms,
            until_ms,
            leaves: self.header.leaves,
            records: (self.positions.len() as u64).saturating_sub(skipped_count),
            key_uses: self.key_uses,
            repeated_read_records: self.repeated_reads.records,
            repeated_reads: self.repeated_reads.reads,
            allowed: allowed_gap,
            gaps,
            faults: self.faults,
        }
    }

    /// Adds a fault for each gap. Returns the gap left by pruning instead, if that is allowed.
    fn check_completeness(&mut self, allow_pruned: bool) -> Option<Fault> {
        if self.secret.is_some() && self.last.is_some() && !self.is_named {
            self.add_fault(Fault::SecretUnnamed);
        }
        let positions: Vec<u64> = self.positions.iter().copied().collect();
        for neighbours in positions.windows(2) {
            let next = self.next_position(neighbours[0] + 1);
            if next < neighbours[1] {
                self.add_fault(self.missing(next..=neighbours[1] - 1));
            }
        }
        if self.secret.is_none() {
            let lost_ranges = lost::in_scope(&self.checkpoint, &self.header);
            let unpruned_ranges = lost_ranges.filter(|range| range.end_leaf > self.checkpoint.roots.first);
            self.faults.extend(unpruned_ranges.map(lost_fault));
        }
        let mut allowed_gap = None;
        match self.first.and_then(|first| self.missing_before(&first)) {
            gap @ Some(Fault::Gone { .. }) if allow_pruned => allowed_gap = gap,
            missing => missing.into_iter().for_each(|fault| self.add_fault(fault)),
        }
        let is_the_end = self.last.is_some_and(|last| self.is_the_end(&last));
        match (is_the_end, self.signed_end(), positions.last()) {
            (true, ..) => {}
            (false, Some(end), Some(last)) if last + 1 < end => {
                self.add_fault(Fault::Missing(last + 1..=end - 1))
            }
            // An altered entry is in the last position and was already reported.
            (false, Some(end), Some(last)) if last + 1 == end => {}
            (false, ..) => self.add_fault(Fault::EndUnproven),
        }
        allowed_gap
    }

    /// Returns the receipt in an entry, if the entry is proven and is about this secret and time range.
    fn open_receipt(&self, line: &ProvenRecord) -> Option<ExportReceipt> {
        let (_, record) = parse_preimage(&line.preimage)?;
        let opening = line.opening.as_ref()?;
        let details: PlainRecord = serde_json::from_str(&opening.plain).ok()?;
        let receipt = ExportReceipt::from_detail(details.detail.as_deref()?)?;
        let period = (receipt.selection.since_ms, receipt.selection.until_ms);
        let is_proven = self.is_in_tree(line, leaf_hash(&line.preimage))
            && commitment(opening.salt.0, opening.plain.as_bytes()) == record.commitment
            && record.action == Action::AuditRead
            && details.forgery_evidence(&record).is_none()
            && details.is_about(self.secret.as_ref()?)
            && period == (self.header.since_ms, self.header.until_ms);
        is_proven.then_some(receipt)
    }

    /// Whether the entry's inclusion proof leads to the checkpoint's root.
    fn is_in_tree(&self, line: &ProvenRecord, leaf_hash: [u8; HASH_BYTES]) -> bool {
        let roots = &self.checkpoint.roots;
        let proof = line.proof.iter().map(|hash| Hash(hash.0)).collect();
        line.leaf < roots.size
            && tlog_tiles::check_record(&proof, roots.size, Hash(roots.tree), line.leaf, Hash(leaf_hash))
                .is_ok()
    }

    /// Whether the entry has one of the claimed actions and the claimed outcome.
    fn is_selected(&self, record: &AuditRecord) -> bool {
        let scope = &self.header.scope;
        scope.selects(action_name(record.action), outcome_name(record.outcome))
    }

    /// Verifies the next entry.
    pub fn add(&mut self, line: &ProvenRecord) {
        let (leaf, size) = (line.leaf, self.checkpoint.roots.size);
        if leaf >= size {
            return self.add_fault(Fault::Added { leaf, size });
        }
        let leaf_hash = leaf_hash(&line.preimage);
        if !self.is_in_tree(line, leaf_hash) {
            let claimed_position = parse_preimage(&line.preimage).map(|(_, record)| record.place_count);
            let position = if self.secret.is_some() {
                claimed_position
            } else {
                Some(leaf)
            };
            self.altered_entries.push((leaf, position));
            return;
        }
        let Some((_, record)) = parse_preimage(&line.preimage) else {
            return self.add_fault(Fault::Unknown { leaf });
        };
        let is_of_the_part = |leaves: &Range<u64>| leaves.contains(&leaf);
        if !self.header.leaves.as_ref().is_none_or(is_of_the_part) {
            return self.add_fault(Fault::OtherPart { leaf });
        }
        self.check_readable_fields(line, &record);
        self.check_time(leaf, record.time_ms);
        self.gaps.add_entry(leaf, record.time_ms);
        if self.secret.is_some() && !self.is_about_the_secret(line, &record) {
            return self.add_fault(Fault::OtherSecret { leaf });
        }
        self.is_named |= line.opening.is_some();
        if self.outside(record.time_ms).is_none() && self.is_selected(&record) {
            self.key_uses.add(line, &record);
            self.repeated_reads.add(line);
        }
        let entry = VerifiedEntry {
            position: if self.secret.is_some() {
                record.place_count
            } else {
                leaf
            },
            time_ms: record.time_ms,
            name_key: record.place,
            leaf_hash,
            previous_leaf: record.previous_leaf,
        };
        if self.check_order(leaf, entry) {
            self.check_caller(line, &record);
            if !self.is_selected(&record) && self.outside(record.time_ms).is_none() {
                self.unselected_count += 1;
            }
        }
    }

    /// Checks that the entry's caller details belong to it and to no other entry. An attacker with a node
    /// certificate but no keys can attach another entry's details to their own command.
    fn check_caller(&mut self, line: &ProvenRecord, record: &AuditRecord) {
        let leaf = line.leaf;
        let opening = line.opening.as_ref();
        let details = opening.and_then(|opening| serde_json::from_str::<PlainRecord>(&opening.plain).ok());
        let is_doubtful = details.is_some_and(|details| details.forgery_evidence(record).is_some());
        let commitment_prefix = record.commitment.first_chunk().copied().map(u128::from_be_bytes);
        let is_new = record.commitment == [0; HASH_BYTES]
            || commitment_prefix.is_none_or(|prefix| self.commitments.insert(prefix));
        if is_doubtful || !is_new {
            self.add_fault(Fault::Forged { leaf });
        }
    }

    /// Checks that the human-readable fields match the proven preimage.
    fn check_readable_fields(&mut self, line: &ProvenRecord, record: &AuditRecord) {
        let leaf = line.leaf;
        let is_opened = match &line.opening {
            Some(opening) => commitment(opening.salt.0, opening.plain.as_bytes()) == record.commitment,
            None => {
                // Entries that the cluster writes itself have no encrypted details.
                let is_in_scope = self.outside(record.time_ms).is_none() && self.is_selected(record);
                if record.commitment != [0; HASH_BYTES] && is_in_scope {
                    self.add_fault(Fault::Unopened { leaf });
                }
                true
            }
        };
        for (is_recorded, field) in [
            (line.time_ms == record.time_ms, "time"),
            (line.action == action_name(record.action), "action"),
            (line.outcome == outcome_name(record.outcome), "outcome"),
            (is_opened, "opening (who, from where, about what)"),
        ] {
            if !is_recorded {
                self.add_fault(Fault::FieldAltered { leaf, field });
            }
        }
    }

    /// Checks that only the two neighbours are outside the time range.
    fn check_time(&mut self, leaf: u64, time_ms: u64) {
        let Some(side) = self.outside(time_ms) else {
            return;
        };
        self.neighbours[side] += 1;
        if self.neighbours[side] > 1 {
            self.add_fault(Fault::OtherTime { leaf });
        }
    }

    /// Whether the entry has the secret's name in its decrypted details, and the same name key as the other
    /// entries. An entry that is not selected needs no details.
    fn is_about_the_secret(&self, line: &ProvenRecord, record: &AuditRecord) -> bool {
        let opening = line.opening.as_ref();
        let details = opening.and_then(|opening| serde_json::from_str::<PlainRecord>(&opening.plain).ok());
        let name = self.secret.as_ref();
        let is_named = details.is_some_and(|details| name.is_some_and(|name| details.is_about(name)));
        let has_same_key = self.last.is_none_or(|last| last.name_key == record.place);
        let is_withheld = line.opening.is_none() && !self.is_selected(record);
        (is_named || is_withheld) && has_same_key && record.place.is_some()
    }

    /// Checks that positions are unique and ascending. Returns whether this one is new.
    fn check_order(&mut self, leaf: u64, entry: VerifiedEntry) -> bool {
        let is_new = self.positions.insert(entry.position);
        if self.secret.is_some() && !self.checkpoint.lost.is_empty() {
            self.leaves.insert(entry.position, leaf);
        }
        if self.last.is_none_or(|last| last.position < entry.position) {
            self.last = Some(entry);
        } else {
            self.add_fault(if is_new {
                Fault::Moved { leaf }
            } else {
                Fault::Repeated { leaf }
            });
        }
        if self.first.is_none_or(|first| entry.position < first.position) {
            self.first = Some(entry);
        }
        is_new
    }

    /// Returns a fault if entries in the bundle's scope precede its first entry.
    fn missing_before(&self, first: &VerifiedEntry) -> Option<Fault> {
        let roots = &self.checkpoint.roots;
        let gone_fault = |time_ms: u64| Fault::Gone {
            until_ms: self.checkpoint.calendar.ordered_date_ms(time_ms),
        };
        let since_ms = self.header.since_ms.unwrap_or(0);
        // An altered entry can precede the first valid one.
        let position = self
            .positions
            .first()
            .map_or(first.position, |position| *position);
        if let Some(leaves) = &self.header.leaves {
            let is_missing = position > leaves.start;
            return is_missing.then(|| Fault::Missing(leaves.start..=position - 1));
        }
        let lowest = self.next_position(if self.secret.is_some() { 1 } else { roots.first });
        if first.time_ms < since_ms {
            None
        } else if position > lowest {
            match self.pruned_before(first) {
                Some(pruned_ms) if pruned_ms < since_ms => None,
                Some(pruned_ms) => Some(gone_fault(pruned_ms)),
                None => Some(self.missing(lowest..=position - 1)),
            }
        } else {
            let until_ms = roots.gone_until_ms;
            let is_gone = self.secret.is_none() && until_ms > 0 && since_ms <= until_ms;
            is_gone.then(|| gone_fault(until_ms))
        }
    }

    /// Returns the time of the secret's previous entry, if that was pruned.
    fn pruned_before(&self, first: &VerifiedEntry) -> Option<u64> {
        let Preimage(preimage) = self.header.pruned.as_ref()?;
        let (_, record) = parse_preimage(preimage).filter(|_| leaf_hash(preimage) == first.previous_leaf)?;
        Some(record.time_ms).filter(|time_ms| *time_ms <= self.checkpoint.roots.gone_until_ms)
    }

    fn missing(&self, positions: RangeInclusive<u64>) -> Fault {
        match self.secret {
            None => Fault::Missing(positions),
            Some(_) if self.may_be_lost(&positions) => Fault::LostAbout(positions),
            Some(_) => Fault::MissingAbout(positions),
        }
    }

    /// The first position from this one on that the bundle can have. A secret's lost positions are not known.
    fn next_position(&self, position: u64) -> u64 {
        match self.secret {
            None => LostRange::skip(&self.checkpoint.lost, position),
            Some(_) => position,
        }
    }

    /// Whether a lost range lies between the secret's entries that surround these positions.
    fn may_be_lost(&self, positions: &RangeInclusive<u64>) -> bool {
        let before = self.leaves.range(..*positions.start()).next_back();
        let after = self.leaves.range(*positions.end()..).next();
        let gap_leaves = before.map_or(0, |(_, leaf)| leaf + 1)..after.map_or(0, |(_, leaf)| *leaf);
        self.checkpoint
            .lost
            .iter()
            .any(|range| lost::overlaps(range, &gap_leaves))
    }

    /// Returns the exclusive leaf index at which the bundle must end, unless that depends on a secret or an
    /// end time.
    fn signed_end(&self) -> Option<u64> {
        let BundleHeader { leaves, until_ms, .. } = &self.header;
        let end = leaves
            .as_ref()
            .map_or(self.checkpoint.roots.size, |leaves| leaves.end);
        (self.secret.is_none() && until_ms.is_none()).then_some(end)
    }

    /// Whether it is proven that no entry in the bundle's scope follows this one.
    fn is_the_end(&self, last: &VerifiedEntry) -> bool {
        if self
            .header
            .until_ms
            .is_some_and(|until_ms| last.time_ms >= until_ms)
        {
            return true;
        }
        let roots = &self.checkpoint.roots;
        let Some(name_key) = last.name_key.filter(|_| self.secret.is_some()) else {
            return self.secret.is_none()
                && self.next_position(last.position + 1) >= self.signed_end().unwrap_or(roots.size);
        };
        let path = NameKeyPath::of(name_key);
        let proof = NameKeyProof {
            siblings: self.header.place_proof.iter().map(|hash| hash.0).collect(),
            found: Some(NameKeyLeaf::new(path, last.position, &last.leaf_hash)),
        };
        proof.root(path) == Some(roots.places)
    }

    /// Returns 0 if the time is before the requested range, 1 if it is after, and `None` if it is inside.
    fn outside(&self, time_ms: u64) -> Option<usize> {
        let BundleHeader {
            since_ms, until_ms, ..
        } = self.header;
        match (since_ms, until_ms) {
            (Some(since_ms), _) if time_ms < since_ms => Some(0),
            (_, Some(until_ms)) if time_ms >= until_ms => Some(1),
            _ => None,
        }
    }

    fn add_fault(&mut self, fault: Fault) {
        if self.faults.len() < FAULTS_MAX {
            self.faults.push(fault);
        }
    }
}

impl KeyUseTotals {
    fn add(&mut self, line: &ProvenRecord, record: &AuditRecord) {
        if proven_action(record.action, line) == Action::Use
            && let Some(entry) = AuditEntry::from_bundle(line)
            && let Some(key_use) = entry.key_use()
        {
            self.records += 1;
            self.calls += u64::from(entry.attempts);
            self.has_windows |= key_use.is_windowed();
        }
    }
}

impl RepeatedReadTotals {
    fn add(&mut self, line: &ProvenRecord) {
        // This saves parsing the other entries.
        if line
            .opening
            .as_ref()
            .is_some_and(|opening| opening.plain.contains(r#""repeated_reads":{"#))
            && let Some(entry) = AuditEntry::from_bundle(line)
            && entry.repeated_reads().is_some()
        {
            self.records += 1;
            self.reads += u64::from(entry.attempts);
        }
    }
}

impl Report {
    /// Whether the bundle is proven to have every entry that was ever logged in its scope.
    ///
    /// Aggregated denials are about no single secret, so they count against a secret's bundle only if it selects
    /// nothing but denials.
    pub fn is_complete(&self) -> bool {
        let is_in_scope = |gap: &AuditGap| gap.kind != GapKind::Aggregated || self.outcome.is_some();
        self.faults.is_empty()
            && self.allowed.is_none()
            && self.partial.is_none()
            && !self.gaps.iter().any(is_in_scope)
    }

    /// The secret as users know it: its full path, and for any but the default mount also the accessor, because
    /// several mounts can have had the same path.
    pub fn secret_label(&self) -> Option<String> {
        let name = self.secret.as_ref()?;
        Some(match (self.path(), &self.store) {
            (Some(path), None) => path,
            (Some(path), Some(store)) => format!("{path} (mount {store})"),
            (None, store) => format!("{name:?} in mount {}", store.as_deref().unwrap_or_default()),
        })
    }

    /// The secret's full path, if it is in the default mount or a receipt proves it.
    pub fn path(&self) -> Option<String> {
        let name = self.secret.as_ref()?;
        let proven = self.receipts.first().map(|receipt| receipt.path.clone());
        proven.or_else(|| self.store.is_none().then(|| format!("secret/{name}")))
    }

    /// Reports the lost ranges that overlap leaves which an archive lacks.
    pub fn add_lost(&mut self, ranges: &[LostRange], absent: &Range<u64>) {
        for range in ranges.iter().filter(|range| lost::overlaps(range, absent)) {
            self.faults.push(lost_fault(range));
            lost_gap(range, &self.checkpoint.calendar).add_to(&mut self.gaps);
        }
    }

    /// Merges this report on an archive bundle with the report on the next bundle.
    pub fn followed_by(mut self, next: Self) -> Self {
        let parts = self.leaves.clone().zip(next.leaves.clone());
        if let Some((leaves, next_leaves)) = &parts {
            self.add_lost(&next.checkpoint.lost, &(leaves.end..next_leaves.start));
        }
        self.faults
            .extend(parts.as_ref().and_then(
                |(leaves, next_leaves)| match leaves.end.cmp(&next_leaves.start) {
                    Ordering::Less => {
                        let first = LostRange::skip(&next.checkpoint.lost, leaves.end);
                        (first < next_leaves.start).then(|| Fault::Missing(first..=next_leaves.start - 1))
                    }
                    Ordering::Equal => None,
                    Ordering::Greater => Some(Fault::Repeated {
                        leaf: next_leaves.start,
                    }),
                },
            ));
        self.faults.extend(next.faults);
        next.gaps.into_iter().for_each(|gap| gap.add_to(&mut self.gaps));
        Self {
            records: self.records + next.records,
            key_uses: KeyUseTotals {
                records: self.key_uses.records + next.key_uses.records,
                calls: self.key_uses.calls + next.key_uses.calls,
                has_windows: self.key_uses.has_windows || next.key_uses.has_windows,
            },
            repeated_read_records: self.repeated_read_records + next.repeated_read_records,
            repeated_reads: self.repeated_reads + next.repeated_reads,
            allowed: self.allowed.or(next.allowed),
            leaves: parts.map(|(leaves, next_leaves)| leaves.start..next_leaves.end),
            gaps: self.gaps,
            faults: self.faults,
            ..next
        }
    }
}

/// Parses the secret that a header names.
fn claimed_secret(header: &BundleHeader) -> Result<Option<FullName>, VerifyError> {
    let Some(name) = &header.secret else {
        return Ok(None);
    };
    let invalid = |error| VerifyError::NoBundle(format!("secret: {error}"));
    let store = header.scope.store.as_deref();
    let store = store.map_or_else(|| Ok(StorePath::setec()), StorePath::from_store_field);
    let name = SecretName::new(name.as_str()).map_err(invalid)?;
    Ok(Some(store.map_err(invalid)?.secret(name)))
}

/// Rejects a scope that would be reported without being checked.
fn check_scope(header: &BundleHeader) -> Result<(), VerifyError> {
    let scope = &header.scope;
    let is_in_leaves = |name: &String| parse_action(name).is_some_and(|action| action == action.in_leaf());
    let is_known = scope.actions.iter().all(is_in_leaves)
        && scope.outcome.iter().all(|name| parse_outcome(name).is_some());
    let reason = if !is_known {
        "its header has an unknown action or outcome"
    } else if header.leaves.is_some() && !scope.is_empty() {
        "its header combines a range of records with a filter"
    } else if header.secret.is_none() && (scope.store.is_some() || !scope.receipts.is_empty()) {
        "its header has a mount or a receipt but no secret"
    } else if header.secret.is_some() && scope.partial.is_some() {
        "its header combines a secret with a partial export"
    } else {
        return Ok(());
    };
    Err(VerifyError::NoBundle(reason.to_owned()))
}

fn not_a_bundle_error(reason: &serde_json::Error) -> VerifyError {
    // The reason can quote untrusted input.
    VerifyError::NoBundle(reason.to_string().escape_debug().to_string())
}

/// Returns a fault if the names and sizes alone show that `now` cannot continue `previous`.
pub fn continuation_fault(now: &Checkpoint, previous: &Checkpoint) -> Option<Fault> {
    let extends_previous =
        |before: &ContinuedLog| before.log == previous.origin && previous.roots.size <= before.records;
    if previous.origin != now.origin && !now.continues.iter().any(extends_previous) {
        Some(Fault::NotContinued)
    } else if previous.roots.size > now.roots.size {
        Some(Fault::Earlier)
    } else {
        None
    }
}

/// Returns a fault unless the bundle proves that its log continues `previous`.
fn broken_continuation(header: &BundleHeader, now: &Checkpoint, previous: &Checkpoint) -> Option<Fault> {
    if let Some(fault) = continuation_fault(now, previous) {
        return Some(fault);
    }
    let (old, new) = (&previous.roots, &now.roots);
    let proof = match &header.continues {
        Some(consistency) if consistency.size == old.size => {
            consistency.proof.iter().map(|hash| Hash(hash.0)).collect()
        }
        _ if old.size == new.size => Vec::new(),
        _ => return Some(Fault::ContinuationUnproven),
    };
    let proof_result = tlog_tiles::check_tree(&proof, new.size, Hash(new.tree), old.size, Hash(old.tree));
    proof_result.is_err().then_some(Fault::NotContinued)
}
