//! Aggregates the audit entries of repeated denials. A caller's first few denials get an entry each. The rest
//! are counted and share one entry per caller and action every ten seconds. Status requests that could not be
//! logged when they were served are counted in the same way.
//!
//! Individual and aggregated entries each have a slowly refilling budget per caller and action. So a flood
//! writes few entries with an exact count, and even a flood that lasts for days cannot push other entries out
//! of the log. Once the budget is spent, one aggregated entry covers five minutes.

use super::{AggregatedSubjects, OwnedSubject, Subject};
use conclave_cluster::model::Action;
use conclave_identity::{AuthzPreconditions, Caller};
use conclave_types::grants::{Principal, PrincipalKind};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// Counts requests per caller and action.
pub struct EntryAggregator {
    individual_burst: u32,
    callers: BTreeMap<(Principal, Action), RequestCounter>,
}

/// How a request is to be audited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AggregationDecision {
    /// The request needs its own entry.
    Record,
    /// The request was counted and will be part of an aggregated entry.
    Counted,
}

/// Requests that share one audit entry.
pub struct AggregatedEntry {
    /// The caller's details from the first request.
    pub caller: Caller,
    /// The requested action.
    pub action: Action,
    /// The subject of the requests.
    pub subject: OwnedSubject,
    /// The subjects of the requests, for an entry whose `subject` is [`OwnedSubject::Several`].
    pub subjects: AggregatedSubjects,
    /// The number of requests.
    pub attempts: u32,
}

struct RequestCounter {
    individual_budget: Budget,
    aggregate_budget: Budget,
    /// The start of the current window, and the requests counted in it.
    pending: Option<(Instant, AggregatedEntry)>,
}

/// A token bucket of audit entries.
pub(super) struct Budget {
    capacity: u32,
    remaining: u32,
    refilled_at: Instant,
}

impl EntryAggregator {
    /// The minimum length of an aggregation window.
    pub const WINDOW: Duration = Duration::from_secs(10);
    /// The time in which a budget gains one entry.
    const REFILL_INTERVAL: Duration = Duration::from_secs(300);
    /// The burst of aggregated entries per caller and action: five minutes of windows.
    pub(super) const AGGREGATED_BURST: u32 = 30;
    /// The maximum number of tracked pairs of caller and action. Beyond it, each denial gets its own entry,
    /// bounded only by the per-caller limits.
    pub(super) const TRACKED_MAX: usize = 16_384;

    /// `individual_burst` is the burst of individual entries per caller and action.
    pub fn new(individual_burst: u32) -> Self {
        Self {
            individual_burst,
            callers: BTreeMap::new(),
        }
    }

    /// Counts a request, or returns [`AggregationDecision::Record`] if it needs its own entry.
    pub fn count(
        &mut self,
        caller: &Caller,
        action: Action,
        subject: Subject<'_>,
        now: Instant,
    ) -> AggregationDecision {
        let Some(counter) = self.counter(caller, action, now) else {
            return AggregationDecision::Record;
        };
        if counter.individual_budget.take(now) {
            return AggregationDecision::Record;
        }
        counter.aggregate(caller, action, subject, now);
        AggregationDecision::Counted
    }

    /// Counts a request without ever giving it its own entry. Returns false if too many callers are tracked.
    #[must_use]
    pub fn share(&mut self, caller: &Caller, action: Action, subject: Subject<'_>, now: Instant) -> bool {
        let counter = self.counter(caller, action, now);
        let is_counted = counter.is_some();
        if let Some(counter) = counter {
            counter.aggregate(caller, action, subject, now);
        }
        is_counted
    }

    /// Whether an aggregated entry for this caller and action is waiting to be written.
    pub(super) fn is_pending(&self, caller: &Caller, action: Action) -> bool {
        let counter = self.callers.get(&(caller.principal.clone(), action));
        counter.is_some_and(|counter| counter.pending.is_some())
    }

    /// Removes and returns the entries whose windows have ended.
    pub fn take_ended(&mut self, now: Instant) -> Vec<AggregatedEntry> {
        let mut entries = Vec::new();
        self.callers.retain(|_, counter| {
            entries.extend(counter.take_ended(now));
            !counter.is_idle(now)
        });
        entries
    }

    /// Removes and returns all pending entries, at shutdown.
    pub fn take_all(&mut self) -> Vec<AggregatedEntry> {
        let callers = std::mem::take(&mut self.callers);
        let pending = callers.into_values().filter_map(|counter| counter.pending);
        pending.map(|(_, entry)| entry).collect()
    }

    /// Requeues an entry that could not be written.
    pub fn put_back(&mut self, entry: AggregatedEntry, now: Instant) {
        let key = (entry.caller.principal.clone(), entry.action);
        let individual_burst = self.individual_burst;
        let counter = self
            .callers
            .entry(key)
            .or_insert_with(|| RequestCounter::new(individual_burst, now));
        counter.aggregate_budget.refund();
        match &mut counter.pending {
            Some((_, pending_entry)) => pending_entry.merge(entry),
            none => *none = Some((now, entry)),
        }
    }

    /// Returns the number of requests that are counted but not yet logged.
    pub fn attempts(&self) -> u64 {
        let pending = self
            .callers
            .values()
            .filter_map(|counter| counter.pending.as_ref());
        pending.map(|(_, entry)| u64::from(entry.attempts)).sum()
    }

    /// Returns the actions of the requests that are counted but not yet logged.
    pub fn pending_actions(&self) -> BTreeSet<Action> {
        let pending = self
            .callers
            .iter()
            .filter(|(_, counter)| counter.pending.is_some());
        pending.map(|((_, action), _)| *action).collect()
    }

    fn counter(&mut self, caller: &Caller, action: Action, now: Instant) -> Option<&mut RequestCounter> {
        let has_room = self.callers.len() < Self::TRACKED_MAX;
        match self.callers.entry((caller.principal.clone(), action)) {
            Entry::Occupied(entry) => Some(entry.into_mut()),
            Entry::Vacant(entry) => {
                has_room.then(|| entry.insert(RequestCounter::new(self.individual_burst, now)))
            }
        }
    }
}

impl RequestCounter {
    fn new(individual_burst: u32, now: Instant) -> Self {
        Self {
            individual_budget: Budget::full(individual_burst, now),
            aggregate_budget: Budget::full(EntryAggregator::AGGREGATED_BURST, now),
            pending: None,
        }
    }

    fn aggregate(&mut self, caller: &Caller, action: Action, subject: Subject<'_>, now: Instant) {
        match &mut self.pending {
            Some((_, entry)) => {
                entry.add(1, subject);
                entry.add_rejected_credentials(caller);
            }
            none => *none = Some((now, AggregatedEntry::of(caller, action, subject))),
        }
    }

    fn take_ended(&mut self, now: Instant) -> Option<AggregatedEntry> {
        let (window_start, _) = self.pending.as_ref()?;
        let has_ended = now.saturating_duration_since(*window_start) >= EntryAggregator::WINDOW;
        if has_ended && self.aggregate_budget.take(now) {
            self.pending.take().map(|(_, entry)| entry)
        } else {
            None
        }
    }

    /// Whether this state equals a new one, so that it can be dropped.
    fn is_idle(&mut self, now: Instant) -> bool {
        self.pending.is_none() && self.individual_budget.is_full(now) && self.aggregate_budget.is_full(now)
    }
}

impl Budget {
    pub(super) fn full(capacity: u32, now: Instant) -> Self {
        Self {
            capacity,
            remaining: capacity,
            refilled_at: now,
        }
    }

    pub(super) fn take(&mut self, now: Instant) -> bool {
        self.refill(now);
        let has_one = self.remaining > 0;
        self.remaining -= u32::from(has_one);
        has_one
    }

    pub(super) fn refund(&mut self) {
        self.remaining = self.capacity.min(self.remaining + 1);
    }

    pub(super) fn is_full(&mut self, now: Instant) -> bool {
        self.refill(now);
        self.remaining == self.capacity
    }

    fn refill(&mut self, now: Instant) {
        while self.remaining < self.capacity
            && now.saturating_duration_since(self.refilled_at) >= EntryAggregator::REFILL_INTERVAL
        {
            self.remaining += 1;
            self.refilled_at += EntryAggregator::REFILL_INTERVAL;
        }
        if self.remaining == self.capacity {
            self.refilled_at = now;
        }
    }
}

impl AggregatedEntry {
    /// Starts an aggregated entry with one request.
    pub fn of(caller: &Caller, action: Action, subject: Subject<'_>) -> Self {
        let mut subjects = AggregatedSubjects::default();
        subjects.add(1, subject);
        Self {
            // Authorization preconditions apply only to the original request.
            caller: Caller {
                basis: AuthzPreconditions::default(),
                ..caller.clone()
            },
            action,
            subject: subject.into(),
            subjects,
            attempts: 1,
        }
    }

    pub(super) fn add(&mut self, attempts: u32, subject: Subject<'_>) {
        self.subjects.add(attempts, subject);
        self.add_attempts(attempts, subject);
    }

    fn merge(&mut self, other: Self) {
        self.add_attempts(other.attempts, other.subject.subject());
        self.add_rejected_credentials(&other.caller);
        self.subjects.merge(other.subjects);
    }

    fn add_rejected_credentials(&mut self, caller: &Caller) {
        for credential in caller.identity.iter().flat_map(|identity| &identity.rejected) {
            let identity = Arc::make_mut(self.caller.identity.get_or_insert_default());
            identity.add_rejected(credential.id.as_deref(), credential.attempts);
        }
    }

    fn add_attempts(&mut self, attempts: u32, subject: Subject<'_>) {
        self.attempts = self.attempts.saturating_add(attempts);
        self.caller.asked = None;
        if self.action == Action::Login && self.caller.principal.kind() == PrincipalKind::Token {
            // Different roles and users can log in under one principal, such as `token:approle`.
            self.caller.identity = None;
        }
        if self.subject.subject() != subject {
            self.subject = OwnedSubject::Several;
            // The decision covered only the first subject.
            self.caller.decision = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_identity::ApiKind;
    use conclave_types::name::FullName;

    fn caller(principal: &str) -> Caller {
        Caller {
            principal: principal.parse().unwrap(),
            account: None,
            device: None,
            grants: Default::default(),
            basis: Default::default(),
            decision: None,
            asked: None,
            identity: None,
            remote: "192.0.2.7:4711".parse().unwrap(),
            api: ApiKind::Setec,
            request_id: "r".into(),
            change: None,
        }
    }

    #[test]
    fn a_flood_writes_few_entries_with_the_right_count() {
        let mut refusals = EntryAggregator::new(3);
        let (began, name) = (Instant::now(), FullName::setec("a").unwrap());
        let mallory = caller("cn:mallory");
        let (mut records, mut attempts) = (0, 0);
        for number in 0..60_000_u64 {
            let now = began + Duration::from_millis(number);
            for shared in refusals.take_ended(now) {
                (records, attempts) = (records + 1, attempts + shared.attempts);
                assert!(shared.subject.subject() == Subject::Secret(&name));
            }
            if refusals.count(&mallory, Action::Get, Subject::Secret(&name), now)
                == AggregationDecision::Record
            {
                (records, attempts) = (records + 1, attempts + 1);
            }
        }
        for shared in refusals.take_all() {
            (records, attempts) = (records + 1, attempts + shared.attempts);
        }
        assert_eq!((records, attempts), (3 + 6, 60_000));
    }

    #[test]
    fn a_flood_of_days_stays_within_the_budget_even_with_pauses() {
        const DAYS: u64 = 2;
        let mallory = caller("cn:mallory");
        // Twenty attempts per ten-second window: first in every window, then in every second one.
        for pause_windows in [1, 2] {
            let mut refusals = EntryAggregator::new(10);
            let (began, mut records, mut attempts) = (Instant::now(), 0_u64, 0_u64);
            let mut request_count = 0;
            for window in (0..DAYS * 8_640).step_by(pause_windows) {
                let now = began + EntryAggregator::WINDOW * u32::try_from(window).unwrap();
                for shared in refusals.take_ended(now) {
                    (records, attempts) = (records + 1, attempts + u64::from(shared.attempts));
                }
                for _ in 0..20 {
                    request_count += 1;
                    if refusals.count(&mallory, Action::Get, Subject::Several, now)
                        == AggregationDecision::Record
                    {
                        (records, attempts) = (records + 1, attempts + 1);
                    }
                }
            }
            assert_eq!(attempts + refusals.attempts(), request_count);
            let refilled = DAYS * 86_400 / EntryAggregator::REFILL_INTERVAL.as_secs();
            let most = 10 + u64::from(EntryAggregator::AGGREGATED_BURST) + 2 * refilled;
            assert!(
                records <= most && most < request_count / 100,
                "{records} of {request_count}"
            );
            // An idle caller is dropped and regains the full budget.
            let rested = began + Duration::from_secs((DAYS + 1) * 86_400);
            refusals.take_ended(rested);
            refusals.take_ended(rested + EntryAggregator::REFILL_INTERVAL);
            assert!(refusals.callers.is_empty());
        }
    }

    #[test]
    fn callers_and_actions_are_counted_apart_and_names_only_shown_when_equal() {
        let mut refusals = EntryAggregator::new(0);
        let now = Instant::now();
        let (a, b) = (FullName::setec("a").unwrap(), FullName::setec("b").unwrap());
        refusals.count(&caller("cn:x"), Action::Get, Subject::Secret(&a), now);
        refusals.count(&caller("cn:x"), Action::Get, Subject::Secret(&b), now);
        refusals.count(&caller("cn:x"), Action::Put, Subject::Secret(&a), now);
        refusals.count(&caller("cn:y"), Action::Get, Subject::Secret(&a), now);
        assert!(refusals.take_ended(now).is_empty());
        let mut shared = refusals.take_ended(now + EntryAggregator::WINDOW);
        assert_eq!(
            shared.iter().map(|shared| shared.attempts).collect::<Vec<_>>(),
            [2, 1, 1]
        );
        assert!(shared[0].subject == OwnedSubject::Several);
        assert!(shared[1].subject.subject() == Subject::Secret(&a));

        refusals.count(&caller("cn:x"), Action::Get, Subject::Several, now);
        refusals.put_back(shared.remove(0), now);
        let merged = refusals.take_all().remove(0);
        assert_eq!(merged.attempts, 3, "what could not be written is not lost");
        assert_eq!((merged.subjects.named.len(), merged.subjects.unnamed), (2, 1));
        assert!(refusals.take_all().is_empty());
    }

    #[test]
    fn share_aggregates_from_the_first_request() {
        let mut looks = EntryAggregator::new(10);
        let (now, alice) = (Instant::now(), caller("cn:alice"));
        for _ in 0..3 {
            assert!(looks.share(&alice, Action::Operate, Subject::Other("status"), now));
        }
        let all = looks.take_all();
        assert_eq!((all.len(), all[0].attempts), (1, 3));
        assert!(all[0].subject.subject() == Subject::Other("status"));

        // The number of tracked callers is bounded.
        for number in 0..EntryAggregator::TRACKED_MAX {
            assert!(looks.share(
                &caller(&format!("cn:{number}")),
                Action::Operate,
                Subject::Several,
                now
            ));
        }
        assert!(!looks.share(&alice, Action::Operate, Subject::Several, now));
    }
}
