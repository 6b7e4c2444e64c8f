//! One budget for the audit entries of all callers who have not authenticated.
//!
//! A limit per address is not enough, because an attacker can have many addresses. Every entry that names an
//! address is paid from this budget. When it is empty, requests are counted under the principal `address:*`,
//! which gets a few aggregated entries per action. No request is rejected because of the budget.

use super::{AggregationDecision, EntryAggregator, Subject};
use conclave_cluster::model::Action;
use conclave_identity::Caller;
use conclave_types::grants::{Principal, PrincipalKind};
use std::{net::Ipv4Addr, time::Duration};
use tokio::time::Instant;

const LOG_TARGET: &str = "conclave::audit::anonymous_budget";

/// A token bucket of audit entries, one per node.
pub struct AnonymousBudget {
    burst: u32,
    remaining: u32,
    refilled_at: Instant,
}

impl AnonymousBudget {
    const BURST_ENTRIES: u32 = 128;
    /// The time in which the budget gains one entry: 8,640 per day.
    const REFILL_INTERVAL: Duration = Duration::from_secs(10);

    /// The budget holds at least `entries_per_caller`, so that it never overrides the configured limit per caller.
    pub fn new(entries_per_caller: u32, now: Instant) -> Self {
        let burst = Self::BURST_ENTRIES.max(entries_per_caller);
        Self {
            burst,
            remaining: burst,
            refilled_at: now,
        }
    }

    /// Whether a caller is known only by its address.
    pub fn applies_to(caller: &Caller) -> bool {
        caller.principal.kind() == PrincipalKind::Address
    }

    /// Like [`EntryAggregator::count`], within the budget.
    pub fn count(
        &mut self,
        records: &mut EntryAggregator,
        caller: &Caller,
        action: Action,
        subject: Subject<'_>,
        now: Instant,
    ) -> AggregationDecision {
        if !records.is_pending(caller, action) && self.take(1, 0, now) {
            return records.count(caller, action, subject, now);
        }
        if !self.share(records, caller, action, subject, now) {
            tracing::warn!(target: LOG_TARGET, "a rejected request could not be counted: too many callers are being rejected");
        }
        AggregationDecision::Counted
    }

    /// Like [`EntryAggregator::share`], within the budget.
    #[must_use]
    pub fn share(
        &mut self,
        records: &mut EntryAggregator,
        caller: &Caller,
        action: Action,
        subject: Subject<'_>,
        now: Instant,
    ) -> bool {
        // Joining an entry that is already paid for is free.
        if records.is_pending(caller, action) || self.take(1, 0, now) {
            return records.share(caller, action, subject, now);
        }
        let any_address = Caller {
            principal: Principal::new(PrincipalKind::Address, "*").expect("the name is valid"),
            remote: (Ipv4Addr::UNSPECIFIED, 0).into(),
            ..caller.clone()
        };
        records.share(&any_address, action, subject, now)
    }

    /// Takes entries for optional detail. Half of the budget stays reserved for rejected requests.
    pub fn take_spare(&mut self, entries: u32, now: Instant) -> bool {
        self.take(entries, self.burst / 2, now)
    }

    fn take(&mut self, entries: u32, reserve: u32, now: Instant) -> bool {
        let intervals =
            now.saturating_duration_since(self.refilled_at).as_secs() / Self::REFILL_INTERVAL.as_secs();
        let refill_entries = u32::try_from(intervals).unwrap_or(u32::MAX);
        if refill_entries >= self.burst - self.remaining {
            (self.remaining, self.refilled_at) = (self.burst, now);
        } else {
            self.remaining += refill_entries;
            self.refilled_at += Self::REFILL_INTERVAL * refill_entries;
        }
        let is_affordable = self.remaining >= entries.saturating_add(reserve);
        if is_affordable {
            self.remaining -= entries;
        }
        is_affordable
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use conclave_identity::ApiKind;

    fn caller(number: u32) -> Caller {
        let address = Ipv4Addr::from_bits(number);
        Caller {
            principal: format!("address:{address}").parse().unwrap(),
            account: None,
            device: None,
            grants: Default::default(),
            basis: Default::default(),
            decision: None,
            asked: None,
            identity: None,
            remote: (address, 4711).into(),
            api: ApiKind::Vault,
            request_id: "r".into(),
            change: None,
        }
    }

    #[test]
    fn many_addresses_write_few_entries_and_every_request_is_counted() {
        const SECONDS: u32 = 3_600;
        const REQUESTS_PER_S: u32 = 20;
        let began = Instant::now();
        let (mut budget, mut records) = (AnonymousBudget::new(10, began), EntryAggregator::new(10));
        let (mut entries, mut attempts, mut entries_of_any_address) = (0, 0, 0);
        for second in 0..SECONDS {
            let now = began + Duration::from_secs(second.into());
            for number in 0..REQUESTS_PER_S {
                let caller = caller(second * REQUESTS_PER_S + number);
                if budget.count(&mut records, &caller, Action::Login, Subject::Several, now)
                    == AggregationDecision::Record
                {
                    (entries, attempts) = (entries + 1, attempts + 1);
                }
            }
            for aggregated in records.take_ended(now) {
                assert_eq!(aggregated.caller.principal.to_string(), "address:*");
                entries_of_any_address += 1;
                attempts += u64::from(aggregated.attempts);
            }
        }
        assert_eq!(attempts + records.attempts(), u64::from(SECONDS * REQUESTS_PER_S));
        assert_eq!(entries, AnonymousBudget::BURST_ENTRIES + (SECONDS - 1) / 10);
        assert!((1..=EntryAggregator::AGGREGATED_BURST + SECONDS / 300).contains(&entries_of_any_address));
    }

    #[test]
    fn one_address_leaves_budget_for_the_others() {
        let now = Instant::now();
        let (mut budget, mut records) = (AnonymousBudget::new(10, now), EntryAggregator::new(10));
        let mut count = |number| {
            budget.count(
                &mut records,
                &caller(number),
                Action::Login,
                Subject::Several,
                now,
            )
        };
        assert_eq!(
            (0..1_000)
                .filter(|_| count(1) == AggregationDecision::Record)
                .count(),
            10
        );
        assert_eq!(count(2), AggregationDecision::Record);
    }

    #[test]
    fn optional_detail_takes_at_most_half_of_the_budget() {
        let now = Instant::now();
        let mut budget = AnonymousBudget::new(10, now);
        assert_eq!((0..1_000).filter(|_| budget.take_spare(2, now)).count(), 32);
        assert!(budget.take_spare(2, now + 2 * AnonymousBudget::REFILL_INTERVAL));
    }
}
