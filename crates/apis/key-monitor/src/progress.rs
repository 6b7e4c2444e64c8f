//! The follower's record: how far the stored usage goes, what it lacks, and which versions have encrypted the most.

use crate::{VersionUsage, uses::start_of};
use conclave_api::AppState;
use conclave_cluster::{
    model::{AuditKey, SecretId, Version},
    state::StateView,
};
use conclave_proto::engine_keys::LostPeriod;
use conclave_service::{job_record::JobRecord, operations::OperationError};
use serde::{Deserialize, Serialize};
use std::{cmp::Reverse, io};

/// The stored record. A backup has it together with the audit log, so a restored cluster continues from it.
#[derive(Serialize, Deserialize)]
pub(crate) struct Progress {
    /// All uses before this audit entry are stored.
    pub next: AuditKey,
    /// Uses up to this time may be missing, because their entries were pruned before they were read.
    pub missing_until_ms: u64,
    /// Kept here because the entries that tell their starts are pruned eventually.
    pub lost_periods: Vec<LostPeriod>,
    /// The versions with the most encryptions among those that still encrypt. Another gets in with its next encryption.
    pub busiest: Vec<BusyVersion>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct BusyVersion {
    pub secret: SecretId,
    pub version: Version,
    pub encryptions: u64,
    last_encryption_ms: u64,
}

const BUSIEST_MAX: usize = 100;
/// How long a version that is not the latest counts as encrypting after it did.
const ENCRYPTING_MS: u64 = 60 * 60 * 1000;

impl Progress {
    /// The record in this node's applied state, and its revision if it is stored. Without one, the log is read from its start.
    pub(crate) fn load(app: &AppState) -> Result<(Self, Option<u64>), OperationError> {
        let (progress, revision) = Self::job_record(app).load()?;
        let progress = progress.unwrap_or(Self {
            next: start_of(0),
            missing_until_ms: 0,
            lost_periods: Vec::new(),
            busiest: Vec::new(),
        });
        Ok((progress, revision))
    }

    pub(crate) fn job_record(app: &AppState) -> JobRecord<'_> {
        JobRecord {
            cluster: &app.cluster,
            sealer: &app.sealer,
            id: *b"key-uses",
            kind: "key-usage",
        }
    }

    /// Updates the list of the busiest versions.
    pub(crate) fn rank(&mut self, view: &StateView, usages: &[VersionUsage]) -> io::Result<()> {
        let mut candidates = std::mem::take(&mut self.busiest);
        candidates.extend(usages.iter().map(|usage| BusyVersion {
            secret: usage.secret,
            version: usage.version,
            encryptions: usage.encryptions(),
            last_encryption_ms: usage.last_encryption_ms(),
        }));
        candidates.sort_by_key(|busy| Reverse(busy.encryptions));
        for candidate in candidates {
            if candidate.encryptions == 0 || self.busiest.len() == BUSIEST_MAX {
                break;
            }
            let id = (candidate.secret, candidate.version);
            let is_listed = self.busiest.iter().any(|busy| (busy.secret, busy.version) == id);
            if !is_listed && candidate.still_encrypts(view)? {
                self.busiest.push(candidate);
            }
        }
        Ok(())
    }
}

impl BusyVersion {
    /// Whether it is its key's latest version, or a caller has lately chosen it over that.
    pub(crate) fn still_encrypts(&self, view: &StateView) -> io::Result<bool> {
        let secret = view
            .secret(&self.secret)?
            .filter(|secret| secret.deleted.is_none());
        let Some(latest) = secret.and_then(|secret| secret.active) else {
            return Ok(false);
        };
        if latest == self.version {
            return Ok(true);
        }
        let is_recent = view.time_ms().saturating_sub(self.last_encryption_ms) < ENCRYPTING_MS;
        let latest = view.version(&self.secret, latest)?;
        Ok(is_recent && latest.is_some_and(|latest| latest.made_ms < self.last_encryption_ms))
    }
}
