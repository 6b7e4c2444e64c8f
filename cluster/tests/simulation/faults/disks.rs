//! Disk faults, and checks of how nodes react to them.
//!
//! A lost disk (wiped, corrupted or rolled back) may cost its node its membership, so no other is lost before
//! that node votes again. A node that finds corruption halts or fails to start, and its disk is then wiped. A
//! disk is rolled back only while every other machine has all that it forgets; otherwise the fault would be
//! unsurvivable. The leader then remembers what the node acknowledged. While it stays the leader, the node
//! must be detected before it writes a vote or an entry.

use super::{DownReason, Faults, microseconds, milliseconds};
use crate::{
    disk::AMPLE_SPACE_BYTES,
    history::Event,
    machine::{Machine, OldDisk, RESERVES},
    network::name,
    seeds::PlantedBug,
};
use turmoil::Sim;

/// The deadline for detecting a rolled-back disk.
const DETECTION_TIMEOUT_MS: u64 = 10_000;

/// How long a planned rollback waits for a quiet period.
const PLAN_TIMEOUT_MS: u64 = 12_000;

/// A planned rollback of a disk to its state at planning time.
pub(super) struct PlannedRevert {
    node: usize,
    old: OldDisk,
    until_ms: u64,
}

/// A rolled-back disk that the current leader must detect.
pub(super) struct PendingDetection {
    node: usize,
    /// That leader's term.
    term: u64,
    runs_since_ms: Option<u64>,
}

impl Faults {
    /// Takes down the machines whose nodes stopped on their own because of a disk fault.
    ///
    /// # Errors
    /// A rolled-back disk was not detected.
    pub(crate) fn handle_disk_faults(&mut self, sim: &mut Sim<'_>) -> Result<(), String> {
        let now_ms = milliseconds(sim);
        for node in 0..self.machines.len() {
            if !self.down.contains_key(&node) {
                self.handle_disk_fault(sim, now_ms, node);
            }
        }
        self.check_pending_detection(now_ms)
    }

    fn handle_disk_fault(&mut self, sim: &mut Sim<'_>, now_ms: u64, node: usize) {
        let machine = self.machines[node].clone();
        let disk = &machine.disk;
        let halted = machine
            .running()
            .is_some_and(|running| running.status.borrow().raft.halted.is_some());
        if disk.has_failed() {
            record_event(sim, &machine, Event::EndedFull { node });
            self.crash_node(sim, now_ms, DownReason::EndedFull, node);
        } else if disk.is_corrupt() && (halted || machine.failed_to_start()) {
            record_event(sim, &machine, Event::MetDamage { node });
            self.crash_node(sim, now_ms, DownReason::Wiped, node);
        } else if disk.is_reverted() && halted {
            record_event(sim, &machine, Event::FoundReverted { node });
            self.watch = None;
            self.crash_node(sim, now_ms, DownReason::FoundReverted, node);
        }
    }

    /// Kills nodes that have not found their disk's corruption yet, so that they find it at startup.
    pub(crate) fn expose_corruption(&mut self, sim: &mut Sim<'_>) {
        let now_ms = milliseconds(sim);
        for node in 0..self.machines.len() {
            if self.machines[node].disk.is_corrupt() {
                self.crash_node(sim, now_ms, DownReason::Killed, node);
            }
        }
    }

    /// Whether a machine may lose its disk now. Any earlier loss must be repaired, and this machine must not
    /// have had one, because a node rejoins automatically only every ten minutes.
    fn may_lose_its_disk(&mut self, node: usize) -> bool {
        if let Some(lost) = self.lost
            && self.is_replaced(lost)
        {
            self.lost = None;
        }
        self.lost.is_none() && !self.lost_before.contains(&node)
    }

    /// Whether a node sees itself as a voter and its disk is healthy.
    fn is_replaced(&self, node: usize) -> bool {
        let disk = &self.machines[node].disk;
        !disk.is_corrupt() && !disk.is_reverted() && self.is_voter(node)
    }

    fn is_voter(&self, node: usize) -> bool {
        self.machines[node].running().is_some_and(|running| {
            let status = running.status.borrow();
            let own = status.raft.raft_id.and_then(|own| status.raft.members.get(&own));
            let names = status.raft.members.values();
            let incarnations = names.filter(|member| member.record.name == name(node));
            own.is_some_and(|own| own.voter) && !status.raft.joint() && incarnations.count() == 1
        })
    }

    fn record_disk_loss(&mut self, node: usize) {
        self.lost = Some(node);
        self.lost_before.push(node);
    }

    pub(super) fn wipe_one(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let node = self.dice.index(self.machines.len());
        if !self.may_lose_its_disk(node) || self.down.contains_key(&node) {
            return;
        }
        self.record_disk_loss(node);
        self.crash_node(sim, now_ms, DownReason::Wiped, node);
    }

    /// Corrupts a log record, while the node is running or stopped.
    pub(super) fn corrupt_one(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let node = self.dice.index(self.machines.len());
        let is_down = self.down.contains_key(&node);
        let stops = matches!(self.down.get(&node), Some((DownReason::Stopping, _)));
        if stops || !self.may_lose_its_disk(node) {
            return;
        }
        self.count("record damaged");
        self.record_disk_loss(node);
        if !is_down && self.dice.percent(60) {
            self.crash_node(sim, now_ms, DownReason::Killed, node);
        }
        self.machines[node].disk.corrupt(&mut self.dice);
    }

    /// Disks become full, or nearly so.
    pub(super) fn fill_some_disks(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let all = self.machines.len();
        let chosen = match self.dice.between(1, 10) {
            1..=4 => self.dice.sample_distinct(all, 1),
            5..=7 => self.leader().into_iter().collect(),
            8..=9 => self.dice.sample_distinct(all, all / 2 + 1),
            _ => self.dice.sample_distinct(all, all),
        };
        let until = self.random_end_ms(now_ms, 9_000);
        for node in chosen {
            if self.full.contains_key(&node) {
                continue;
            }
            let last = RESERVES.relieving_bytes;
            let draining = RESERVES.draining_bytes();
            let free_bytes = match self.dice.between(1, 4) {
                1 => 0,
                2 => self.dice.between(1, last - 1),
                3 => self.dice.between(last, draining - 1),
                _ => self.dice.between(draining, RESERVES.ordinary_bytes - 1),
            };
            self.count(if free_bytes == 0 {
                "disk full"
            } else {
                "disk nearly full"
            });
            self.full.insert(node, until);
            let keeps_what_failed = self.dice.percent(50);
            let machine = &self.machines[node];
            machine.disk.set_free_bytes(free_bytes, keeps_what_failed);
            record_event(sim, machine, Event::Space { node, free_bytes });
        }
    }

    /// Frees a full disk.
    pub(super) fn free_disk(&mut self, sim: &Sim<'_>, node: usize) {
        self.full.remove(&node);
        let free_bytes = AMPLE_SPACE_BYTES;
        let machine = &self.machines[node];
        machine.disk.set_free_bytes(free_bytes, false);
        record_event(sim, machine, Event::Space { node, free_bytes });
    }

    /// Copies a follower's disk for a later rollback.
    pub(super) fn plan_to_revert_one(&mut self, now_ms: u64) {
        let node = self.dice.index(self.machines.len());
        if self.leader().is_none_or(|leader| leader == node) || !self.may_lose_its_disk(node) {
            return;
        }
        self.planned = self.machines[node].copy_disk().map(|old| PlannedRevert {
            node,
            old,
            until_ms: now_ms + PLAN_TIMEOUT_MS,
        });
    }

    /// Performs the planned rollback once no other fault is active.
    pub(super) fn revert_as_planned(&mut self, sim: &mut Sim<'_>, now_ms: u64) {
        let all_is_well = self.down.is_empty() && self.links.is_empty() && self.full.is_empty();
        let Some(planned) = self
            .planned
            .take_if(|planned| all_is_well || now_ms > planned.until_ms)
        else {
            return;
        };
        let node = planned.node;
        let old_last = planned.old.log.content.last().map(|(_, index)| index);
        let leader = self.leader().filter(|leader| {
            *leader != node
                && all_is_well
                && self.is_voter(node)
                && self.is_fully_replicated(node)
                && self.leader_saw_ack_above(*leader, node, old_last)
        });
        let Some(leader) = leader else {
            if now_ms <= planned.until_ms {
                self.planned = Some(planned);
            }
            return;
        };
        if !self.may_lose_its_disk(node) || !self.machines[node].disk.is_source_of(&planned.old.log) {
            return;
        }
        self.record_disk_loss(node);
        self.crash_node(sim, now_ms, DownReason::Reverted, node);
        self.machines[node].after_a_revert(&planned.old);
        self.watch = Some(PendingDetection {
            node,
            term: self.machines[leader].disk.inspect(|log| log.term),
            runs_since_ms: None,
        });
        if self.plant == PlantedBug::RevertUnseen {
            for other in 0..self.machines.len() {
                self.crash_node(sim, now_ms, DownReason::Killed, other);
            }
        }
    }

    /// Whether every log has all of this node's entries, at the same term.
    fn is_fully_replicated(&self, node: usize) -> bool {
        let of = |node: usize| self.machines[node].disk.inspect(|log| (log.term, log.last()));
        let (term, last) = of(node);
        last.is_some_and(|(last_term, index)| {
            (0..self.machines.len()).map(of).all(|(other_term, other_last)| {
                other_term == term
                    && other_last
                        .is_some_and(|(other, other_index)| other == last_term && other_index >= index)
            })
        })
    }

    /// Whether the leader knows that a node acknowledged an index above `than`.
    fn leader_saw_ack_above(&self, leader: usize, node: usize, than: Option<u64>) -> bool {
        let running = |node: usize| self.machines[node].running();
        let (Some(leader), Some(node)) = (running(leader), running(node)) else {
            return false;
        };
        let raft_id = node.status.borrow().raft.raft_id;
        let status = leader.status.borrow();
        let member = raft_id.and_then(|raft_id| status.raft.members.get(&raft_id));
        member.is_some_and(|member| member.matched_index > than)
    }

    /// Checks that the rolled-back node writes no vote or entry and is detected, as long as the leader is
    /// unchanged.
    fn check_pending_detection(&mut self, now_ms: u64) -> Result<(), String> {
        let Some(watch) = &mut self.watch else {
            return Ok(());
        };
        let node = watch.node;
        let disk = &self.machines[node].disk;
        let mut machines = self.machines.iter();
        if self.plant != PlantedBug::RevertUnseen
            && machines.any(|machine| machine.disk.inspect(|log| log.term > watch.term))
        {
            // A new leader need not know what the node acknowledged.
            self.watch = None;
            return Ok(());
        }
        if let Some(written) = disk.written_since_reverted() {
            return Err(format!(
                "node {node}'s disk was rolled back, and it wrote {written}, although the leader of term \
                 {} remembers what it acknowledged",
                watch.term
            ));
        }
        if self.down.contains_key(&node) {
            return Ok(());
        }
        let since_ms = *watch.runs_since_ms.get_or_insert(now_ms);
        if now_ms > since_ms + DETECTION_TIMEOUT_MS {
            return Err(format!(
                "node {node}'s disk was rolled back, and that was not detected"
            ));
        }
        Ok(())
    }
}

fn record_event(sim: &Sim<'_>, machine: &Machine, event: Event) {
    machine.world.history.record_at(microseconds(sim), event);
}
