//! Benchmark of apply on one node, in one thread and without a Raft log. Prints CPU time and RocksDB
//! counters.
//!
//! `cargo run --release -p conclave-state-machine --example apply -- KIND [SECRETS] [COMMANDS] [RULES]`
//!
//! `KIND` is `put` or `get` (caller with a certificate), `kept-put` (the same for secrets that retain ten
//! versions), or `kv-put` or `kv-get` (caller with a Vault token, from state machine version 7). With the
//! prefix `follower-`, the node builds no responses. `RULES` is the state machine version. Use
//! `valgrind --tool=callgrind` to count instructions.

use conclave_raft::{
    codec,
    identity::RaftId,
    state_machine::{CommittedEntry, CommittedPayload, LogPosition, StateMachine},
};
use conclave_state_machine::{apply::NEWEST_STATE_MACHINE_VERSION, state::Store};
use conclave_state_types::{
    command::{
        Activation, Command, Create, Entry, EntryResponse, Grant, NumberChoice, Operation, Outcome,
        Precondition, Proposal, Put, SameValue, SecretRef, Stamp, Step, VersionRef,
    },
    model::{
        Action, AuditStub, Ciphertext, LeaseId, NameHmac, NameKey, ProposalId, SecretId, SecretSettings,
        ValueDigest, ValueId,
    },
};
use rand::{Rng, RngExt, SeedableRng, rngs::SmallRng};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};
use std::{env, error::Error, fs, time::Instant};

/// The batch size of a Raft entry at peak throughput.
const COMMANDS_PER_ENTRY: u64 = 27;
/// Raft entries applied per RocksDB write.
const ENTRIES_PER_RUN: usize = 2;
/// Chosen so that outcomes leave the retry window after a few thousand commands.
const MS_PER_ENTRY: u64 = 600;
const VALUE_BYTES: usize = 272;
const RECORD_BYTES: usize = 330;

const PERF_COUNTERS: [(PerfMetric, &str); 6] = [
    (PerfMetric::GetFromMemtableCount, "gets from memtables"),
    (PerfMetric::BlockReadCount, "blocks read"),
    (PerfMetric::SeekOnMemtableCount, "seeks"),
    (PerfMetric::NextOnMemtableCount, "steps"),
    (PerfMetric::InternalDeleteSkippedCount, "deleted rows skipped"),
    (PerfMetric::UserKeyComparisonCount, "comparisons"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Put,
    Get,
    KeptPut,
    KvPut,
    KvGet,
}

impl Kind {
    fn retains_ten_versions(self) -> bool {
        matches!(self, Self::KeptPut | Self::KvPut)
    }

    fn uses_token(self) -> bool {
        matches!(self, Self::KvPut | Self::KvGet)
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let kind = arguments.first().map(String::as_str);
    let follower_kind = kind.and_then(|kind| kind.strip_prefix("follower-"));
    let kind = match follower_kind.or(kind) {
        Some("put") => Kind::Put,
        Some("get") => Kind::Get,
        Some("kept-put") => Kind::KeptPut,
        Some("kv-put") => Kind::KvPut,
        Some("kv-get") => Kind::KvGet,
        _ => return Err("KIND must be put, get, kept-put, kv-put or kv-get".into()),
    };
    let number =
        |position: usize, default: u64| arguments.get(position).map_or(Ok(default), |text| text.parse());
    let (secrets, commands) = (number(1, 1_000)?, number(2, 200_000)?);

    let directory = tempfile::tempdir()?;
    let mut node = Node::new(Store::open(directory.path())?);
    node.prepare(
        kind,
        secrets,
        u32::try_from(number(3, NEWEST_STATE_MACHINE_VERSION.into())?)?,
    )?;
    node.is_answered = follower_kind.is_none();
    // Warm up until every secret is at its version limit and the retry window is full.
    let warm_up = if kind.retains_ten_versions() {
        12 * secrets
    } else {
        secrets
    };
    node.perform(kind, secrets, warm_up.max(commands / 4))?;

    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut context = PerfContext::default();
    context.reset();
    let (start, processor_us) = (Instant::now(), cpu_time_us()?);
    let applying_us = node.perform(kind, secrets, commands)?;
    let per_command = |figure: f64| figure / commands as f64;
    println!(
        "per command: {:.2} µs of CPU in apply, {:.2} µs including setup, {:.2} µs elapsed",
        per_command(applying_us),
        per_command(self::cpu_time_us()? - processor_us),
        per_command(start.elapsed().as_secs_f64() * 1e6),
    );
    for (metric, name) in PERF_COUNTERS {
        println!("{:8.2} {name}", per_command(context.metric(metric) as f64));
    }
    Ok(())
}

/// A state store that applies entries without replication.
struct Node {
    store: Store,
    random: SmallRng,
    index: u64,
    time_ms: u64,
    /// Whether the node builds responses, as a leader does.
    is_answered: bool,
}

impl Node {
    fn new(store: Store) -> Self {
        Self {
            store,
            random: SmallRng::seed_from_u64(1),
            index: 1,
            time_ms: 1_000,
            is_answered: true,
        }
    }

    fn prepare(&mut self, kind: Kind, secrets: u64, rules: u32) -> Result<(), Box<dyn Error>> {
        for version in self.store.view().meta().rules_version + 1..=rules {
            let proposal = self.proposal(Operation::RaiseRules { version }, None, Vec::new());
            self.apply(vec![vec![proposal]])?;
        }
        if kind.uses_token() {
            let grant = Operation::Grant(Grant {
                lease: LEASE,
                store: NameHmac([6; 16]),
                handle: NameHmac([7; 16]),
                parent: None,
                lifetime_ms: Some(u64::MAX / 2),
                last_ms: None,
                uses: None,
                content: self.ciphertext(300),
                sealed_at_index: self.index - 1,
            });
            let grant = self.proposal(grant, Some(Action::Grant), Vec::new());
            let permissions_put = self.put(kind, PERMISSIONS, true);
            self.apply(vec![vec![grant, permissions_put]])?;
        }
        for first in (0..secrets).step_by(100) {
            let puts = (first..secrets.min(first + 100)).map(|secret| self.put(kind, secret, true));
            let puts = puts.collect();
            self.apply(vec![puts])?;
        }
        Ok(())
    }

    /// Returns the CPU time spent in apply, in microseconds.
    fn perform(&mut self, kind: Kind, secrets: u64, commands: u64) -> Result<f64, Box<dyn Error>> {
        let (mut remaining, mut applying_us) = (commands, 0.0);
        while remaining > 0 {
            let mut entries = Vec::new();
            for _ in 0..ENTRIES_PER_RUN {
                let batch_size = remaining.min(COMMANDS_PER_ENTRY);
                remaining -= batch_size;
                let secrets: Vec<u64> = (0..batch_size)
                    .map(|_| self.random.random_range(0..secrets))
                    .collect();
                let commands = secrets.into_iter().map(|secret| match kind {
                    Kind::Put | Kind::KeptPut | Kind::KvPut => self.put(kind, secret, false),
                    Kind::Get | Kind::KvGet => self.get(kind, secret),
                });
                entries.push(commands.collect());
            }
            applying_us += self.apply(entries)?;
        }
        Ok(applying_us)
    }

    fn apply(&mut self, entries: Vec<Vec<Proposal>>) -> Result<f64, Box<dyn Error>> {
        let entries = entries.into_iter().map(|proposals| {
            self.time_ms += MS_PER_ENTRY;
            let stamp = Stamp {
                term: 1,
                time_ms: self.time_ms,
            };
            let position = LogPosition {
                term: 1,
                index: self.index,
            };
            self.index += 1;
            CommittedEntry {
                position,
                payload: CommittedPayload::Proposal(codec::encode(&Entry { stamp, proposals }).into()),
                answered: self.is_answered,
            }
        });
        let entries = entries.collect();
        let before_us = cpu_time_us()?;
        let responses = self.store.apply(entries)?;
        let applying_us = cpu_time_us()? - before_us;
        for response in responses.into_iter().filter(|response| !response.is_empty()) {
            let response: EntryResponse = codec::decode(&response)?;
            let is_rejected = |outcome: &&Outcome| matches!(outcome, Outcome::Refused { .. });
            if let Some(rejection) = response.outcomes.iter().flatten().find(is_rejected) {
                return Err(format!("{rejection:?}").into());
            }
        }
        Ok(applying_us)
    }

    fn put(&mut self, kind: Kind, secret: u64, is_new: bool) -> Proposal {
        let keeps_ten = kind.retains_ten_versions();
        let settings = SecretSettings {
            keep_versions: keeps_ten.then_some(10),
            ..SecretSettings::default()
        };
        let (name, value) = (self.ciphertext(60), self.ciphertext(VALUE_BYTES));
        let mut mac = [0; 32];
        self.random.fill_bytes(&mut mac);
        let operation = Operation::Put(Put {
            place: name_key(secret),
            secret: id(secret),
            create: is_new.then_some(Create {
                name,
                metadata: None,
                settings,
            }),
            number: NumberChoice::Next,
            activation: if keeps_ten {
                Activation::Always
            } else {
                Activation::WhenNoneActive
            },
            same_value: if keeps_ten {
                SameValue::Store
            } else {
                SameValue::KeepActiveOrLatest
            },
            check_and_set: None,
            value,
            digest: ValueDigest { key: 1, mac },
            metadata: None,
            lifetime_ms: None,
            disclosures: None,
            on_end: None,
        });
        let preconditions = if is_new {
            Vec::new()
        } else {
            authz_preconditions(kind)
        };
        self.proposal(operation, Some(Action::Put), preconditions)
    }

    fn get(&mut self, kind: Kind, secret: u64) -> Proposal {
        let secret_ref = SecretRef::At(name_key(secret));
        let operation = match kind {
            Kind::KvGet => Operation::Fetch {
                at: secret_ref,
                which: VersionRef::Active,
            },
            _ => Operation::Disclose {
                at: secret_ref,
                which: VersionRef::Active,
                unless_active_is: None,
            },
        };
        self.proposal(operation, Some(Action::Get), authz_preconditions(kind))
    }

    fn proposal(
        &mut self,
        operation: Operation,
        action: Option<Action>,
        preconditions: Vec<Precondition>,
    ) -> Proposal {
        let audit = action.map(|action| AuditStub {
            action,
            identities: None,
            history: None,
            principal: NameHmac([3; 16]),
            commitment: [8; 32],
            sealed: self.ciphertext(RECORD_BYTES),
        });
        let step = Step {
            preconditions,
            operation,
            audit,
        };
        let command = Command {
            guards: Vec::new(),
            steps: vec![step],
        };
        Proposal {
            id: ProposalId(self.random.random()),
            made_at_index: self.index - 1,
            node: RaftId(1),
            command: codec::encode(&command).into(),
        }
    }

    fn ciphertext(&mut self, bytes: usize) -> Ciphertext {
        let mut ciphertext = vec![0; bytes];
        self.random.fill_bytes(&mut ciphertext);
        Ciphertext {
            key_term: 1,
            value_id: ValueId(self.random.random()),
            nonce: self.random.random(),
            ciphertext: ciphertext.into(),
        }
    }
}

const LEASE: LeaseId = LeaseId([5; 16]);
/// Stands in for the record that counts permission changes.
const PERMISSIONS: u64 = u64::MAX;

/// The authorization preconditions of a request with a Vault token.
fn authz_preconditions(kind: Kind) -> Vec<Precondition> {
    if !kind.uses_token() {
        return Vec::new();
    }
    vec![
        Precondition::Living { lease: LEASE },
        Precondition::Unchanged {
            secret: id(PERMISSIONS),
            revision: 1,
        },
    ]
}

fn name_key(secret: u64) -> NameKey {
    NameKey {
        namespace: NameHmac([1; 16]),
        store: NameHmac([2; 16]),
        name: NameHmac(id(secret).0),
    }
}

/// A pseudorandom ID, so that keys are scattered like real ones.
fn id(secret: u64) -> SecretId {
    SecretId(SmallRng::seed_from_u64(secret).random())
}

/// CPU time of this thread since it started.
fn cpu_time_us() -> Result<f64, Box<dyn Error>> {
    let schedstat = fs::read_to_string("/proc/thread-self/schedstat")?;
    let running_ns: f64 = schedstat.split(' ').next().unwrap_or_default().parse()?;
    Ok(running_ns / 1000.0)
}
