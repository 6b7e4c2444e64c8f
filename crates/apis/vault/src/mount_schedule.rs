//! Selects the mounts that a periodic job visits, so that its cost follows its work and not the number of mounts.
//!
//! A mount in which a visit found nothing to do is *idle*. It is visited again when its next work is due, or after the state has changed.
//! Such rechecks have a limited rate, and begin with the longest idle mount. A changed record, such as a role, is the usual source of new
//! work, so it causes fast rechecks. Any other entry, even the audit entry of a read, causes slow ones, so a job need not list its inputs.

use conclave_api::AppState;
use conclave_cluster::node::Change;
use conclave_service::{
    mounts::{Engine, LocatedMount},
    operations::OperationError,
};
use std::{
    collections::{HashMap, VecDeque},
    mem,
    sync::{Arc, PoisonError},
    time::Duration,
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard, broadcast::Receiver},
    time::Instant,
};

/// How many idle mounts a job rechecks for each second of its interval.
const FAST_RECHECKS_PER_SECOND: f64 = 100.0;
const SLOW_RECHECKS_PER_SECOND: f64 = 5.0;
/// An idle mount is rechecked at this age even without a change, because a few decisions depend on the time alone.
const IDLE_AGE_MAX: Duration = Duration::from_secs(10 * 60);

/// One job's mounts on this node.
pub struct MountSchedule<Mount = Arc<LocatedMount>> {
    /// In the order of their last visits.
    entries: VecDeque<Entry<Mount>>,
    /// The changes of records since the mounts were listed.
    changes: Option<Receiver<Change>>,
    /// The applied index before that listing.
    listed_index: Option<u64>,
    listed_count: usize,
    /// The applied index before this round's visits.
    round_index: Option<u64>,
    interval: Duration,
}

/// What a visit found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MountActivity {
    /// The next round must visit it again.
    Busy,
    /// Unless the state changes, it has no work before this state time.
    IdleUntil(u64),
    /// It has no work until it grants a lease. No record shows that, so any entry causes a fast recheck.
    AwaitsLease,
}

impl MountActivity {
    /// Unless the state changes, it has no work.
    pub const IDLE: Self = Self::IdleUntil(u64::MAX);
}

struct Entry<Mount> {
    mount: Mount,
    activity: MountActivity,
    /// The applied index before the last visit.
    visited_index: Option<u64>,
    visited_at: Instant,
}

/// The schedules of all jobs, by name. They hold paths in plaintext, so they are node state.
#[derive(Default)]
struct Schedules(std::sync::Mutex<HashMap<&'static str, Arc<Mutex<MountSchedule>>>>);

impl Schedules {
    fn of_job(&self, job: &'static str, interval: Duration) -> Arc<Mutex<MountSchedule>> {
        let mut schedules = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || Arc::new(Mutex::new(MountSchedule::new(interval)));
        schedules.entry(job).or_insert_with(new).clone()
    }
}

impl MountSchedule {
    /// Starts a round of the job with this name and interval, over the mounts whose type `is_match` selects.
    pub async fn start_round(
        app: &AppState,
        (job, interval): (&'static str, Duration),
        is_match: impl Fn(Engine) -> bool + Copy,
    ) -> Result<OwnedMutexGuard<Self>, OperationError> {
        let schedule = app.node_state::<Schedules>().await?.of_job(job, interval);
        let mut schedule = schedule.lock_owned().await;
        // A change is reported after it is applied, so the index below covers it.
        let has_changed = schedule
            .changes
            .as_ref()
            .is_none_or(|changes| !changes.is_empty());
        // A round that panicked has not returned its mounts.
        if has_changed || schedule.entries.len() != schedule.listed_count {
            let (changes, applied_index) = (app.cluster.changes(), app.cluster.view().applied_index());
            let mounts = app.mounts_of_type(is_match).await?;
            schedule.set_mounts(applied_index, mounts, |mount| &mount.mount.accessor);
            schedule.changes = Some(changes);
        }
        schedule.round_index = app.cluster.view().applied_index();
        Ok(schedule)
    }
}

impl<Mount> MountSchedule<Mount> {
    fn new(interval: Duration) -> Self {
        Self {
            entries: VecDeque::new(),
            changes: None,
            listed_index: None,
            listed_count: 0,
            round_index: None,
            interval,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Records the visit of a mount that [`Self::take_due`] returned in this round.
    pub fn reschedule(&mut self, mount: Mount, activity: MountActivity) {
        self.entries.push_back(Entry {
            mount,
            activity,
            visited_index: self.round_index,
            visited_at: Instant::now(),
        });
    }

    fn set_mounts(&mut self, applied_index: Option<u64>, mounts: Vec<Mount>, accessor: fn(&Mount) -> &str) {
        let positions = mounts.iter().enumerate();
        let positions: HashMap<&str, usize> = positions.map(|(at, mount)| (accessor(mount), at)).collect();
        let position_of = |entry: Entry<Mount>| Some((*positions.get(accessor(&entry.mount))?, entry));
        let remaining: Vec<_> = self.entries.drain(..).filter_map(position_of).collect();
        let mut mounts: Vec<Option<Mount>> = mounts.into_iter().map(Some).collect();
        // A mount that has moved keeps its accessor, so each entry takes the new listing's copy.
        for (position, entry) in remaining {
            let mount = mounts[position].take();
            self.entries.extend(mount.map(|mount| Entry { mount, ..entry }));
        }
        (self.listed_index, self.listed_count) = (applied_index, mounts.len());
        for new_mount in mounts.into_iter().flatten() {
            self.reschedule(new_mount, MountActivity::Busy);
        }
    }

    /// Removes and returns the mounts that this round must visit. Pass each to [`Self::reschedule`] afterwards.
    /// Work is due up to the state time `due_until_ms`.
    pub fn take_due(&mut self, due_until_ms: u64) -> Vec<Mount> {
        let (mut selected, now) = (Vec::new(), Instant::now());
        let per_round = |per_second: f64| (self.interval.as_secs_f64() * per_second).ceil() as usize;
        let mut fast_rechecks = 0..per_round(FAST_RECHECKS_PER_SECOND);
        let mut slow_rechecks = 0..per_round(SLOW_RECHECKS_PER_SECOND);
        for entry in mem::take(&mut self.entries) {
            let is_outdated = entry.visited_index != self.round_index;
            let is_selected = match entry.activity {
                MountActivity::Busy => true,
                MountActivity::IdleUntil(due_ms) if due_ms <= due_until_ms => true,
                MountActivity::AwaitsLease if is_outdated => fast_rechecks.next().is_some(),
                _ if entry.visited_index < self.listed_index => fast_rechecks.next().is_some(),
                _ => {
                    (is_outdated || entry.visited_at + IDLE_AGE_MAX <= now) && slow_rechecks.next().is_some()
                }
            };
            if is_selected {
                selected.push(entry.mount);
            } else {
                self.entries.push_back(entry);
            }
        }
        selected
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An accessor and a path.
    type TestMount = (String, &'static str);

    fn mounts(count: usize) -> Vec<TestMount> {
        (0..count).map(|number| (number.to_string(), "old")).collect()
    }

    /// Applies an entry that changes a record.
    fn apply(schedule: &mut MountSchedule<TestMount>, index: u64, mounts: Vec<TestMount>) {
        schedule.set_mounts(Some(index), mounts, |(accessor, _)| accessor);
        schedule.round_index = Some(index);
    }

    /// Runs a round in which each visit finds `activity`, and returns the visited mounts.
    fn round(
        schedule: &mut MountSchedule<TestMount>,
        now_ms: u64,
        activity: MountActivity,
    ) -> Vec<TestMount> {
        let selected = schedule.take_due(now_ms);
        for mount in &selected {
            schedule.reschedule(mount.clone(), activity);
        }
        selected
    }

    fn schedule_of(count: usize, activity: MountActivity) -> MountSchedule<TestMount> {
        let mut schedule = MountSchedule::new(Duration::from_secs(1));
        apply(&mut schedule, 1, mounts(count));
        assert_eq!(round(&mut schedule, 0, activity), mounts(count));
        schedule
    }

    #[test]
    fn busy_and_due_mounts_are_visited_without_a_limit() {
        let mut schedule = schedule_of(250, MountActivity::Busy);
        assert_eq!(round(&mut schedule, 0, MountActivity::IdleUntil(50)).len(), 250);
        assert_eq!(round(&mut schedule, 49, MountActivity::IDLE), []);
        assert_eq!(round(&mut schedule, 50, MountActivity::IDLE).len(), 250);
        assert_eq!(round(&mut schedule, 51, MountActivity::IDLE), []);
    }

    #[test]
    fn a_change_rechecks_each_idle_mount_once() {
        let mut schedule = schedule_of(250, MountActivity::IDLE);
        apply(&mut schedule, 2, mounts(250));
        let rounds = [(); 4].map(|()| round(&mut schedule, 0, MountActivity::IDLE));
        assert_eq!(rounds.each_ref().map(Vec::len), [100, 100, 50, 0]);
        assert_eq!(rounds.concat(), mounts(250));
    }

    #[test]
    fn other_entries_cause_slow_rechecks_unless_a_lease_is_awaited() {
        for (activity, per_round) in [(MountActivity::IDLE, 5), (MountActivity::AwaitsLease, 100)] {
            let mut schedule = schedule_of(3 * per_round, activity);
            assert_eq!(round(&mut schedule, 0, activity), []);
            let rounds = [2, 3, 4].map(|index| {
                schedule.round_index = Some(index);
                round(&mut schedule, 0, activity)
            });
            assert_eq!(rounds.each_ref().map(Vec::len), [per_round; 3]);
            assert_eq!(rounds.concat(), mounts(3 * per_round));
        }
    }

    #[test]
    fn constant_changes_starve_no_mount() {
        let mut schedule = schedule_of(300, MountActivity::IDLE);
        let rounds = [2, 3, 4].map(|index| {
            apply(&mut schedule, index, mounts(300));
            round(&mut schedule, 0, MountActivity::IDLE)
        });
        assert_eq!(rounds.concat(), mounts(300));
    }

    #[test]
    fn new_moved_and_removed_mounts_are_followed() {
        let mut schedule = schedule_of(102, MountActivity::IDLE);
        let mut current = mounts(103).split_off(1);
        current[0].1 = "new";
        apply(&mut schedule, 2, current.clone());
        let waiting = current.remove(100);
        assert_eq!(round(&mut schedule, 0, MountActivity::IDLE), current);
        assert_eq!(round(&mut schedule, 0, MountActivity::IDLE), [waiting]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_mount_is_rechecked_at_its_maximum_age() {
        let mut schedule = schedule_of(1, MountActivity::IDLE);
        tokio::time::advance(IDLE_AGE_MAX / 2).await;
        assert_eq!(round(&mut schedule, 0, MountActivity::IDLE), []);
        tokio::time::advance(IDLE_AGE_MAX / 2).await;
        assert_eq!(round(&mut schedule, 0, MountActivity::IDLE), mounts(1));
    }
}
