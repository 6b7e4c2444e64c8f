//! Tests of writing, chaining, pruning and querying audit entries.

use super::fixtures::*;
use crate::{
    apply::{NEWEST_STATE_MACHINE_VERSION, state_machine_versions::DESTROYED_IS_NOT_FOUND},
    audit::{AuditFilter, leaf_hash, segments::chain_head},
    command::{
        AuditLimitAction, AuditRetention, AuditedDenial, MetadataRead, Operation, Outcome, Precondition,
        StepRejection, VersionChange, VersionRef,
    },
    model::{Action, AuditKey, AuditRecord, NameHmac, NameKey, OutcomeKind},
    state::{ROWS_READ_BY_THREAD, Rows, Table, keys},
};
use conclave_raft::codec;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

fn all_entries(bench: &TestStateMachine, filter: &AuditFilter) -> Vec<(AuditKey, AuditRecord)> {
    bench
        .store
        .view()
        .audit(filter, None, usize::MAX, false)
        .unwrap()
        .records
}

#[test]
fn each_outcome_has_its_kind() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    bench.run_rejected(read_secret(at(2), VersionRef::Active));
    bench.run_rejected(Operation::Put(crate::command::Put {
        check_and_set: Some(9),
        ..put(1, 1)
    }));
    let refusing = AuditedDenial {
        place: Some(name_key(1)),
        version: Some(version(4)),
        attempts: 12,
    };
    bench.run(Operation::Refuse(refusing));
    let whole_store = NameKey {
        name: NameHmac::NONE,
        ..name_key(1)
    };
    bench.run(Operation::Look(MetadataRead::Store(whole_store)));
    bench.run(Operation::Look(MetadataRead::Other));
    bench.run(Operation::Look(MetadataRead::Several { looks: 7 }));
    let records: Vec<AuditRecord> = all_entries(&bench, &AuditFilter::default())
        .into_iter()
        .map(|(_, record)| record)
        .collect();
    let kinds: Vec<OutcomeKind> = records.iter().map(|record| record.outcome).collect();
    use OutcomeKind::{Denied, Done, NotFound, Refused};
    assert_eq!(kinds, [Done, NotFound, Refused, Denied, Done, Done, Done]);
    assert_eq!(
        (records[0].secret, records[0].version),
        (Some(id(1)), Some(version(1)))
    );
    assert_eq!((records[1].place, records[1].secret), (Some(name_key(2)), None));
    assert_eq!(records[2].secret, Some(id(1)), "the secret under the name key");
    assert_eq!((records[3].attempts, records[3].version), (12, Some(version(4))));
    assert_eq!(records[4].place, Some(whole_store));
    assert_eq!((records[5].place, records[5].place_count), (None, 0));
    assert_eq!((records[5].attempts, records[6].attempts), (1, 7));
}

/// Version 1 audits it as rejected, and those entries stay as they are.
#[test]
fn a_destroyed_version_is_recorded_as_not_found() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    bench.put(put(1, 11));
    for change in [VersionChange::Disable, VersionChange::Destroy] {
        bench.run(Operation::ChangeVersions {
            at: at(1),
            versions: vec![version(2)],
            change,
            spare_active: true,
            refuse_destroyed: false,
        });
        let ask = read_secret(at(1), VersionRef::Number(version(2)));
        assert!(matches!(
            bench.run_rejected(ask.clone()),
            StepRejection::NotAvailable { .. }
        ));
        if change == VersionChange::Destroy {
            bench.run(Operation::RaiseRules {
                version: DESTROYED_IS_NOT_FOUND,
            });
            bench.run_rejected(ask);
            bench.run_rejected(read_secret(at(1), VersionRef::Number(version(9))));
        }
    }
    let gets = AuditFilter {
        actions: vec![Action::Get],
        ..AuditFilter::default()
    };
    let records = all_entries(&bench, &gets);
    let seen: Vec<_> = records
        .iter()
        .map(|(_, record)| (record.outcome, record.version))
        .collect();
    use OutcomeKind::{NotFound, Refused};
    assert_eq!(
        seen,
        [
            (Refused, Some(version(2))),
            (Refused, Some(version(2))),
            (NotFound, Some(version(2))),
            (NotFound, Some(version(9))),
        ]
    );
}

#[test]
fn a_put_that_will_be_reencrypted_is_not_audited() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let before = all_entries(&bench, &AuditFilter::default());
    let other = crate::command::Put {
        place: name_key(1),
        ..put(3, 1)
    };
    assert_eq!(
        bench.run_rejected(Operation::Put(other.clone())),
        StepRejection::OtherSecret { secret: id(1) }
    );
    let gone = crate::command::Put {
        create: None,
        ..put(2, 1)
    };
    assert_eq!(bench.run_rejected(Operation::Put(gone)), StepRejection::NotFound);
    // Its other steps are not audited either, because the whole command is proposed again.
    let outcome = bench.command(&steps(vec![
        read_secret(at(1), VersionRef::Active),
        Operation::Put(other),
    ]));
    assert!(matches!(outcome, Outcome::Refused { step: 1, .. }), "{outcome:?}");
    assert_eq!(all_entries(&bench, &AuditFilter::default()), before);

    // A put that may create the secret and still fails is a real rejection, and is audited.
    bench.run(Operation::Delete {
        at: at(1),
        recoverable_ms: None,
    });
    let before = all_entries(&bench, &AuditFilter::default()).len();
    assert_eq!(
        bench.run_rejected(Operation::Put(put(1, 10))),
        StepRejection::NotFound
    );
    assert_eq!(all_entries(&bench, &AuditFilter::default()).len(), before + 1);
}

#[test]
fn audit_entries_of_a_name_key_form_a_hash_chain() {
    let mut bench = TestStateMachine::new();
    for value in 0..5 {
        bench.put(put(1, value));
        bench.put(put(2, value));
        bench.read_secret(at(1), VersionRef::Latest);
    }
    let mut chains: BTreeMap<NameKey, (u64, [u8; 32])> = BTreeMap::new();
    for (key, record) in all_entries(&bench, &AuditFilter::default()) {
        let row: AuditRecord = bench
            .store
            .view()
            .get(Table::Audit, &key.to_key())
            .unwrap()
            .unwrap();
        assert_eq!(row, record);
        let chain = chains.entry(record.place.unwrap()).or_default();
        assert_eq!((record.place_count, record.previous_leaf), (chain.0 + 1, chain.1));
        *chain = (record.place_count, leaf_hash(&codec::encode(&record)));
    }
    for (place, chain) in chains {
        let head = chain_head(&bench.store.view(), place).unwrap().unwrap();
        assert_eq!((head.count, head.last_leaf), chain);
    }
}

#[test]
fn the_oldest_are_pruned_and_the_gap_is_recorded() {
    let mut bench = TestStateMachine::new();
    bench.put(put(1, 10));
    let limit_bytes = 16 * 1024;
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes,
        at_limit: AuditLimitAction::PruneOldest,
    }));
    let mut written = 2;
    for _ in 0..40 {
        let proposals = (0..10)
            .map(|_| bench.proposal(&steps(vec![read_secret(at(1), VersionRef::Active)])))
            .collect();
        bench.apply(proposals);
        written += 10;
        assert!(bench.store.view().meta().audit.bytes <= limit_bytes + 512);
    }
    let records = all_entries(&bench, &AuditFilter::default());
    let meta = bench.store.view().meta().audit;
    assert_eq!(records.len() as u64, meta.records);
    let gaps: Vec<&AuditRecord> = records
        .iter()
        .map(|(_, record)| record)
        .filter(|record| record.action == Action::Prune)
        .collect();
    // The remaining entries plus the gaps' counts equal all that was written. A gap includes the gaps that it
    // replaced.
    let plain = records.len() - gaps.len();
    let gone: u64 = gaps.iter().map(|gap| u64::from(gap.attempts)).sum();
    assert_eq!(plain as u64 + gone, written);
    assert!(gaps.len() > 1, "the audit was at its limit more than once");
    // The indexes refer to exactly the Raft entries of the remaining audit entries.
    let named = |prefix_of: &dyn Fn(&AuditRecord) -> Vec<u8>| -> BTreeSet<Vec<u8>> {
        let keys = records.iter().map(|(key, record)| {
            let mut prefix = prefix_of(record);
            prefix.extend(key.index.to_be_bytes());
            prefix
        });
        keys.collect()
    };
    let stored = |table| -> BTreeSet<Vec<u8>> {
        let pairs = pairs_of(&bench.store, &[table]);
        pairs.into_iter().map(|(_, key, _)| key.to_vec()).collect()
    };
    assert_eq!(
        stored(Table::AuditByKind),
        named(&|record| keys::audit_kind_prefix(record.action, record.outcome))
    );
    assert_eq!(
        stored(Table::AuditByPrincipal),
        named(&|record| keys::audit_principal_prefix(record.principal))
    );
    assert_eq!(
        meta.bytes as usize,
        pairs_of(&bench.store, &[Table::Audit])
            .iter()
            .map(|(_, key, row)| key.len() + row.len())
            .sum::<usize>()
    );
    bench.scanned_digest();
}

#[test]
fn a_full_audit_log_can_reject_secret_reads() {
    reject_reads_when_full(TestStateMachine::new());
    reject_reads_when_full(TestStateMachine::with_newest_version());
}

fn reject_reads_when_full(mut bench: TestStateMachine) {
    bench.put(put(1, 10));
    let retention = |limit_bytes| AuditRetention {
        limit_bytes,
        at_limit: AuditLimitAction::RefuseDisclosures,
    };
    bench.run(Operation::SetAuditRetention(retention(16 * 1024)));
    let command = steps(vec![read_secret(at(1), VersionRef::Active)]);
    let full = Outcome::Refused {
        step: 0,
        refusal: StepRejection::AuditFull,
    };
    while bench.command(&command) != full {
        assert!(bench.store.view().meta().audit.bytes < 17 * 1024);
    }
    // Rejected reads are audited, but use only part of the headroom.
    let records = |bench: &TestStateMachine| bench.store.view().meta().audit.records;
    let mut before = records(&bench) - 1;
    while records(&bench) > before {
        before = records(&bench);
        assert_eq!(bench.command(&command), full);
        assert!(bench.store.view().meta().audit.bytes < 19 * 1024);
    }
    let last = all_entries(&bench, &AuditFilter::default())
        .pop()
        .expect("records")
        .1;
    assert_eq!((last.action, last.outcome), (Action::Get, OutcomeKind::Refused));
    // Other operations continue until the headroom is used up too.
    let change = steps(vec![Operation::Put(put(1, 11))]);
    while bench.command(&change) != full {
        assert!(bench.store.view().meta().audit.bytes < 21 * 1024);
    }
    let before = records(&bench);
    assert_eq!(bench.command(&change), full);
    assert_eq!(records(&bench), before, "a full audit does not grow by refusing");
    // Steps abandoned because an unaudited step was rejected do not grow the log either.
    let refused = crate::command::Step {
        preconditions: vec![Precondition::Absent { place: name_key(1) }],
        ..tick().steps.remove(0)
    };
    let mut abandoning = command.clone();
    abandoning.steps.insert(0, refused);
    assert!(matches!(
        bench.command(&abandoning),
        Outcome::Refused {
            refusal: StepRejection::Precondition { .. },
            ..
        }
    ));
    assert_eq!(records(&bench), before);
    // Raising the limit ends the rejections.
    bench.run(Operation::SetAuditRetention(retention(32 * 1024)));
    assert!(matches!(bench.command(&command), Outcome::Done(_)));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..ProptestConfig::default() })]

    #[test]
    fn a_filter_finds_what_a_scan_finds(
        seeds in prop::collection::vec((0_u8..4, 0_u8..3, 0_u8..4, 0_u64..3), 1..120),
        filter in filter(),
        page in 1_usize..20,
        descending: bool,
        raised_at in 0_usize..120,
    ) {
        let mut bench = TestStateMachine::new();
        bench.run(Operation::SetAuditRetention(AuditRetention {
            limit_bytes: 16 * 1024,
            at_limit: AuditLimitAction::PruneOldest,
        }));
        for (position, (about, principal, action, pause_ms)) in seeds.into_iter().enumerate() {
            bench.time_ms += pause_ms;
            let mut command = steps(vec![match action {
                0 => read_secret(at(about), VersionRef::Active),
                1 => Operation::Put(put(about, 1)),
                2 => Operation::Refuse(AuditedDenial { place: (about > 0).then(|| name_key(about)), version: None, attempts: 1 }),
                _ => Operation::Look(MetadataRead::Other),
            }]);
            command.steps[0].audit.as_mut().unwrap().principal = NameHmac([principal; 16]);
            let mut proposals = vec![bench.proposal(&command)];
            if position == raised_at {
                for version in 2..=NEWEST_STATE_MACHINE_VERSION {
                    proposals.push(bench.proposal(&steps(vec![Operation::RaiseRules { version }])));
                }
            }
            proposals.push(bench.proposal(&command));
            bench.apply(proposals);
        }
        let mut expected: Vec<(AuditKey, AuditRecord)> =
            all_entries(&bench, &AuditFilter::default()).into_iter().filter(|(_, record)| matches(&filter, record)).collect();
        if descending {
            expected.reverse();
        }
        let view = bench.store.view();
        let mut records = Vec::new();
        let mut from = None;
        loop {
            let answer = view.audit(&filter, from, page, descending).unwrap();
            prop_assert!(answer.records.len() <= page);
            records.extend(answer.records);
            match answer.next {
                Some(next) => from = Some(next),
                None => break,
            }
        }
        prop_assert_eq!(records, expected);
    }
}

fn filter() -> impl Strategy<Value = AuditFilter> {
    let times = (prop::option::of(990_u64..1_200), prop::option::of(990_u64..1_200));
    let who = (prop::option::of(0_u8..5), prop::option::of(0_u8..4));
    let actions = prop::sample::subsequence(
        vec![Action::Get, Action::Put, Action::Operate, Action::Login],
        0..3,
    );
    let outcome = prop::option::of(prop::sample::select(OutcomeKind::ALL.to_vec()));
    (times, who, actions, outcome).prop_map(|((since_ms, until_ms), (about, principal), actions, outcome)| {
        AuditFilter {
            since_ms,
            until_ms,
            place: about.map(name_key),
            lease: None,
            identities: Vec::new(),
            principal: principal.map(|principal| NameHmac([principal; 16])),
            actions,
            outcome,
        }
    })
}

fn matches(filter: &AuditFilter, record: &AuditRecord) -> bool {
    filter.since_ms.is_none_or(|since_ms| record.time_ms >= since_ms)
        && filter.until_ms.is_none_or(|until_ms| record.time_ms < until_ms)
        && filter.place.is_none_or(|place| record.place == Some(place))
        && filter
            .principal
            .is_none_or(|principal| record.principal == principal)
        && (filter.actions.is_empty() || filter.actions.contains(&record.action))
        && filter.outcome.is_none_or(|outcome| record.outcome == outcome)
}

#[test]
fn a_filtered_page_reads_a_small_part_of_the_audit_log() {
    const ENTRIES: u64 = 200;
    const COMMANDS_PER_ENTRY: u64 = 250;
    const RECORDS: u64 = ENTRIES * COMMANDS_PER_ENTRY;
    let mut bench = TestStateMachine::at_version(AUDIT_ROWS);
    let mut rare = steps(vec![Operation::Look(MetadataRead::Other)]);
    rare.steps[0].audit.as_mut().unwrap().principal = NameHmac([77; 16]);
    for index in 0..ENTRIES {
        bench.time_ms += 1_000;
        let mut proposals: Vec<_> = (0..COMMANDS_PER_ENTRY)
            .map(|n| {
                let mut command = steps(vec![read_secret(at((n % 200) as u8), VersionRef::Active)]);
                command.steps[0].audit.as_mut().unwrap().principal = NameHmac([(n % 7) as u8; 16]);
                bench.proposal(&command)
            })
            .collect();
        if index % 100 == 50 {
            proposals.push(bench.proposal(&rare));
        }
        bench.apply(proposals);
    }
    assert!(bench.store.view().meta().audit.records >= RECORDS);
    let end_ms = bench.time_ms;
    let filters = [
        AuditFilter::default(),
        AuditFilter {
            since_ms: Some(end_ms / 2),
            until_ms: Some(end_ms / 2 + 1),
            ..AuditFilter::default()
        },
        AuditFilter {
            place: Some(name_key(3)),
            principal: Some(NameHmac([4; 16])),
            ..AuditFilter::default()
        },
        AuditFilter {
            place: Some(name_key(3)),
            principal: Some(NameHmac([77; 16])),
            ..AuditFilter::default()
        },
        AuditFilter {
            principal: Some(NameHmac([77; 16])),
            ..AuditFilter::default()
        },
        AuditFilter {
            principal: Some(NameHmac([4; 16])),
            outcome: Some(OutcomeKind::Done),
            ..AuditFilter::default()
        },
        AuditFilter {
            outcome: Some(OutcomeKind::Denied),
            ..AuditFilter::default()
        },
    ];
    for filter in filters {
        for descending in [false, true] {
            let rows_before = ROWS_READ_BY_THREAD.get();
            let page = bench
                .store
                .view()
                .audit(&filter, None, 1_000, descending)
                .unwrap();
            let rows = ROWS_READ_BY_THREAD.get() - rows_before;
            let records = page.records.len() as u64;
            assert!(
                (records..RECORDS / 10).contains(&rows),
                "{rows} rows read for {records} records of {filter:?}"
            );
        }
    }
}
