//! The record of which cluster may act, and the rules that recognize a copy.
//!
//! A restore or recovery changes the cluster's ID. A copy of the disks does not, so there is only evidence: data directories
//! that were copied file by file, and scheduled backups of another history. The original sees such backups too. But a copy has
//! to start new processes, so a process is *confirmed* if it was running when the record was created or resumed, or together
//! with a confirmed one. A confirmed process ignores evidence, and any other is paused by it.

use conclave_backup::DirectoryStamp;
use conclave_proto::external_effects::{Pause, PauseCause};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PauseRecord {
    /// The cluster that may act. Empty in place of an unreadable record.
    cluster_id: String,
    operator_pause: Option<OperatorPause>,
    pub(super) resumed_ms: Option<u64>,
    /// The last start of each member, by Raft ID.
    starts: BTreeMap<u64, Start>,
    /// A backup of another history that an unconfirmed process saw. It stays here if the file is deleted.
    other_history: Option<String>,
    /// The file names of such backups that confirmed processes saw, oldest first. They do not pause after a restart.
    accepted_backups: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct OperatorPause {
    operator: String,
    time_ms: u64,
}

#[derive(Clone, Serialize, Deserialize)]
struct Start {
    id: u64,
    stamp: Option<DirectoryStamp>,
    directory: Directory,
    is_confirmed: bool,
}

/// How a member's data directory compares with that of its previous start.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Directory {
    Original,
    Copied,
    Unknown,
}

/// What this process knows about itself.
#[derive(Clone)]
pub(super) struct NodeFacts {
    pub(super) cluster_id: String,
    pub(super) raft_id: u64,
    pub(super) start_id: u64,
    pub(super) stamp: Option<DirectoryStamp>,
    /// The locations of other histories' backups.
    pub(super) foreign_backups: Vec<String>,
}

const ACCEPTED_BACKUPS_MAX: usize = 300;

impl PauseRecord {
    /// The first record. No cluster has acted yet, so this one cannot harm another.
    pub(super) fn claim(node: &NodeFacts) -> Self {
        let mut record = Self::default();
        record.confirm_cluster(node);
        record
    }

    /// Whether the record has this process's start. Until then, [`Self::pause_of`] cannot compare its directory.
    pub(super) fn knows(&self, node: &NodeFacts) -> bool {
        self.start_of(node).is_some()
    }

    /// Why this process must not act.
    pub(super) fn pause_of(&self, node: &NodeFacts) -> Option<Pause> {
        let pause = |cause, detail: &str| {
            Some(Pause {
                cause,
                since_ms: None,
                detail: detail.to_owned(),
            })
        };
        let Some(start) = self.start_of(node).filter(|_| !self.cluster_id.is_empty()) else {
            return pause(PauseCause::Unknown, "");
        };
        if self.cluster_id != node.cluster_id {
            return pause(PauseCause::Restored, &self.cluster_id);
        }
        if !start.is_confirmed {
            if start.directory != Directory::Original && self.has_copied_directory() {
                return pause(PauseCause::Copied, "");
            }
            if let Some(location) = self.other_history.as_ref().or(self.new_backups(node).next()) {
                return pause(PauseCause::OtherHistory, location);
            }
        }
        self.operator_pause.as_ref().map(|operator_pause| Pause {
            cause: PauseCause::Operator,
            since_ms: Some(operator_pause.time_ms),
            detail: operator_pause.operator.clone(),
        })
    }

    /// Adds this process's start and evidence, and vouches for other members if it can. Returns whether that changed anything.
    pub(super) fn observe(&mut self, node: &NodeFacts) -> bool {
        let is_new_start = !self.knows(node);
        if is_new_start {
            self.add_start(node);
        }
        let start = &self.starts[&node.raft_id];
        if start.is_confirmed {
            let has_doubt = self.other_history.is_some()
                || self.starts.values().any(|other| !other.is_confirmed)
                || self.new_backups(node).next().is_some();
            self.confirm_members(node);
            return has_doubt;
        }
        // A cluster with one original directory is no file-by-file copy: its other members were moved.
        let vouches = start.directory == Directory::Original && self.has_copied_directory();
        if vouches {
            self.starts
                .values_mut()
                .for_each(|other| other.directory = Directory::Original);
        }
        let evidence = self
            .new_backups(node)
            .next()
            .filter(|_| self.other_history.is_none())
            .cloned();
        let has_evidence = evidence.is_some();
        self.other_history = self.other_history.take().or(evidence);
        is_new_start || vouches || has_evidence
    }

    /// Forgets the nodes that have left.
    pub(super) fn retain_members(&mut self, members: &BTreeSet<u64>) {
        self.starts.retain(|raft_id, _| members.contains(raft_id));
    }

    pub(super) fn pause(&mut self, operator: &str, time_ms: u64) -> bool {
        let was_active = self.operator_pause.is_none();
        self.operator_pause.get_or_insert_with(|| OperatorPause {
            operator: operator.to_owned(),
            time_ms,
        });
        was_active
    }

    pub(super) fn resume(&mut self, node: &NodeFacts, time_ms: u64) -> bool {
        self.confirm_cluster(node);
        (self.operator_pause, self.resumed_ms) = (None, Some(time_ms));
        true
    }

    fn confirm_cluster(&mut self, node: &NodeFacts) {
        self.cluster_id.clone_from(&node.cluster_id);
        self.add_start(node);
        self.confirm_members(node);
    }

    fn confirm_members(&mut self, node: &NodeFacts) {
        for start in self.starts.values_mut() {
            (start.is_confirmed, start.directory) = (true, Directory::Original);
        }
        self.other_history = None;
        let names: Vec<String> = self
            .new_backups(node)
            .map(|location| file_name(location).to_owned())
            .collect();
        let accepted = &mut self.accepted_backups;
        accepted.extend(names);
        accepted.drain(..accepted.len().saturating_sub(ACCEPTED_BACKUPS_MAX));
    }

    fn add_start(&mut self, node: &NodeFacts) {
        let previous = self.starts.get(&node.raft_id);
        let stamps = node.stamp.zip(previous.and_then(|start| start.stamp));
        let was_original = previous.is_some_and(|start| start.directory == Directory::Original);
        let directory = match stamps {
            Some((stamp, previous_stamp)) if stamp.is_copy_of(previous_stamp) => Directory::Copied,
            // Neither a restart nor a new member turns a copy into an original.
            _ if !was_original && self.has_copied_directory() => Directory::Copied,
            Some(_) => Directory::Original,
            None => Directory::Unknown,
        };
        let start = Start {
            id: node.start_id,
            stamp: node.stamp,
            directory,
            is_confirmed: false,
        };
        self.starts.insert(node.raft_id, start);
    }

    fn start_of(&self, node: &NodeFacts) -> Option<&Start> {
        self.starts
            .get(&node.raft_id)
            .filter(|start| start.id == node.start_id)
    }

    fn has_copied_directory(&self) -> bool {
        self.starts
            .values()
            .any(|start| start.directory == Directory::Copied)
    }

    fn new_backups<'a>(&'a self, node: &'a NodeFacts) -> impl Iterator<Item = &'a String> {
        let is_accepted = |location: &str| {
            self.accepted_backups
                .iter()
                .any(|name| name == file_name(location))
        };
        node.foreign_backups
            .iter()
            .filter(move |location| !is_accepted(location))
    }
}

fn file_name(location: &str) -> &str {
    location.rsplit_once('/').map_or(location, |(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::{PauseCause::*, *};
    use serde_json::json;

    /// A process of member `raft_id`, on the directory with this inode.
    fn process(raft_id: u64, start_id: u64, inode: u64) -> NodeFacts {
        NodeFacts {
            cluster_id: "original".to_owned(),
            raft_id,
            start_id,
            stamp: serde_json::from_value(json!({"inode": inode, "created_ms": 0})).unwrap(),
            foreign_backups: Vec::new(),
        }
    }

    fn seeing(backup: &str, node: &NodeFacts) -> NodeFacts {
        NodeFacts {
            foreign_backups: vec![format!("/backups/{backup}")],
            ..node.clone()
        }
    }

    /// Lets the processes observe until the record is stable, and returns their pauses.
    fn settle<const N: usize>(record: &mut PauseRecord, nodes: [&NodeFacts; N]) -> [Option<PauseCause>; N] {
        for node in nodes.iter().cycle().take(3 * N) {
            record.observe(node);
        }
        assert!(nodes.iter().all(|node| !record.observe(node)));
        nodes.map(|node| record.pause_of(node).map(|pause| pause.cause))
    }

    fn two_members() -> (PauseRecord, [NodeFacts; 2]) {
        let nodes = [process(1, 1, 1), process(2, 1, 2)];
        let mut record = PauseRecord::claim(&nodes[0]);
        assert_eq!(settle(&mut record, nodes.each_ref()), [None, None]);
        (record, nodes)
    }

    #[test]
    fn a_new_cluster_id_or_an_unreadable_record_pauses_until_a_resume() {
        let mut restored = process(1, 2, 9);
        restored.cluster_id = "restored".to_owned();
        for (mut record, cause) in [(two_members().0, Restored), (PauseRecord::default(), Unknown)] {
            assert_eq!(settle(&mut record, [&restored]), [Some(cause)]);
            record.resume(&restored, 7);
            assert_eq!(
                (settle(&mut record, [&restored]), record.resumed_ms),
                ([None], Some(7))
            );
        }
    }

    #[test]
    fn a_restart_or_a_moved_member_does_not_pause() {
        for second_inode in [2, 9] {
            let (mut record, _) = two_members();
            let pauses = settle(&mut record, [&process(2, 2, second_inode), &process(1, 2, 1)]);
            assert_eq!(pauses, [None, None]);
        }
    }

    #[test]
    fn a_copy_stays_paused_after_restarts_and_with_new_members() {
        let (mut record, _) = two_members();
        assert_eq!(
            settle(&mut record, [&process(1, 2, 8), &process(2, 2, 9)]),
            [Some(Copied); 2]
        );
        for start_id in [3, 4] {
            let pauses = settle(&mut record, [&process(3, start_id, 7), &process(1, start_id, 8)]);
            assert_eq!(pauses, [Some(Copied); 2]);
        }
    }

    #[test]
    fn another_history_pauses_the_snapshot_but_not_the_running_original() {
        let (mut original, [first, _]) = two_members();
        let (mut snapshot, restarted) = (original.clone(), process(2, 2, 2));
        let pauses = settle(&mut original, [&seeing("a", &restarted), &seeing("a", &first)]);
        assert_eq!(pauses, [None, None]);
        assert_eq!(settle(&mut original, [&seeing("a", &process(1, 5, 1))]), [None]);

        assert_eq!(
            settle(&mut snapshot, [&seeing("b", &restarted)]),
            [Some(OtherHistory)]
        );
        assert_eq!(settle(&mut snapshot, [&process(1, 3, 1)]), [Some(OtherHistory)]);
        snapshot.resume(&restarted, 1);
        assert_eq!(settle(&mut snapshot, [&seeing("c", &restarted)]), [None]);
    }

    #[test]
    fn an_operators_pause_survives_new_members() {
        let (mut record, [first, _]) = two_members();
        assert!(record.pause("alice", 1) && !record.pause("bob", 2));
        assert_eq!(
            settle(&mut record, [&first, &process(3, 1, 3)]),
            [Some(Operator); 2]
        );
        assert_eq!(record.pause_of(&first).unwrap().detail, "alice");
    }
}
