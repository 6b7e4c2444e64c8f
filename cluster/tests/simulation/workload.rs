//! The secrets workload. A few clients per node put, read, delete and poll a few secrets with uniquely
//! numbered commands, and record the responses.

use super::{
    history::{ClientResponse, Event, History, Operation, now},
    lease_workload::{LeaseClient, Leases},
    machine::{SignalFlag, World},
    rng::SeededRng,
    wrong_clocks::run_operator,
};
use bytes::Bytes;
use conclave_cluster::{
    command::{
        Activation, Command, Create, MetadataRead, NumberChoice, Operation as Ask, Outcome, Put, SameValue,
        SecretRef, Step, StepResult, VersionRef,
    },
    model::{
        Action, AuditStub, Ciphertext, NameHmac, NameKey, SecretId, SecretSettings, ValueDigest, ValueId,
    },
    node::{self, Cluster, ProposeError},
};
use conclave_raft::runtime::{AsyncRuntime, Runtime};
use rand::Rng;
use std::time::Duration;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// How busy clients are, in one simulation.
pub(crate) struct Workload {
    pub clients_per_node: usize,
    pub places: u32,
    /// The longest pause between two commands of a client, in milliseconds.
    pub pause_ms: u64,
    /// Tells the clients to stop.
    pub quiet: SignalFlag,
    /// Tells the clients that all leases have ended, so they resend the grants.
    pub late: SignalFlag,
    pub leases: Leases,
    /// Whether all clocks go wrong, and operators correct the time.
    pub has_wrong_clocks: bool,
}

/// The clients of a node.
pub(crate) struct Clients(JoinSet<()>);

impl Clients {
    /// Aborts the clients.
    pub(crate) async fn stop(mut self) {
        self.0.shutdown().await;
    }
}

/// Starts a node's clients. They run until the node stops or `quiet` is set.
pub(crate) fn start_clients(number: usize, node: &Cluster, world: &World) -> Clients {
    let mut clients = JoinSet::new();
    for _ in 0..world.workload.clients_per_node {
        let mut client = Client {
            number,
            node: node.clone(),
            world: world.clone(),
            dice: SeededRng::new(Runtime::thread_rng().next_u64()),
        };
        clients.spawn(Runtime::inherited(async move { client.work().await }));
    }
    let mut holder = LeaseClient {
        number,
        node: node.clone(),
        world: world.clone(),
        dice: SeededRng::new(Runtime::thread_rng().next_u64()),
    };
    clients.spawn(Runtime::inherited(async move { holder.run().await }));
    if world.workload.has_wrong_clocks {
        let dice = SeededRng::new(Runtime::thread_rng().next_u64());
        clients.spawn(Runtime::inherited(run_operator(
            node.clone(),
            world.clone(),
            dice,
        )));
    }
    Clients(clients)
}

struct Client {
    number: usize,
    node: Cluster,
    world: World,
    dice: SeededRng,
}

impl Client {
    async fn work(&mut self) {
        while !self.world.workload.quiet.is_set() {
            let pause_ms = self.dice.between(1, self.world.workload.pause_ms);
            sleep(Duration::from_millis(pause_ms)).await;
            let deadline = Instant::now() + Duration::from_millis(self.dice.between(500, 5_000));
            let place = u32::try_from(self.dice.between(1, u64::from(self.world.workload.places)))
                .expect("a few places");
            let ask = match self.dice.between(1, 100) {
                1..=40 => self.put(place),
                41..=65 => read_secret(place),
                66..=67 => delete(place),
                68..=71 => read_metadata(place),
                72..=85 => {
                    self.poll(deadline).await;
                    continue;
                }
                86..=99 => {
                    self.read(deadline).await;
                    continue;
                }
                _ => {
                    self.transfer(deadline).await;
                    continue;
                }
            };
            if self.dice.percent(10) {
                self.send_duplicates(ask, place, deadline).await;
            } else {
                self.command(ask, place, deadline).await;
            }
        }
    }

    async fn command(&mut self, ask: (Ask, Action), place: u32, deadline: Instant) {
        let (operation, command) = numbered_command(&self.world.history, ask);
        let response = self.node.propose(command, deadline).await;
        self.record_response(operation, place, response);
    }

    /// Sends a command several times, like a network that duplicates messages.
    async fn send_duplicates(&mut self, ask: (Ask, Action), place: u32, deadline: Instant) {
        let (operation, command) = numbered_command(&self.world.history, ask);
        let copies = self.dice.index(2) + 2;
        for response in self.node.propose_copies(command, copies, deadline).await {
            self.record_response(operation, place, response);
        }
    }

    fn record_response(
        &self,
        operation: Operation,
        place: u32,
        response: Result<node::CommandResponse, ProposeError>,
    ) {
        record_response(&self.world.history, operation, place, response);
    }

    async fn poll(&mut self, deadline: Instant) {
        if self.node.poll_barrier(deadline).await.is_ok() {
            let applied = self.node.view().applied_index().unwrap_or(0);
            let node = self.number;
            self.world.history.record(Event::Polled { node, applied });
        }
    }

    async fn read(&mut self, deadline: Instant) {
        let request_time = now();
        if self.node.read_barrier(deadline).await.is_ok() {
            let applied = self.node.view().applied_index().unwrap_or(0);
            let node = self.number;
            self.world.history.record(Event::Read {
                node,
                asked: request_time,
                applied,
            });
        }
    }

    async fn transfer(&mut self, deadline: Instant) {
        let (operation, command) = numbered_command(
            &self.world.history,
            (Ask::Look(MetadataRead::Other), Action::Operate),
        );
        let Ok(response) = self.node.propose(command, deadline).await else {
            return;
        };
        self.record_response(operation, 0, Ok(response.clone()));
        if !self.node.wait_applied(response.index, deadline).await {
            return;
        }
        let record = self.node.record_of(&response).expect("the state can be read");
        if let Some(record) = record {
            // The result does not matter.
            let _ = self.node.transfer_leadership(None, record, deadline).await;
        }
    }

    /// A put as the API layer would build it from the local state.
    fn put(&mut self, number: u32) -> (Ask, Action) {
        let view = self.node.view();
        let secret = view
            .secret_at(&name_key_of(number))
            .expect("the state can be read");
        let mut fresh = [0; 16];
        fresh[..8].copy_from_slice(&self.dice.number().to_be_bytes());
        fresh[8..].copy_from_slice(&self.dice.number().to_be_bytes());
        let put = Put {
            place: name_key_of(number),
            secret: secret.unwrap_or(SecretId(fresh)),
            create: Some(Create {
                name: ciphertext_of(Bytes::from_static(b"name")),
                metadata: None,
                settings: SecretSettings::default(),
            }),
            number: NumberChoice::Next,
            activation: Activation::Always,
            same_value: SameValue::Store,
            check_and_set: None,
            // `numbered` fills in the operation's number.
            value: ciphertext_of(Bytes::new()),
            digest: ValueDigest { key: 1, mac: [0; 32] },
            metadata: None,
            lifetime_ms: None,
            disclosures: None,
            on_end: None,
        };
        (Ask::Put(put), Action::Put)
    }
}

fn read_secret(number: u32) -> (Ask, Action) {
    let ask = Ask::Disclose {
        at: SecretRef::At(name_key_of(number)),
        which: VersionRef::Active,
        unless_active_is: None,
    };
    (ask, Action::Get)
}

fn delete(number: u32) -> (Ask, Action) {
    let ask = Ask::Delete {
        at: SecretRef::At(name_key_of(number)),
        recoverable_ms: None,
    };
    (ask, Action::Delete)
}

fn read_metadata(number: u32) -> (Ask, Action) {
    let ask = Ask::Look(MetadataRead::Secret(SecretRef::At(name_key_of(number))));
    (ask, Action::Info)
}

/// Records a client's response.
pub(crate) fn record_response(
    history: &History,
    operation: Operation,
    place: u32,
    response: Result<node::CommandResponse, ProposeError>,
) {
    let response = response.map_or(ClientResponse::Failed, |response| {
        to_client_response(response, place)
    });
    history.record(Event::Answered {
        operation,
        answer: response,
    });
}

/// Builds a command with a unique number, stored in the audit commitment and as the value.
pub(crate) fn numbered_command(history: &History, (mut ask, action): (Ask, Action)) -> (Operation, Command) {
    let operation = history.next_operation();
    if let Ask::Put(put) = &mut ask {
        put.value = ciphertext_of(Bytes::copy_from_slice(&operation.to_be_bytes()));
        put.digest.mac[..8].copy_from_slice(&operation.to_be_bytes());
    }
    let mut commitment = [0; 32];
    commitment[..8].copy_from_slice(&operation.to_be_bytes());
    let stub = AuditStub {
        action,
        identities: None,
        history: None,
        principal: NameHmac([3; 16]),
        commitment,
        // About the size of real details, so that most seeds fill several audit segments.
        sealed: ciphertext_of(Bytes::from_static(&[7; 100])),
    };
    let command = Command {
        guards: vec![],
        steps: vec![Step {
            preconditions: vec![],
            operation: ask,
            audit: Some(stub),
        }],
    };
    (operation, command)
}

/// The operation number in an audit entry's commitment.
pub(crate) fn operation_of(commitment: &[u8; 32]) -> Operation {
    Operation::from_be_bytes(*commitment.first_chunk().expect("it has 32 bytes"))
}

fn to_client_response(response: node::CommandResponse, place: u32) -> ClientResponse {
    let index = response.index;
    let results = match response.outcome {
        Outcome::Done(results) => results,
        Outcome::Refused { .. } => return ClientResponse::Refused { index },
    };
    match results.into_iter().next() {
        Some(StepResult::Version { version, .. }) => ClientResponse::Stored {
            index,
            place,
            version: version.get(),
        },
        Some(StepResult::Disclosed(disclosed)) => {
            let value = disclosed.value.ciphertext.first_chunk();
            ClientResponse::Disclosed {
                index,
                place,
                version: disclosed.version.get(),
                value: Operation::from_be_bytes(*value.expect("a put's value is a number")),
            }
        }
        _ => ClientResponse::Done { index },
    }
}

pub(crate) fn ciphertext_of(ciphertext: Bytes) -> Ciphertext {
    Ciphertext {
        key_term: 1,
        value_id: ValueId([5; 16]),
        nonce: [6; 24],
        ciphertext,
    }
}

pub(crate) fn name_key_of(number: u32) -> NameKey {
    let mut name = [0; 16];
    name[..4].copy_from_slice(&number.to_be_bytes());
    name[15] = 1;
    NameKey {
        namespace: NameHmac([1; 16]),
        store: NameHmac([2; 16]),
        name: NameHmac(name),
    }
}

/// The number of a name key.
pub(crate) fn number_of(place: &NameKey) -> u32 {
    u32::from_be_bytes(*place.name.0.first_chunk().expect("it has 16 bytes"))
}
