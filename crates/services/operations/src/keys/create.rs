//! Creates, imports and replaces keys.
//!
//! The versions of a large import need several commands, of which only the last writes the record. Each of the others
//! leaves the secret soft-deleted. So an interrupted import creates no key, and the sweep destroys what it stored.

use super::{
    command::{VERSIONS_PER_COMMAND_MAX, commit, described_step, execute, record_steps},
    deleted::deletion_steps,
    record::{Key, KeyRecord},
    version::NewKeyVersion,
};
use crate::operations::{Call, Caller, OperationError, Operations};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{Create, Operation, SecretRef, Step},
    model::{Action, NameKey, SecretId, SecretSettings, Version},
};
use conclave_types::{name::FullName, random::random_bytes};
use futures::{FutureExt, future::BoxFuture};
use serde_json::Value;
use std::sync::Arc;
use tokio::time::Instant;

/// The maximum size of the versions in one command, unless it has only one.
const COMMAND_BYTES_MAX: usize = 256 * 1024;
/// How long an import may pause between two commands.
const INCOMPLETE_IMPORT_MS: u64 = 10 * 60 * 1000;
/// The audit detail of the steps that hide an incomplete import and resume it.
const INCOMPLETE_IMPORT: &str = "a key whose import is not complete";

/// A key to create.
pub struct NewKey<'a> {
    /// What the audit entries say was done, such as `key created`.
    pub description: &'a str,
    /// The engine's settings.
    pub settings: Value,
    /// Its versions, in ascending order. There must be at least one.
    pub versions: Vec<(Version, NewKeyVersion)>,
    /// The key that has the name now, which is deleted recoverably in the same command.
    pub replaces: Option<&'a Key>,
}

impl Operations {
    /// Creates a key with all its versions, or nothing. Returns its record.
    ///
    /// # Errors
    /// `Changing` if another key than [`NewKey::replaces`] has the name, or that one has changed.
    pub fn create_key<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        new_key: &'a NewKey<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Arc<KeyRecord>, OperationError>> {
        async move {
            let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
            let record = new_key.record(now_ms, self.last_restore_us()?)?;
            let secret_name = record.secret_name(name)?;
            name.check_new()
                .map_err(|error| OperationError::Invalid(error.to_string()))?;
            let subject = Subject::Secret(&secret_name);
            let call = self
                .begin_key_call(caller, Action::Put, subject, deadline)
                .await?;
            let lookup = self.lookup_key(name, deadline).await?;
            let is_expected = match new_key.replaces {
                Some(replaced_key) => replaced_key.unchanged == lookup.unchanged,
                None => lookup.record.is_none(),
            };
            if !is_expected {
                return Err(OperationError::Changing);
            }

            let (name_key, secret) = (call.keyring.name_key(&secret_name), record.secret);
            let mut create = Some(Create {
                name: call.keyring.encrypt_name(secret, &secret_name),
                metadata: None,
                settings: SecretSettings::default(),
            });
            let mut remaining = new_key.versions.as_slice();
            loop {
                let (versions, rest) = remaining.split_at(batch_length(remaining));
                remaining = rest;
                let target = (name_key, secret);
                let mut steps = put_steps(
                    &call,
                    new_key.description,
                    target,
                    create.take(),
                    versions,
                    now_ms,
                )?;
                if remaining.is_empty() {
                    if let Some(replaced_key) = new_key.replaces {
                        steps.extend(deletion_steps(&call, replaced_key)?);
                    }
                    steps.extend(record_steps(&call, name, Some(&record))?);
                    commit(&call, lookup.unchanged, steps).await?;
                    return Ok(Arc::new(record));
                }
                let hide = Operation::Delete {
                    at: SecretRef::At(name_key),
                    recoverable_ms: Some(INCOMPLETE_IMPORT_MS),
                };
                steps.push(described_step(&call, Action::Delete, INCOMPLETE_IMPORT, hide));
                execute(&call, lookup.unchanged, steps).await?;
            }
        }
        .boxed()
    }
}

impl NewKey<'_> {
    /// Checks all limits, and builds the record.
    fn record(&self, now_ms: u64, restored_us: u64) -> Result<KeyRecord, OperationError> {
        let Some((_, latest)) = self.versions.last() else {
            return Err(OperationError::Invalid(
                "a key needs at least one version".to_owned(),
            ));
        };
        let mut record = KeyRecord::new(SecretId(random_bytes()), now_ms);
        record.latest_created_ms = latest.created_ms.unwrap_or(now_ms);
        record.restored_us = restored_us;
        record.set_settings(&self.settings)?;
        for (version, new_version) in &self.versions {
            new_version.check_size()?;
            record.push_version(*version)?;
        }
        if let Some(replaced_key) = self.replaces {
            record.inherit_numbering(&replaced_key.record);
        }
        Ok(record)
    }
}

/// How many of these versions the next command stores.
fn batch_length(versions: &[(Version, NewKeyVersion)]) -> usize {
    let mut size_bytes = 0;
    let batch = versions
        .iter()
        .take(VERSIONS_PER_COMMAND_MAX)
        .take_while(|(_, new_version)| {
            size_bytes += new_version.size_bytes();
            size_bytes <= COMMAND_BYTES_MAX
        });
    batch.count().max(1)
}

/// The steps that create the secret, or without `create` resume its import, and store versions in it.
fn put_steps(
    call: &Call<'_>,
    description: &str,
    (name_key, secret): (NameKey, SecretId),
    mut create: Option<Create>,
    versions: &[(Version, NewKeyVersion)],
    now_ms: u64,
) -> Result<Vec<Step>, OperationError> {
    let mut steps = Vec::new();
    if create.is_none() {
        let resume = Operation::Restore {
            secret,
            place: name_key,
        };
        steps.push(described_step(call, Action::Restore, INCOMPLETE_IMPORT, resume));
    }
    for (version, new_version) in versions {
        let mut put = new_version.put(&call.keyring, (name_key, secret), *version, now_ms)?;
        put.create = create.take();
        steps.push(described_step(
            call,
            Action::Put,
            description,
            Operation::Put(put),
        ));
    }
    Ok(steps)
}
