//! Reads many values in one request. Each is a read of its own, with its own audit entry; they run concurrently, so they
//! share Raft entries.

use super::{Caller, OperationError, Operations, PollResult, SecretValue};
use conclave_cluster::{command::VersionRef, model::Version};
use conclave_types::{grants::Action as Right, name::FullName};
use futures::{StreamExt, future::BoxFuture, stream};
use tokio::time::Instant;

/// One read of a batch.
pub struct BatchRead {
    /// The caller, as authorized for this secret.
    pub caller: Caller,
    /// The secret.
    pub name: FullName,
    /// Its version.
    pub wanted: WantedVersion,
}

/// The version that a [`BatchRead`] returns.
#[derive(Clone, Copy)]
pub enum WantedVersion {
    /// The active version.
    Active,
    /// This version.
    Number(Version),
    /// The active version, unless it is this one.
    ActiveUnless(Version),
}

/// Why a batch failed.
pub struct BatchError {
    /// The position of the read that failed, if one did.
    pub position: Option<usize>,
    /// The cause.
    pub error: OperationError,
    /// Whether the read wanted the active version, and that is disabled rather than deleted.
    pub is_disabled: bool,
}

/// The number of reads of one batch that run concurrently. Each holds a value in memory.
const CONCURRENT_READS_MAX: usize = 50;

impl Operations {
    /// The maximum number of concurrent batches with several reads. Further ones wait.
    pub(super) const BATCH_READS_MAX: usize = 16;

    /// Returns the value of every read, in order, or fails. An unchanged secret has `None`. Each read requires `get`, and all
    /// values together may have at most `bytes_max`.
    pub fn get_many<'a>(
        &'a self,
        reads: &'a [BatchRead],
        bytes_max: usize,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<Option<SecretValue>>, BatchError>> {
        Box::pin(self.read_batch(reads, bytes_max, deadline))
    }

    async fn read_batch(
        &self,
        reads: &[BatchRead],
        bytes_max: usize,
        deadline: Instant,
    ) -> Result<Vec<Option<SecretValue>>, BatchError> {
        let batch_error = |error: OperationError| BatchError {
            position: None,
            error,
            is_disabled: false,
        };
        let _permit = match reads {
            [first, _, ..] => {
                let permit = self.batch_reads.acquire(first.caller.account(), deadline);
                Some(permit.await.map_err(batch_error)?)
            }
            _ => None,
        };
        // Reads that will probably fail run first. A failed batch then neither uses up the limited reads of other secrets
        // nor audits values that the caller never gets.
        let (mut doubtful, mut others) = (Vec::new(), Vec::new());
        for (position, read) in reads.iter().enumerate() {
            let phase = if self.looks_readable(read) {
                &mut others
            } else {
                &mut doubtful
            };
            phase.push(self.read_one(position, read, deadline));
        }
        let mut values: Vec<Option<SecretValue>> = reads.iter().map(|_| None).collect();
        let mut size_bytes = 0;
        for phase in [doubtful, others] {
            let mut results = stream::iter(phase).buffered(CONCURRENT_READS_MAX).boxed();
            while let Some(result) = results.next().await {
                let (position, value) = result?;
                size_bytes += value.as_ref().map_or(0, |secret| secret.value.len());
                if size_bytes > bytes_max && reads.len() > 1 {
                    return Err(batch_error(OperationError::TooLarge {
                        size_bytes,
                        limit_bytes: bytes_max,
                    }));
                }
                values[position] = value;
            }
        }
        Ok(values)
    }

    /// Whether the read would succeed in this node's possibly stale state.
    fn looks_readable(&self, read: &BatchRead) -> bool {
        let (Ok(keyring), view) = (self.sealer.keyring(), self.cluster.view()) else {
            return false;
        };
        let is_available = match read.wanted {
            WantedVersion::Number(_) => false,
            WantedVersion::Active | WantedVersion::ActiveUnless(_) => {
                let active = view.active_version(&keyring.name_key(&read.name), view.time_ms());
                matches!(active, Ok(Some(_)))
            }
        };
        is_available && read.caller.current_grants().allows(Right::Get, &read.name)
    }

    fn read_one<'a>(
        &'a self,
        position: usize,
        read: &'a BatchRead,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(usize, Option<SecretValue>), BatchError>> {
        Box::pin(async move {
            let BatchRead { caller, name, wanted } = read;
            let value = match *wanted {
                WantedVersion::Active => self
                    .get(caller, name, VersionRef::Active, deadline)
                    .await
                    .map(Some),
                WantedVersion::Number(version) => self
                    .get(caller, name, VersionRef::Number(version), deadline)
                    .await
                    .map(Some),
                WantedVersion::ActiveUnless(version) => {
                    let poll_result = self.poll(caller, name, version, deadline).await;
                    poll_result.map(|poll_result| match poll_result {
                        PollResult::NotModified => None,
                        PollResult::Changed(value) => Some(value),
                    })
                }
            };
            let failure = |error, is_disabled| BatchError {
                position: Some(position),
                error,
                is_disabled,
            };
            match value {
                Ok(value) => Ok((position, value)),
                Err(OperationError::NotAvailable) if !matches!(wanted, WantedVersion::Number(_)) => {
                    Err(match self.has_undeleted_active_version(name, deadline).await {
                        Ok(is_disabled) => failure(OperationError::NotAvailable, is_disabled),
                        Err(error) => failure(error, false),
                    })
                }
                Err(error) => Err(failure(error, false)),
            }
        })
    }

    /// Whether a listing shows an active version for the secret. The barrier makes this node see what rejected the read.
    async fn has_undeleted_active_version(
        &self,
        name: &FullName,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        self.cluster.read_barrier(deadline).await?;
        let (keyring, view) = (self.sealer.keyring()?, self.cluster.view());
        let Some(secret) = view.secret_at(&keyring.name_key(name))? else {
            return Ok(false);
        };
        let summaries = view.version_summaries(&[secret], view.time_ms())?;
        Ok(summaries.iter().flatten().any(|summary| summary.active.is_some()))
    }
}
