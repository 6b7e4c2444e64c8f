//! Test fixtures: a state machine in a temporary directory, and builders for its commands.

use crate::{
    apply::{AUDIT_SEGMENTS, NEWEST_STATE_MACHINE_VERSION, action},
    command::{
        Activation, Command, Create, Entry, EntryResponse, Grant, NumberChoice, Operation, Outcome, Proposal,
        Put, SameValue, SecretRead, SecretRef, SecretView, Stamp, Step, StepRejection, StepResult,
        VersionRef, VersionView,
    },
    model::{
        Action, AuditStub, Ciphertext, LeaseId, NameHmac, NameKey, NumberRanges, ProposalId, SecretId,
        SecretRecord, SecretSettings, ValueDigest, ValueId, Version, VersionRecord, VersionState,
    },
    state::{InlineSecret, NameKeyRow, Rows, Store, Table, VersionCount, keys},
};
use bytes::Bytes;
use conclave_raft::{
    codec,
    identity::RaftId,
    state_machine::{CommittedEntry, CommittedPayload, LogPosition, StateMachine},
};
use serde::{Serialize, de::DeserializeOwned};
use tempfile::TempDir;

pub(crate) const TERM: u64 = 3;

/// The last state machine version that stores audit entries as rows.
pub(crate) const AUDIT_ROWS: u32 = AUDIT_SEGMENTS - 1;
/// One state machine version for each way of storing audit entries.
pub(crate) const AUDIT_STORAGE_VERSIONS: [u32; 2] = [AUDIT_ROWS, NEWEST_STATE_MACHINE_VERSION];

/// One node's state machine, which the test feeds directly.
pub(crate) struct TestStateMachine {
    pub(crate) directory: TempDir,
    pub(crate) store: Store,
    /// The index of the next entry.
    pub(crate) index: u64,
    /// The stamp of the next entry.
    pub(crate) time_ms: u64,
    /// Everything that was applied.
    pub(crate) log: Vec<CommittedEntry>,
    proposals: u128,
}

impl TestStateMachine {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(&directory.path().join("state")).unwrap();
        Self {
            directory,
            store,
            index: 1,
            time_ms: 1_000,
            log: Vec::new(),
            proposals: 0,
        }
    }

    /// A state machine at the newest version.
    pub(crate) fn with_newest_version() -> Self {
        Self::at_version(NEWEST_STATE_MACHINE_VERSION)
    }

    /// A state machine at the version `rules`.
    pub(crate) fn at_version(rules: u32) -> Self {
        let mut bench = Self::new();
        bench.raise_version_to(rules);
        bench
    }

    /// Restarts the node after a flush.
    pub(crate) fn reopen(&mut self) {
        self.store.flush().unwrap();
        self.crash();
    }

    /// Restarts the node without a flush, so that it loses the entries since the last one.
    pub(crate) fn crash(&mut self) {
        drop(std::mem::replace(&mut self.store, Self::new().store));
        self.store = Store::open(&self.directory.path().join("state")).unwrap();
    }

    /// Ticks like an idle leader, advancing the time, until nothing is due within two hours of the start.
    /// Returns the number of ticks.
    pub(crate) fn settle(&mut self) -> usize {
        let until_ms = self.time_ms + 2 * 60 * 60 * 1000;
        let mut ticks = 0;
        while let Some(due_ms) = self.store.view().upkeep_due_ms().unwrap()
            && due_ms <= until_ms
        {
            self.time_ms = self.time_ms.max(due_ms);
            self.command(&tick());
            ticks += 1;
            assert!(ticks < 10_000, "maintenance never finishes");
        }
        ticks
    }

    /// Raises the state machine version to the newest.
    pub(crate) fn raise_to_newest_version(&mut self) {
        self.raise_version_to(NEWEST_STATE_MACHINE_VERSION);
    }

    /// Raises the state machine version to `rules`.
    pub(crate) fn raise_version_to(&mut self, rules: u32) {
        for version in self.store.view().meta().rules_version + 1..=rules {
            self.run(Operation::RaiseRules { version });
        }
    }

    /// A fresh proposal with a unique ID.
    pub(crate) fn proposal(&mut self, command: &Command) -> Proposal {
        self.proposals += 1;
        Proposal {
            id: ProposalId(self.proposals.to_be_bytes()),
            made_at_index: self.index - 1,
            node: RaftId(1),
            command: codec::encode(command).into(),
        }
    }

    /// The payload of an entry with these proposals.
    pub(crate) fn payload(&self, proposals: Vec<Proposal>) -> CommittedPayload {
        let stamp = Stamp {
            term: TERM,
            time_ms: self.time_ms,
        };
        CommittedPayload::Proposal(codec::encode(&Entry { stamp, proposals }).into())
    }

    /// The next entry, with this payload.
    pub(crate) fn committed(&self, payload: CommittedPayload) -> CommittedEntry {
        CommittedEntry {
            position: LogPosition {
                term: TERM,
                index: self.index,
            },
            payload,
            answered: true,
        }
    }

    /// Applies one entry with these proposals.
    pub(crate) fn apply(&mut self, proposals: Vec<Proposal>) -> Vec<Outcome> {
        self.apply_payload(self.payload(proposals))
            .outcomes
            .into_iter()
            .map(|outcome| outcome.expect("test responses fit the limit"))
            .collect()
    }

    pub(crate) fn apply_payload(&mut self, payload: CommittedPayload) -> EntryResponse {
        let entry = self.committed(payload);
        self.index += 1;
        self.log.push(entry.clone());
        let response = self.store.apply(vec![entry]).unwrap().remove(0);
        self.check_active_versions();
        if response.is_empty() {
            return EntryResponse {
                time_ms: 0,
                outcomes: Vec::new(),
            };
        }
        codec::decode(&response).unwrap()
    }

    /// Checks that poll results, cached or not, match the rows.
    fn check_active_versions(&self) {
        let view = self.store.view();
        for place in (0..10).map(name_key) {
            let secret = view.secret_at(&place).unwrap();
            let active = secret.and_then(|secret| {
                let number = view.secret(&secret).unwrap()?.active?;
                let version = view.version(&secret, number).unwrap()?;
                version.is_available(self.time_ms).then_some(number)
            });
            for _ in 0..2 {
                assert_eq!(view.active_version(&place, self.time_ms).unwrap(), active);
                assert_eq!(view.polled_secret(&place).unwrap(), secret);
            }
        }
    }

    /// Applies one entry with one command.
    pub(crate) fn command(&mut self, command: &Command) -> Outcome {
        let proposal = self.proposal(command);
        self.apply(vec![proposal]).remove(0)
    }

    /// Applies a single operation, which must succeed.
    #[track_caller]
    pub(crate) fn run(&mut self, operation: Operation) -> StepResult {
        match self.command(&steps(vec![operation])) {
            Outcome::Done(mut results) => results.remove(0),
            Outcome::Refused { refusal, .. } => panic!("refused: {refusal}"),
        }
    }

    /// Applies a single operation, which must be rejected.
    #[track_caller]
    pub(crate) fn run_rejected(&mut self, operation: Operation) -> StepRejection {
        let before = self.secret_pairs();
        match self.command(&steps(vec![operation])) {
            Outcome::Done(results) => panic!("done: {results:?}"),
            Outcome::Refused { refusal, .. } => {
                assert_eq!(self.secret_pairs(), before, "a refused command changed something");
                refusal
            }
        }
    }

    #[track_caller]
    pub(crate) fn read_secret(&mut self, at: SecretRef, which: VersionRef) -> SecretRead {
        match self.run(Operation::Disclose {
            at,
            which,
            unless_active_is: None,
        }) {
            StepResult::Disclosed(disclosed) => *disclosed,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub(crate) fn put(&mut self, put: Put) -> u32 {
        match self.run(Operation::Put(put)) {
            StepResult::Version { version, .. } => version.get(),
            other => panic!("{other:?}"),
        }
    }

    /// The view of a secret.
    #[track_caller]
    pub(crate) fn secret(&self, byte: u8) -> SecretView {
        self.store
            .view()
            .secret_view(&id(byte))
            .unwrap()
            .expect("the secret is there")
    }

    /// Every stored pair, digests included.
    pub(crate) fn pairs(&self) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
        pairs_of(&self.store, &Table::ALL)
    }

    /// The stored pairs that make up secrets.
    fn secret_pairs(&self) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
        pairs_of(
            &self.store,
            &[Table::Secret, Table::Version, Table::Value, Table::SpentSecret],
        )
    }

    /// Checks that the inline fields in name key rows match the other rows.
    fn check_inline_secrets(&self) {
        let view = self.store.view();
        for (_, key, _) in pairs_of(&self.store, &[Table::Place]) {
            let place = NameKey::from_key(key[..].try_into().unwrap());
            let row = NameKeyRow::load(&*view, place).unwrap();
            let Some(resident) = row.inline_secret(&*view).unwrap() else {
                continue;
            };
            let id = row.record.secret.expect("it goes with the secret");
            let record = view.secret(&id).unwrap().unwrap();
            assert_eq!((record.place, record.active), (Some(place), resident.active));
            let stored: SecretRecord = view.get(Table::Secret, &id.0).unwrap().unwrap();
            assert!(InlineSecret::other_fields_match(&stored, &record));
            for (number, copy) in &resident.versions {
                assert_eq!(view.version(&id, *number).unwrap().as_ref(), Some(copy));
            }
            let count: Option<VersionCount> = view.get(Table::VersionCount, &id.0).unwrap();
            assert_eq!(count, None);
            if let Some(count) = resident.count {
                let versions = view.versions_at(&id, 0).unwrap();
                let is_left = |version: &&VersionView| version.state != VersionState::Destroyed;
                let values = versions.iter().filter(is_left).count();
                assert_eq!(
                    (count.rows as usize, count.values as usize),
                    (versions.len(), values)
                );
            }
        }
    }

    /// The scanned digest, after checking it against the running one and the indexes against the rows.
    #[track_caller]
    pub(crate) fn scanned_digest(&self) -> [u8; 32] {
        let versions = pairs_of(&self.store, &[Table::Version]);
        for (_, id, count) in pairs_of(&self.store, &[Table::VersionCount]) {
            let mut counted = VersionCount::default();
            for (_, _, row) in versions.iter().filter(|(_, key, _)| key.starts_with(&id)) {
                counted.rows += 1;
                counted.values += u32::from(codec::decode::<VersionRecord>(row).unwrap().has_value());
            }
            assert_eq!(codec::decode::<VersionCount>(&count).unwrap(), counted);
        }
        for (_, id, _) in pairs_of(&self.store, &[Table::Trimmed]) {
            let secret = self.store.view().secret(&SecretId(id[..].try_into().unwrap()));
            let secret = secret.unwrap().expect("it goes with the secret");
            let keep = secret.settings.keep_versions.expect("the version limit holds");
            let highest_gone = secret.used.nth_highest(keep + 1);
            for (_, key, _) in versions.iter().filter(|(_, key, _)| key.starts_with(&id)) {
                let number = keys::version_of_key(key);
                assert!(number > highest_gone || number == secret.active);
            }
        }
        self.check_inline_secrets();
        let digest = self.store.view().scan_digest(None, || true).unwrap().unwrap();
        assert_eq!(digest.scanned, digest.running);
        digest.scanned
    }
}

/// Reads any bytes as a record: see [`conclave_fuzz::check_round_trip`].
pub(crate) fn read<T: Serialize + DeserializeOwned>(input: &[u8]) -> Option<T> {
    conclave_fuzz::check_round_trip(input, codec::decode::<T>, codec::encode::<T>)
}

pub(crate) fn pairs_of(store: &Store, tables: &[Table]) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
    let view = store.view();
    let mut pairs = Vec::new();
    for &table in tables {
        let mut cursor = view.cursor(table, &Default::default(), crate::state::Direction::Ascending);
        while let Some((key, value)) = cursor.next().unwrap() {
            pairs.push((table, key.to_vec(), value.to_vec()));
        }
    }
    pairs
}

pub(crate) fn id(byte: u8) -> SecretId {
    SecretId([byte; 16])
}

pub(crate) fn name_key(byte: u8) -> NameKey {
    NameKey {
        namespace: NameHmac([1; 16]),
        store: NameHmac([2; 16]),
        name: NameHmac([byte; 16]),
    }
}

pub(crate) fn at(byte: u8) -> SecretRef {
    SecretRef::At(name_key(byte))
}

pub(crate) fn version(number: u32) -> Version {
    Version::new(number).expect("not 0")
}

/// A ciphertext identified by one byte.
pub(crate) fn ciphertext(byte: u8) -> Ciphertext {
    Ciphertext {
        key_term: 1,
        value_id: ValueId([byte; 16]),
        nonce: [byte; 24],
        ciphertext: Bytes::from(vec![byte; 24]),
    }
}

pub(crate) fn digest(byte: u8) -> ValueDigest {
    ValueDigest {
        key: 1,
        mac: [byte; 32],
    }
}

pub(crate) fn create(settings: SecretSettings) -> Create {
    Create {
        name: ciphertext(200),
        metadata: None,
        settings,
    }
}

/// A put of `value` for the secret and name key identified by `secret`. It creates the secret if needed.
pub(crate) fn put(secret: u8, value: u8) -> Put {
    Put {
        place: name_key(secret),
        secret: id(secret),
        create: Some(create(SecretSettings::default())),
        number: NumberChoice::Next,
        activation: Activation::WhenNoneActive,
        same_value: SameValue::Store,
        check_and_set: None,
        value: ciphertext(value),
        digest: digest(value),
        metadata: None,
        lifetime_ms: None,
        disclosures: None,
        on_end: None,
    }
}

pub(crate) fn lease(byte: u8) -> LeaseId {
    LeaseId([byte; 16])
}

/// The store of every lease here.
pub(crate) const LEASES: NameHmac = NameHmac([6; 16]);

/// A lease without an expiry, encrypted at the start of the log.
pub(crate) fn grant(byte: u8) -> Grant {
    Grant {
        lease: lease(byte),
        store: LEASES,
        handle: NameHmac([byte; 16]),
        parent: None,
        lifetime_ms: None,
        last_ms: None,
        uses: None,
        content: ciphertext(byte),
        sealed_at_index: 0,
    }
}

/// The command with its grants' `sealed_at_index` set to `index`.
pub(crate) fn encrypted_at(index: u64, command: &Command) -> Command {
    let mut command = command.clone();
    for step in command.guards.iter_mut().chain(&mut command.steps) {
        if let Operation::Grant(grant) = &mut step.operation {
            grant.sealed_at_index = index;
        }
    }
    command
}

pub(crate) fn stub(action: Action) -> AuditStub {
    AuditStub {
        action,
        identities: None,
        history: None,
        principal: NameHmac([9; 16]),
        commitment: [8; 32],
        sealed: ciphertext(7),
    }
}

pub(crate) fn step(operation: Operation) -> Step {
    let is_own = matches!(
        operation,
        Operation::AllocateRaftId
            | Operation::RaiseRules { .. }
            | Operation::KeepRoots
            | Operation::MapPlaces
            | Operation::GatePruning { .. }
    );
    let action = action::allowed_actions(&operation)[0];
    Step {
        preconditions: Vec::new(),
        operation,
        audit: Some(stub(action)).filter(|_| !is_own),
    }
}

pub(crate) fn steps(operations: Vec<Operation>) -> Command {
    Command {
        guards: Vec::new(),
        steps: operations.into_iter().map(step).collect(),
    }
}

pub(crate) fn read_secret(at: SecretRef, which: VersionRef) -> Operation {
    Operation::Disclose {
        at,
        which,
        unless_active_is: None,
    }
}

pub(crate) fn tick() -> Command {
    Command {
        guards: Vec::new(),
        steps: vec![Step {
            preconditions: Vec::new(),
            operation: Operation::Tick,
            audit: None,
        }],
    }
}

/// The view of a secret whose encrypted name has this size.
pub(crate) fn view_of(name_bytes: usize) -> SecretView {
    let mut view = secret_using(&[]).view(id(1), Vec::new());
    view.name.ciphertext = vec![0; name_bytes].into();
    view
}

/// A secret that used these numbers.
pub(crate) fn secret_using(numbers: &[u32]) -> SecretRecord {
    let mut used = NumberRanges::default();
    numbers.iter().for_each(|&number| used.insert(version(number)));
    SecretRecord {
        place: None,
        name: ciphertext(0),
        metadata: None,
        settings: SecretSettings::default(),
        made_ms: 0,
        changed_ms: 0,
        active: None,
        used,
        revision: 0,
        sealed_revision: 0,
        deleted: None,
    }
}
