//! Measures the round-trip time to the other members, and adapts the election timeout to it.
//!
//! Each node times a request that its peers answer without Raft or the disk. The farthest voter determines
//! the election timeout, and so how slowly openraft's clock runs ([`ScaledClock`]), because after any failure
//! heartbeats and votes may have to come from there. Learners are measured but have no influence. Nodes reach
//! similar results and need not agree. A configured election timeout is never changed.

use super::core::Core;
use crate::{
    collections::CollectMap,
    formation::{self, messages::FormationRequest},
    identity::{NodeRecord, RaftId},
    runtime::ScaledClock,
    transport::{Target, Transport},
};
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The election timeout when all nodes are close together. A dead leader is detected after three to four of
/// these.
pub(super) const NEAR_ELECTION_TIMEOUT: Duration = Duration::from_millis(150);

/// The minimum election timeout, in round trips. A heartbeat's deadline is a third of that.
const ELECTION_TIMEOUT_ROUND_TRIPS: u32 = 6;

/// A longer round trip indicates an overloaded link, not distance. Such a voter is ignored while the others
/// form a quorum, and otherwise counts as this far away.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);

/// The interval between probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The timeout of one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of samples whose median is used, so that a paused host or a reconnect has no effect.
const SAMPLE_COUNT: usize = 5;

/// A member's samples are ignored after it has been silent for this long.
const SAMPLE_TTL: Duration = Duration::from_secs(30);

/// A member that has been silent for this long does not count towards a quorum. Two responses can normally be
/// this far apart.
const SILENT_AFTER: Duration = Duration::from_secs(5);

/// Recent round-trip samples for each other member.
#[derive(Default)]
pub(crate) struct PeerRoundTrips(Mutex<BTreeMap<RaftId, RoundTripSamples>>);

struct RoundTripSamples {
    round_trips: VecDeque<Duration>,
    last_response_at: Instant,
}

impl PeerRoundTrips {
    /// The median round-trip time to each member that responds.
    pub(crate) fn round_trips(&self) -> BTreeMap<RaftId, Duration> {
        let peers = self.lock();
        peers
            .iter()
            .filter_map(|(member, samples)| Some((*member, samples.round_trip()?)))
            .collect_map()
    }

    /// The members that responded recently.
    fn responding(&self) -> BTreeSet<RaftId> {
        let peers = self.lock();
        let responsive_peers = peers
            .iter()
            .filter(|(_, samples)| samples.last_response_at.elapsed() < SILENT_AFTER);
        responsive_peers.map(|(member, _)| *member).collect()
    }

    fn record(&self, member: RaftId, round_trip: Duration) {
        let mut peers = self.lock();
        let samples = peers.entry(member).or_insert_with(|| RoundTripSamples {
            round_trips: VecDeque::new(),
            last_response_at: Instant::now(),
        });
        samples.last_response_at = Instant::now();
        samples.round_trips.push_back(round_trip);
        if samples.round_trips.len() > SAMPLE_COUNT {
            samples.round_trips.pop_front();
        }
    }

    fn retain(&self, members: &BTreeMap<RaftId, NodeRecord>) {
        self.lock().retain(|member, _| members.contains_key(member));
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftId, RoundTripSamples>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RoundTripSamples {
    fn round_trip(&self) -> Option<Duration> {
        if self.last_response_at.elapsed() > SAMPLE_TTL {
            return None;
        }
        let mut sorted: Vec<_> = self.round_trips.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get((sorted.len().max(1) - 1) / 2).copied()
    }
}

/// The round-trip time to the farthest voter that this node depends on.
pub(super) fn farthest_voter_round_trip(core: &Core) -> Duration {
    let identity = core.identity.current();
    let Some(formation) = identity.formation() else {
        return Duration::ZERO;
    };
    let mut voter_sets = core.status.borrow().voter_sets.clone();
    if voter_sets.is_empty() {
        voter_sets.push(formation::member_records(formation).into_keys().collect());
    }
    let distances = &core.distances;
    let (round_trips, responsive_peers) = (distances.round_trips(), distances.responding());
    farthest(&voter_sets, formation.raft_id, &round_trips, &responsive_peers)
}

/// Overloaded voters are ignored if the others, including this node, are a majority of each voter set.
fn farthest(
    voter_sets: &[BTreeSet<RaftId>],
    this: RaftId,
    round_trips: &BTreeMap<RaftId, Duration>,
    responsive_peers: &BTreeSet<RaftId>,
) -> Duration {
    let is_near = |voter: &RaftId| {
        let round_trip = round_trips.get(voter);
        *voter == this || round_trip.is_some_and(|round_trip| *round_trip <= ROUND_TRIP_MAX)
    };
    let is_in_near_quorum =
        |voter: &&RaftId| is_near(voter) && (**voter == this || responsive_peers.contains(voter));
    let near_ones_decide = voter_sets
        .iter()
        .all(|voters| voters.iter().filter(is_in_near_quorum).count() * 2 > voters.len());
    let voters = voter_sets.iter().flatten();
    voters
        .filter(|voter| is_near(voter) || !near_ones_decide)
        .filter_map(|voter| round_trips.get(voter))
        .max()
        .map_or(Duration::ZERO, |farthest| ROUND_TRIP_MAX.min(*farthest))
}

/// Measures round-trip times while the node runs, and adapts the election timeout unless it is configured.
pub(super) async fn monitor(core: Arc<Core>, transport: Arc<Transport>) {
    tokio::join!(measure_all(&core, &transport), watch_voters(&core));
}

/// Recomputes the timeout when the voters change, so that a promoted distant learner counts immediately.
async fn watch_voters(core: &Core) {
    let mut status = core.status.subscribe();
    let mut voter_sets = Vec::new();
    while let Ok(current_status) = status.wait_for(|status| status.voter_sets != voter_sets).await {
        voter_sets.clone_from(&current_status.voter_sets);
        drop(current_status);
        adapt_election_timeout(core);
    }
}

fn adapt_election_timeout(core: &Core) {
    if core.options.election_timeout.is_none() {
        let election_timeout =
            (farthest_voter_round_trip(core) * ELECTION_TIMEOUT_ROUND_TRIPS).max(NEAR_ELECTION_TIMEOUT);
        let permille = election_timeout.as_micros() * u128::from(ScaledClock::FULL_PERMILLE)
            / NEAR_ELECTION_TIMEOUT.as_micros();
        core.pace
            .slow_down_to(u32::try_from(permille).unwrap_or(u32::MAX));
    }
}

async fn measure_all(core: &Core, transport: &Arc<Transport>) {
    let mut rounds = interval(PROBE_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let members = other_members(core);
        core.distances.retain(&members);
        let probes = members
            .into_iter()
            .map(|(raft_id, record)| measure(core, transport, raft_id, record));
        join_all(probes).await;
        adapt_election_timeout(core);
    }
}

async fn measure(core: &Core, transport: &Arc<Transport>, raft_id: RaftId, record: NodeRecord) {
    let target = Target {
        address: record.host_and_port().to_owned(),
        name: record.name,
        raft_id: Some(raft_id),
    };
    let probe = async || {
        let start = Instant::now();
        let inquiry = FormationRequest::Inquire;
        let response = formation::send_to_target(transport, &target, inquiry, PROBE_TIMEOUT).await;
        response.is_ok().then(|| start.elapsed())
    };
    let is_new = !core.distances.lock().contains_key(&raft_id);
    // Discard the first sample, which includes connecting.
    if is_new && probe().await.is_none() {
        return;
    }
    if let Some(round_trip) = probe().await {
        core.distances.record(raft_id, round_trip);
    }
}

fn other_members(core: &Core) -> BTreeMap<RaftId, NodeRecord> {
    let identity = core.identity.current();
    let Some(formation) = identity.formation() else {
        return BTreeMap::new();
    };
    let status = core.status.borrow();
    let mut members: BTreeMap<_, _> = match status.members.is_empty() {
        true => formation::member_records(formation),
        false => {
            let members = status.members.iter();
            members
                .map(|(raft_id, member)| (*raft_id, member.record.clone()))
                .collect_map()
        }
    };
    members.remove(&formation.raft_id);
    members
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::lone::LoneNode;
    use std::slice;

    /// The result on node 1 of the voters 1 to `voters`, given the round trips in milliseconds.
    fn farthest_ms(voters: u64, round_trips: &[(u64, u64)]) -> u128 {
        farthest_of_responding_ms(voters, round_trips, &[2, 3, 4, 5])
    }

    /// Like `farthest_ms`, when only the voters in `answering` respond.
    fn farthest_of_responding_ms(voters: u64, round_trips: &[(u64, u64)], answering: &[u64]) -> u128 {
        let voters = (1..=voters).map(RaftId).collect();
        let round_trips = round_trips
            .iter()
            .map(|(member, milliseconds)| (RaftId(*member), Duration::from_millis(*milliseconds)))
            .collect();
        let answering = answering.iter().copied().map(RaftId).collect();
        farthest(&[voters], RaftId(1), &round_trips, &answering).as_millis()
    }

    #[test]
    fn an_overloaded_voter_is_ignored_only_while_the_others_are_a_quorum() {
        assert_eq!(farthest_ms(3, &[(2, 150), (3, 150)]), 150);
        assert_eq!(farthest_ms(3, &[(2, 150), (3, 900)]), 150);
        assert_eq!(farthest_ms(3, &[(3, 900)]), 400);
        assert_eq!(farthest_ms(3, &[(2, 900), (3, 900)]), 400);
        assert_eq!(farthest_ms(4, &[(2, 150), (3, 900)]), 400);
        assert_eq!(farthest_ms(5, &[(2, 1), (3, 1), (4, 900)]), 1);
        assert_eq!(farthest_ms(3, &[]), 0);
    }

    #[test]
    fn a_dead_voter_does_not_count_towards_the_nearby_quorum() {
        let round_trips = [(2, 150), (3, 900)];
        assert_eq!(farthest_of_responding_ms(3, &round_trips, &[2, 3]), 150);
        assert_eq!(farthest_of_responding_ms(3, &round_trips, &[3]), 400);
        // A pause of all links changes nothing.
        assert_eq!(farthest_of_responding_ms(3, &[(2, 150), (3, 150)], &[]), 150);
    }

    #[test]
    fn learners_do_not_affect_the_election_timeout() {
        assert_eq!(farthest_ms(3, &[(2, 1), (3, 1), (4, 150)]), 1);
        let voters = BTreeSet::from([RaftId(2), RaftId(3)]);
        let round_trips = BTreeMap::from([
            (RaftId(2), Duration::from_millis(150)),
            (RaftId(3), Duration::from_millis(120)),
        ]);
        let learner = farthest(slice::from_ref(&voters), RaftId(9), &round_trips, &voters);
        assert_eq!(learner, Duration::from_millis(150));
    }

    /// Slowing openraft's clock would stretch the configured timeout.
    #[tokio::test]
    async fn a_configured_election_timeout_is_not_adapted() {
        let node = LoneNode::start().await;
        let core = &node.core;
        let (set, far) = (core.options.election_timeout.unwrap(), Duration::from_millis(150));
        core.distances.record(RaftId(2), far);
        let voters = BTreeSet::from([1, 2].map(RaftId));
        core.status.send_modify(|status| status.voter_sets = vec![voters]);
        assert_eq!(farthest_voter_round_trip(core), far);
        adapt_election_timeout(core);
        assert_eq!(core.pace.stretch(set), set);
        assert_eq!(core.election_timeout(), set);
    }

    #[test]
    fn each_voter_set_needs_a_quorum() {
        let sets = [[1, 2, 3], [1, 4, 5]].map(|voters| voters.into_iter().map(RaftId).collect());
        let round_trips = [(2, 1), (3, 1), (4, 900)].map(|(id, ms)| (RaftId(id), Duration::from_millis(ms)));
        let answering = BTreeSet::from([2, 3, 4].map(RaftId));
        assert_eq!(
            farthest(&sets, RaftId(1), &round_trips.into(), &answering),
            ROUND_TRIP_MAX
        );
    }
}
