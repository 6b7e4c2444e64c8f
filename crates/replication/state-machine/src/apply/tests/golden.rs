//! Golden tests of the stored format. A change here changes the format on disk, and needs a reason.

use super::fixtures::*;
use crate::{
    apply::version_count::UNCOUNTED_VERSIONS_MAX,
    audit::{PREIMAGE_BYTES, PrunedPreimage, SavedRoots},
    command::{
        Command, FetchResult, FetchedValue, Grant, Operation, Outcome, Precondition, StepRejection,
        StepResult, VersionChange, VersionRef, VersionView,
    },
    model::{
        Action, AuditKey, AuditRecord, Deletion, EndAction, LeaseRecord, LeaseState, NameKeyRecord,
        OutcomeKind, SecretRecord, SecretSettings, Tombstone, VersionRecord, VersionState,
    },
    state::{
        AUDIT_KEYS_PER_ROW, AuditRetentionState, AuditTreeMeta, DeferredDelete, INLINE_SECRET_BYTES_MAX,
        InlineSecret, LeaseMeta, LogRename, Meta, NameKeyRow, RestorePoint, StoredValue, Table, VersionCount,
        WindowOutcome, WindowRow,
    },
};
use conclave_raft::{
    codec,
    identity::{ClusterId, RaftId},
};
use conclave_state_database::digest::DigestTerm;
use serde::{Serialize, de::DeserializeOwned};
use std::fmt::Debug;

/// Nodes with different limits would store different rows.
#[test]
fn limits_that_decide_the_stored_rows_are_fixed() {
    let limits = (
        INLINE_SECRET_BYTES_MAX,
        AUDIT_KEYS_PER_ROW,
        UNCOUNTED_VERSIONS_MAX,
    );
    assert_eq!(limits, (512, 8, 64));
}

#[test]
fn golden_records() {
    let mut golden = Golden::default();
    golden.record("meta", &Meta::default());
    golden.record(
        "place",
        &NameKeyRecord {
            secret: Some(id(1)),
            tombstones: vec![Tombstone {
                secret: None,
                used: secret_using(&[1, 2, 5]).used,
            }],
            audit_count: 300,
            last_leaf: [3; 32],
        },
    );
    golden.record(
        "secret",
        &SecretRecord {
            place: None,
            metadata: Some(ciphertext(2)),
            settings: SecretSettings {
                keep_versions: Some(7),
                protected: true,
                ..Default::default()
            },
            active: Some(version(5)),
            deleted: Some(Deletion {
                place: name_key(1),
                deleted_ms: 1_000,
                until_ms: 2_000,
            }),
            ..secret_using(&[1, 2, 5])
        },
    );
    golden.record(
        "version",
        &VersionRecord {
            state: VersionState::Deleted {
                until_ms: Some(70_000),
            },
            made_ms: 1,
            changed_ms: 2,
            expires_ms: Some(3),
            disclosures_left: Some(4),
            on_end: EndAction::Destroy,
            metadata: None,
            sealed_revision: 5,
            digest: Some(digest(6)),
        },
    );
    golden.record(
        "value",
        &StoredValue {
            sealed: ciphertext(1),
            sealed_revision: 2,
        },
    );
    golden.record(
        "window",
        &WindowRow {
            time_ms: 1_000,
            outcomes: vec![WindowOutcome {
                proposal: crate::model::ProposalId([4; 16]),
                outcome: b"an outcome".as_slice().into(),
            }],
        },
    );
    golden.record(
        "outcome",
        &Outcome::Refused {
            step: 1,
            refusal: StepRejection::NumberUsed { version: version(2) },
        },
    );
    golden.record(
        "outcome_done",
        &Outcome::Done(vec![StepResult::Recorded, StepResult::RaftId(4)]),
    );
    golden.record(
        "audit",
        &AuditRecord {
            time_ms: 1_700_000_000_000,
            action: Action::Get,
            outcome: OutcomeKind::NotFound,
            place: Some(name_key(1)),
            secret: None,
            version: Some(version(3)),
            node: RaftId(2),
            principal: crate::model::NameHmac([5; 16]),
            attempts: 1,
            place_count: 4,
            previous_leaf: [6; 32],
            commitment: [7; 32],
            sealed: ciphertext(8),
        },
    );
    golden.record(
        "audit_tree",
        &AuditTreeMeta {
            size: 70_000,
            first_leaf: 256,
            first_entry: 7,
            gone_until_ms: 5,
            changed_places: 3,
            roots: 4,
        },
    );
    golden.record(
        "audit_roots",
        &SavedRoots {
            time_ms: 1_700_000_000_000,
            size: 70_000,
            first: 300,
            gone_until_ms: 5,
            tree: [5; 32],
            places: [6; 32],
        },
    );
    golden.record::<Command>("command_put", &steps(vec![Operation::Put(put(1, 2))]));
    golden.record::<Command>(
        "command_disclose",
        &steps(vec![read_secret(at(1), VersionRef::LatestEnabled)]),
    );
    golden.record(
        "audit_keeping",
        &AuditRetentionState {
            keep_ms: Some(86_400_000),
            look_ms: 1_700_000_000_000,
            archived: 70_000,
            archived_before: 300,
        },
    );
    golden.record(
        "foundings",
        &vec![RestorePoint {
            records: 70_000,
            time_us: 1_700_000_000_000_000,
        }],
    );
    golden.record(
        "renamed_logs",
        &vec![LogRename {
            records: 70_000,
            cluster: ClusterId([9; 16]),
        }],
    );
    golden.record("last_pruned", &PrunedPreimage([9; PREIMAGE_BYTES]));
    golden.record(
        "version_count",
        &VersionCount {
            rows: 70_000,
            values: 300,
        },
    );
    golden.record(
        "lingering_values",
        &vec![DeferredDelete {
            secret: id(1),
            version: version(300),
            term: DigestTerm::of(Table::Value, b"key", b"value"),
        }],
    );
    golden.record(
        "version_deleted_disabled",
        &VersionRecord {
            state: VersionState::DeletedDisabled {
                until_ms: Some(70_000),
            },
            made_ms: 1,
            changed_ms: 2,
            expires_ms: None,
            disclosures_left: None,
            on_end: EndAction::DeleteFor {
                recoverable_ms: 70_000,
            },
            metadata: None,
            sealed_revision: 5,
            digest: Some(digest(6)),
        },
    );
    golden.record("outcome_fetched", &Outcome::Done(vec![fetch_result()]));
    let versions = vec![version(1), version(300)];
    let mut fetch = steps(vec![
        Operation::Fetch {
            at: at(1),
            which: VersionRef::Highest,
        },
        Operation::SetExpiry {
            at: at(1),
            which: VersionRef::Active,
            expires_ms: 1_700_000_000_000,
        },
        Operation::ChangeKnownVersions {
            at: at(1),
            versions,
            change: VersionChange::UndeleteFor {
                lifetime_ms: Some(70_000),
            },
        },
        Operation::ResealValue {
            secret: id(1),
            version: version(2),
            replacement: ciphertext(3),
            digest: digest(4),
        },
        Operation::MapPlaces,
    ]);
    fetch.steps.iter_mut().for_each(|step| step.audit = None);
    fetch.steps[0].preconditions = vec![Precondition::ActiveIs {
        place: name_key(1),
        version: Some(version(300)),
    }];
    golden.record::<Command>("command_fetch", &fetch);
    golden_leases(&mut golden);
    golden_inline_secrets(&mut golden);
    golden.compare();
}

fn golden_leases(golden: &mut Golden) {
    let record = LeaseRecord {
        store: LEASES,
        handle: crate::model::NameHmac([5; 16]),
        parent: Some(lease(4)),
        depth: 1,
        made_ms: 1_700_000_000_000,
        sealed_at_index: 300,
        ends_ms: Some(1_700_000_070_000),
        last_ms: None,
        uses_left: Some(2),
        has_below: true,
        state: LeaseState::Released { at_index: 300 },
        revision: 1,
    };
    golden.record("lease", &record);
    golden.record(
        "leases",
        &LeaseMeta {
            first_end_ms: 1_700_000_070_000,
            first_ended_index: u64::MAX,
        },
    );
    golden.record(
        "outcome_lease",
        &Outcome::Done(vec![
            StepResult::Until { ends_ms: Some(300) },
            StepResult::Redeemed { uses_left: Some(2) },
            StepResult::Lease(Box::new(record.view(lease(1), ciphertext(2), true))),
        ]),
    );
    for (name, rejection) in [
        (
            "outcome_lease_ended",
            StepRejection::LeaseEnded { lease: lease(1) },
        ),
        ("outcome_changed", StepRejection::Changed),
    ] {
        golden.record(
            name,
            &Outcome::Refused {
                step: 1,
                refusal: rejection,
            },
        );
    }
    let (first, parent) = (lease(1), Some(lease(4)));
    let mut leases = steps(vec![
        Operation::Grant(Grant {
            parent,
            lifetime_ms: Some(70_000),
            last_ms: Some(300),
            uses: Some(1),
            sealed_at_index: 300,
            ..grant(1)
        }),
        Operation::Redeem {
            lease: first,
            disclose: true,
        },
        Operation::Renew {
            lease: first,
            lifetime_ms: 70_000,
        },
        Operation::Refill {
            lease: first,
            content: ciphertext(3),
            at_revision: 300,
        },
        Operation::Revoke {
            lease: first,
            release: true,
        },
    ]);
    leases.steps.iter_mut().for_each(|step| step.audit = None);
    leases.steps[0].preconditions = vec![
        Precondition::Living { lease: first },
        Precondition::Unchanged {
            secret: id(1),
            revision: 300,
        },
        Precondition::StillThere {
            place: name_key(1),
            secret: Some(id(1)),
        },
    ];
    golden.record::<Command>("command_leases", &leases);
}

fn golden_inline_secrets(golden: &mut Golden) {
    let secret = SecretRecord {
        active: Some(version(1)),
        revision: 300,
        sealed_revision: 2,
        changed_ms: 1_700_000_000_000,
        ..secret_using(&[1, 2])
    };
    let active = VersionRecord {
        state: VersionState::Enabled,
        made_ms: 1,
        changed_ms: 2,
        expires_ms: None,
        disclosures_left: None,
        on_end: EndAction::Disable,
        metadata: None,
        sealed_revision: 1,
        digest: Some(digest(6)),
    };
    let mut resident = InlineSecret {
        changed_ms: secret.changed_ms,
        active: secret.active,
        used: secret.used,
        revision: secret.revision,
        sealed_revision: secret.sealed_revision,
        count: Some(VersionCount { rows: 70, values: 3 }),
        versions: vec![(version(1), active)],
    };
    golden.record("resident", &resident);
    let mut place = NameKeyRow::default();
    place.record.secret = Some(id(1));
    let (index, position, step) = (300, 1, 2);
    assert_eq!(
        place.add_audit_key(AuditKey {
            index,
            position,
            step
        }),
        None
    );
    assert!(place.set_inline_secret(&mut resident));
    let mut row = Vec::new();
    place.encode_into(&mut row);
    golden.bytes("place_of_resident", &row);
}

fn fetch_result() -> StepResult {
    let secret = secret_using(&[1, 300]);
    let version_view = VersionView {
        version: version(300),
        state: VersionState::Enabled,
        made_ms: 1,
        changed_ms: 2,
        expires_ms: Some(3),
        disclosures_left: Some(4),
        on_end: EndAction::Disable,
        metadata: None,
    };
    StepResult::Fetched(Box::new(FetchResult {
        secret: id(1),
        name: secret.name,
        metadata: Some(ciphertext(2)),
        settings: secret.settings,
        made_ms: 5,
        changed_ms: 6,
        active: Some(version(1)),
        highest: Some(version(300)),
        revision: 7,
        sealed_revision: 8,
        version: version_view,
        value: Some(FetchedValue {
            sealed: ciphertext(9),
            digest: digest(10),
            sealed_revision: 11,
        }),
    }))
}

/// Records by name, one a line in hexadecimal.
#[derive(Default)]
struct Golden(String);

impl Golden {
    fn record<T: Serialize + DeserializeOwned + PartialEq + Debug>(&mut self, name: &str, record: &T) {
        let bytes = codec::encode(record);
        assert_eq!(&codec::decode::<T>(&bytes).unwrap(), record);
        self.bytes(name, &bytes);
    }

    fn bytes(&mut self, name: &str, bytes: &[u8]) {
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        self.0.push_str(&format!("{name} {hex}\n"));
    }

    /// With `CONCLAVE_WRITE_GOLDEN` set, rewrites the file instead of comparing.
    fn compare(&self) {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/apply/tests/golden.txt");
        if std::env::var_os("CONCLAVE_WRITE_GOLDEN").is_some() {
            std::fs::write(path, &self.0).unwrap();
        }
        let golden = include_str!("golden.txt");
        for (mine, stored) in self.0.lines().zip(golden.lines()) {
            assert_eq!(mine, stored);
        }
        assert_eq!(self.0, golden);
    }
}
