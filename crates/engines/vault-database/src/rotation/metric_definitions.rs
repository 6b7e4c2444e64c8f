//! The names, units and help texts of the metrics about rotation. No label names a mount or a role.

use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use std::{
    collections::BTreeMap,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

const FAILING: &str = "conclave_database_rotations_failing";
const OVERDUE: &str = "conclave_database_rotation_overdue_seconds";
const ROTATIONS: &str = "conclave_database_rotations_total";
const REPAIRS: &str = "conclave_database_password_repairs_total";

pub fn register() {
    describe_gauge!(
        FAILING,
        Unit::Count,
        "Static roles and database connections whose last rotation or repair failed"
    );
    describe_gauge!(
        OVERDUE,
        Unit::Seconds,
        "How long the most overdue rotation of a database password has been due; 0 if none is"
    );
    describe_counter!(
        ROTATIONS,
        Unit::Count,
        "This node's attempts to rotate a database password, by kind and outcome"
    );
    describe_counter!(
        REPAIRS,
        Unit::Count,
        "Times that this node found that a database had lost a rotated password, and set it again"
    );
    update_health(|_| {});
    for kind in [RotationKind::Static, RotationKind::Root] {
        for is_done in [true, false] {
            rotations(kind, is_done).increment(0);
        }
    }
    counter!(REPAIRS).increment(0);
}

#[derive(Clone, Copy)]
pub(super) enum RotationKind {
    Static,
    Root,
}

fn rotations(kind: RotationKind, is_done: bool) -> metrics::Counter {
    let kind = match kind {
        RotationKind::Static => "static",
        RotationKind::Root => "root",
    };
    counter!(ROTATIONS, "kind" => kind, "outcome" => if is_done { "done" } else { "failed" })
}

pub(super) fn count_rotation(kind: RotationKind, is_done: bool) {
    rotations(kind, is_done).increment(1);
}

pub(super) fn count_repair() {
    counter!(REPAIRS).increment(1);
}

#[derive(Clone, Copy, Default)]
pub(super) struct MountHealth {
    pub failing: u32,
    pub overdue_ms: u64,
}

/// One mount's part of the gauges, until it is dropped.
pub(super) struct ReportedHealth(u64);

impl Default for ReportedHealth {
    fn default() -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self(NEXT_ID.fetch_add(1, Ordering::Relaxed))
    }
}

impl ReportedHealth {
    pub(super) fn set(&self, health: MountHealth) {
        // Each update visits all entries, so healthy mounts have none.
        update_health(|mounts| {
            match health.failing > 0 || health.overdue_ms > 0 {
                true => mounts.insert(self.0, health),
                false => mounts.remove(&self.0),
            };
        });
    }
}

impl Drop for ReportedHealth {
    fn drop(&mut self) {
        update_health(|mounts| {
            mounts.remove(&self.0);
        });
    }
}

fn update_health(change: impl FnOnce(&mut BTreeMap<u64, MountHealth>)) {
    static MOUNTS: Mutex<BTreeMap<u64, MountHealth>> = Mutex::new(BTreeMap::new());
    let mut mounts = MOUNTS.lock().unwrap_or_else(PoisonError::into_inner);
    change(&mut mounts);
    gauge!(FAILING).set(mounts.values().map(|health| health.failing).sum::<u32>());
    let overdue_ms = mounts.values().map(|health| health.overdue_ms).max();
    gauge!(OVERDUE).set(Duration::from_millis(overdue_ms.unwrap_or(0)));
}
