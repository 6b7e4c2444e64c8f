//! The usage of one key version. It is stored in an unaudited lease of its own, so a key's other versions cost a write nothing.

use crate::uses::{KeyUse, VersionId, start_of};
use conclave_api::AppState;
use conclave_cluster::model::{AuditKey, SecretId, Version};
use conclave_service::{
    job_record::{JobRecord, RecordUpdate},
    operations::OperationError,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What a key version was used for. Times are state time.
#[derive(Serialize, Deserialize)]
pub struct VersionUsage {
    pub(crate) secret: SecretId,
    pub version: Version,
    /// The last audit entry that is included. It makes adding an entry idempotent.
    through: AuditKey,
    operations: BTreeMap<String, OperationTotal>,
    /// The last use of each caller and operation, newest first.
    pub callers: Vec<CallerUse>,
    /// Whether older ones did not fit.
    pub has_dropped_callers: bool,
    /// When an earlier record was found corrupt; 0 if none was.
    pub corrupt_ms: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct OperationTotal {
    items: u64,
    last_ms: u64,
}

/// One caller's last use of a version for one operation.
#[derive(Serialize, Deserialize)]
pub struct CallerUse {
    pub caller: String,
    pub operation: String,
    pub address: String,
    /// The caller can have made further calls in the window that began then.
    pub time_ms: u64,
}

pub(crate) const LEASE_KIND: &str = "key-version-usage";
const CALLERS_MAX: usize = 32;
/// The operations that spend a nonce on each item.
const ENCRYPTING_OPERATIONS: [&str; 3] = ["encrypt", "datakey", "rewrap to"];

impl VersionUsage {
    /// The number of items that the version has encrypted.
    pub fn encryptions(&self) -> u64 {
        self.totals(&ENCRYPTING_OPERATIONS).map(|total| total.items).sum()
    }

    /// When it last encrypted; 0 if it never has.
    pub(crate) fn last_encryption_ms(&self) -> u64 {
        self.last_use_ms(&ENCRYPTING_OPERATIONS)
    }

    /// When it was last used for one of these operations; 0 if it never was.
    pub fn last_use_ms(&self, operations: &[&str]) -> u64 {
        let times = self.totals(operations).map(|total| total.last_ms);
        times.max().unwrap_or(0)
    }

    fn totals<'a>(&'a self, operations: &'a [&'a str]) -> impl Iterator<Item = &'a OperationTotal> {
        operations.iter().filter_map(|name| self.operations.get(*name))
    }

    /// The usage in this node's applied state, and its revision if it is stored.
    pub(crate) fn load(app: &AppState, id: VersionId) -> Result<(Self, Option<u64>), OperationError> {
        let (stored_usage, revision) = job_record(app, record_id(id)).load::<Self>()?;
        let usage = stored_usage.filter(|usage| (usage.secret, usage.version) == id);
        let corrupt_ms = revision.map_or(0, |_| app.cluster.view().time_ms());
        Ok((usage.unwrap_or_else(|| Self::new(id, corrupt_ms)), revision))
    }

    /// Adds uses to the stored usage, and returns the result. All earlier uses must be stored.
    pub(crate) async fn store(
        app: &AppState,
        id: VersionId,
        uses: &[KeyUse],
    ) -> Result<Self, OperationError> {
        let next = || -> Result<Option<RecordUpdate>, OperationError> {
            let (mut usage, revision) = Self::load(app, id)?;
            Ok(usage.add(uses).then(|| RecordUpdate::new(&usage, revision)))
        };
        job_record(app, record_id(id))
            .update(&next, app.deadline())
            .await?;
        Ok(Self::load(app, id)?.0)
    }

    fn new((secret, version): VersionId, corrupt_ms: u64) -> Self {
        Self {
            secret,
            version,
            through: start_of(0),
            operations: BTreeMap::new(),
            callers: Vec::new(),
            has_dropped_callers: false,
            corrupt_ms,
        }
    }

    /// Adds those of `uses` that are not included yet. They are oldest first. Returns whether there were any.
    pub(crate) fn add(&mut self, uses: &[KeyUse]) -> bool {
        let new_uses = &uses[uses.partition_point(|key_use| key_use.entry <= self.through)..];
        for key_use in new_uses {
            self.through = key_use.entry;
            let total = self.operations.entry(key_use.operation.clone()).or_default();
            total.items = total.items.saturating_add(key_use.items.into());
            let Some(time_ms) = key_use.request_ms else {
                continue;
            };
            total.last_ms = time_ms;
            self.add_caller(CallerUse {
                caller: key_use.caller.clone(),
                operation: key_use.operation.clone(),
                address: key_use.address.clone(),
                time_ms,
            });
        }
        !new_uses.is_empty()
    }

    /// Adds a use, unless its caller has a later one of that operation.
    pub(crate) fn add_caller(&mut self, new_use: CallerUse) {
        let is_same =
            |other: &CallerUse| other.caller == new_use.caller && other.operation == new_use.operation;
        let position = self
            .callers
            .partition_point(|other| other.time_ms > new_use.time_ms);
        if self.callers[..position].iter().any(is_same) {
            return;
        }
        self.callers.retain(|other| !is_same(other));
        self.callers.insert(position, new_use);
        self.has_dropped_callers |= self.callers.len() > CALLERS_MAX;
        self.callers.truncate(CALLERS_MAX);
    }
}

pub(crate) fn job_record(app: &AppState, id: [u8; 8]) -> JobRecord<'_> {
    JobRecord {
        cluster: &app.cluster,
        sealer: &app.sealer,
        id,
        kind: LEASE_KIND,
    }
}

/// A secret's ID is random, so these are too.
fn record_id((secret, version): VersionId) -> [u8; 8] {
    let random_part = u128::from_be_bytes(secret.0) as u64;
    random_part.wrapping_add(version.get().into()).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key_use(index: u64, caller: &str, operation: &str, items: u32) -> KeyUse {
        KeyUse {
            entry: start_of(index),
            operation: operation.to_owned(),
            items,
            caller: caller.to_owned(),
            address: String::new(),
            request_ms: Some(index),
        }
    }

    fn empty() -> VersionUsage {
        VersionUsage::new((SecretId([1; 16]), Version::FIRST), 0)
    }

    #[test]
    fn overlapping_pages_count_each_encryption_once() {
        let uses = [
            key_use(1, "a", "encrypt", u32::MAX),
            key_use(2, "a", "rewrap from", 7),
            key_use(3, "a", "rewrap to", 7),
            key_use(4, "b", "datakey", 1),
            key_use(5, "b", "decrypt", 9),
        ];
        let mut usage = empty();
        assert!(usage.add(&uses[..3]) && usage.add(&uses) && !usage.add(&uses[1..]));
        assert_eq!(usage.encryptions(), u64::from(u32::MAX) + 8);
        assert_eq!(usage.last_encryption_ms(), 4);
    }

    #[test]
    fn a_late_count_is_no_new_use() {
        let (mut usage, mut count) = (empty(), key_use(9, "a", "encrypt", 5));
        count.request_ms = None;
        usage.add(&[key_use(1, "a", "encrypt", 1), count]);
        assert_eq!((usage.encryptions(), usage.callers[0].time_ms), (6, 1));
    }

    #[test]
    fn the_newest_callers_are_kept() {
        let mut usage = empty();
        let repeated: Vec<_> = (1..100).map(|index| key_use(index, "a", "sign", 1)).collect();
        usage.add(&repeated);
        assert_eq!((usage.callers.len(), usage.has_dropped_callers), (1, false));
        for index in 100..200 {
            usage.add(&[key_use(index, &index.to_string(), "sign", 1)]);
        }
        assert_eq!(
            (usage.callers.len(), usage.has_dropped_callers),
            (CALLERS_MAX, true)
        );
        assert_eq!(usage.callers[0].caller, "199");
    }

    #[test]
    fn record_ids_are_stable() {
        let id = record_id((SecretId(std::array::from_fn(|byte| byte as u8)), Version::FIRST));
        assert_eq!(id, [8, 9, 10, 11, 12, 13, 14, 16]);
    }
}
