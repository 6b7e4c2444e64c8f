//! One entry does little maintenance however large the backlog is, and maintenance keeps up with the load. Earlier state
//! machine versions keep their large portions, because old nodes apply the same entries.

use super::fixtures::*;
use crate::{
    apply::{AUDIT_LIMIT_BYTES_MIN, AUDIT_SEGMENTS, CHECKED_RETENTION},
    command::{AuditLimitAction, AuditRetention, Command, Grant, MetadataRead, Operation, Outcome},
    model::{LeaseId, NameHmac},
    state::Table,
};

const PREVIOUS_VERSION: u32 = CHECKED_RETENTION - 1;

fn numbered(number: u32) -> [u8; 16] {
    let mut bytes = [1; 16];
    bytes[..4].copy_from_slice(&number.to_be_bytes());
    bytes
}

/// Writes one audit entry, about a name key of its own.
pub(super) fn metadata_read(number: u32) -> Command {
    let mut place = name_key(0);
    place.name = NameHmac(numbered(number));
    steps(vec![Operation::Look(MetadataRead::Store(place))])
}

pub(super) fn apply_all(bench: &mut TestStateMachine, commands: impl Iterator<Item = Command>) {
    let proposals = commands.map(|command| bench.proposal(&command)).collect();
    let outcomes = bench.apply(proposals);
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Outcome::Done(_))));
}

/// Writes audit entries, four per Raft entry.
fn fill(bench: &mut TestStateMachine, records: u32) {
    for first in (0..records).step_by(4) {
        apply_all(bench, (first..first + 4).map(metadata_read));
    }
}

pub(super) fn limit(bench: &mut TestStateMachine, limit_bytes: u64) {
    bench.run(Operation::SetAuditRetention(AuditRetention {
        limit_bytes,
        at_limit: AuditLimitAction::PruneOldest,
    }));
}

pub(super) fn rows(bench: &TestStateMachine, table: Table) -> usize {
    pairs_of(&bench.store, &[table]).len()
}

#[test]
fn an_entry_prunes_a_small_portion_and_ticks_prune_the_rest() {
    let mut bench = TestStateMachine::at_version(CHECKED_RETENTION);
    fill(&mut bench, 6_000);
    limit(&mut bench, AUDIT_LIMIT_BYTES_MIN);
    let records = |bench: &TestStateMachine| bench.store.view().meta().audit.records;
    let mut tree_rows_removed = 0;
    while bench.store.view().upkeep_due_ms().unwrap() == Some(0) {
        let (records_before, tree_rows_before) = (records(&bench), rows(&bench, Table::AuditTree));
        bench.command(&tick());
        // The audit entries of one Raft entry are pruned together, and a gap entry is added.
        let pruned = records_before + 1 - records(&bench);
        assert!((1..64 + 4).contains(&pruned), "{pruned}");
        let removed = tree_rows_before.saturating_sub(rows(&bench, Table::AuditTree));
        assert!(removed <= 256 / 4 + 8, "{removed}");
        tree_rows_removed += removed;
    }
    assert!(tree_rows_removed > 256 / 4);
    assert!(bench.store.view().meta().audit.bytes < AUDIT_LIMIT_BYTES_MIN);
    bench.scanned_digest();
}

#[test]
fn the_previous_version_still_prunes_2048_audit_entries_per_raft_entry() {
    let mut bench = TestStateMachine::at_version(PREVIOUS_VERSION);
    fill(&mut bench, 2_400);
    limit(&mut bench, AUDIT_LIMIT_BYTES_MIN);
    assert_eq!(rows(&bench, Table::Audit), 2_400 - 2_052 + 2);
}

#[test]
fn pruning_keeps_up_with_large_batches_and_large_audit_entries() {
    const LIMIT_BYTES: u64 = 512 * 1024;
    for (rules, per_entry, sealed_bytes) in [
        (CHECKED_RETENTION, 300, 8),
        (CHECKED_RETENTION, 1, 60 * 1024),
        (AUDIT_SEGMENTS, 150, 8),
        (AUDIT_SEGMENTS, 1, 30 * 1024),
    ] {
        let mut bench = TestStateMachine::at_version(rules);
        limit(&mut bench, LIMIT_BYTES);
        while bench.store.view().meta().audit.pruned_through.is_none() {
            fill(&mut bench, 100);
        }
        for _ in 0..20 {
            let mut command = metadata_read(0);
            command.steps[0].audit.as_mut().unwrap().sealed.ciphertext = vec![7; sealed_bytes].into();
            apply_all(&mut bench, std::iter::repeat_n(command, per_entry));
            let bytes = bench.store.view().meta().audit.bytes;
            assert!(
                bytes <= LIMIT_BYTES,
                "version {rules}, {per_entry} records per entry: {bytes} bytes"
            );
        }
    }
}

#[test]
fn each_step_maps_one_portion_up_to_a_limit_per_entry() {
    for (rules, expected) in [
        (PREVIOUS_VERSION, [1024, 1024, 1024]),
        (CHECKED_RETENTION, [64, 192, 1024]),
    ] {
        let mut bench = TestStateMachine::at_version(rules);
        apply_all(&mut bench, (0..3_200).map(metadata_read));
        let mapped = [1, 3, 100].map(|count| {
            let before = rows(&bench, Table::ChangedPlace);
            bench.command(&steps(vec![Operation::MapPlaces; count]));
            before - rows(&bench, Table::ChangedPlace)
        });
        assert_eq!(mapped, expected, "version {rules}");
    }
}

#[test]
fn an_entry_ends_one_portion_of_expired_leases() {
    for (rules, expected) in [(PREVIOUS_VERSION, 1024), (CHECKED_RETENTION, 64)] {
        let mut bench = TestStateMachine::at_version(rules);
        let sealed_at_index = bench.index - 1;
        let granting = |number| {
            steps(vec![Operation::Grant(Grant {
                lease: LeaseId(numbered(number)),
                handle: NameHmac(numbered(number)),
                lifetime_ms: Some(1_000),
                sealed_at_index,
                ..grant(1)
            })])
        };
        apply_all(&mut bench, (0..1_100).map(granting));
        bench.time_ms += 1_000;
        bench.command(&tick());
        assert_eq!(1_100 - rows(&bench, Table::LeaseEnd), expected, "version {rules}");
    }
}
