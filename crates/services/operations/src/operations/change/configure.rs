//! Changes a secret's metadata, version settings and name, and creates secrets without a version.

use super::{ChangeAttempt, ChangeResult};
use crate::operations::{
    Caller, OperationError, Operations, SecretDetails, SecretFacts, SecretMetadata,
    call::{Call, LogPosition, by_name_key, single_step_result},
    target::audit_name,
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::FETCH,
    command::{Create, Operation, Outcome, Precondition, Step},
    model::{Action, NameKey, SecretId, SecretSettings},
};
use conclave_types::{grants::Action as Right, name::FullName, random::random_bytes};
use tokio::time::Instant;

/// Computes a secret's new configuration from its current state.
pub type ConfigureSecretFn<'a> =
    dyn Fn(Option<&SecretFacts>) -> Result<SecretConfiguration, OperationError> + Send + Sync + 'a;

/// A secret's name, metadata and version settings.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct SecretConfiguration {
    /// Its new name, if it is renamed. A rename requires `get`, `put` and `delete` on the old name, and `put`
    /// on the new one, under which other users may be able to read it.
    pub name: Option<FullName>,
    /// Its user-defined metadata. The time of the change is set automatically.
    pub metadata: SecretMetadata,
    /// Settings for its versions.
    pub settings: SecretSettings,
}

impl SecretConfiguration {
    /// A secret's current configuration.
    pub fn of(facts: &SecretFacts) -> Self {
        Self {
            name: None,
            metadata: facts.metadata.clone(),
            settings: facts.settings.clone(),
        }
    }

    /// Whether the version settings differ. Changing them requires `delete`, because they can destroy or hide
    /// values.
    fn version_settings_differ(&self, before: &Self) -> bool {
        self.settings != before.settings || self.metadata.keep_versions != before.metadata.keep_versions
    }

    /// Applies metadata check-and-set to a caller that did not check and count its own change.
    fn apply_metadata_cas(&mut self, before: &Self) -> Result<(), OperationError> {
        let is_counted = self.metadata.changes != before.metadata.changes;
        let is_covered = self.metadata.custom != before.metadata.custom
            || self.metadata.keep_versions != before.metadata.keep_versions
            || self.settings.check_and_set_required != before.settings.check_and_set_required
            || self.settings.default_lifetime_ms != before.settings.default_lifetime_ms;
        if is_counted || !is_covered {
            return Ok(());
        }
        if before.metadata.check_and_set_required {
            let reason = "the secret has metadata_cas_required, and this API cannot send metadata_cas: \
                          turn it off through the Vault API first";
            return Err(OperationError::PreconditionFailed(reason.to_owned()));
        }
        self.metadata.changes = self.metadata.changes.saturating_add(1);
        Ok(())
    }
}

/// The current state of a secret that is being configured.
struct CurrentSecret {
    facts: SecretFacts,
    /// State time in milliseconds.
    now_ms: u64,
}

impl ChangeAttempt<'_> {
    /// Updates a secret's configuration by compare-and-swap, or creates the secret if it does not exist.
    pub(super) async fn configure(
        &self,
        configure: &ConfigureSecretFn<'_>,
    ) -> Result<ChangeResult, OperationError> {
        let operations = self.operations;
        let mut call = self.begin_call(Action::Configure).await?;
        call.require(Right::Put, None).await?;
        operations.wait_briefly_for_version(FETCH, self.deadline).await?;
        self.require_not_deleted(&call).await?;
        let name_key = call.keyring.name_key(self.name());
        let store = operations
            .current_store_settings(&call, &self.name().store_path())
            .await?;
        let _guard = operations.changes.lock_name_key(&name_key, self.deadline).await?;
        let current = self.read_current(&call, name_key).await?;
        let facts = current.as_ref().map(|current| &current.facts);
        let configuration = configure(facts).and_then(|mut configuration| {
            let before = facts.map(SecretConfiguration::of).unwrap_or_default();
            if configuration.metadata.keep_versions != before.metadata.keep_versions {
                // A new limit applies immediately. If no limit is set any more, the next write updates the
                // setting.
                let keep_versions = store.version_limit(configuration.metadata.keep_versions);
                configuration.settings.keep_versions = keep_versions.or(before.settings.keep_versions);
            }
            configuration.name = configuration.name.filter(|name| name != self.name());
            if facts.is_some() {
                configuration.apply_metadata_cas(&before)?;
            }
            Ok(configuration)
        });
        let new_name = configuration
            .as_ref()
            .ok()
            .and_then(|configuration| configuration.name.clone());
        let steps = match (configuration, &current) {
            (Err(error), _) => Err(error),
            (Ok(configuration), Some(current)) => {
                self.check_permissions(&call, current, &configuration).await?;
                call.precondition = Some(Precondition::Unchanged {
                    secret: current.facts.secret,
                    revision: current.facts.revision,
                });
                current.steps(&mut call, name_key, configuration)
            }
            (Ok(configuration), None) => {
                authorize_creation(&call, &configuration).await?;
                call.precondition = Some(Precondition::StillThere {
                    place: name_key,
                    secret: None,
                });
                creation_step(&call, self.name(), name_key, configuration).map(|step| vec![step])
            }
        };
        let steps = match steps {
            Ok(steps) => steps,
            Err(error) => return Err(call.audit_failure(name_key, error).await),
        };
        let response = call.propose_steps(steps).await?;
        match response.outcome {
            Outcome::Done(_) => Ok(ChangeResult {
                secret: current.map(|current| current.facts.secret),
                name: new_name.unwrap_or_else(|| self.name().clone()),
                version: None,
                applied: LogPosition::from(&response),
            }),
            Outcome::Refused { refusal, .. } => Err(refusal.into()),
        }
    }

    /// Version settings can make later writes destroy values, and a rename takes the secret from its readers.
    /// Both therefore need more than `put`.
    async fn check_permissions(
        &self,
        call: &Call<'_>,
        current: &CurrentSecret,
        configuration: &SecretConfiguration,
    ) -> Result<(), OperationError> {
        if configuration.version_settings_differ(&SecretConfiguration::of(&current.facts))
            || configuration.name.is_some()
        {
            call.require(Right::Delete, None).await?;
        }
        if let Some(name) = &configuration.name {
            call.require(Right::Get, None).await?;
            if !self.caller.current_grants().allows(Right::Put, name) {
                return call.deny(None).await;
            }
        }
        Ok(())
    }

    /// Reads the current state of the secret. None of it is returned before the change is audited.
    async fn read_current(
        &self,
        call: &Call<'_>,
        name_key: NameKey,
    ) -> Result<Option<CurrentSecret>, OperationError> {
        let cluster = &self.operations.cluster;
        let freshness = cluster.read_barrier(self.deadline).await?;
        let view = cluster.view();
        if let Some(secret_by_id) = &call.secret_by_id
            && !secret_by_id.is_unchanged(&view)?
        {
            return Err(OperationError::Changing);
        }
        let Some(secret) = view.secret_at(&name_key)? else {
            return Ok(None);
        };
        let Some(record) = view.secret(&secret)? else {
            return Ok(None);
        };
        let name = self.name();
        call.check_name(name, secret, &record.name, freshness.index)
            .await?;
        // Decrypt all metadata regardless of permissions, because unchanged fields are written back.
        let metadata = call
            .decrypt_metadata(secret, record.metadata.as_ref(), freshness.index)
            .await??;
        Ok(Some(CurrentSecret {
            facts: SecretFacts::new(name, &record.view(secret, Vec::new()), metadata),
            now_ms: view.time_ms().max(freshness.time_ms),
        }))
    }
}

impl CurrentSecret {
    /// Builds the steps that apply the differences.
    fn steps(
        &self,
        call: &mut Call<'_>,
        name_key: NameKey,
        mut configuration: SecretConfiguration,
    ) -> Result<Vec<Step>, OperationError> {
        let Self { facts, now_ms } = self;
        configuration.metadata.changed_ms = facts.metadata.changed_ms;
        let without_protection = |settings: &SecretSettings| SecretSettings {
            protected: false,
            ..settings.clone()
        };
        let is_modified = configuration.metadata != facts.metadata
            || configuration.name.is_some()
            || without_protection(&configuration.settings) != without_protection(&facts.settings);
        if is_modified {
            configuration.metadata.changed_ms = *now_ms;
        }
        let metadata = match configuration.metadata == facts.metadata {
            true => None,
            false => Some(configuration.metadata.seal(&call.keyring, facts.secret)?),
        };
        let mut steps = vec![call.step(Operation::Configure {
            at: by_name_key(name_key),
            metadata,
            settings: Some(configuration.settings).filter(|settings| *settings != facts.settings),
        })];
        if let Some(name) = &configuration.name {
            check_new(name)?;
            call.detail = Some(format!("to {}", audit_name(name)));
            let rename = Operation::Move {
                at: by_name_key(name_key),
                to: call.keyring.name_key(name),
                name: call.keyring.encrypt_name(facts.secret, name),
            };
            steps.push(call.step_as(Action::Move, rename));
        }
        Ok(steps)
    }
}

impl Operations {
    /// Creates a secret without a version and returns it. Requires `put`, and `delete` too if it has version
    /// settings.
    ///
    /// # Errors
    /// [`OperationError::AlreadyExists`] if the name is in use. A soft-deleted secret does not block it.
    pub async fn create(
        &self,
        caller: &Caller,
        name: &FullName,
        configuration: SecretConfiguration,
        deadline: Instant,
    ) -> Result<SecretDetails, OperationError> {
        let call = Call::begin(self, caller, Action::Put, Subject::Secret(name), deadline).await?;
        call.require(Right::Put, None).await?;
        authorize_creation(&call, &configuration).await?;
        self.wait_briefly_for_version(FETCH, deadline).await?;
        let name_key = call.keyring.name_key(name);
        let response = call.propose_steps(vec![creation_step(&call, name, name_key, configuration)?]);
        let response = response.await?;
        let applied = LogPosition::from(&response);
        single_step_result(response.outcome)??;
        let change_result = ChangeResult {
            secret: None,
            name: name.clone(),
            version: None,
            applied,
        };
        self.read_after_change(caller, &change_result, deadline).await
    }

    /// Fails as [`Self::create`] would for the caller's permissions, the name or the metadata, but creates nothing.
    pub async fn check_creation(
        &self,
        caller: &Caller,
        name: &FullName,
        configuration: SecretConfiguration,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let call = Call::begin(self, caller, Action::Put, Subject::Secret(name), deadline).await?;
        call.require(Right::Put, None).await?;
        authorize_creation(&call, &configuration).await?;
        creation_step(&call, name, call.keyring.name_key(name), configuration).map(drop)
    }
}

/// Creating a secret with version settings requires the same permission as adding them later.
async fn authorize_creation(
    call: &Call<'_>,
    configuration: &SecretConfiguration,
) -> Result<(), OperationError> {
    if configuration.version_settings_differ(&SecretConfiguration::default()) {
        call.require(Right::Delete, None).await?;
    }
    Ok(())
}

/// Builds the step that creates a secret without a version.
fn creation_step(
    call: &Call<'_>,
    name: &FullName,
    name_key: NameKey,
    configuration: SecretConfiguration,
) -> Result<Step, OperationError> {
    check_new(name)?;
    let secret = SecretId(random_bytes());
    let metadata = match configuration.metadata.is_empty() {
        true => None,
        false => Some(configuration.metadata.seal(&call.keyring, secret)?),
    };
    Ok(call.step(Operation::Create {
        place: name_key,
        secret,
        create: Create {
            name: call.keyring.encrypt_name(secret, name),
            metadata,
            settings: configuration.settings,
        },
    }))
}

fn check_new(name: &FullName) -> Result<(), OperationError> {
    name.check_new()
        .map_err(|error| OperationError::Invalid(error.to_string()))
}
