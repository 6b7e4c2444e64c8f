//! Builds and proposes the command that stores one value. The ciphertext is bound to the secret's ID, so it
//! is encrypted again if the name turns out to belong to another secret.
//!
//! A put that depends on its store's settings can be *optimistic*, which saves the read barrier. It then reads
//! the settings of the store and of the secret from local state, and has preconditions on both. If either was
//! stale, the command is rejected without an audit entry. Once this node has applied that rejection, its
//! state is as current as after a read barrier, so the next attempt needs neither precondition.

mod settings;
mod steps;

use crate::operations::{
    MetadataHook, OperationError, Operations, PutVersion, SecretFacts, StoreSettings, VersionFacts,
    WriteResult, WriteRules,
    call::{Call, LogPosition, unexpected_response},
};
use conclave_catalog::metadata::{SecretMetadata, VersionMetadata};
use conclave_cluster::{
    command::{Outcome, Precondition, Step, StepRejection, StepResult},
    model::{NameKey, SecretId},
    node::CommandResponse,
};
use conclave_types::{name::FullName, plaintext::Plaintext};

const LOG_TARGET: &str = "conclave::operations::write::storing";

/// The number of attempts while the secret under the name changes concurrently.
const MAX_ATTEMPTS: usize = 8;

/// The inputs of one put besides its [`WriteRules`].
#[derive(Default)]
pub(super) struct PutOptions<'a> {
    pub(super) preconditions: Vec<Precondition>,
    /// The store's settings, read after a read barrier. Without them, a put that obeys them is optimistic.
    pub(super) store: Option<StoreSettings>,
    /// The new version's metadata.
    pub(super) metadata: Option<&'a VersionMetadata>,
    /// Inspects the secret's metadata and may change it.
    pub(super) metadata_hook: Option<&'a MetadataHook<'a>>,
    /// Sets the metadata of a secret that the put creates.
    pub(super) on_creation: Option<&'a MetadataHook<'a>>,
    /// Steps that precede the put in the same command.
    pub(super) before: Vec<Step>,
}

/// The result of a put.
pub(super) struct PutResult {
    secret: SecretId,
    pub(super) put: PutVersion,
    applied: LogPosition,
}

/// One put, with what its attempts have learned so far.
struct PendingPut<'a> {
    operations: &'a Operations,
    call: &'a Call<'a>,
    name: &'a FullName,
    name_key: NameKey,
    value: &'a Plaintext,
    rules: &'a WriteRules,
    options: &'a PutOptions<'a>,
    /// The secret that has the name, as far as this node knows.
    existing_id: Option<SecretId>,
    /// Whether the attempt relies on settings that may be stale.
    is_optimistic: bool,
}

impl Operations {
    /// Encrypts a value for the secret under this name, or for a new one, and proposes the put. Local state
    /// may be stale, so it retries if the state machine finds another secret. Returns [`StepRejection::Changed`]
    /// after repeated conflicts. `name_key` is the name key of `name`.
    pub(super) async fn try_put(
        &self,
        call: &Call<'_>,
        name: &FullName,
        name_key: NameKey,
        value: &Plaintext,
        rules: &WriteRules,
        options: &PutOptions<'_>,
    ) -> Result<Result<PutResult, StepRejection>, OperationError> {
        let mut put = PendingPut {
            operations: self,
            call,
            name,
            name_key,
            value,
            rules,
            options,
            existing_id: self.cluster.view().secret_at(&name_key)?,
            is_optimistic: rules.obeys_store && options.store.is_none(),
        };
        for attempt in 0..MAX_ATTEMPTS {
            put.check_new_name().await?;
            let Some(settings) = put.read_settings(attempt == 0).await? else {
                continue;
            };
            let (steps, put_position) = put.steps(settings)?;
            let response = call.propose_steps(steps).await?;
            let applied = LogPosition::from(&response);
            let rejection = match put_outcome(response, put_position)? {
                Ok(put_result) => return Ok(Ok(put_result)),
                Err(rejection) => rejection,
            };
            if !put.prepare_retry(&rejection, applied).await? {
                return Ok(Err(rejection));
            }
        }
        Ok(Err(StepRejection::Changed))
    }

    /// Reads the version that was just stored, and its secret. The write is committed, so no error here may
    /// suggest that it failed.
    pub(super) async fn read_after_write(
        &self,
        call: &Call<'_>,
        name: &FullName,
        put_result: PutResult,
    ) -> Result<WriteResult, OperationError> {
        let PutResult { secret, put, applied } = put_result;
        let wait_result = call.wait_applied(applied.index).await;
        wait_result.map_err(|_| OperationError::OutcomeUnknown)?;
        let view = self.cluster.view();
        let version = match view.version(&secret, put.version)? {
            None => VersionFacts::destroyed(put.version, applied.time_ms),
            Some(version) => {
                let version = version.view(put.version, applied.time_ms);
                let facts = call.version_facts(name, secret, &version, applied).await;
                facts.unwrap_or_else(|error| {
                    tracing::warn!(target: LOG_TARGET, %secret, %error, "failed to read the version's metadata; the write's response omits it");
                    VersionFacts::new(&version, VersionMetadata::default(), applied.time_ms)
                })
            }
        };
        let facts = match view.secret(&secret)? {
            None => SecretFacts::destroyed(name, secret, Some(put.version), applied.time_ms),
            Some(record) => {
                let ciphertext = record.metadata.as_ref();
                let metadata = call
                    .visible_metadata(name, secret, ciphertext, applied.index)
                    .await;
                let metadata = metadata.unwrap_or_else(|error| {
                    tracing::warn!(target: LOG_TARGET, %secret, %error, "failed to read the secret's metadata; the write's response omits it");
                    SecretMetadata::default()
                });
                SecretFacts::new(name, &record.view(secret, Vec::new()), metadata)
            }
        };
        Ok(WriteResult {
            version,
            secret: facts,
            stored: put.stored,
        })
    }
}

impl PendingPut<'_> {
    /// Rejects a name that is invalid for a new secret. An existing secret may keep such a name.
    async fn check_new_name(&mut self) -> Result<(), OperationError> {
        if self.existing_id.is_none()
            && let Err(error) = self.name.check_new()
        {
            // This node may not know the secret yet.
            self.catch_up().await?;
            if self.existing_id.is_none() {
                return Err(OperationError::Invalid(error.to_string()));
            }
        }
        Ok(())
    }

    /// Learns from a rejection that stale or concurrently changed state caused. Returns false for any other rejection,
    /// which is final.
    async fn prepare_retry(
        &mut self,
        rejection: &StepRejection,
        applied: LogPosition,
    ) -> Result<bool, OperationError> {
        match rejection {
            StepRejection::Changed | StepRejection::OtherSecret { .. } if self.is_optimistic => {
                // Nothing was audited, and the next attempt is counted again.
                self.operations.refund_audit_entry(self.call.caller);
                self.call.wait_applied(applied.index).await?;
                self.is_optimistic = false;
                self.find_secret()?;
            }
            StepRejection::OtherSecret { secret } => self.existing_id = Some(*secret),
            StepRejection::NotFound if self.existing_id.is_some() => self.existing_id = None,
            StepRejection::Changed => self.catch_up().await?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Passes a read barrier, and looks up the secret again.
    async fn catch_up(&mut self) -> Result<(), OperationError> {
        self.operations.cluster.read_barrier(self.call.deadline).await?;
        self.find_secret()
    }

    fn find_secret(&mut self) -> Result<(), OperationError> {
        self.existing_id = self.operations.cluster.view().secret_at(&self.name_key)?;
        Ok(())
    }
}

/// The result of the put at `put_position` among the command's steps, or why the command was rejected.
fn put_outcome(
    response: CommandResponse,
    put_position: usize,
) -> Result<Result<PutResult, StepRejection>, OperationError> {
    let applied = LogPosition::from(&response);
    match response.outcome {
        Outcome::Done(results) => match results.into_iter().nth(put_position) {
            Some(StepResult::Version {
                version,
                stored,
                active,
                secret,
            }) => {
                let put = PutVersion {
                    version,
                    stored,
                    active,
                };
                Ok(Ok(PutResult { secret, put, applied }))
            }
            _ => Err(unexpected_response()),
        },
        // Another step found no secret, so it was deleted concurrently.
        Outcome::Refused {
            step,
            refusal: StepRejection::NotFound,
        } if usize::from(step) != put_position => Ok(Err(StepRejection::Changed)),
        Outcome::Refused { refusal, .. } => Ok(Err(refusal)),
    }
}
