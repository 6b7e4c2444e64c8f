//! Reads the usage table as of one state.

use crate::{
    UsageError,
    bucket::{Bucket, bucket_of, observations_of},
    collector::Observation,
    coverage::Coverage,
    end_of_day_ms,
    storage::Storage,
};
use conclave_cluster::model::SecretId;
use conclave_proto::identity::AuditIdentity;
use std::sync::{Arc, Mutex, PoisonError};

/// The table, with the observations that this node has not stored yet. Reading a secret blocks, and is fastest in
/// the order of IDs.
pub struct UsageSnapshot {
    pub(crate) storage: Storage,
    pending: Vec<Observation>,
    /// `None` until all members track usage.
    coverage: Option<Coverage>,
    last_bucket: Mutex<Option<(u8, Arc<Bucket>)>>,
}

/// What is known about the use of one secret. Times are state time. The real last use can be later on the same UTC
/// day.
pub struct SecretUsage {
    pub last_used_ms: Option<u64>,
    /// The start of the period in which no use of this secret is missing. `None` if there is no such period.
    pub covered_since_ms: Option<u64>,
    /// False if a limit or sealing dropped callers from `uses`.
    pub callers_complete: bool,
    pub uses: Vec<VersionUse>,
}

/// One caller's use of one version. Of a caller's versions, the one with the latest time is the one that it used last.
pub struct VersionUse {
    pub principal: String,
    pub identity: Option<AuditIdentity>,
    pub version: u32,
    /// When it last received the value.
    pub last_read_ms: Option<u64>,
    /// When a poll last told it that the version is still active.
    pub last_poll_ms: Option<u64>,
}

impl UsageSnapshot {
    pub(crate) fn new(storage: Storage, pending: Vec<Observation>, coverage: Option<Coverage>) -> Self {
        Self {
            storage,
            pending,
            coverage,
            last_bucket: Mutex::default(),
        }
    }

    /// The state time of the snapshot.
    pub fn now_ms(&self) -> u64 {
        self.storage.now_ms
    }

    /// The start and end of the period for which every node's observations are stored. `None` during an upgrade, and
    /// while a node is overdue with its write.
    pub fn covered_period_ms(&self) -> Option<(u64, u64)> {
        let coverage = self.coverage.as_ref()?;
        Some((coverage.since_ms, coverage.until_ms(self.now_ms())?))
    }

    /// Sentences for the reader of a report, which describe that period.
    pub fn notices(&self) -> Vec<String> {
        match &self.coverage {
            Some(coverage) => coverage.notices(self.now_ms()),
            None => vec!["usage is incomplete until every node is upgraded".to_owned()],
        }
    }

    pub fn secret(&self, secret: SecretId) -> Result<SecretUsage, UsageError> {
        let bucket = self.bucket_with(secret)?;
        Ok(SecretUsage {
            uses: bucket.uses_of(secret),
            ..self.summary(secret)?
        })
    }

    /// Like [`Self::secret`], without the callers.
    pub(crate) fn summary(&self, secret: SecretId) -> Result<SecretUsage, UsageError> {
        let bucket = self.bucket_with(secret)?;
        let row = bucket.secrets.get(&secret);
        let complete_since_ms = match bucket.dropped_until_ms {
            0 => 0,
            dropped_ms => end_of_day_ms(dropped_ms),
        };
        let period = self.covered_period_ms();
        Ok(SecretUsage {
            last_used_ms: row.map(|row| row.last_used_ms),
            covered_since_ms: period.map(|(since_ms, _)| since_ms.max(complete_since_ms)),
            callers_complete: row.is_none_or(|row| row.last_unnamed_ms == 0),
            uses: Vec::new(),
        })
    }

    fn bucket_with(&self, secret: SecretId) -> Result<Arc<Bucket>, UsageError> {
        let number = bucket_of(secret);
        let mut last = self.last_bucket.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, bucket)) = last
            .as_ref()
            .filter(|(cached_number, _)| *cached_number == number)
        {
            return Ok(bucket.clone());
        }
        let mut bucket = self.storage.bucket(number)?.record;
        bucket.merge(observations_of(&self.pending, number));
        let bucket = Arc::new(bucket);
        *last = Some((number, bucket.clone()));
        Ok(bucket)
    }
}
