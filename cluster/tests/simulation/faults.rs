//! The fault injector, which draws faults and their timing from the seed.
//!
//! Every invariant must hold under any draw. Only unsurvivable faults are excluded: losing a second disk
//! (wiped, corrupted or rolled back) before the first one's node is replaced.

mod disks;

use super::{
    machine::{Machine, Topology, World},
    network::{BandwidthLimits, MessageLosses, name},
    rng::SeededRng,
    seeds::PlantedBug,
};
use disks::{PendingDetection, PlannedRevert};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use turmoil::Sim;

/// Faults of one simulation.
pub(crate) struct Faults {
    dice: SeededRng,
    machines: Vec<Arc<Machine>>,
    losses: MessageLosses,
    rates: BandwidthLimits,
    distance: Topology,
    /// Faulty links: the fault, and when it ends in milliseconds.
    links: BTreeMap<(usize, usize), (LinkFault, u64)>,
    /// Machines whose node is down: why, which decides what happens to their files, and until when.
    down: BTreeMap<usize, (DownReason, u64)>,
    /// The machine that lost its disk and is not a voter again yet.
    lost: Option<usize>,
    lost_before: Vec<usize>,
    /// Machines whose disk is full, or nearly so, and until when.
    full: BTreeMap<usize, u64>,
    /// A planned disk rollback.
    planned: Option<PlannedRevert>,
    /// A disk rollback that must be detected.
    watch: Option<PendingDetection>,
    plant: PlantedBug,
    next_ms: u64,
    next_copy_ms: u64,
    /// The longest pause between two faults, in milliseconds.
    pause_ms: u64,
    /// How often each fault was injected.
    pub counts: BTreeMap<&'static str, u64>,
}

/// A link's fault. turmoil cannot combine them.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LinkFault {
    /// Messages are lost, both ways.
    Cut,
    /// They are lost on their way from the first machine to the second.
    CutOneWay(usize, usize),
    /// Messages are held, both ways, and delivered later.
    Held,
    /// Messages have a high latency.
    Slow,
    /// The bandwidth is below the write rate, but enough for heartbeats.
    Narrow,
}

/// Why a node is down.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DownReason {
    /// Its process was killed.
    Killed,
    /// Its power was cut.
    PowerCut,
    /// It was asked to stop, and is still stopping, perhaps.
    Stopping,
    /// It was killed, and its disk is empty.
    Wiped,
    /// It was killed, and its disk was rolled back.
    Reverted,
    /// It detected the rollback, halted and exited.
    FoundReverted,
    /// It exited because its disk is full.
    EndedFull,
}

/// Maximum latency of a healthy link.
pub(crate) const LATENCY_MS: u64 = 8;

impl Faults {
    pub(crate) fn new(mut dice: SeededRng, machines: &[Arc<Machine>], world: &World) -> Self {
        Self {
            pause_ms: dice.between(300, 3_000),
            dice,
            machines: machines.to_vec(),
            losses: world.losses.clone(),
            rates: world.rates.clone(),
            distance: world.settings.distance,
            links: BTreeMap::new(),
            down: BTreeMap::new(),
            lost: None,
            lost_before: Vec::new(),
            full: BTreeMap::new(),
            planned: None,
            watch: None,
            plant: world.settings.plant,
            next_ms: 0,
            next_copy_ms: 0,
            counts: BTreeMap::new(),
        }
    }

    /// Ends the faults that are due and starts new ones.
    pub(crate) fn step(&mut self, sim: &mut Sim<'_>) {
        let now_ms = milliseconds(sim);
        self.end_due_faults(sim, now_ms);
        if now_ms >= self.next_copy_ms {
            self.next_copy_ms = now_ms + self.dice.between(500, 4_000);
            let machine = self.dice.index(self.machines.len());
            self.machines[machine].copy_state();
        }
        self.revert_as_planned(sim, now_ms);
        // A rollback needs a quiet period, and so does the leader that must detect it.
        let quiet = self.planned.is_some() || self.watch.is_some();
        if now_ms >= self.next_ms && !quiet {
            self.next_ms = now_ms + self.dice.between(50, self.pause_ms);
            self.inject_one(sim, now_ms);
        }
    }

    /// Ends every fault and restarts all stopped nodes.
    pub(crate) fn end_all(&mut self, sim: &mut Sim<'_>) {
        self.end_due_faults(sim, u64::MAX);
        for machine in &self.machines {
            machine.clock_offset_ms.store(0, Ordering::Relaxed);
        }
    }

    /// Whether every node was started again.
    pub(crate) fn all_running(&self) -> bool {
        self.down.is_empty()
    }

    fn end_due_faults(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let due = |until: &u64| *until <= now_ms;
        let links: Vec<_> = self
            .links
            .iter()
            .filter(|(_, (_, until))| due(until))
            .map(|(pair, (link, _))| (*pair, *link))
            .collect();
        for (pair, link) in links {
            self.links.remove(&pair);
            self.repair_link(sim, pair, link);
        }
        let down: Vec<_> = self
            .down
            .iter()
            .filter(|(_, (_, until))| due(until))
            .map(|(node, (down, _))| (*node, *down))
            .collect();
        for (node, down) in down {
            self.restart(sim, node, down);
        }
        let full = self.full.iter().filter(|(_, until)| due(until));
        let full: Vec<_> = full.map(|(node, _)| *node).collect();
        for node in full {
            self.free_disk(sim, node);
        }
    }

    fn inject_one(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let all = self.machines.len();
        let minority = (all - 1) / 2;
        match self.dice.between(1, 120) {
            1..=10 => self.crash(sim, now_ms, DownReason::PowerCut, 1),
            11..=14 => self.crash(sim, now_ms, DownReason::PowerCut, minority + 1),
            15..=17 => self.crash(sim, now_ms, DownReason::PowerCut, all),
            18..=25 => self.crash(sim, now_ms, DownReason::Killed, 1),
            26..=27 => self.crash(sim, now_ms, DownReason::Killed, all),
            28..=33 => self.crash_the_leader(sim, now_ms),
            34..=37 => self.stop_one(now_ms),
            38..=47 => {
                let cut_off = self.dice.index(minority) + 1;
                self.partition_some(sim, now_ms, cut_off, LinkFault::Cut);
            }
            48..=52 => {
                let cut_off = self.dice.index(minority) + 1;
                self.partition_some(sim, now_ms, cut_off, LinkFault::Held);
            }
            53..=58 => self.partition_leader(sim, now_ms),
            59..=66 => self.partition_one_way(sim, now_ms),
            67..=72 => self.partition_into_ring(sim, now_ms),
            73..=82 => self.drop_some_messages(sim, now_ms),
            83..=90 => self.slow_link(sim, now_ms),
            91..=96 => self.jump_a_clock(),
            97..=100 => self.wipe_one(sim, now_ms),
            101..=104 => self.corrupt_one(sim, now_ms),
            105..=109 => self.fill_some_disks(sim, now_ms),
            110..=114 => self.throttle_one(sim, now_ms),
            _ => self.plan_to_revert_one(now_ms),
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    fn random_end_ms(&mut self, now_ms: u64, longest_ms: u64) -> u64 {
        now_ms + self.dice.between(20, longest_ms)
    }

    /// The leader, if any node believes that it is one.
    fn leader(&self) -> Option<usize> {
        self.machines.iter().position(|machine| {
            machine.running().is_some_and(|running| {
                let status = running.status.borrow();
                status.raft.leader.is_some() && status.raft.leader == status.raft.raft_id
            })
        })
    }

    // Machine faults.

    fn crash(&mut self, sim: &mut Sim<'_>, now_ms: u64, how: DownReason, count: usize) {
        let chosen = self.dice.sample_distinct(self.machines.len(), count);
        for node in chosen {
            self.crash_node(sim, now_ms, how, node);
        }
    }

    fn crash_the_leader(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        if let Some(leader) = self.leader() {
            let how = if self.dice.percent(50) {
                DownReason::PowerCut
            } else {
                DownReason::Killed
            };
            self.crash_node(sim, now_ms, how, leader);
        }
    }

    fn crash_node(&mut self, sim: &mut Sim<'_>, now_ms: u64, how: DownReason, node: usize) {
        if self.down.contains_key(&node) {
            return;
        }
        self.count(match how {
            DownReason::PowerCut => "power cut",
            DownReason::Wiped => "disk wiped",
            DownReason::Reverted => "disk put back",
            DownReason::FoundReverted => "found to be put back",
            DownReason::EndedFull => "ended on a full disk",
            DownReason::Killed | DownReason::Stopping => "process killed",
        });
        let until = self.random_end_ms(now_ms, 6_000);
        self.down.insert(node, (how, until));
        let others: Vec<_> = self.healthy_peers(node);
        if how == DownReason::PowerCut {
            // Peers are not notified, because a dead kernel closes no connections.
            for &other in &others {
                sim.partition(name(node), name(other));
            }
        }
        self.machines[node].drop_node();
        sim.crash(name(node));
        if how == DownReason::PowerCut {
            for &other in &others {
                sim.repair(name(node), name(other));
            }
        }
        for other in 0..self.machines.len() {
            if other != node {
                self.losses.record(node, other, microseconds(sim));
            }
        }
        match how {
            DownReason::PowerCut => self.machines[node].after_a_power_cut(),
            DownReason::Wiped => self.machines[node].after_a_wipe(),
            DownReason::Killed
            | DownReason::Stopping
            // The caller rolls the disk back.
            | DownReason::Reverted
            | DownReason::EndedFull => self.machines[node].after_a_kill(),
            DownReason::FoundReverted => self.machines[node].after_revert_detected(),
        }
    }

    fn stop_one(&mut self, now_ms: u64) {
        let node = self.dice.index(self.machines.len());
        if self.down.contains_key(&node) || self.machines[node].running().is_none() {
            return;
        }
        self.count("node stopped");
        // Leave enough time for the graceful shutdown before the restart.
        let until = now_ms + self.dice.between(3_000, 9_000);
        self.down.insert(node, (DownReason::Stopping, until));
        self.machines[node].stop.notify_one();
    }

    fn restart(&mut self, sim: &mut Sim<'_>, node: usize, how: DownReason) {
        if how == DownReason::Stopping {
            if sim.is_host_running(name(node)) {
                return;
            }
            self.machines[node].after_a_kill();
        }
        self.down.remove(&node);
        sim.bounce(name(node));
    }

    fn jump_a_clock(&mut self) {
        self.count("clock jumped");
        let node = self.dice.index(self.machines.len());
        let to_ms = match self.dice.between(1, 3) {
            1 => 0,
            2 => self.dice.between(0, 8_000),
            _ => self.dice.between(0, 3_600_000),
        };
        let to_ms = i64::try_from(to_ms).expect("an hour");
        let to_ms = if self.dice.percent(50) { to_ms } else { -to_ms };
        self.machines[node]
            .clock_offset_ms
            .store(to_ms, Ordering::Relaxed);
    }

    // Link faults.

    /// The peers to which a machine has a healthy link.
    fn healthy_peers(&self, node: usize) -> Vec<usize> {
        (0..self.machines.len())
            .filter(|&other| other != node && !self.links.contains_key(&pair(node, other)))
            .collect()
    }

    fn break_link(&mut self, sim: &mut Sim<'_>, (a, b): (usize, usize), link: LinkFault, until: u64) {
        if self.links.contains_key(&pair(a, b)) {
            return;
        }
        self.links.insert(pair(a, b), (link, until));
        match link {
            LinkFault::Cut => sim.partition(name(a), name(b)),
            LinkFault::CutOneWay(from, to) => sim.partition_oneway(name(from), name(to)),
            LinkFault::Held => sim.hold(name(a), name(b)),
            LinkFault::Slow => {
                let latency_ms = self.distance.latency_ms(a, b) + self.dice.between(20, 400);
                let latency = Duration::from_millis(latency_ms);
                sim.set_link_max_message_latency(name(a), name(b), latency);
            }
            LinkFault::Narrow => self.rates.set(a, b, Some(THROTTLED_BYTES_PER_S)),
        }
        if matches!(link, LinkFault::Cut | LinkFault::CutOneWay(..)) {
            self.losses.record(a, b, microseconds(sim));
        }
    }

    fn repair_link(&mut self, sim: &mut Sim<'_>, (a, b): (usize, usize), link: LinkFault) {
        match link {
            LinkFault::Cut => sim.repair(name(a), name(b)),
            LinkFault::CutOneWay(from, to) => sim.repair_oneway(name(from), name(to)),
            LinkFault::Held => sim.release(name(a), name(b)),
            LinkFault::Slow => reset_latency(sim, (a, b), self.distance),
            LinkFault::Narrow => self.rates.set(a, b, None),
        }
        if matches!(link, LinkFault::Cut | LinkFault::CutOneWay(..)) {
            self.losses.record(a, b, microseconds(sim));
        }
    }

    fn partition_some(&mut self, sim: &mut Sim<'_>, now_ms: u64, count: usize, link: LinkFault) {
        let chosen = self.dice.sample_distinct(self.machines.len(), count);
        self.partition_nodes(sim, now_ms, &chosen, link);
    }

    fn partition_leader(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        if let Some(leader) = self.leader() {
            let link = if self.dice.percent(50) {
                LinkFault::Cut
            } else {
                LinkFault::Held
            };
            self.partition_nodes(sim, now_ms, &[leader], link);
        }
    }

    fn partition_nodes(&mut self, sim: &mut Sim<'_>, now_ms: u64, these: &[usize], link: LinkFault) {
        self.count(if link == LinkFault::Cut {
            "partition"
        } else {
            "partition that keeps messages back"
        });
        let until = self.random_end_ms(now_ms, 8_000);
        for &one in these {
            for other in (0..self.machines.len()).filter(|other| !these.contains(other)) {
                self.break_link(sim, (one, other), link, until);
            }
        }
    }

    fn partition_one_way(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        self.count("one-way cut");
        let until = self.random_end_ms(now_ms, 8_000);
        let from = self.dice.index(self.machines.len());
        let to_all = self.dice.percent(50);
        let only = (from + 1 + self.dice.index(self.machines.len() - 1)) % self.machines.len();
        for to in (0..self.machines.len()).filter(|&to| to != from && (to_all || to == only)) {
            self.break_link(sim, (from, to), LinkFault::CutOneWay(from, to), until);
        }
    }

    /// Each machine sees only its neighbours; of three, two do not see each other.
    fn partition_into_ring(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        self.count("ring");
        let until = self.random_end_ms(now_ms, 8_000);
        let all = self.machines.len();
        if all == 3 {
            let between = self.dice.index(all);
            let ends = ((between + 1) % all, (between + 2) % all);
            return self.break_link(sim, ends, LinkFault::Cut, until);
        }
        for one in 0..all {
            for other in one + 1..all {
                if other - one != 1 && other - one != all - 1 {
                    self.break_link(sim, (one, other), LinkFault::Cut, until);
                }
            }
        }
    }

    fn drop_some_messages(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        self.count("messages lost");
        let until = now_ms + self.dice.between(1, 20);
        let ends = self.dice.sample_distinct(self.machines.len(), 2);
        self.break_link(sim, (ends[0], ends[1]), LinkFault::Cut, until);
    }

    fn slow_link(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        self.count("slow link");
        let until = self.random_end_ms(now_ms, 8_000);
        let ends = self.dice.sample_distinct(self.machines.len(), 2);
        self.break_link(sim, (ends[0], ends[1]), LinkFault::Slow, until);
    }

    /// Limits one machine's bandwidth, so that it cannot catch up while the fault lasts.
    fn throttle_one(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        self.count(THROTTLE_FAULT);
        let until = now_ms + self.dice.between(4_000, 20_000);
        let node = self.dice.index(self.machines.len());
        for other in (0..self.machines.len()).filter(|other| *other != node) {
            self.break_link(sim, (node, other), LinkFault::Narrow, until);
        }
    }

    /// The replication lag, in entries, across links with limited bandwidth.
    pub(crate) fn throttled_lag(&self) -> u64 {
        let narrow = self
            .links
            .iter()
            .filter(|(_, (link, _))| *link == LinkFault::Narrow);
        let applied = |node: usize| self.machines[node].running()?.node.view().applied_index();
        let lags = narrow.filter_map(|((a, b), _)| Some(applied(*a)?.abs_diff(applied(*b)?)));
        lags.max().unwrap_or(0)
    }
}

/// Resets the latency between two machines to its healthy value.
pub(crate) fn reset_latency(sim: &Sim<'_>, (a, b): (usize, usize), distance: Topology) {
    let latency_ms = distance.latency_ms(a, b);
    if latency_ms > 0 {
        sim.set_link_latency(name(a), name(b), Duration::from_millis(latency_ms));
    }
    let longest = Duration::from_millis(latency_ms + LATENCY_MS);
    sim.set_link_max_message_latency(name(a), name(b), longest);
}

/// The name of the limited-bandwidth fault.
pub(crate) const THROTTLE_FAULT: &str = "narrow links";
/// Twice what heartbeats need.
const THROTTLED_BYTES_PER_S: u64 = 6_000;

fn pair(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}

fn milliseconds(sim: &Sim<'_>) -> u64 {
    u64::try_from(sim.elapsed().as_millis()).expect("a simulation lasts minutes")
}

fn microseconds(sim: &Sim<'_>) -> u64 {
    u64::try_from(sim.elapsed().as_micros()).expect("a simulation lasts minutes")
}
