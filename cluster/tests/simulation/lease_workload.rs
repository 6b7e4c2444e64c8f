//! The lease workload. Clients on different nodes concurrently grant, use, renew and revoke leases and their
//! children, and sometimes a grant is delivered again, late.

use super::{
    history::{Event, LeaseAction, now},
    machine::World,
    rng::SeededRng,
    seeds::PlantedBug,
    workload::{ciphertext_of, name_key_of, numbered_command, record_response},
};
use bytes::Bytes;
use conclave_cluster::{
    command::{
        Command, Grant, MetadataRead, Operation as Ask, Outcome, Precondition, StepRejection, StepResult,
    },
    model::{Action, LeaseId, NameHmac},
    node::{Cluster, CommandResponse, ProposeError},
};
use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// A lease's longest TTL without renewal, and its maximum TTL.
const LONGEST_TTL_MS: u64 = 10_000;
pub(crate) const MAX_TTL_MS: u64 = 20_000;

/// Clients use this many of the newest leases.
const RECENT_LEASES: usize = 24;

/// Every lease whose grant was acknowledged, valid or not.
#[derive(Default)]
pub(crate) struct Leases(Mutex<Vec<Grant>>);

pub(crate) struct LeaseClient {
    pub number: usize,
    pub node: Cluster,
    pub world: World,
    pub dice: SeededRng,
}

impl LeaseClient {
    pub(crate) async fn run(&mut self) {
        while !self.world.workload.quiet.is_set() {
            let pause_ms = self.dice.between(1, 2 * self.world.workload.pause_ms);
            sleep(Duration::from_millis(pause_ms)).await;
            let deadline = Instant::now() + Duration::from_millis(self.dice.between(500, 5_000));
            let known = self.random_lease();
            match (self.dice.between(1, 100), known) {
                (1..=35, _) | (_, None) => self.grant(deadline).await,
                (36..=60, Some(lease)) => self.use_lease(&lease, deadline).await,
                (61..=70, Some(lease)) => self.revoke(&lease, deadline).await,
                (71..=75, Some(lease)) => self.renew(&lease, deadline).await,
                (76..=80, Some(lease)) => self.grant_again(lease, deadline).await,
                (_, Some(lease)) => self.check_validity(&lease, deadline).await,
            }
        }
        while !self.world.workload.late.is_set() {
            sleep(Duration::from_millis(100)).await;
        }
        // All leases have ended by now, and the retry window is empty.
        let leases = self.granted_leases().clone();
        for lease in leases {
            self.grant_again(lease, Instant::now() + Duration::from_secs(5))
                .await;
        }
    }

    async fn grant(&mut self, deadline: Instant) {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.dice.number().to_be_bytes());
        let parent = self.random_lease().filter(|_| self.dice.percent(50));
        let grant = Grant {
            lease: LeaseId(id),
            store: NameHmac([1; 16]),
            handle: NameHmac(id),
            parent: parent.map(|parent| parent.lease),
            lifetime_ms: Some(self.dice.between(200, LONGEST_TTL_MS)),
            last_ms: Some(MAX_TTL_MS),
            uses: self.random_use_limit(),
            content: ciphertext_of(Bytes::from_static(b"content")),
            sealed_at_index: self.applied_index(),
        };
        if self.try_grant(&grant, deadline).await {
            self.granted_leases().push(grant);
        }
    }

    /// Sends a grant again, like a delayed duplicate.
    async fn grant_again(&mut self, mut grant: Grant, deadline: Instant) {
        if self.world.settings.plant == PlantedBug::GrantSealedAnew {
            grant.sealed_at_index = self.applied_index();
        }
        self.try_grant(&grant, deadline).await;
    }

    async fn try_grant(&self, grant: &Grant, deadline: Instant) -> bool {
        let (operation, command) =
            numbered_command(&self.world.history, (Ask::Grant(grant.clone()), Action::Grant));
        let response = self.node.propose(command, deadline).await;
        record_response(&self.world.history, operation, 0, response.clone());
        if !is_success(&response) {
            return false;
        }
        let deed = LeaseAction::Granted {
            parent: grant.parent.map(number_of),
            uses: grant.uses,
        };
        self.record_action(grant, operation, deed);
        true
    }

    /// Sometimes authorizes with outdated permissions first, is rejected, and authorizes again.
    async fn use_lease(&mut self, lease: &Grant, deadline: Instant) {
        let living = Precondition::Living { lease: lease.lease };
        if self.dice.percent(40)
            && let Some(outdated) = self.authz_precondition(1)
        {
            self.present_lease(lease, vec![living, outdated], deadline).await;
        }
        let preconditions = [Some(living), self.authz_precondition(0)];
        self.present_lease(lease, preconditions.into_iter().flatten().collect(), deadline)
            .await;
    }

    /// Presents the lease, spending a use if they are limited.
    async fn present_lease(
        &mut self,
        lease: &Grant,
        mut preconditions: Vec<Precondition>,
        deadline: Instant,
    ) {
        let plant = self.world.settings.plant;
        if plant == PlantedBug::LifeNotAsked && lease.uses.is_none() {
            preconditions.clear();
        }
        let ask = match lease.uses {
            Some(_) => (
                Ask::Redeem {
                    lease: lease.lease,
                    disclose: false,
                },
                Action::Redeem,
            ),
            None => (Ask::Look(MetadataRead::Other), Action::Operate),
        };
        let (operation, mut command) = numbered_command(&self.world.history, ask);
        command.steps[0].preconditions = preconditions;
        if plant == PlantedBug::UseSpentFirst && lease.uses.is_some() {
            command = spend_before_preconditions(&self.world, command);
        }
        self.record_action(lease, operation, LeaseAction::UseAsked);
        // Sometimes sent several times, like a network that duplicates messages.
        let copies = if self.dice.percent(20) { 3 } else { 1 };
        for response in self.node.propose_copies(command, copies, deadline).await {
            record_response(&self.world.history, operation, 0, response.clone());
            if let Ok(response) = response {
                self.record_use(lease, operation, response);
            }
        }
    }

    fn record_use(&self, lease: &Grant, operation: u64, response: CommandResponse) {
        let deed = match response.outcome {
            Outcome::Done(results) => LeaseAction::Used {
                uses_left: match results.first() {
                    Some(StepResult::Redeemed { uses_left }) => *uses_left,
                    _ => None,
                },
            },
            // "Too late" means that the outcome is unknown.
            Outcome::Refused {
                refusal: StepRejection::TooLate,
                ..
            } => return,
            Outcome::Refused { .. } => LeaseAction::UseRefused,
        };
        self.record_action(lease, operation, deed);
    }

    async fn revoke(&mut self, lease: &Grant, deadline: Instant) {
        let release = self.dice.percent(30);
        let ask = Ask::Revoke {
            lease: lease.lease,
            release,
        };
        let deed = if release {
            LeaseAction::Released
        } else {
            LeaseAction::Revoked
        };
        self.change(lease, (ask, Action::Revoke), deed, deadline).await;
    }

    async fn renew(&mut self, lease: &Grant, deadline: Instant) {
        let ask = Ask::Renew {
            lease: lease.lease,
            lifetime_ms: self.dice.between(200, LONGEST_TTL_MS),
        };
        self.change(lease, (ask, Action::Renew), LeaseAction::Renewed, deadline)
            .await;
    }

    async fn change(&self, lease: &Grant, ask: (Ask, Action), deed: LeaseAction, deadline: Instant) {
        let (operation, command) = numbered_command(&self.world.history, ask);
        let response = self.node.propose(command, deadline).await;
        record_response(&self.world.history, operation, 0, response.clone());
        if is_success(&response) {
            self.record_action(lease, operation, deed);
        }
    }

    /// Checks the lease's validity in this node's state, after a read barrier or a poll barrier.
    async fn check_validity(&mut self, lease: &Grant, deadline: Instant) {
        let (request_time, is_polled) = (now(), self.dice.percent(50));
        let fresh = if is_polled {
            self.node.poll_barrier(deadline).await
        } else {
            self.node.read_barrier(deadline).await
        };
        let Ok(fresh) = fresh else { return };
        let seen = self.node.lease(lease.lease, fresh.now_ms());
        let is_living = seen
            .expect("the state can be read")
            .is_some_and(|lease| lease.is_living);
        self.world.history.record(Event::LeaseSeen {
            node: self.number,
            lease: number_of(lease.lease),
            asked: request_time,
            is_polled,
            is_living,
        });
    }

    /// The precondition of a request that was authorized `changes` revisions ago.
    fn authz_precondition(&self, changes: u64) -> Option<Precondition> {
        let view = self.node.view();
        let secret = view.secret_at(&name_key_of(1)).expect("the state can be read")?;
        let record = view.secret(&secret).expect("the state can be read")?;
        let revision = record.revision.saturating_sub(changes);
        Some(Precondition::Unchanged { secret, revision })
    }

    fn random_use_limit(&mut self) -> Option<u32> {
        let uses = u32::try_from(self.dice.between(2, 4)).expect("a few");
        self.dice.percent(40).then_some(uses)
    }

    fn random_lease(&mut self) -> Option<Grant> {
        let known = self.world.workload.leases.0.lock();
        let known = known.unwrap_or_else(PoisonError::into_inner);
        let newest = &known[known.len().saturating_sub(RECENT_LEASES)..];
        if newest.is_empty() {
            return None;
        }
        Some(newest[self.dice.index(newest.len())].clone())
    }

    fn granted_leases(&self) -> MutexGuard<'_, Vec<Grant>> {
        let known = self.world.workload.leases.0.lock();
        known.unwrap_or_else(PoisonError::into_inner)
    }

    fn applied_index(&self) -> u64 {
        self.node.view().applied_index().unwrap_or(0)
    }

    fn record_action(&self, grant: &Grant, operation: u64, deed: LeaseAction) {
        self.world.history.record(Event::Lease {
            lease: number_of(grant.lease),
            operation,
            deed,
        });
    }
}

/// A planted bug: spends the use in a guard, and checks the preconditions only in the following step.
fn spend_before_preconditions(world: &World, mut command: Command) -> Command {
    let (_, mut after) = numbered_command(&world.history, (Ask::Look(MetadataRead::Other), Action::Operate));
    let (living, judged_by) = std::mem::take(&mut command.steps[0].preconditions)
        .into_iter()
        .partition(|precondition| matches!(precondition, Precondition::Living { .. }));
    command.steps[0].preconditions = living;
    after.steps[0].preconditions = judged_by;
    Command {
        guards: command.steps,
        steps: after.steps,
    }
}

fn is_success(response: &Result<CommandResponse, ProposeError>) -> bool {
    matches!(response, Ok(response) if matches!(response.outcome, Outcome::Done(_)))
}

/// A lease's number in the history.
fn number_of(lease: LeaseId) -> u64 {
    u64::from_be_bytes(*lease.0.first_chunk().expect("it has 16 bytes"))
}
