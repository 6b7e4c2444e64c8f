//! Builds and proposes the command that stores one value. The ciphertext is bound to the secret's ID, so it
//! is encrypted again if the name turns out to belong to another secret.
//!
//! A put that depends on its store's settings can be *optimistic*, which saves the read barrier. It then reads
//! the settings of the store and of the secret from local state, and has preconditions on both. If either was
//! stale, the command is rejected without an audit entry. Once this node has applied that rejection, its
//! state is as current as after a read barrier, so the next attempt needs neither precondition.

use super::author::{with_author, write_operation};
use crate::operations::{
    CasCondition, MetadataHook, OperationError, Operations, PutVersion, SecretFacts, StoreSettings,
    VersionFacts, WriteResult, WriteRules,
    call::{Call, LogPosition, by_name_key, unexpected_response},
    store_settings::EffectiveSettings,
};
use conclave_catalog::metadata::{SecretMetadata, VersionMetadata};
use conclave_cluster::{
    command::{
        Create, Operation, Outcome, Precondition, Put, Step, StepRejection, StepResult, VersionChange,
    },
    model::{Action, Ciphertext, EndAction, NameKey, SecretId, SecretSettings, Version},
};
use conclave_types::{name::FullName, plaintext::Plaintext, random::random_bytes};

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

/// What a write read of the existing secret. The write applies only at this revision.
struct SecretSnapshot {
    revision: u64,
    /// The highest version number.
    previous: Option<Version>,
    /// The secret's new metadata, if it changes.
    metadata: Option<Ciphertext>,
}

/// How recent the state must be from which settings are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Freshness {
    /// Possibly stale. The put must be optimistic.
    Local,
    /// After a read barrier.
    Current,
}

/// The result of a put.
pub(super) struct PutResult {
    secret: SecretId,
    pub(super) put: PutVersion,
    applied: LogPosition,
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
        terms: &PutOptions<'_>,
    ) -> Result<Result<PutResult, StepRejection>, OperationError> {
        let find_id = || -> Result<_, OperationError> { Ok(self.cluster.view().secret_at(&name_key)?) };
        let mut existing_id = find_id()?;
        let mut is_optimistic = rules.obeys_store && terms.store.is_none();
        for attempt in 0..MAX_ATTEMPTS {
            if existing_id.is_none()
                && let Err(error) = name.check_new()
            {
                // An existing secret may keep a name that is invalid for new ones, and this node may not know
                // it yet.
                self.cluster.read_barrier(call.deadline).await?;
                existing_id = find_id()?;
                if existing_id.is_none() {
                    return Err(OperationError::Invalid(error.to_string()));
                }
            }
            let (store, store_unchanged) = match (rules.obeys_store, terms.store) {
                (true, Some(store)) => (Some(store), None),
                (true, None) => {
                    let (store, precondition) = self.local_store_settings(name_key)?;
                    (Some(store), is_optimistic.then_some(precondition))
                }
                (false, _) => self.opted_in_settings(call, name_key).await?,
            };
            let lacks_check_and_set = store.is_some_and(|store| store.check_and_set_required)
                && rules.follows == CasCondition::Anything;
            if lacks_check_and_set && is_optimistic {
                // No command would verify this rejection, and the requirement may have been lifted.
                self.cluster.read_barrier(call.deadline).await?;
                (is_optimistic, existing_id) = (false, find_id()?);
                continue;
            }
            if lacks_check_and_set {
                return Err(call
                    .audit_failure(name_key, OperationError::CheckAndSetRequired)
                    .await);
            }
            let effective_settings = match (existing_id, &store) {
                (None, _) => EffectiveSettings::default(),
                (Some(secret), None) if attempt == 0 && store_unchanged.is_some() => {
                    let effective_settings = self
                        .version_limit(call, name_key, secret, Freshness::Local)
                        .await?;
                    is_optimistic = effective_settings.secret_revision.is_some();
                    effective_settings
                }
                (Some(secret), None) => {
                    self.version_limit(call, name_key, secret, Freshness::Current)
                        .await?
                }
                (Some(secret), Some(store)) => {
                    let mut effective_settings = self.effective_settings(call, secret, rules, store).await?;
                    if !rules.obeys_store && store.keep_versions.is_none() {
                        // setec has no default retention, and must not lift that of the API that created the secret.
                        let limit = self
                            .version_limit(call, name_key, secret, Freshness::Current)
                            .await?;
                        effective_settings.settings = limit.settings;
                    }
                    effective_settings
                }
            };
            let store = store.unwrap_or_default();
            let secret = existing_id.unwrap_or_else(|| SecretId(random_bytes()));
            let snapshot = match self.prepare_write(call, existing_id, secret, rules, terms).await {
                Ok(snapshot) => snapshot,
                Err(_) if is_optimistic => {
                    // The hook for a new secret failed, but the secret may exist by now.
                    self.cluster.read_barrier(call.deadline).await?;
                    (is_optimistic, existing_id) = (false, find_id()?);
                    continue;
                }
                Err(error) => return Err(call.audit_failure(name_key, error).await),
            };
            let create = existing_id.is_none().then(|| Create {
                name: call.keyring.encrypt_name(secret, name),
                metadata: snapshot.as_ref().and_then(|new| new.metadata.clone()),
                settings: SecretSettings {
                    keep_versions: store.keep_versions.or(rules.keep_versions),
                    ..SecretSettings::default()
                },
            });
            let snapshot = snapshot.filter(|_| existing_id.is_some());
            if let (Some(snapshot), Some((_, revision))) = (&snapshot, &effective_settings.settings)
                && snapshot.revision != *revision
            {
                // The two reads saw different revisions.
                continue;
            }
            let (settings, settings_revision) = effective_settings.settings.unzip();
            // The revision that the secret must still have when the command applies.
            let revision = snapshot
                .as_ref()
                .map(|snapshot| snapshot.revision)
                .or(settings_revision)
                .or(effective_settings.secret_revision.filter(|_| is_optimistic));
            let secret_unchanged = revision.map(|revision| Precondition::Unchanged { secret, revision });
            let secret_metadata = snapshot.as_ref().and_then(|snapshot| snapshot.metadata.clone());
            let limits =
                NewVersionLimits::new(rules, &store, existing_id.map(|_| effective_settings.lifetime_ms));
            let operation = write_operation(call.caller, existing_id.is_none());
            let metadata = with_author(
                terms.metadata.cloned().unwrap_or_default(),
                call.caller,
                operation,
            );
            let (ciphertext, digest) = call.keyring.encrypt_value(secret, value);
            let mut put = call.step(Operation::Put(Put {
                place: name_key,
                secret,
                create,
                number: rules.number,
                activation: rules.activation,
                same_value: rules.same_value,
                check_and_set: None,
                value: ciphertext,
                digest,
                metadata: Some(metadata.seal(&call.keyring, secret)?),
                lifetime_ms: limits.lifetime_ms,
                disclosures: rules.disclosures,
                on_end: limits.on_end,
            }));
            put.preconditions.clone_from(&terms.preconditions);
            put.preconditions.extend(store_unchanged);
            // Usually there is only the put, and a step is large.
            let mut steps = Vec::with_capacity(terms.before.len() + 1);
            steps.extend_from_slice(&terms.before);
            if settings.is_none() && secret_metadata.is_none() {
                put.preconditions.extend(secret_unchanged);
            } else {
                // Configure first, because the put destroys the versions over the limit.
                let mut configure_step = call.step_as(
                    Action::Configure,
                    Operation::Configure {
                        at: by_name_key(name_key),
                        metadata: secret_metadata,
                        settings,
                    },
                );
                configure_step.preconditions.extend(secret_unchanged);
                steps.push(configure_step);
            }
            let position = steps.len();
            steps.push(put);
            let previous = snapshot.and_then(|snapshot| snapshot.previous);
            if let Some(version) = previous.filter(|_| rules.disable_previous) {
                // Disable after the put, which may be derived from that version. One that is not enabled
                // stays as it is.
                let disable = Operation::ChangeKnownVersions {
                    at: by_name_key(name_key),
                    versions: vec![version],
                    change: VersionChange::Disable,
                };
                steps.push(call.step_as(Action::Configure, disable));
            }
            let response = call.propose_steps(steps).await?;
            let applied = LogPosition::from(&response);
            let rejection = match response.outcome {
                Outcome::Done(results) => match results.into_iter().nth(position) {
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
                        return Ok(Ok(PutResult { secret, put, applied }));
                    }
                    _ => return Err(unexpected_response()),
                },
                // Another step found no secret, so it was deleted concurrently.
                Outcome::Refused {
                    step,
                    refusal: StepRejection::NotFound,
                } if usize::from(step) != position => StepRejection::Changed,
                Outcome::Refused { refusal, .. } => refusal,
            };
            match rejection {
                StepRejection::Changed | StepRejection::OtherSecret { .. } if is_optimistic => {
                    // Nothing was audited, and the next attempt is counted again.
                    self.refund_audit_entry(call.caller);
                    call.wait_applied(applied.index).await?;
                    (is_optimistic, existing_id) = (false, find_id()?);
                }
                StepRejection::OtherSecret { secret } => existing_id = Some(secret),
                StepRejection::NotFound if existing_id.is_some() => existing_id = None,
                StepRejection::Changed => {
                    self.cluster.read_barrier(call.deadline).await?;
                    existing_id = find_id()?;
                }
                rejection => return Ok(Err(rejection)),
            }
        }
        Ok(Err(StepRejection::Changed))
    }

    /// Reads from local state what the write changes besides its version, and runs the metadata hooks.
    async fn prepare_write(
        &self,
        call: &Call<'_>,
        existing_id: Option<SecretId>,
        secret: SecretId,
        rules: &WriteRules,
        terms: &PutOptions<'_>,
    ) -> Result<Option<SecretSnapshot>, OperationError> {
        let on_creation = terms.on_creation.filter(|_| existing_id.is_none());
        let has_hooks = on_creation.is_some() || terms.metadata_hook.is_some();
        if !rules.disable_previous && !has_hooks {
            return Ok(None);
        }
        let view = self.cluster.view();
        let index = view.applied_index().unwrap_or(0);
        let record = match existing_id {
            Some(existing_id) => view.secret(&existing_id)?,
            None => None,
        };
        let metadata = match has_hooks {
            false => None,
            true => {
                let ciphertext = record.as_ref().and_then(|record| record.metadata.as_ref());
                let before = call.decrypt_metadata(secret, ciphertext, index).await??;
                let mut then = before.clone();
                for hook in on_creation.into_iter().chain(terms.metadata_hook) {
                    hook(&mut then)?;
                }
                match then == before {
                    true => None,
                    false => Some(then.seal(&call.keyring, secret)?),
                }
            }
        };
        Ok(Some(SecretSnapshot {
            revision: record.as_ref().map_or(0, |record| record.revision),
            previous: record.and_then(|record| record.used.highest()),
            metadata,
        }))
    }

    /// The settings that a write to this secret must obey. None if the secret is gone: the write is then
    /// rejected and retried.
    async fn effective_settings(
        &self,
        call: &Call<'_>,
        secret: SecretId,
        rules: &WriteRules,
        store: &StoreSettings,
    ) -> Result<EffectiveSettings, OperationError> {
        if self.cluster.view().secret(&secret)?.is_none() {
            // This node is lagging.
            self.cluster.read_barrier(call.deadline).await?;
        }
        let view = self.cluster.view();
        let Some(record) = view.secret(&secret)? else {
            return Ok(EffectiveSettings::default());
        };
        let index = view.applied_index().unwrap_or(0);
        let metadata = call
            .decrypt_metadata(secret, record.metadata.as_ref(), index)
            .await?;
        Ok(match metadata {
            Ok(metadata) => EffectiveSettings::new(store, rules, &record, &metadata),
            // The secret's own limit is unreadable, so keep the stored one unless the store's is higher.
            Err(_) => EffectiveSettings {
                settings: EffectiveSettings::raising_limit(store.keep_versions, &record).settings,
                ..EffectiveSettings::new(store, rules, &record, &SecretMetadata::default())
            },
        })
    }

    /// The version limit for a write that does not apply the store's settings. The secret's stored limit may
    /// predate a raised or removed one, and would then destroy versions that should be retained.
    async fn version_limit(
        &self,
        call: &Call<'_>,
        name_key: NameKey,
        secret: SecretId,
        freshness: Freshness,
    ) -> Result<EffectiveSettings, OperationError> {
        let keeps_by_number = || -> Result<_, OperationError> {
            let secret = self.cluster.view().secret_description(&secret)?;
            Ok(secret.map(|secret| secret.settings.keep_versions.is_some()))
        };
        let mut is_limited = keeps_by_number()?;
        if is_limited.is_none() {
            // This node is lagging.
            self.cluster.read_barrier(call.deadline).await?;
            is_limited = keeps_by_number()?;
        }
        if is_limited != Some(true) {
            return Ok(EffectiveSettings::default());
        }
        if freshness == Freshness::Current {
            self.cluster.read_barrier(call.deadline).await?;
        }
        let (store, _) = self.local_store_settings(name_key)?;
        let view = self.cluster.view();
        let Some(record) = view.secret(&secret)? else {
            return Ok(EffectiveSettings::default());
        };
        let index = view.applied_index().unwrap_or(0);
        let metadata = call
            .decrypt_metadata(secret, record.metadata.as_ref(), index)
            .await;
        let limit = match metadata {
            Ok(Ok(metadata)) => store
                .version_limit(metadata.keep_versions)
                .or(Some(WriteRules::KEEP_VERSIONS)),
            // Unreadable metadata is no reason to reject a write that does not touch it.
            Ok(Err(_)) | Err(_) => store.keep_versions,
        };
        Ok(EffectiveSettings::raising_limit(limit, &record))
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

/// The limits of a new version. `None`: the secret's default.
struct NewVersionLimits {
    lifetime_ms: Option<u64>,
    on_end: Option<EndAction>,
}

impl NewVersionLimits {
    /// `effective_ms` is `None` for a new secret, and otherwise has the store's TTL if that applies. A
    /// version that expires by the store's TTL is soft-deleted, unless the write specifies another action.
    fn new(rules: &WriteRules, store: &StoreSettings, effective_ms: Option<Option<u64>>) -> Self {
        let store_ms = match rules.lifetime_ms {
            Some(_) => store.lifetime_ms,
            None => effective_ms.unwrap_or(store.lifetime_ms),
        };
        let is_by_store =
            store_ms.is_some_and(|ms| rules.lifetime_ms.is_none_or(|requested_ms| ms < requested_ms));
        Self {
            lifetime_ms: store_ms.into_iter().chain(rules.lifetime_ms).min(),
            on_end: rules.on_end.or(is_by_store.then_some(EndAction::Delete)),
        }
    }
}
