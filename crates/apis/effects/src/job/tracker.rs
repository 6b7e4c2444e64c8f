//! Finds the effects that have become due, without reading the others.
//!
//! A node decrypts each effect once, and remembers the IDs of the leases on which it depends: its credential, its token, its mount's
//! anchor and their ancestors. Each poll then reads three ranges of the state's indexes: new effects, leases that have ended since
//! the last poll, and leases that expire soon.
//!
//! A lease that a command ended, or gave an earlier expiry, stays listed as ended while that command is in the retry window. Any
//! other expiry was seen in advance. If the window or the time has moved too far since the last poll, every effect is examined.

use super::queue::DueEffect;
use crate::snapshot::{Snapshot, StoredEffect, first_handle_at};
use conclave_cluster::model::{LeaseId, LeaseState, NameHmac};
use conclave_service::operations::OperationError;
use std::{
    collections::{BTreeMap, BTreeSet},
    io, mem,
    ops::{Bound, ControlFlow},
};

const LOG_TARGET: &str = "conclave::effects::job";

/// How far a poll looks ahead for expiries. It is well below the retry window.
const HORIZON_MS: u64 = 20_000;
/// The number of effects that each poll examines without a cause, as a safety net.
const SWEEP_SIZE: usize = 8;

/// The state of the last poll.
#[derive(Clone, Copy)]
struct Position {
    index: u64,
    /// No later command can grant an effect that was encrypted before this index.
    floor_index: u64,
    now_ms: u64,
}

/// What polls have found.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) due: Vec<DueEffect>,
    pub(super) removed: Vec<LeaseId>,
}

/// One node's index of all effects. It holds no plaintext.
#[derive(Default)]
pub(super) struct Tracker {
    /// Each effect, with the leases on which it depends.
    effects: BTreeMap<LeaseId, Box<[LeaseId]>>,
    /// The same pairs, with the lease first.
    dependents: BTreeSet<(LeaseId, LeaseId)>,
    unreadable: BTreeSet<LeaseId>,
    /// The effects that the next poll examines in any case, such as those that are being issued.
    unsettled: BTreeSet<LeaseId>,
    /// The leases with dependents that expire within the horizon.
    expiring: Vec<(u64, LeaseId)>,
    swept_until: Option<LeaseId>,
    position: Option<Position>,
    changes: Changes,
}

impl Tracker {
    pub(super) fn len(&self) -> usize {
        self.effects.len()
    }

    pub(super) fn examine_again(&mut self, ids: Vec<LeaseId>) {
        self.unsettled.extend(ids);
    }

    /// At least the effects in a snapshot that depend on one of these leases, and those that cannot be read.
    pub(super) fn candidates(
        &self,
        snapshot: &Snapshot,
        leases: &[LeaseId],
    ) -> io::Result<BTreeSet<LeaseId>> {
        let mut ids = self.unreadable.clone();
        ids.extend(leases.iter().flat_map(|lease| self.dependents_of(*lease)));
        self.add_new(snapshot, &mut ids)?;
        Ok(ids)
    }

    /// Adds the effects that no poll has seen.
    fn add_new(&self, snapshot: &Snapshot, ids: &mut BTreeSet<LeaseId>) -> io::Result<()> {
        let start = first_handle_at(self.position.map_or(0, |last| last.floor_index));
        snapshot.visit_index(None, start, &mut |_, id| {
            if !self.effects.contains_key(&id) {
                ids.insert(id);
            }
            ControlFlow::Continue(())
        })
    }

    /// Returns what has changed. After an error, the next poll covers this one's range too.
    pub(super) fn poll(&mut self, snapshot: &Snapshot) -> Result<Changes, OperationError> {
        let position = Position {
            index: snapshot.view.applied_index().unwrap_or(0),
            floor_index: snapshot.view.meta().window.floor_index,
            now_ms: snapshot.now_ms,
        };
        let mut candidates = self.unsettled.clone();
        if self.position.is_none_or(|last| last.index != position.index) {
            self.add_new(snapshot, &mut candidates)?;
        }
        match self.position.filter(|last| is_continuous(*last, position)) {
            Some(last) if !self.effects.is_empty() => self.add_affected(snapshot, last, &mut candidates)?,
            _ => candidates.extend(self.effects.keys()),
        }
        let start = self.swept_until.map_or(Bound::Unbounded, Bound::Excluded);
        let sweep = self.effects.range((start, Bound::Unbounded)).take(SWEEP_SIZE);
        let sweep: Vec<LeaseId> = sweep.map(|(id, _)| *id).collect();
        self.swept_until = sweep.get(SWEEP_SIZE - 1).copied();
        candidates.extend(sweep);
        for id in candidates {
            self.examine(snapshot, id)?;
        }
        self.expiring = self.expiring_leases(snapshot, position.now_ms.saturating_add(HORIZON_MS))?;
        self.position = Some(position);
        Ok(mem::take(&mut self.changes))
    }

    /// Adds the effects that were removed, or one of whose leases may have ended, since the last poll.
    fn add_affected(
        &self,
        snapshot: &Snapshot,
        last: Position,
        candidates: &mut BTreeSet<LeaseId>,
    ) -> io::Result<()> {
        snapshot.view.scan_ended_leases(last.index + 1, &mut |_, lease| {
            candidates.extend(self.dependents_of(lease));
            if self.effects.contains_key(&lease) {
                candidates.insert(lease);
            }
        })?;
        let expired = self.expiring_leases(snapshot, snapshot.now_ms)?;
        for (ends_ms, lease) in self.expiring.iter().chain(&expired) {
            if *ends_ms <= snapshot.now_ms {
                candidates.extend(self.dependents_of(*lease));
            }
        }
        Ok(())
    }

    fn expiring_leases(&self, snapshot: &Snapshot, until_ms: u64) -> io::Result<Vec<(u64, LeaseId)>> {
        let mut leases = Vec::new();
        if !self.effects.is_empty() {
            snapshot
                .view
                .scan_expiring_leases(until_ms, &mut |ends_ms, lease| {
                    if self.dependents_of(lease).next().is_some() {
                        leases.push((ends_ms, lease));
                    }
                })?;
        }
        Ok(leases)
    }

    fn dependents_of(&self, lease: LeaseId) -> impl Iterator<Item = LeaseId> {
        let pairs = self
            .dependents
            .range((lease, LeaseId([0; 16]))..=(lease, LeaseId([u8::MAX; 16])));
        pairs.map(|(_, effect)| *effect)
    }

    fn examine(&mut self, snapshot: &Snapshot, id: LeaseId) -> Result<(), OperationError> {
        let effect = match snapshot.effect(id) {
            Ok(Some(StoredEffect { effect, .. })) => effect,
            Ok(None) => {
                self.forget(id);
                return Ok(());
            }
            Err(error @ OperationError::Changing) => return Err(error),
            // One unreadable effect must not stop the others. It counts as due, so that the alert fires.
            Err(error) => {
                self.unreadable.insert(id);
                if self.effects.insert(id, Box::default()).is_none() {
                    tracing::error!(target: LOG_TARGET, %error, "cannot read the record of an external account");
                }
                self.changes.due.push(DueEffect {
                    id,
                    connection: NameHmac::NONE,
                    since_ms: snapshot.now_ms,
                    is_undone: false,
                });
                return Ok(());
            }
        };
        self.unreadable.remove(&id);
        let end = snapshot.end_of(&effect)?;
        if self.effects.get(&id).is_none_or(|leases| leases.is_empty()) {
            let mut leases = vec![effect.credential];
            add_lineage(snapshot, effect.token, &mut leases)?;
            add_lineage(snapshot, effect.anchor, &mut leases)?;
            self.dependents.extend(leases.iter().map(|lease| (*lease, id)));
            self.effects.insert(id, leases.into());
        }
        if end.is_none() && effect.expires_ms.is_none() {
            self.unsettled.insert(id);
        } else {
            self.unsettled.remove(&id);
        }
        self.changes.due.extend(end.map(|end| DueEffect {
            id,
            connection: snapshot.layout.digest(&[effect.accessor(), &effect.connection]),
            since_ms: end.time_ms,
            is_undone: effect.is_undone,
        }));
        Ok(())
    }

    fn forget(&mut self, id: LeaseId) {
        self.unreadable.remove(&id);
        self.unsettled.remove(&id);
        for lease in self.effects.remove(&id).unwrap_or_default() {
            self.dependents.remove(&(lease, id));
        }
        self.changes.removed.push(id);
    }
}

/// Whether the indexes still show everything that happened between two polls.
fn is_continuous(last: Position, current: Position) -> bool {
    current.floor_index <= last.index && current.now_ms <= last.now_ms.saturating_add(HORIZON_MS)
}

/// Adds a lease and the ancestors whose end would end it.
fn add_lineage(snapshot: &Snapshot, mut next: Option<LeaseId>, leases: &mut Vec<LeaseId>) -> io::Result<()> {
    while let Some(lease) = next.filter(|lease| !leases.contains(lease)) {
        leases.push(lease);
        let record = snapshot.view.lease_record(lease)?;
        next = record
            .filter(|record| record.state == LeaseState::Living)
            .and_then(|record| record.parent);
    }
    Ok(())
}
