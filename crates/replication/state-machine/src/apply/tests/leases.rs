//! Tests that a lease is accepted only while it is valid, and that an ended lease leaves no rows.

use super::fixtures::*;
use crate::{
    apply::WINDOW_MS,
    audit::AuditFilter,
    command::{
        Command, Grant, LeaseView, Operation, Outcome, Precondition, Step, StepRejection, StepResult,
        VersionRef,
    },
    model::{Action, AuditRecord, LeaseRecord, NameHmac, OutcomeKind},
    state::Table,
};

/// A lease with this TTL.
fn grant_with_ttl(byte: u8, lifetime_ms: u64) -> Grant {
    Grant {
        lifetime_ms: Some(lifetime_ms),
        ..grant(byte)
    }
}

/// A child lease with a TTL of one hour.
fn child_grant(byte: u8, parent: u8) -> Grant {
    Grant {
        parent: Some(lease(parent)),
        ..grant_with_ttl(byte, 3_600_000)
    }
}

fn revoke(byte: u8, release: bool) -> Operation {
    Operation::Revoke {
        lease: lease(byte),
        release,
    }
}

fn redeem(byte: u8) -> Operation {
    Operation::Redeem {
        lease: lease(byte),
        disclose: false,
    }
}

fn lease_ended(byte: u8) -> StepRejection {
    StepRejection::LeaseEnded { lease: lease(byte) }
}

/// A state machine at the newest version, whose grants are encrypted at the current index.
struct LeaseFixture(TestStateMachine);

impl LeaseFixture {
    fn new() -> Self {
        Self(TestStateMachine::with_newest_version())
    }

    fn command(&mut self, command: &Command) -> Outcome {
        let command = encrypted_at(self.0.index - 1, command);
        self.0.command(&command)
    }

    #[track_caller]
    fn run(&mut self, operation: Operation) -> StepResult {
        match self.command(&steps(vec![operation])) {
            Outcome::Done(mut results) => results.remove(0),
            refused => panic!("{refused:?}"),
        }
    }

    #[track_caller]
    fn grant(&mut self, grant: Grant) {
        self.run(Operation::Grant(grant));
    }

    #[track_caller]
    fn run_rejected(&mut self, operation: Operation) -> StepRejection {
        match self.command(&steps(vec![operation])) {
            Outcome::Refused { refusal, .. } => refusal,
            done => panic!("{done:?}"),
        }
    }

    fn lookup(&self, byte: u8) -> Option<LeaseView> {
        self.0.store.view().lease(lease(byte), self.0.time_ms).unwrap()
    }

    fn is_valid(&self, byte: u8) -> bool {
        self.lookup(byte).is_some_and(|lease| lease.is_living)
    }

    /// Advances time, then ticks like an idle leader until nothing is due.
    fn idle(&mut self, pause_ms: u64) -> usize {
        self.0.time_ms += pause_ms;
        let mut ticks = 0;
        while self
            .0
            .store
            .view()
            .upkeep_due_ms()
            .unwrap()
            .is_some_and(|due_ms| due_ms <= self.0.time_ms)
        {
            self.0.command(&tick());
            ticks += 1;
            assert!(ticks < 100_000, "maintenance never finishes");
        }
        ticks
    }

    fn rows(&self) -> usize {
        rows(&self.0)
    }

    fn audit_entries(&self, filter: &AuditFilter) -> Vec<AuditRecord> {
        let page = self.0.store.view().audit(filter, None, 10_000, false).unwrap();
        page.records.into_iter().map(|(_, record)| record).collect()
    }
}

/// Number of rows in the lease tables.
fn rows(bench: &TestStateMachine) -> usize {
    let tables = [
        Table::Lease,
        Table::LeaseContent,
        Table::LeaseByHandle,
        Table::LeaseEnd,
        Table::EndedLease,
        Table::LeaseBelow,
    ];
    pairs_of(&bench.store, &tables).len()
}

#[test]
fn only_a_lease_with_an_unaudited_id_changes_without_audit_entries() {
    let mut edge = LeaseFixture::new();
    let unaudited = crate::model::LeaseId::unaudited([7; 8]);
    edge.grant(grant_with_ttl(1, 60_000));
    let entries = edge.audit_entries(&AuditFilter::default()).len();
    for (new, existing, is_allowed) in [(unaudited, unaudited, true), (lease(2), lease(1), false)] {
        let operations = [
            Operation::Grant(Grant {
                lease: new,
                ..grant_with_ttl(2, 60_000)
            }),
            Operation::Renew {
                lease: existing,
                lifetime_ms: 60_000,
            },
            Operation::Revoke {
                lease: existing,
                release: false,
            },
        ];
        for operation in operations {
            let mut command = steps(vec![operation]);
            command.steps[0].audit = None;
            assert_eq!(
                matches!(edge.command(&command), Outcome::Done(_)),
                is_allowed,
                "{command:?}"
            );
        }
        if is_allowed {
            assert_eq!(edge.audit_entries(&AuditFilter::default()).len(), entries);
        }
    }
    assert!(edge.is_valid(1) && !edge.is_valid(2));
}

#[test]
fn a_lease_expires_and_renews_up_to_its_maximum_ttl() {
    let mut edge = LeaseFixture::new();
    edge.grant(Grant {
        last_ms: Some(1_500),
        ..grant_with_ttl(1, 1_000)
    });
    edge.0.time_ms += 999;
    assert!(edge.is_valid(1));
    let renewed = edge.run(Operation::Renew {
        lease: lease(1),
        lifetime_ms: 1_000,
    });
    let ends_ms = edge.0.time_ms + 501;
    assert_eq!(
        renewed,
        StepResult::Until {
            ends_ms: Some(ends_ms)
        }
    );
    edge.0.time_ms = ends_ms - 1;
    edge.run(redeem(1));
    // Validity is decided by time even without a new entry, because an idle cluster's state time stalls.
    edge.0.time_ms = ends_ms;
    assert!(!edge.is_valid(1));
    assert_eq!(edge.run_rejected(redeem(1)), lease_ended(1));
    assert_eq!(edge.run_rejected(revoke(1, false)), StepRejection::NotFound);
}

#[test]
fn the_last_use_ends_a_lease_and_can_be_retried() {
    let mut edge = LeaseFixture::new();
    edge.grant(Grant {
        uses: Some(2),
        ..grant(1)
    });
    assert_eq!(edge.run(redeem(1)), StepResult::Redeemed { uses_left: Some(1) });
    let take = steps(vec![Operation::Redeem {
        lease: lease(1),
        disclose: true,
    }]);
    let proposal = edge.0.proposal(&take);
    let first = edge.0.apply(vec![proposal.clone()]);
    let Outcome::Done(results) = &first[0] else {
        panic!("{first:?}")
    };
    let StepResult::Lease(view) = &results[0] else {
        panic!("{results:?}")
    };
    assert_eq!(
        (view.uses_left, view.is_living, &view.content),
        (Some(0), false, &ciphertext(1))
    );
    assert_eq!(edge.run_rejected(redeem(1)), lease_ended(1));
    edge.0.time_ms += WINDOW_MS - 1;
    assert_eq!(edge.0.apply(vec![proposal]), first);
    edge.idle(2 * WINDOW_MS);
    assert_eq!(edge.rows(), 0);
    edge.0.scanned_digest();
}

#[test]
fn revoking_a_lease_ends_its_descendants() {
    let mut edge = LeaseFixture::new();
    edge.grant(grant(1));
    for byte in 2..6 {
        edge.grant(child_grant(byte, byte - 1));
    }
    let before = pairs_of(&edge.0.store, &[Table::Lease]);
    edge.run(revoke(2, false));
    let lives: Vec<bool> = (1..6).map(|byte| edge.is_valid(byte)).collect();
    assert_eq!(lives, [true, false, false, false, false]);
    // Only one row is written, however many descendants there are.
    let after = pairs_of(&edge.0.store, &[Table::Lease]);
    assert_eq!(before.iter().filter(|row| !after.contains(row)).count(), 1);
    assert_eq!(
        edge.run_rejected(Operation::Grant(child_grant(9, 5))),
        lease_ended(5)
    );
    // The descendants are deleted without waiting for their own expiry.
    edge.idle(WINDOW_MS);
    assert!((2..6).all(|byte| edge.lookup(byte).is_none()));
    assert_eq!(edge.rows(), 3);
}

#[test]
fn a_child_without_an_expiry_ends_with_its_parent() {
    let mut edge = LeaseFixture::new();
    let endless = |byte, parent| Grant {
        lifetime_ms: None,
        ..child_grant(byte, parent)
    };
    edge.grant(grant_with_ttl(1, 1_000));
    for grant in [endless(2, 1), endless(3, 2), endless(4, 2)] {
        edge.grant(grant);
    }
    edge.run(revoke(2, true));
    assert_eq!(edge.idle(900), 0);
    edge.idle(100);
    edge.idle(WINDOW_MS);
    assert!(edge.is_valid(3) && edge.is_valid(4), "they are orphans");
    edge.run(revoke(4, false));
    edge.idle(WINDOW_MS);
    assert!(edge.is_valid(3));
    edge.run(revoke(3, false));
    edge.idle(WINDOW_MS);
    assert_eq!(edge.rows(), 0);
    edge.0.scanned_digest();
}

#[test]
fn a_handle_is_free_once_its_lease_ended() {
    let mut edge = LeaseFixture::new();
    let by_handle = |edge: &LeaseFixture| {
        let view = edge.0.store.view().lease_by_handle(LEASES, NameHmac([1; 16]), 0);
        view.unwrap().map(|view| view.lease)
    };
    for (byte, release) in [(1, false), (2, true), (3, false)] {
        edge.grant(Grant {
            handle: NameHmac([1; 16]),
            ..grant(byte)
        });
        assert_eq!(by_handle(&edge), Some(lease(byte)));
        edge.run(revoke(byte, release));
        assert_eq!(by_handle(&edge), None);
    }
    edge.grant(grant(4));
    edge.idle(WINDOW_MS);
    assert_eq!(edge.rows(), 3);
}

#[test]
fn children_of_a_released_lease_stay_valid_until_they_expire() {
    let mut edge = LeaseFixture::new();
    edge.grant(grant(1));
    edge.grant(child_grant(2, 1));
    edge.grant(child_grant(3, 2));
    edge.run(revoke(2, true));
    assert!(!edge.is_valid(2) && edge.is_valid(3));
    assert_eq!(edge.run_rejected(revoke(2, false)), StepRejection::NotFound);
    edge.run(revoke(1, false));
    assert!(edge.is_valid(3), "it is an orphan");
    edge.idle(WINDOW_MS);
    assert!(edge.lookup(2).is_none());
    // The orphan can be renewed beyond the TTL of any of the released lease's descendants.
    edge.0.time_ms += 3_000_000;
    edge.run(Operation::Renew {
        lease: lease(3),
        lifetime_ms: 3_600_000,
    });
    edge.idle(3_599_999);
    assert!(edge.is_valid(3));
    edge.idle(1 + WINDOW_MS);
    assert_eq!(edge.rows(), 0);
    edge.0.scanned_digest();
}

#[test]
fn a_late_duplicate_does_not_recreate_a_revoked_lease() {
    let mut edge = LeaseFixture::new();
    let granted = encrypted_at(edge.0.index - 1, &steps(vec![Operation::Grant(grant(1))]));
    edge.0.command(&granted);
    edge.run(revoke(1, false));
    let again = |edge: &mut LeaseFixture| match edge.0.command(&granted) {
        Outcome::Refused { refusal, .. } => refusal,
        done => panic!("{done:?}"),
    };
    assert_eq!(again(&mut edge), StepRejection::AlreadyExists);
    edge.idle(WINDOW_MS);
    assert_eq!(edge.rows(), 0);
    assert_eq!(again(&mut edge), StepRejection::Changed);
    // The guard does not spend a use for the late grant.
    edge.grant(Grant {
        uses: Some(1),
        ..grant(2)
    });
    let mut paid = granted;
    paid.guards = steps(vec![redeem(2)]).steps;
    let refused = Outcome::Refused {
        step: 0,
        refusal: StepRejection::Changed,
    };
    assert_eq!(edge.0.command(&paid), refused);
    assert!(edge.is_valid(2));
}

/// An attacker with a node certificate can grant a lease, though not with content that decrypts.
#[test]
fn recreating_a_parent_does_not_revive_its_children() {
    let mut edge = LeaseFixture::new();
    edge.grant(grant(1));
    edge.grant(child_grant(2, 1));
    edge.run(revoke(1, false));
    edge.idle(WINDOW_MS);
    edge.grant(grant(1));
    assert!(edge.is_valid(1) && !edge.is_valid(2));
}

#[test]
fn a_rejected_step_spends_no_use() {
    let mut edge = LeaseFixture::new();
    edge.0.put(put(1, 10));
    edge.grant(Grant {
        uses: Some(2),
        ..grant(1)
    });
    edge.grant(grant(2));
    edge.run(revoke(2, false));
    let revision = edge.0.secret(1).revision;
    let judged_by = |revision| Precondition::Unchanged {
        secret: id(1),
        revision,
    };
    let there = |secret| Precondition::StillThere {
        place: name_key(1),
        secret,
    };
    let read = |precondition| Command {
        guards: vec![Step {
            preconditions: vec![precondition],
            ..step(redeem(1))
        }],
        ..steps(vec![read_secret(at(1), VersionRef::Active)])
    };
    let records = edge.audit_entries(&AuditFilter::default()).len();
    for (precondition, rejection) in [
        (Precondition::Living { lease: lease(2) }, lease_ended(2)),
        (judged_by(revision + 1), StepRejection::Changed),
        (there(None), StepRejection::Changed),
        (there(Some(id(2))), StepRejection::Changed),
    ] {
        let refused = Outcome::Refused {
            step: 0,
            refusal: rejection,
        };
        assert_eq!(edge.command(&read(precondition)), refused);
    }
    assert_eq!(edge.lookup(1).unwrap().uses_left, Some(2));
    // Not audited: the API layer authorizes again and audits its own denial.
    assert_eq!(edge.audit_entries(&AuditFilter::default()).len(), records);
    for precondition in [judged_by(revision), there(Some(id(1)))] {
        let outcome = edge.command(&read(precondition));
        assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");
    }
    let refused = edge.command(&read(judged_by(revision)));
    assert_eq!(
        refused,
        Outcome::Refused {
            step: 0,
            refusal: lease_ended(1)
        }
    );
}

#[test]
fn every_lease_operation_is_audited_and_indexed() {
    let mut edge = LeaseFixture::new();
    for byte in [1, 2] {
        edge.grant(grant_with_ttl(byte, 1_000));
        edge.run(redeem(byte));
    }
    edge.run(Operation::Renew {
        lease: lease(1),
        lifetime_ms: 2_000,
    });
    edge.run(Operation::Refill {
        lease: lease(1),
        content: ciphertext(2),
        at_revision: 1,
    });
    edge.run(revoke(1, false));
    edge.run_rejected(revoke(1, false));
    let filter = AuditFilter {
        lease: Some(lease(1)),
        ..AuditFilter::default()
    };
    let records = edge.audit_entries(&filter);
    let of = |action| (action, OutcomeKind::Done);
    let kinds: Vec<_> = records
        .iter()
        .map(|record| (record.action, record.outcome))
        .collect();
    let expected = [
        of(Action::Grant),
        of(Action::Redeem),
        of(Action::Renew),
        of(Action::Refill),
        of(Action::Revoke),
        (Action::Revoke, OutcomeKind::NotFound),
    ];
    assert_eq!(kinds, expected);
    assert!(
        records
            .iter()
            .all(|record| record.lease() == Some(lease(1)) && record.place.is_none())
    );
    let revocations = AuditFilter {
        actions: vec![Action::Revoke],
        ..filter
    };
    assert_eq!(edge.audit_entries(&revocations).len(), 2);
    // Every lease operation needs an audit stub.
    for operation in [Operation::Grant(grant(3)), redeem(2), revoke(2, false)] {
        let mut unrecorded = steps(vec![operation]);
        unrecorded.steps[0].audit = None;
        let outcome = edge.command(&unrecorded);
        assert!(
            matches!(
                outcome,
                Outcome::Refused {
                    refusal: StepRejection::Malformed(_),
                    ..
                }
            ),
            "{outcome:?}"
        );
    }
}

#[test]
fn invalid_grants_are_rejected() {
    let mut edge = LeaseFixture::new();
    edge.grant(grant(0));
    let deepest = LeaseRecord::DEPTH_MAX;
    for byte in 1..=deepest {
        edge.grant(child_grant(byte, byte - 1));
    }
    assert_eq!(edge.lookup(deepest).unwrap().depth, deepest);
    let same_handle = Grant {
        handle: NameHmac([1; 16]),
        ..grant(100)
    };
    assert_eq!(
        edge.run_rejected(Operation::Grant(same_handle)),
        StepRejection::AlreadyExists
    );
    assert_eq!(
        edge.run_rejected(Operation::Grant(grant(1))),
        StepRejection::AlreadyExists
    );
    for malformed in [
        child_grant(100, deepest),
        Grant {
            last_ms: Some(1),
            ..grant(100)
        },
        Grant {
            uses: Some(0),
            ..grant(100)
        },
    ] {
        let rejection = edge.run_rejected(Operation::Grant(malformed));
        assert!(matches!(rejection, StepRejection::Malformed(_)), "{rejection:?}");
    }
    let mut from_the_future = grant(100);
    from_the_future.sealed_at_index = edge.0.index;
    let rejection = edge.0.run_rejected(Operation::Grant(from_the_future));
    assert!(matches!(rejection, StepRejection::Malformed(_)), "{rejection:?}");
}

#[test]
fn leases_are_found_by_handle_and_listed_in_pages() {
    let mut edge = LeaseFixture::new();
    for byte in 1..6 {
        edge.grant(grant(byte));
    }
    edge.grant(Grant {
        store: NameHmac([7; 16]),
        ..grant(9)
    });
    let view = edge.0.store.view();
    let lease_view = view
        .lease_by_handle(LEASES, NameHmac([3; 16]), 0)
        .unwrap()
        .unwrap();
    assert_eq!(
        (lease_view.lease, &lease_view.content),
        (lease(3), &ciphertext(3))
    );
    assert!(
        view.lease_by_handle(NameHmac([7; 16]), NameHmac([3; 16]), 0)
            .unwrap()
            .is_none()
    );
    let page = |after| -> Vec<_> {
        let page = view.leases_of(LEASES, after, 3, 0).unwrap();
        page.iter().map(|lease| lease.handle.0[0]).collect()
    };
    assert_eq!(page(None), [1, 2, 3]);
    assert_eq!(page(Some(NameHmac([3; 16]))), [4, 5]);
    assert_eq!(page(Some(NameHmac([5; 16]))), [0_u8; 0]);
    let all = view.leases(Some(lease(3)), 10).unwrap();
    assert_eq!(
        all.iter().map(|seen| seen.lease).collect::<Vec<_>>(),
        [lease(4), lease(5), lease(9)]
    );
}

#[test]
fn an_expiry_wakes_an_idle_cluster() {
    let mut edge = LeaseFixture::new();
    edge.grant(grant_with_ttl(1, 10 * WINDOW_MS));
    edge.idle(WINDOW_MS);
    let end_ms = edge.lookup(1).unwrap().ends_ms;
    assert_eq!(edge.0.store.view().upkeep_due_ms().unwrap(), end_ms);
    assert_eq!(edge.idle(8 * WINDOW_MS), 0, "nothing to do");
    assert_eq!(edge.idle(WINDOW_MS), 1);
    assert_eq!(edge.rows(), 0);
    assert_eq!(edge.0.store.view().upkeep_due_ms().unwrap(), None);
}

/// Logins can be as frequent as reads. However leases end, no row remains and each entry's work is bounded.
#[test]
fn thousands_of_ended_leases_leave_no_row() {
    let took = grant_and_end_leases(20_000);
    println!("{took}");
}

/// cargo test --release -p conclave-state-machine --lib a_million_ended -- --ignored --nocapture
#[test]
#[ignore = "a minute or more: a million leases"]
fn a_million_ended_leases_leave_no_row() {
    let took = grant_and_end_leases(1_000_000);
    println!("{took}");
}

/// This happens when an auth method is disabled or a namespace is deleted.
#[test]
fn thousands_of_children_end_with_their_parent() {
    let (_, report) = revoke_parent_of(5_000);
    println!("{report}");
}

/// cargo test --release -p conclave-state-machine --lib a_hundred_thousand_children -- --ignored --nocapture
#[test]
#[ignore = "some seconds: a hundred thousand leases"]
fn a_hundred_thousand_children_end_with_their_parent_within_ten_milliseconds() {
    let (revoked_in, report) = revoke_parent_of(100_000);
    println!("{report}");
    assert!(
        revoked_in < std::time::Duration::from_millis(10),
        "{revoked_in:?}"
    );
}

/// Grants this many children of one lease, half without an expiry, and revokes the parent. Returns how long
/// the revocation took.
fn revoke_parent_of(leases: u32) -> (std::time::Duration, String) {
    let mut edge = LeaseFixture::new();
    edge.grant(grant(1));
    let id = |number: u32| {
        let mut bytes = [2; 16];
        bytes[..4].copy_from_slice(&number.to_be_bytes());
        bytes
    };
    for first in (0..leases).step_by(1_000) {
        let sealed_at_index = edge.0.index - 1;
        let mut proposals = Vec::new();
        for number in first..(first + 1_000).min(leases) {
            let grant = Grant {
                lease: crate::model::LeaseId(id(number)),
                handle: NameHmac(id(number)),
                lifetime_ms: number.is_multiple_of(2).then_some(3_600_000),
                sealed_at_index,
                ..child_grant(1, 1)
            };
            proposals.push(edge.0.proposal(&steps(vec![Operation::Grant(grant)])));
        }
        let outcomes = edge.0.apply(proposals);
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Done(_))));
        edge.0.log.clear();
    }
    let began = std::time::Instant::now();
    edge.run(revoke(1, false));
    let revoked_in = began.elapsed();
    let last = crate::model::LeaseId(id(leases - 1));
    let last = edge.0.store.view().lease(last, 0).unwrap();
    assert!(last.is_some_and(|lease| !lease.is_living));
    let began = std::time::Instant::now();
    let ticks = edge.idle(WINDOW_MS);
    assert_eq!(edge.rows(), 0);
    let each = began.elapsed() / u32::try_from(ticks).unwrap();
    edge.0.scanned_digest();
    let report =
        format!("{leases} leases ended in {revoked_in:?}; {ticks} ticks of {each:?} removed what was left");
    (revoked_in, report)
}

/// Grants this many leases, a thousand per entry, while others end by revocation, last use, expiry or their
/// parent's end. Then lets the cluster idle.
fn grant_and_end_leases(leases: u32) -> String {
    let mut edge = LeaseFixture::new();
    let token = |number: u32| {
        let mut bytes = [1; 16];
        bytes[..4].copy_from_slice(&number.to_be_bytes());
        bytes
    };
    let (mut most_rows, mut slowest) = (0, std::time::Duration::ZERO);
    for first in (0..leases).step_by(1_000) {
        edge.0.time_ms += 500;
        let sealed_at_index = edge.0.index - 1;
        let mut proposals = Vec::new();
        for number in first..(first + 1_000).min(leases) {
            let id = crate::model::LeaseId(token(number));
            let grant = Grant {
                lease: id,
                handle: NameHmac(token(number)),
                parent: (number % 1_000 == 3).then(|| crate::model::LeaseId(token(number - 1))),
                uses: (number % 4 == 1).then_some(1),
                sealed_at_index,
                ..grant_with_ttl(1, 1_000 + u64::from(number % 7) * 20_000)
            };
            let mut operations = vec![Operation::Grant(grant)];
            match number % 4 {
                0 => operations.push(Operation::Revoke {
                    lease: id,
                    release: number.is_multiple_of(8),
                }),
                1 => operations.push(Operation::Redeem {
                    lease: id,
                    disclose: false,
                }),
                _ => {}
            }
            proposals.push(edge.0.proposal(&steps(operations)));
        }
        let began = std::time::Instant::now();
        let outcomes = edge.0.apply(proposals);
        slowest = slowest.max(began.elapsed());
        assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Done(_))));
        edge.0.log.clear();
        if first.is_multiple_of(50_000) {
            most_rows = most_rows.max(edge.rows());
        }
    }
    let ticks = edge.idle(10 * WINDOW_MS);
    assert_eq!(edge.rows(), 0);
    edge.0.scanned_digest();
    format!(
        "{leases} leases: at most {most_rows} rows seen, the slowest entry of 1,000 grants took {slowest:?}, {ticks} ticks afterwards"
    )
}
