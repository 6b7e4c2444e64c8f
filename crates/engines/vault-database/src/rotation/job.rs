//! The job that starts a mount's rotations and verifications when they are due.
//!
//! It decides from a copy of the roles in this node's memory. Each rotation is a task that reads its role again, so an outdated
//! copy is harmless, and a slow database delays no other.

use super::{
    metric_definitions::{MountHealth, ReportedHealth},
    probe::Probe,
    progress::{CLAIM_MS, Progress},
    read_check::ReadChecks,
    role::{self, StaticRole},
    root,
    slot::Slot,
    static_rotation, verification,
    worker::{Trigger, Worker, stores_new_fields},
};
use crate::{connections::Connection, scope::Scope};
use conclave_cluster::command::Precondition;
use conclave_effects::pause::{self, PauseError};
use conclave_jobs::{JobOwner, JobSchedule};
use conclave_vault::{
    errors::VaultError,
    mount_jobs::{MountJob, MountRun},
};
use futures::FutureExt;
use std::{collections::HashMap, mem, sync::Arc, time::Duration};
use tokio::{
    sync::{Mutex, Semaphore},
    time::Instant,
};

const SCHEDULE: JobSchedule = JobSchedule {
    interval: Duration::from_secs(1),
    takeover_delay: Duration::from_secs(10),
};

pub(crate) const JOB: MountJob = MountJob {
    name: "database-rotation",
    schedule: SCHEDULE,
    run: |run| visit(run).boxed(),
};

/// A rotation that is due before the next run starts now, and sleeps until its time.
const LOOKAHEAD_MS: u64 = 1_500;
/// Added to that sleep, so that the state time has reached the due time.
const CLOCK_MARGIN_MS: u64 = 10;
/// How long a worker has its claim before others check whether it has set its password and then failed.
const UNDISTURBED_CLAIM_MS: u64 = 2_000;
/// Requests announce their changes of roles. This picks up the failures that other nodes' jobs have recorded.
const ROLES_RELOAD_INTERVAL: Duration = Duration::from_secs(30);
const CONNECTIONS_RELOAD_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const VERIFICATION_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Followers probe and verify this many times less often, in case the leader is sealed.
const FOLLOWER_SLOWDOWN: u32 = 10;
const ROTATIONS_PER_CONNECTION_MAX: usize = 4;
const VERIFICATIONS_PER_CONNECTION_MAX: usize = 2;

/// What this node knows of a mount.
#[derive(Default)]
struct MountWatch {
    roles: HashMap<String, RoleWatch>,
    roles_loaded: Option<(Precondition, Instant)>,
    /// By connection name, including the missing connections of roles.
    databases: HashMap<String, DatabaseWatch>,
    connections_loaded_at: Option<Instant>,
    /// The last resume, whether this node was the leader, and whether logins are stored. After a change of any, everything is verified.
    circumstances: (u64, bool, bool),
    health: ReportedHealth,
}

struct RoleWatch {
    role: Arc<StaticRole>,
    due_ms: Option<u64>,
    rotation: Slot,
    verification: Slot,
    /// The database's epoch and the time, when the last verification started.
    verified: Option<(u64, Instant)>,
}

struct DatabaseWatch {
    connection: Option<Connection>,
    rotation: Slot,
    probe: Arc<Probe>,
    probing: Slot,
    probed_at: Option<Instant>,
    /// The probe's epoch in this run, and in the one before.
    epochs: [Option<u64>; 2],
    rotation_permits: Arc<Semaphore>,
    verification_permits: Arc<Semaphore>,
}

/// The facts of one run.
#[derive(Clone, Copy)]
struct Round<'a> {
    scope: Scope<'a>,
    now_ms: u64,
    is_leader: bool,
}

async fn visit(run: &MountRun) -> Result<(), VaultError> {
    let scope = Scope::from(run);
    let watch = run.app.mount_states.get::<Mutex<MountWatch>>(scope.mount);
    let mut watch = watch.lock().await;
    let round = Round {
        scope,
        now_ms: run.now_ms(),
        is_leader: JobOwner::is_leader(&*run.app.mounts),
    };
    run.app.mount_states.get::<ReadChecks>(scope.mount).forget_old();
    watch.load_roles(round).await?;
    let has_current_connections = watch.load_connections(round).await?;
    watch.report_health(round.now_ms);
    let is_watched = |database: &DatabaseWatch| database.is_watched(round.now_ms);
    if watch.roles.is_empty() && !watch.databases.values().any(is_watched) {
        if has_current_connections {
            run.set_idle_until(None);
        }
        // The next visit follows a change, so it must not use this copy.
        watch.connections_loaded_at = None;
        return Ok(());
    }
    match pause::check(&run.app).await {
        Ok(active) => watch.start_tasks(round, active.resumed_ms),
        Err(PauseError::Paused(_)) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

impl MountWatch {
    async fn load_roles(&mut self, round: Round<'_>) -> Result<(), VaultError> {
        let Round { scope, now_ms, .. } = round;
        let revision = role::revision(scope).await?;
        let is_loaded = |(loaded, at): (Precondition, Instant)| {
            loaded == revision && at.elapsed() < ROLES_RELOAD_INTERVAL
        };
        if !self.roles_loaded.is_some_and(is_loaded) {
            let roles = role::list(&scope.app.operations, &scope.mount.store(), scope.app.deadline()).await?;
            let mut previous = mem::take(&mut self.roles);
            for (name, role) in roles {
                let watch = previous
                    .remove(&name)
                    .filter(|watch| watch.role.secret == role.secret);
                let mut watch = watch.unwrap_or_else(|| RoleWatch::new(role.clone()));
                if watch.role.settings != role.settings {
                    watch.rotation.retry_now();
                }
                watch.update(role, now_ms);
                self.roles.insert(name, watch);
            }
            self.roles_loaded = Some((revision, Instant::now()));
        }
        for (name, watch) in &mut self.roles {
            watch.rotation.take_outcome();
            let verification = watch.verification.take_outcome();
            if verification == Some(false) {
                watch.verified = None;
            }
            let is_near = watch.due_ms.is_some_and(|due_ms| due_ms <= now_ms + LOOKAHEAD_MS);
            if (is_near || verification.is_some() || watch.role.progress.failure.is_some())
                && let Some(role) = role::find(scope, name).await?.role
            {
                watch.update(role, now_ms);
            }
        }
        Ok(())
    }

    /// Returns whether it read them all again.
    async fn load_connections(&mut self, round: Round<'_>) -> Result<bool, VaultError> {
        let is_outdated = self
            .connections_loaded_at
            .is_none_or(|at| at.elapsed() >= CONNECTIONS_RELOAD_INTERVAL);
        if is_outdated {
            let connections = Connection::list(round.scope).await?;
            for database in self.databases.values_mut() {
                database.connection = None;
            }
            for connection in connections {
                let database = self.databases.entry(connection.name.clone()).or_default();
                database.connection = Some(connection);
            }
            let has_roles = |name: &String| {
                self.roles
                    .values()
                    .any(|watch| watch.role.settings.db_name == *name)
            };
            self.databases
                .retain(|name, database| database.connection.is_some() || has_roles(name));
            self.connections_loaded_at = Some(Instant::now());
        }
        for (name, database) in &mut self.databases {
            let rotation = database.rotation.take_outcome();
            if database.probing.take_outcome() == Some(false) || rotation.is_some() {
                database.connection = Connection::find(round.scope, name).await?;
            }
            // That ends a lockout, and the roles are verified only after a probe.
            if rotation == Some(true) {
                database.probing.retry_now();
            }
        }
        Ok(is_outdated)
    }

    fn report_health(&self, now_ms: u64) {
        let roles = self.roles.values().filter(|watch| !watch.role.settings.is_held);
        let roles = roles.map(|watch| (&watch.role.progress, watch.due_ms));
        let connections = self
            .databases
            .values()
            .filter_map(|database| database.connection.as_ref());
        let rotations = connections
            .map(|connection| &connection.settings.rotation)
            .filter(|rotation| !rotation.is_held);
        let mut health = MountHealth::default();
        for (progress, due_ms) in
            roles.chain(rotations.map(|rotation| (&rotation.progress, rotation.due_ms(now_ms))))
        {
            health.failing += u32::from(progress.failure.is_some());
            health.overdue_ms = health
                .overdue_ms
                .max(now_ms.saturating_sub(due_ms.unwrap_or(now_ms)));
        }
        self.health.set(health);
    }

    fn start_tasks(&mut self, round: Round<'_>, resumed_ms: u64) {
        let circumstances = (resumed_ms, round.is_leader, stores_new_fields(round.scope));
        let has_changed = mem::replace(&mut self.circumstances, circumstances) != circumstances;
        for database in self.databases.values_mut() {
            if has_changed {
                database.probe.forget();
            }
            database.epochs = [database.probe.epoch(), database.epochs[0]];
            database.start_rotation(round);
            if database.is_watched(round.now_ms) {
                database.start_probe(round);
            }
        }
        for (name, watch) in &mut self.roles {
            if watch.role.settings.is_held {
                watch.verified = None;
                continue;
            }
            let database = self
                .databases
                .entry(watch.role.settings.db_name.clone())
                .or_default();
            database.start_probe(round);
            watch.start_tasks(round, name, database);
        }
    }
}

impl Round<'_> {
    /// How long a task should sleep before it rotates. `None`: it is too early to start one.
    fn rotation_delay(self, due_ms: Option<u64>, progress: &Progress) -> Option<Duration> {
        let takeover_ms = u64::try_from(SCHEDULE.delay(self.is_leader).as_millis()).ok()?;
        let undisturbed_ms = (progress.claimed_until_ms + UNDISTURBED_CLAIM_MS).saturating_sub(CLAIM_MS);
        let start_ms = due_ms?.max(undisturbed_ms).saturating_add(takeover_ms);
        let delay_ms = start_ms.saturating_sub(self.now_ms);
        (delay_ms <= LOOKAHEAD_MS).then(|| Duration::from_millis(delay_ms + CLOCK_MARGIN_MS))
    }

    fn has_passed(self, interval: Duration, since: Instant) -> bool {
        since.elapsed() >= interval * if self.is_leader { 1 } else { FOLLOWER_SLOWDOWN }
    }
}

impl RoleWatch {
    fn new(role: Arc<StaticRole>) -> Self {
        Self {
            role,
            due_ms: None,
            rotation: Slot::default(),
            verification: Slot::default(),
            verified: None,
        }
    }

    fn update(&mut self, role: Arc<StaticRole>, now_ms: u64) {
        (self.due_ms, self.role) = (role.due_ms(now_ms), role);
    }

    fn start_tasks(&mut self, round: Round<'_>, name: &str, database: &DatabaseWatch) {
        if database.has_returned() {
            self.rotation.retry_now();
            self.verification.retry_now();
        }
        let progress = &self.role.progress;
        if let Some(delay) = round
            .rotation_delay(self.due_ms, progress)
            .filter(|_| self.rotation.is_ready())
        {
            let name = name.to_owned();
            let rotate = |worker: Worker| async move {
                static_rotation::rotate(worker.scope(), &name, Trigger::Job).await
            };
            self.rotation
                .start(round.scope, (delay, &database.rotation_permits), rotate);
            return;
        }
        let Some(epoch) = database.epochs[0].filter(|_| self.verification.is_ready()) else {
            return;
        };
        // A failure without a due rotation is a failed repair, or a rotation whose window has closed.
        let is_verifiable = self.role.active_username.is_some() && !self.role.is_unverifiable;
        let may_have_recovered =
            progress.failure.is_some() && !self.role.awaits_rotation(round.now_ms) && is_verifiable;
        let is_verified =
            |(verified_epoch, at)| verified_epoch == epoch && !round.has_passed(VERIFICATION_INTERVAL, at);
        if may_have_recovered || !self.verified.is_some_and(is_verified) {
            self.verified = Some((epoch, Instant::now()));
            let name = name.to_owned();
            let verify = |worker: Worker| async move { verification::verify(worker.scope(), &name).await };
            self.verification.start(
                round.scope,
                (Duration::ZERO, &database.verification_permits),
                verify,
            );
        }
    }
}

impl Default for DatabaseWatch {
    fn default() -> Self {
        Self {
            connection: None,
            rotation: Slot::default(),
            probe: Arc::default(),
            probing: Slot::default(),
            probed_at: None,
            epochs: [None; 2],
            rotation_permits: Arc::new(Semaphore::new(ROTATIONS_PER_CONNECTION_MAX)),
            verification_permits: Arc::new(Semaphore::new(VERIFICATIONS_PER_CONNECTION_MAX)),
        }
    }
}

impl DatabaseWatch {
    /// Whether the connection's own password is or was rotated.
    fn is_watched(&self, now_ms: u64) -> bool {
        let rotation = self
            .connection
            .as_ref()
            .map(|connection| &connection.settings.rotation);
        rotation.is_some_and(|rotation| {
            !rotation.is_held && (rotation.progress.rotated_ms.is_some() || rotation.due_ms(now_ms).is_some())
        })
    }

    /// Whether the database has become reachable, or has restarted, since the last run.
    fn has_returned(&self) -> bool {
        self.epochs[0].is_some() && self.epochs[0] != self.epochs[1]
    }

    fn start_rotation(&mut self, round: Round<'_>) {
        if self.has_returned() {
            self.rotation.retry_now();
        }
        let Some(connection) = self.connection.as_ref().filter(|_| self.rotation.is_ready()) else {
            return;
        };
        let (name, rotation) = (connection.name.clone(), &connection.settings.rotation);
        if let Some(delay) = round.rotation_delay(rotation.due_ms(round.now_ms), &rotation.progress) {
            let rotate =
                |worker: Worker| async move { root::rotate(worker.scope(), &name, Trigger::Job).await };
            self.rotation
                .start(round.scope, (delay, &self.rotation_permits), rotate);
        }
    }

    fn start_probe(&mut self, round: Round<'_>) {
        let is_due = self.probing.is_ready()
            && self
                .probed_at
                .is_none_or(|at| round.has_passed(PROBE_INTERVAL, at));
        let Some(connection) = self.connection.as_ref().filter(|_| is_due).cloned() else {
            return;
        };
        let probe = self.probe.clone();
        let check = |worker: Worker| async move { probe.check(worker.scope(), &connection).await };
        self.probed_at = Some(Instant::now());
        self.probing
            .start(round.scope, (Duration::ZERO, &Arc::new(Semaphore::new(1))), check);
    }
}
