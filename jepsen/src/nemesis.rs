//! The nemesis: it injects the scheduled faults, records what it did, and heals the cluster at the end.
//!
//! One loop on the thread that starts nodes does all of this, so concurrent faults never race.

use crate::{
    HarnessError,
    cluster::{Cluster, LinkSpeed, Links},
    history::{Operation, Recorder},
    schedule::{Direction, DiskRegion, FLIPPED_BYTE, Fault, FaultTarget, Schedule, ScheduledFault, pick},
};
use conclave_client::Client;
use conclave_proto::messages::TransferLeadership;
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::watch, task::JoinHandle};

/// A fault that was injected.
#[derive(Clone, Debug, Serialize)]
pub struct InjectedFault {
    /// The fault's name.
    pub fault: String,
    /// The indexes of the affected nodes.
    pub nodes: Vec<usize>,
    /// The index of the leader at the time, if it was known.
    pub leader: Option<usize>,
    pub began_ns: u64,
    /// `None` if the fault lasted until the end of the run.
    pub ended_ns: Option<u64>,
    /// Remarks for the report.
    pub notes: Vec<String>,
}

impl InjectedFault {
    /// Whether this fault had corrupted the files of the operation's node while the operation ran.
    pub fn corrupted_node_during(&self, operation: &Operation) -> bool {
        let until_ns = self.ended_ns.unwrap_or(u64::MAX);
        self.fault.starts_with(FLIPPED_BYTE)
            && self.nodes.contains(&operation.node)
            && operation.invoked_ns <= until_ns
            && operation.completed_ns.is_none_or(|at_ns| at_ns >= self.began_ns)
    }
}

/// The fault injector.
pub struct Nemesis {
    recorder: Arc<Recorder>,
    leader: watch::Receiver<Option<usize>>,
    done: Vec<InjectedFault>,
    /// The link faults in effect, by index in `done`.
    cuts: BTreeMap<usize, Links>,
    drifts: BTreeMap<usize, JoinHandle<()>>,
    transfers: BTreeMap<usize, JoinHandle<()>>,
    /// Whether a node lost its disk or membership and is not known to be a voter again.
    disk_lost: bool,
    /// Nodes that already rejoined with an empty disk. A node can rejoin automatically once in ten minutes;
    /// after that an operator must replace it.
    came_back: BTreeSet<usize>,
    /// Nodes that were removed from the membership.
    removed: Vec<usize>,
    /// Nodes that joined as learners and are not promoted yet.
    learners: Vec<usize>,
    /// Nodes with an empty disk that an operator must replace.
    unreplaced: Vec<WipedNode>,
    /// Nodes that were started with a flipped byte, and are therefore allowed to halt.
    damaged: BTreeMap<usize, CorruptNode>,
    /// Descriptions of unexpected exits.
    ended_by_themselves: Vec<String>,
}

/// A node that lost acknowledged data and may not rejoin automatically yet.
struct WipedNode {
    node: usize,
    /// The Raft ID that had the lost disk, once known. A node on an old disk starts under that ID.
    incarnation: Option<u64>,
}

/// A node that was started with a corrupt file.
struct CorruptNode {
    /// The fault's index in `done`.
    position: usize,
    /// The corrupt file's name.
    file: String,
    /// The size of the node's log file before the start.
    said_bytes: u64,
}

impl Nemesis {
    /// Creates a nemesis that has injected no faults.
    pub fn new(recorder: Arc<Recorder>, leader: watch::Receiver<Option<usize>>) -> Self {
        Self {
            recorder,
            leader,
            done: Vec::new(),
            cuts: BTreeMap::new(),
            drifts: BTreeMap::new(),
            transfers: BTreeMap::new(),
            disk_lost: false,
            came_back: BTreeSet::new(),
            removed: Vec::new(),
            learners: Vec::new(),
            unreplaced: Vec::new(),
            damaged: BTreeMap::new(),
            ended_by_themselves: Vec::new(),
        }
    }

    /// Starts and ends each fault at its scheduled time.
    ///
    /// # Errors
    /// Fails if the harness does, for example if a node cannot be started or iptables fails.
    pub async fn run(&mut self, cluster: &mut Cluster, schedule: &Schedule) -> Result<(), HarnessError> {
        // The schedule shifts when a step overruns, as a wiped node's rejoin can, so that later faults keep
        // their duration.
        let mut began = self.recorder.elapsed();
        let mut edges = Vec::new();
        for (number, strike) in schedule.strikes.iter().enumerate() {
            edges.push((strike.at_ms, false, number));
            edges.push((strike.at_ms + strike.lasts_ms, true, number));
        }
        edges.sort_unstable();
        let mut under_way = BTreeMap::new();
        for (at_ms, ends, number) in edges {
            let at = began + Duration::from_millis(at_ms);
            while self.recorder.elapsed() < at {
                let left = at.saturating_sub(self.recorder.elapsed());
                tokio::time::sleep(left.min(POLL_INTERVAL)).await;
                self.record_unexpected_exits(cluster);
            }
            let strike = &schedule.strikes[number];
            if ends {
                if let Some(position) = under_way.remove(&number) {
                    self.end(cluster, strike, position).await?;
                }
            } else if let Some(position) = self.begin(cluster, strike).await? {
                under_way.insert(number, position);
            }
            began += self.recorder.elapsed().saturating_sub(at + MAX_STEP_DELAY);
        }
        Ok(())
    }

    /// Ends all remaining faults and starts every node.
    ///
    /// # Errors
    /// Fails if the harness does.
    pub async fn heal(&mut self, cluster: &mut Cluster) -> Result<(), HarnessError> {
        self.record_unexpected_exits(cluster);
        self.cuts.clear();
        for (_, task) in std::mem::take(&mut self.drifts) {
            abort_task(task).await;
        }
        for (_, task) in std::mem::take(&mut self.transfers) {
            abort_task(task).await;
        }
        cluster.set_links(Links::healthy(cluster.len()))?;
        cluster.end_database_outage()?;
        for node in 0..cluster.len() {
            cluster.set_clock_offset_ms(node, 0);
            cluster.resume(node);
            cluster.empty_disk(node)?;
            cluster.start_node(node)?;
        }
        for node in 0..cluster.len() {
            cluster.restore_seal_key(node).await?;
        }
        for _ in 0..HEAL_TRIES {
            self.restore_membership(cluster).await?;
            if self.removed.is_empty() && self.learners.is_empty() && self.unreplaced.is_empty() {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the faults injected so far.
    pub fn injected_faults(&self) -> &[InjectedFault] {
        &self.done
    }

    /// Returns descriptions of the nodes that exited unexpectedly.
    pub fn unexpected_exits(&self) -> &[String] {
        &self.ended_by_themselves
    }

    /// Records the nodes that exited on their own. They stay down until the cluster is healed.
    pub fn record_unexpected_exits(&mut self, cluster: &mut Cluster) {
        for (node, how) in cluster.unexpected_exits() {
            let at_s = self.recorder.elapsed().as_secs_f64();
            let ended = format!("node {} {how} after {at_s:.1} s", node + 1);
            let Some(damaged) = self.damaged.get(&node) else {
                self.ended_by_themselves.push(ended);
                continue;
            };
            let position = damaged.position;
            // A corrupt node may exit, but its log must name the file or the data directory.
            let log = cluster.log_since(node, damaged.said_bytes);
            let data_dir = cluster.data_dir(node).to_string_lossy();
            let reason = log
                .lines()
                .rev()
                .find(|line| line.contains(&damaged.file) || line.contains(&*data_dir));
            match reason {
                Some(reason) => {
                    let note = format!("{ended}, and logged: {}", truncate_line(reason));
                    self.add_note(position, note);
                }
                None => {
                    let last = truncate_line(log.lines().last().unwrap_or_default());
                    let file = &damaged.file;
                    self.ended_by_themselves.push(format!(
                        "{ended}, with a flipped byte in {file}, but its log does not name that file: {last}"
                    ));
                }
            }
        }
    }

    /// Starts a fault and returns its index in `done`, or `None` if it must be skipped.
    async fn begin(
        &mut self,
        cluster: &mut Cluster,
        strike: &ScheduledFault,
    ) -> Result<Option<usize>, HarnessError> {
        if strike.fault.loses_a_disk() && self.disk_lost {
            self.restore_membership(cluster).await?;
            self.disk_lost = cluster.wait_until_healthy(POLL_INTERVAL).await.is_err();
            return Ok(None);
        }
        cluster.prune_deleted_files();
        let position = self.done.len();
        let known_leader = *self.leader.borrow();
        let leader = known_leader.unwrap_or_else(|| pick(strike.draw, cluster.len()));
        let nodes = targets(&strike.fault, cluster, leader, strike.draw);
        let name = strike.fault.name();
        let node_numbers: Vec<usize> = nodes.iter().map(|node| node + 1).collect();
        let at_s = self.recorder.elapsed().as_secs_f64();
        eprintln!("{at_s:7.1} s  {name}, nodes {node_numbers:?}");
        self.done.push(InjectedFault {
            fault: name,
            nodes,
            leader: known_leader,
            began_ns: self.recorder.now_ns(),
            ended_ns: None,
            notes: Vec::new(),
        });
        self.inject(cluster, strike, position, leader).await?;
        Ok(Some(position))
    }

    /// Applies the fault that is recorded at `position` in `done`.
    async fn inject(
        &mut self,
        cluster: &mut Cluster,
        strike: &ScheduledFault,
        position: usize,
        leader: usize,
    ) -> Result<(), HarnessError> {
        let nodes = self.done[position].nodes.clone();
        match &strike.fault {
            Fault::Kill { .. } => cluster.kill(&nodes).await,
            Fault::PowerCut { .. } => {
                let lost = cluster.cut_power(&nodes).await;
                self.add_note(
                    position,
                    format!("{lost} files and directory entries lost unsynced changes"),
                );
            }
            Fault::Pause { .. } => nodes.iter().for_each(|node| cluster.pause(*node)),
            Fault::Partition { .. } | Fault::OneWay { .. } | Fault::Lossy { .. } | Fault::Slow { .. } => {
                self.cuts
                    .insert(position, links(&strike.fault, cluster.len(), leader, strike.draw));
                self.apply_links(cluster)?;
            }
            Fault::ClockJump { offset_ms, .. } => {
                nodes
                    .iter()
                    .for_each(|node| cluster.set_clock_offset_ms(*node, *offset_ms));
            }
            Fault::ClockDrift { ms_per_s, .. } => {
                let clocks: Vec<_> = nodes.iter().map(|node| cluster.clock(*node)).collect();
                self.drifts
                    .insert(position, tokio::spawn(drift(clocks, *ms_per_s)));
            }
            Fault::Transfers => {
                let operator = cluster.operator().clone();
                self.transfers.insert(position, tokio::spawn(transfer(operator)));
            }
            Fault::RollingRestart => self.rolling_restart(cluster, position).await?,
            Fault::SealKeyLoss { .. } => {
                for node in &nodes {
                    cluster.remove_seal_key(*node)?;
                    cluster.kill(&[*node]).await;
                    cluster.start_node(*node)?;
                }
            }
            Fault::Wipe { .. } => {
                cluster.kill(&nodes).await;
                for node in &nodes {
                    cluster.wipe(*node)?;
                }
                self.disk_lost = true;
            }
            Fault::WipeBesideStale => {
                let wiped = self.leave_stale_and_wiped(cluster, nodes[0], leader).await?;
                self.add_note(position, format!("node {} lost its disk", wiped + 1));
                self.done[position].nodes = vec![wiped];
                self.disk_lost = true;
            }
            Fault::FlippedByte { region } => {
                cluster.kill(&nodes).await;
                for node in &nodes {
                    self.flip_a_byte(cluster, position, *node, (*region, strike.draw))?;
                    cluster.start_node(*node)?;
                }
                self.disk_lost = true;
            }
            Fault::FullDisk {
                below_the_last_reserve,
                ..
            } => {
                for node in &nodes {
                    cluster.fill_disk(*node, *below_the_last_reserve)?;
                }
            }
            Fault::OldDisk { .. } => {
                cluster.kill(&nodes).await;
                for node in &nodes {
                    cluster.save_disk_copy(*node);
                    cluster.start_node(*node)?;
                    // On a slow host the start can outlast the fault. The copy would then lack nothing, the node would
                    // keep its ID, and the wait for its replacement would never end.
                    wait_for_restart(cluster, *node).await;
                }
                self.disk_lost = true;
            }
            Fault::Removal { .. } => self.remove_members(cluster, &nodes, position).await,
            Fault::Learner { .. } => self.rejoin_as_learners(cluster, &nodes, position).await?,
            Fault::Database { outage } => cluster.begin_database_outage(*outage)?,
        }
        Ok(())
    }

    async fn remove_members(&mut self, cluster: &mut Cluster, nodes: &[usize], position: usize) {
        for node in nodes {
            // The removal may have succeeded despite the error.
            if let Err(reason) = cluster.remove_member(*node).await {
                self.add_note(position, format!("the removal may have failed: {reason}"));
            }
            self.disk_lost = true;
            self.removed.push(*node);
        }
    }

    async fn rejoin_as_learners(
        &mut self,
        cluster: &mut Cluster,
        nodes: &[usize],
        position: usize,
    ) -> Result<(), HarnessError> {
        self.disk_lost = true;
        for node in nodes {
            if let Err(reason) = self.join_as_learner(cluster, *node).await? {
                self.add_note(position, format!("adding the learner may have failed: {reason}"));
            }
        }
        Ok(())
    }

    async fn end(
        &mut self,
        cluster: &mut Cluster,
        strike: &ScheduledFault,
        position: usize,
    ) -> Result<(), HarnessError> {
        let nodes = self.done[position].nodes.clone();
        match &strike.fault {
            Fault::Kill { .. } | Fault::PowerCut { .. } => {
                for node in &nodes {
                    cluster.start_node(*node)?;
                }
            }
            Fault::Pause { .. } => nodes.iter().for_each(|node| cluster.resume(*node)),
            Fault::Partition { .. } | Fault::OneWay { .. } | Fault::Lossy { .. } | Fault::Slow { .. } => {
                if matches!(
                    strike.fault,
                    Fault::Slow {
                        kib_per_s: Some(_),
                        ..
                    }
                ) {
                    for node in &nodes {
                        if let Some(behind) = cluster.bytes_behind(*node).await {
                            self.add_note(position, format!("node {} was {behind} bytes behind", node + 1));
                        }
                    }
                }
                self.cuts.remove(&position);
                self.apply_links(cluster)?;
            }
            Fault::ClockJump { .. } => nodes
                .iter()
                .for_each(|node| cluster.set_clock_offset_ms(*node, 0)),
            Fault::ClockDrift { .. } => {
                if let Some(drift) = self.drifts.remove(&position) {
                    abort_task(drift).await;
                }
                nodes
                    .iter()
                    .for_each(|node| cluster.set_clock_offset_ms(*node, 0));
            }
            Fault::Transfers => {
                if let Some(transfers) = self.transfers.remove(&position) {
                    abort_task(transfers).await;
                }
            }
            Fault::RollingRestart => {}
            Fault::Database { .. } => cluster.end_database_outage()?,
            Fault::FullDisk { .. } => {
                for node in &nodes {
                    cluster.empty_disk(*node)?;
                }
            }
            Fault::SealKeyLoss { .. } => {
                for node in &nodes {
                    cluster.restore_seal_key(*node).await?;
                }
            }
            Fault::Wipe { .. } => {
                for node in &nodes {
                    cluster.start_node(*node)?;
                }
                self.wait_for_rejoin(cluster, position, &nodes).await?;
            }
            Fault::WipeBesideStale => {
                for node in 0..cluster.len() {
                    cluster.start_node(node)?;
                }
                self.wait_for_rejoin(cluster, position, &nodes).await?;
            }
            Fault::FlippedByte { .. } => {
                for node in &nodes {
                    self.verify_and_wipe_corrupt_node(cluster, position, *node)
                        .await?;
                }
                self.wait_for_rejoin(cluster, position, &nodes).await?;
            }
            Fault::OldDisk { .. } => {
                cluster.kill(&nodes).await;
                for node in &nodes {
                    cluster.restore_disk_copy(*node)?;
                    cluster.start_node(*node)?;
                }
                self.wait_for_rejoin(cluster, position, &nodes).await?;
            }
            Fault::Removal { .. } | Fault::Learner { .. } => {
                self.restore_membership(cluster).await?;
                self.wait_for_voters(cluster, position).await;
            }
        }
        self.done[position].ended_ns = Some(self.recorder.now_ns());
        Ok(())
    }

    /// Waits until these nodes, which lost acknowledged data, are voters again under new Raft IDs.
    async fn wait_for_rejoin(
        &mut self,
        cluster: &mut Cluster,
        position: usize,
        nodes: &[usize],
    ) -> Result<(), HarnessError> {
        for node in nodes {
            if !self.came_back.insert(*node) {
                self.unreplaced.push(WipedNode {
                    node: *node,
                    incarnation: None,
                });
            }
        }
        self.restore_membership(cluster).await?;
        self.wait_for_voters(cluster, position).await;
        Ok(())
    }

    async fn wait_for_voters(&mut self, cluster: &Cluster, position: usize) {
        match cluster.wait_until_healthy(REJOIN_TIMEOUT).await {
            Ok(()) => self.disk_lost = false,
            Err(lacking) => self.add_note(position, format!("not all nodes are voters yet: {lacking}")),
        }
    }

    /// Returns removed, unpromoted and wiped nodes to the cluster as voters. Steps that fail are retried on
    /// the next call.
    async fn restore_membership(&mut self, cluster: &mut Cluster) -> Result<(), HarnessError> {
        for node in std::mem::take(&mut self.removed) {
            match cluster.is_member(node).await {
                Some(false) => {
                    self.start_empty_to_join(cluster, node).await?;
                }
                // The removal failed.
                Some(true) => cluster.start_node(node)?,
                None => self.removed.push(node),
            }
        }
        for node in std::mem::take(&mut self.learners) {
            if retry(async || cluster.add_voter(node).await).await.is_err() {
                self.learners.push(node);
            }
        }
        for mut lost in std::mem::take(&mut self.unreplaced) {
            let replaced = retry(async || {
                let lost_id = match lost.incarnation {
                    Some(lost_id) => lost_id,
                    None => *lost.incarnation.insert(cluster.member_id(lost.node).await?),
                };
                // An earlier attempt may have succeeded after it timed out.
                if cluster.is_voter_with_new_id(lost.node, lost_id).await {
                    return Ok(());
                }
                cluster.replace_member(lost.node).await?;
                // The replacement may have been a learner whose disk was wiped a moment ago.
                match cluster.is_voter_with_new_id(lost.node, lost_id).await {
                    true => Ok(()),
                    false => Err("a different incarnation replaced the member".to_owned()),
                }
            });
            if replaced.await.is_err() {
                self.unreplaced.push(lost);
            }
        }
        Ok(())
    }

    /// Removes a member and adds it again as a learner with an empty disk. After an inner error, it may be
    /// neither a voter nor a learner.
    async fn join_as_learner(
        &mut self,
        cluster: &mut Cluster,
        node: usize,
    ) -> Result<Result<(), String>, HarnessError> {
        if let Err(reason) = cluster.remove_member(node).await {
            self.removed.push(node);
            return Ok(Err(reason));
        }
        self.start_empty_to_join(cluster, node).await?;
        Ok(retry(async || cluster.add_learner(node).await.map(drop)).await)
    }

    /// Restarts a removed node with an empty disk, to be added as an operator would. That counts as a rejoin,
    /// so it cannot rejoin automatically for a while.
    async fn start_empty_to_join(&mut self, cluster: &mut Cluster, node: usize) -> Result<(), HarnessError> {
        start_empty(cluster, node).await?;
        self.came_back.insert(node);
        self.learners.push(node);
        Ok(())
    }

    /// Stops a minority of followers, so that they miss acknowledged writes. Then stops the other nodes,
    /// wipes one of them, and starts only the wiped and the stale nodes. Returns the wiped node.
    async fn leave_stale_and_wiped(
        &mut self,
        cluster: &mut Cluster,
        wiped: usize,
        leader: usize,
    ) -> Result<usize, HarnessError> {
        let count = cluster.len();
        let stale: Vec<usize> = (1..count)
            .map(|step| (leader + step) % count)
            .filter(|node| *node != wiped)
            .take((count - 1) / 2)
            .collect();
        cluster.kill(&stale).await;
        tokio::time::sleep(MISSED_WRITES_PERIOD).await;
        self.record_unexpected_exits(cluster);
        let others: Vec<usize> = (0..count).filter(|node| !stale.contains(node)).collect();
        cluster.kill(&others).await;
        cluster.wipe(wiped)?;
        for node in stale.into_iter().chain([wiped]) {
            cluster.start_node(node)?;
        }
        Ok(wiped)
    }

    fn flip_a_byte(
        &mut self,
        cluster: &mut Cluster,
        position: usize,
        node: usize,
        (region, draw): (DiskRegion, u64),
    ) -> Result<(), HarnessError> {
        let Some(flipped) = cluster.flip_a_byte(node, region, draw)? else {
            self.add_note(position, format!("node {} has no such file yet", node + 1));
            return Ok(());
        };
        let (file, at, of) = (flipped.file.display(), flipped.at, flipped.of);
        self.add_note(
            position,
            format!("node {}: byte {at} of {of} of {file}", node + 1),
        );
        let file = flipped.file.file_name().unwrap_or_default();
        let damaged = CorruptNode {
            position,
            file: file.to_string_lossy().into_owned(),
            said_bytes: cluster.log_size_bytes(node),
        };
        self.damaged.insert(node, damaged);
        Ok(())
    }

    /// Acts as an operator would: runs `cluster verify`, then wipes the corrupt node whatever the result.
    async fn verify_and_wipe_corrupt_node(
        &mut self,
        cluster: &mut Cluster,
        position: usize,
        node: usize,
    ) -> Result<(), HarnessError> {
        self.record_unexpected_exits(cluster);
        if cluster.is_running(node) {
            let operator = cluster.operator().with_timeout(VERIFY_TIMEOUT);
            let outcome = match operator.verify().await {
                Ok(verification) if verification.agreed => "agreed with the others",
                Ok(_) => "did not agree with the others",
                Err(_) => "could not be compared with the others",
            };
            self.add_note(position, format!("node {} kept running, and {outcome}", node + 1));
            self.record_unexpected_exits(cluster);
        }
        if cluster.has_set_its_data_aside(node) {
            self.came_back.insert(node);
        }
        start_empty(cluster, node).await?;
        self.damaged.remove(&node);
        Ok(())
    }

    async fn rolling_restart(&mut self, cluster: &mut Cluster, position: usize) -> Result<(), HarnessError> {
        for node in 0..cluster.len() {
            if !cluster.stop(node).await {
                self.add_note(
                    position,
                    format!("node {} did not stop with exit code 0", node + 1),
                );
            }
            cluster.start_node(node)?;
            wait_for_restart(cluster, node).await;
        }
        Ok(())
    }

    fn apply_links(&self, cluster: &mut Cluster) -> Result<(), HarnessError> {
        let mut all = Links::healthy(cluster.len());
        self.cuts.values().for_each(|cuts| all.add(cuts));
        cluster.set_links(all)
    }

    fn add_note(&mut self, position: usize, note: String) {
        self.done[position].notes.push(note);
    }
}

/// A step may run this late without shifting the schedule.
const MAX_STEP_DELAY: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a membership change is retried, in addition to the duration of one attempt.
const RETRY_PERIOD: Duration = Duration::from_secs(10);
/// The attempts to restore the membership after the last fault, because a change may still be in progress.
const HEAL_TRIES: usize = 100;
const REJOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the other nodes acknowledge writes that the stopped followers miss.
const MISSED_WRITES_PERIOD: Duration = Duration::from_millis(2_500);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(20);
/// The maximum length of a log line that is quoted in a note.
const NOTE_CHARACTERS: usize = 500;
/// How often a restarted node is polled before the fault goes on.
const RESTART_POLLS: usize = 50;

/// Waits until the node is unsealed and knows a leader, but not for long: a concurrent fault may prevent that.
async fn wait_for_restart(cluster: &Cluster, node: usize) {
    for _ in 0..RESTART_POLLS {
        let status = cluster.status(node).await;
        if status.is_some_and(|status| status.leader_id.is_some() && !status.sealed) {
            break;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Restarts a node with an empty data directory.
async fn start_empty(cluster: &mut Cluster, node: usize) -> Result<(), HarnessError> {
    cluster.kill(&[node]).await;
    cluster.wipe(node)?;
    cluster.start_node(node)
}

/// Retries for a short time only, because a concurrent fault may block the attempt until this one ends.
async fn retry(mut attempt: impl AsyncFnMut() -> Result<(), String>) -> Result<(), String> {
    let until = Instant::now() + RETRY_PERIOD;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => tokio::time::sleep(POLL_INTERVAL).await,
            ended => return ended,
        }
    }
}

fn truncate_line(line: &str) -> String {
    line.chars().take(NOTE_CHARACTERS).collect()
}

/// Chooses the nodes that a fault affects. Faults that kill processes affect only running nodes.
fn targets(fault: &Fault, cluster: &mut Cluster, leader: usize, draw: u64) -> Vec<usize> {
    let count = cluster.len();
    match fault {
        Fault::Kill { who }
        | Fault::PowerCut { who }
        | Fault::SealKeyLoss { who }
        | Fault::Wipe { who }
        | Fault::OldDisk { who }
        | Fault::Removal { who }
        | Fault::Learner { who } => {
            let mut nodes = who.select_nodes(count, leader, draw);
            nodes.retain(|node| cluster.is_running(*node));
            nodes
        }
        Fault::FlippedByte { .. } => {
            let mut nodes = FaultTarget::Follower.select_nodes(count, leader, draw);
            nodes.retain(|node| cluster.is_running(*node));
            nodes
        }
        // Any node can be wiped, including the leader.
        Fault::WipeBesideStale => FaultTarget::One.select_nodes(count, leader, draw),
        Fault::Pause { who, .. }
        | Fault::OneWay { who, .. }
        | Fault::FullDisk { who, .. }
        | Fault::ClockJump { who, .. }
        | Fault::ClockDrift { who, .. } => who.select_nodes(count, leader, draw),
        Fault::Slow { who, .. } => who.select_nodes(count, leader, draw),
        Fault::Partition { .. }
        | Fault::Lossy { .. }
        | Fault::Database { .. }
        | Fault::Transfers
        | Fault::RollingRestart => (0..count).collect(),
    }
}

fn links(fault: &Fault, nodes: usize, leader: usize, draw: u64) -> Links {
    let mut links = Links::healthy(nodes);
    match fault {
        Fault::Partition { between } => {
            for (from, to) in between.cuts(nodes, leader, draw) {
                links.cut(from, to);
            }
        }
        Fault::OneWay { who, direction } => {
            for one in who.select_nodes(nodes, leader, draw) {
                for other in (0..nodes).filter(|other| *other != one) {
                    match direction {
                        Direction::HearsNothing => links.cut(other, one),
                        Direction::IsNotHeard => links.cut(one, other),
                    }
                }
            }
        }
        Fault::Lossy { percent } => {
            for from in 0..nodes {
                for to in (0..nodes).filter(|to| *to != from) {
                    links.set_loss(from, to, f64::from(*percent) / 100.0);
                }
            }
        }
        Fault::Slow {
            who,
            delay_ms,
            kib_per_s,
        } => {
            let pace = LinkSpeed {
                delay_ms: *delay_ms,
                kib_per_s: *kib_per_s,
            };
            for one in who.select_nodes(nodes, leader, draw) {
                for other in (0..nodes).filter(|other| *other != one) {
                    links.slow(one, other, pace);
                    links.slow(other, one, pace);
                }
            }
        }
        _ => {}
    }
    links
}

/// Aborts a task and waits until it has stopped.
async fn abort_task(task: JoinHandle<()>) {
    task.abort();
    let _ = task.await;
}

/// Makes clocks drift, in steps of 100 ms.
async fn drift(clocks: Vec<conclave_fault_layer::FaultLayer>, ms_per_s: i64) {
    for step in 1.. {
        tokio::time::sleep(Duration::from_millis(100)).await;
        clocks
            .iter()
            .for_each(|clock| clock.set_clock_offset_ms(step * ms_per_s / 10));
    }
}

/// Requests leadership transfers until the task is aborted.
async fn transfer(operator: Client) {
    let operator = operator.with_timeout(Duration::from_secs(2));
    let request = TransferLeadership {
        to: None,
        timeout_ms: Some(1_500),
    };
    loop {
        // The request fails if there is no leader.
        let _ = operator.transfer_leadership(&request).await;
        tokio::time::sleep(Duration::from_millis(400)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_follower_gets_high_latency_or_low_bandwidth() {
        for kib_per_s in [None, Some(8)] {
            let fault = Fault::Slow {
                who: FaultTarget::Follower,
                delay_ms: 75,
                kib_per_s,
            };
            let pace = LinkSpeed {
                delay_ms: 75,
                kib_per_s,
            };
            let mut expected = Links::healthy(3);
            for other in [0, 1] {
                expected.slow(other, 2, pace);
                expected.slow(2, other, pace);
            }
            assert_eq!(links(&fault, 3, 0, 1), expected);
        }
    }
}
