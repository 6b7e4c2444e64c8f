//! Writes new versions of secrets, and activates versions.

mod activate;
mod active_value;
mod author;
mod import;
mod put;
mod recover;
mod transfer;

pub use import::{
    ImportProgress, ImportedSecret, ImportedState, ImportedVersion, ImportedVersions, PruneMethod,
    PruneVerdict, source_marker,
};
pub use recover::{BackedUpVersion, RecoveredValue};
pub use transfer::Transfer;

use super::{
    Caller, CasCondition, NewValue, NewVersion, OperationError, Operations, PutVersion, Target, WriteResult,
    WriteRules, call::Call, cas_retry::ConflictBackoff, resolved_target::ResolvedTarget,
    target::TargetResolver,
};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::FETCH,
    command::{Activation, Precondition, StepRejection},
    model::{Action, Version},
};
use conclave_types::{
    grants::Action as Right,
    name::{FullName, StorePath},
    plaintext::Plaintext,
};
use futures::{FutureExt, future::BoxFuture};
use put::PutOptions;
use tokio::time::Instant;

impl Operations {
    /// Adds a version with setec's rules: only the first is activated, and a value that the active or the
    /// latest version already has is not stored again. Requires `put`.
    pub async fn put(
        &self,
        caller: &Caller,
        name: &FullName,
        value: Plaintext,
        deadline: Instant,
    ) -> Result<PutVersion, OperationError> {
        self.check_size(&value)?;
        let call = Call::begin(self, caller, Action::Put, Subject::Secret(name), deadline).await?;
        call.require(Right::Put, None).await?;
        self.put_with_rules(&call, name, &value, &WriteRules::setec())
            .await
    }

    /// Adds a version with an API's rules, and returns it with its secret. Requires `put`, and `activate` too
    /// if the rules always activate.
    ///
    /// # Errors
    /// [`OperationError::CheckAndSet`] if the active version is not the one that the rules name.
    /// [`OperationError::Deleted`] if the secret was named by ID and is soft-deleted.
    pub async fn write<'t, 'n>(
        &self,
        caller: &Caller,
        target: impl Into<Target<'t>>,
        new: impl Into<NewVersion<'n>>,
        rules: &WriteRules,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        self.write_boxed(caller, target.into(), new.into(), rules, deadline)
            .await
    }

    fn write_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        target: Target<'a>,
        new: NewVersion<'a>,
        rules: &'a WriteRules,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<WriteResult, OperationError>> {
        Box::pin(async move {
            if let NewValue::Value(value) = &new.value {
                self.check_size(value)?;
            }
            let mut resolver = TargetResolver::new(self, caller, target, deadline);
            loop {
                let target = resolver.next().await?;
                let write_result = self.write_once(caller, &target, &new, rules, deadline).await;
                if !TargetResolver::must_retry(&write_result) {
                    return write_result;
                }
            }
        })
    }

    async fn write_once(
        &self,
        caller: &Caller,
        target: &ResolvedTarget<'_>,
        new: &NewVersion<'_>,
        rules: &WriteRules,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        let name = &*target.name;
        let call = Call::begin_for_target(self, caller, Action::Put, target, deadline).await?;
        call.require(Right::Put, None).await?;
        if rules.activation == Activation::Always {
            call.require(Right::Activate, None).await?;
        }
        self.wait_briefly_for_version(FETCH, deadline).await?;
        let name_key = call.keyring.name_key(name);
        if call.targets_deleted_secret() {
            return Err(call.audit_failure(name_key, OperationError::Deleted).await);
        }
        let cas_precondition = rules.follows.precondition(name_key);
        #[cfg(feature = "planted-faults")]
        let cas_precondition = if conclave_raft::planted::is_planted("check-then-set") {
            self.check_cas_local(&name_key, rules.follows)?;
            None
        } else {
            cas_precondition
        };
        let mut backoff = ConflictBackoff::default();
        loop {
            let mut options = PutOptions {
                preconditions: cas_precondition.into_iter().collect(),
                metadata: Some(&new.metadata).filter(|metadata| !metadata.is_empty()),
                metadata_hook: new.about,
                on_creation: new.on_creation,
                ..PutOptions::default()
            };
            let is_derived = matches!(new.value, NewValue::Of(_));
            let is_serialized = is_derived || rules.disable_previous || new.about.is_some();
            // Other writes are optimistic. These inspect the secret first, or start over after any conflict.
            if rules.obeys_store && (is_serialized || target.secret_by_id.is_some()) {
                options.store = Some(self.current_store_settings(&call, &name.store_path()).await?);
            }
            let _guard = match is_serialized {
                true => Some(self.changes.lock_name_key(&name_key, deadline).await?),
                false => None,
            };
            let derived_value;
            let value = match &new.value {
                NewValue::Value(value) => value,
                NewValue::Of(derive) => {
                    let store_requires_cas = options.store.is_some_and(|store| store.check_and_set_required);
                    let check = |active, secret_requires_cas| {
                        rules
                            .follows
                            .check(active, store_requires_cas || secret_requires_cas)
                    };
                    let active_value = self.read_active_value(&call, name, name_key, check).await?;
                    // Only a read limit is checked. An old expiry can remain after the secret's settings
                    // changed.
                    let limits = active_value.check_limits(true, false);
                    let new_value = limits
                        .and_then(|()| derive(active_value.value))
                        .and_then(|value| {
                            self.check_size(&value)?;
                            Ok(value)
                        });
                    derived_value = match new_value {
                        Ok(value) => value,
                        Err(error) => return Err(call.audit_failure(name_key, error).await),
                    };
                    let (secret, version) = (active_value.secret, active_value.version);
                    let is_active = CasCondition::Version(version).precondition(name_key);
                    options.preconditions.extend(is_active);
                    options
                        .preconditions
                        .push(Precondition::Available { secret, version });
                    &derived_value
                }
            };
            match self
                .try_put(&call, name, name_key, value, rules, &options)
                .await?
            {
                Ok(put_result) => return self.read_after_write(&call, name, put_result).await,
                Err(StepRejection::Precondition { number: 0 }) if cas_precondition.is_some() => {
                    return Err(OperationError::CheckAndSet);
                }
                Err(StepRejection::Changed) => {}
                // The version that the new value was computed from is no longer active.
                Err(StepRejection::Precondition { .. }) if is_derived => {}
                Err(rejection) => return Err(rejection.into()),
            }
            backoff.wait(deadline).await?;
        }
    }

    /// A planted fault: checks against local state, which can change before the write applies.
    #[cfg(feature = "planted-faults")]
    fn check_cas_local(
        &self,
        name_key: &conclave_cluster::model::NameKey,
        cas: CasCondition,
    ) -> Result<(), OperationError> {
        let view = self.cluster.view();
        let secret = view.secret_at(name_key)?;
        let record = secret.map(|secret| view.secret(&secret)).transpose()?.flatten();
        cas.check(record.and_then(|record| record.active), false)
    }

    /// Creates and activates a version with this number. Requires `create-version`.
    ///
    /// # Errors
    /// [`OperationError::VersionUsed`] if the number has been used before.
    pub async fn create_version(
        &self,
        caller: &Caller,
        name: &FullName,
        version: Version,
        value: Plaintext,
        deadline: Instant,
    ) -> Result<PutVersion, OperationError> {
        let call = self
            .begin_create_version(caller, name, version, &value, deadline)
            .await?;
        let rules = WriteRules::for_chosen_version(version, Activation::Always);
        self.put_with_rules(&call, name, &value, &rules).await
    }

    /// Creates a version with this number, and activates it if `activate` is set. Requires `create-version`,
    /// and `activate` to activate; otherwise nothing is created.
    ///
    /// # Errors
    /// [`OperationError::VersionUsed`] if the number has been used before.
    pub async fn add_version(
        &self,
        caller: &Caller,
        name: &FullName,
        version: Version,
        value: Plaintext,
        activate: bool,
        deadline: Instant,
    ) -> Result<PutVersion, OperationError> {
        self.add_version_boxed(caller, name, version, value, activate, deadline)
            .await
    }

    fn add_version_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        version: Version,
        value: Plaintext,
        activate: bool,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<PutVersion, OperationError>> {
        Box::pin(async move {
            let call = self
                .begin_create_version(caller, name, version, &value, deadline)
                .await?;
            let activation = if activate {
                call.require(Right::Activate, Some(version)).await?;
                Activation::Always
            } else {
                Activation::Never
            };
            let mut rules = WriteRules::for_chosen_version(version, activation);
            if name.store_path() != StorePath::setec() {
                // Only the default mount exempts setec's writes from its settings.
                (rules.obeys_store, rules.keep_versions) = (true, Some(WriteRules::KEEP_VERSIONS));
            }
            self.put_with_rules(&call, name, &value, &rules).await
        })
    }

    /// Begins and authorizes a call that creates a version with a given number.
    async fn begin_create_version<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        version: Version,
        value: &Plaintext,
        deadline: Instant,
    ) -> Result<Call<'a>, OperationError> {
        self.check_size(value)?;
        let subject = Subject::Secret(name);
        let call = Call::begin(self, caller, Action::CreateVersion, subject, deadline).await?;
        call.require(Right::CreateVersion, Some(version)).await?;
        Ok(call)
    }

    /// As [`Self::try_put`], without preconditions.
    async fn put_with_rules(
        &self,
        call: &Call<'_>,
        name: &FullName,
        value: &Plaintext,
        rules: &WriteRules,
    ) -> Result<PutVersion, OperationError> {
        let mut options = PutOptions::default();
        if rules.obeys_store {
            // Boxed to keep the future of setec's put small.
            options.store = Some(
                self.current_store_settings(call, &name.store_path())
                    .boxed()
                    .await?,
            );
        }
        let name_key = call.keyring.name_key(name);
        match self.try_put(call, name, name_key, value, rules, &options).await? {
            Ok(put_result) => Ok(put_result.put),
            Err(StepRejection::Changed) => Err(OperationError::Overloaded),
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// The size limit of a value.
    pub fn value_bytes_max(&self) -> usize {
        self.limits.value_bytes
    }

    fn check_size(&self, value: &Plaintext) -> Result<(), OperationError> {
        let limit_bytes = self.limits.value_bytes;
        if value.len() > limit_bytes {
            return Err(OperationError::TooLarge {
                size_bytes: value.len(),
                limit_bytes,
            });
        }
        Ok(())
    }
}
