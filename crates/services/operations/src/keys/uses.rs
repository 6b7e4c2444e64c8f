//! Uses and exports of keys. Nothing else decrypts their material, except to re-encrypt it.

use super::{
    command::{VERSIONS_PER_COMMAND_MAX, described_step, execute},
    record::Key,
    version::{KeyMaterial, KeyVersion},
};
use crate::operations::{Call, Caller, OperationError, Operations, unexpected_response};
use conclave_audit::{CertificateDetails, KeyUseDetails, PlainRecord, Subject, key_windows::VersionUse};
use conclave_cluster::{
    apply::PRECONDITIONS_MAX,
    command::{Operation, Precondition, SecretRef, Step, StepResult, VersionRef},
    model::{Action, Version},
};
use conclave_seal::Keyring;
use futures::{FutureExt, future::BoxFuture};
use tokio::time::Instant;

/// The number of an engine's preconditions that a step can have in addition to those of the caller and the key.
const SHARED_PRECONDITIONS_MAX: usize = 8;

/// One audit entry of [`Operations::use_latest_version`].
pub struct DescribedUse {
    pub key_use: KeyUseDetails,
    /// What is signed, in plain words.
    pub detail: String,
    pub certificate: Option<Box<CertificateDetails>>,
}

impl Operations {
    /// Like [`Self::use_key`], for one use of the latest version. `entries` describe it, and are logged in one command, unless
    /// one of the `preconditions` on other records fails. That is `Changing` too.
    pub fn use_latest_version<'a>(
        &'a self,
        caller: &'a Caller,
        key: &'a Key,
        preconditions: &'a [Precondition],
        entries: Vec<DescribedUse>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<KeyMaterial, OperationError>> {
        self.use_version(caller, key, key.record.latest(), preconditions, entries, deadline)
    }

    /// Like [`Self::use_latest_version`], for any version.
    pub fn use_version<'a>(
        &'a self,
        caller: &'a Caller,
        key: &'a Key,
        version: Version,
        preconditions: &'a [Precondition],
        entries: Vec<DescribedUse>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<KeyMaterial, OperationError>> {
        async move {
            let subject = Subject::Secret(&key.secret_name);
            let call = self
                .begin_key_call(caller, Action::Use, subject, deadline)
                .await?;
            let step = |entry: DescribedUse| {
                let mut details = PlainRecord::new(caller, &self.node_name, subject);
                details.key_use = Some(entry.key_use);
                details.detail = Some(entry.detail.into());
                details.certificate = entry.certificate;
                let operation = disclosure(&call, key, version);
                details.step_for(&self.cluster, &call.keyring, caller, Action::Use, operation)
            };
            let mut steps: Vec<Step> = entries.into_iter().map(step).collect();
            let (shared, others) = preconditions.split_at(preconditions.len().min(SHARED_PRECONDITIONS_MAX));
            steps.first_mut().ok_or_else(unexpected_response)?.preconditions = shared.to_vec();
            steps.extend(others.chunks(PRECONDITIONS_MAX).map(|chunk| Step {
                preconditions: chunk.to_vec(),
                operation: Operation::Tick,
                audit: None,
            }));
            let mut materials = open_versions(&call, key, steps).await?;
            materials.pop().ok_or_else(unexpected_response)
        }
        .boxed()
    }

    /// Audits each use with the action `use`, and then returns the material for each, in order. The engine must not return it
    /// to the caller.
    ///
    /// # Errors
    /// `Changing` if the key has changed since it was found. `VersionNotFound` if it lacks a version.
    pub fn use_key<'a>(
        &'a self,
        caller: &'a Caller,
        key: &'a Key,
        uses: &'a [VersionUse],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<KeyMaterial>, OperationError>> {
        async move {
            let subject = Subject::Secret(&key.secret_name);
            let call = self
                .begin_key_call(caller, Action::Use, subject, deadline)
                .await?;
            let mut materials = Vec::with_capacity(uses.len());
            for batch in uses.chunks(VERSIONS_PER_COMMAND_MAX) {
                let mut steps = Vec::with_capacity(batch.len());
                for version_use in batch {
                    let details = KeyUseDetails {
                        items: version_use.items,
                        operation: version_use.operation.to_owned(),
                        ..KeyUseDetails::default()
                    };
                    steps.push(use_step(
                        &call,
                        details,
                        1,
                        disclosure(&call, key, version_use.version),
                    ));
                }
                materials.extend(open_versions(&call, key, steps).await?);
            }
            Ok(materials)
        }
        .boxed()
    }

    /// Like [`Self::use_key`], for material that leaves the cluster in any form. Each version is audited with the action
    /// `get` and this description. The engine must have checked that the key allows it.
    pub fn export_key<'a>(
        &'a self,
        caller: &'a Caller,
        key: &'a Key,
        versions: &'a [Version],
        description: &'a str,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<KeyMaterial>, OperationError>> {
        async move {
            let subject = Subject::Secret(&key.secret_name);
            let call = self
                .begin_key_call(caller, Action::Get, subject, deadline)
                .await?;
            let mut materials = Vec::with_capacity(versions.len());
            for batch in versions.chunks(VERSIONS_PER_COMMAND_MAX) {
                let mut steps = Vec::with_capacity(batch.len());
                for version in batch {
                    let operation = disclosure(&call, key, *version);
                    steps.push(described_step(&call, Action::Get, description, operation));
                }
                materials.extend(open_versions(&call, key, steps).await?);
            }
            Ok(materials)
        }
        .boxed()
    }
}

/// The operation that returns a version's ciphertext.
pub(super) fn disclosure(call: &Call<'_>, key: &Key, version: Version) -> Operation {
    Operation::Disclose {
        at: SecretRef::At(call.keyring.name_key(&key.secret_name)),
        which: VersionRef::Number(version),
        unless_active_is: None,
    }
}

/// A step that is audited as uses of the call's key by this many requests.
pub(super) fn use_step(call: &Call<'_>, key_use: KeyUseDetails, calls: u32, operation: Operation) -> Step {
    let mut details = PlainRecord::new(call.caller, &call.operations.node_name, call.subject);
    details.attempts = (calls > 1).then_some(calls);
    details.key_use = Some(key_use);
    details.step_for(
        &call.operations.cluster,
        &call.keyring,
        call.caller,
        Action::Use,
        operation,
    )
}

/// Proposes [disclosures](disclosure), and ticks that only have preconditions. Decrypts the results once they are committed.
pub(super) async fn open_versions(
    call: &Call<'_>,
    key: &Key,
    steps: Vec<Step>,
) -> Result<Vec<KeyMaterial>, OperationError> {
    let (results, applied) = execute(call, key.unchanged, steps).await?;
    // The ciphertexts are bound to the ID in the record, so no other secret's can take their place.
    let secret = key.record.secret;
    let mut materials = Vec::with_capacity(results.len());
    for result in results {
        let read = match result {
            StepResult::Disclosed(read) => read,
            StepResult::Done => continue,
            _ => return Err(unexpected_response()),
        };
        call.operations
            .record_read(call.caller, secret, read.version, applied.time_ms);
        let open = |keyring: &Keyring| {
            Ok(KeyMaterial {
                metadata: KeyVersion::decrypt(
                    keyring,
                    secret,
                    (read.version, read.made_ms),
                    read.metadata.as_ref(),
                )?,
                material: keyring.decrypt_key_material(secret, &read.value, &read.digest)?,
            })
        };
        materials.push(call.with_keys(applied.index, open).await?);
    }
    Ok(materials)
}
