//! Reads secrets: values, conditional polls and metadata.

use super::{
    Caller, FetchedVersion, OperationError, Operations, PollResult, SecretDetails, SecretFacts, SecretInfo,
    SecretValue, Target,
    call::{AuditedRead, Call, LogPosition, by_name_key, single_step_result, unexpected_response},
    repeated_reads::{ReadPlan, ValueRequest},
    resolved_target::ResolvedTarget,
    target::TargetResolver,
};
use conclave_audit::Subject;
use conclave_cluster::{
    command::{
        FetchResult, MetadataRead, Operation, SecretRead, SecretView, StepRejection, StepResult, VersionRef,
    },
    model::{Action, NameKey, SecretId, Version},
    node::Freshness,
};
use conclave_seal::Keyring;
use conclave_types::{grants::Action as Right, name::FullName, plaintext::Plaintext};
use futures::future::BoxFuture;
use tokio::time::Instant;

impl Operations {
    /// Reads the value of a version.
    ///
    /// # Errors
    /// `Denied` without `get`, `NotFound`, or `NotAvailable` if the version is disabled, expired or used up.
    pub async fn get(
        &self,
        caller: &Caller,
        name: &FullName,
        version_ref: VersionRef,
        deadline: Instant,
    ) -> Result<SecretValue, OperationError> {
        let call = Call::begin(self, caller, Action::Get, Subject::Secret(name), deadline).await?;
        call.require(Right::Get, version_number(version_ref)).await?;
        #[cfg(feature = "planted-faults")]
        if conclave_raft::planted::is_planted("old-leader-gets") && self.believes_it_is_leader() {
            let (secret_read, index) = self.read_value_local(&call, name, version_ref)?;
            return secret_value(&call, name, &secret_read, index).await;
        }
        match self.disclose(&call, name, version_ref, None).await? {
            PollResult::Changed(value) => Ok(value),
            PollResult::NotModified => Err(unexpected_response()),
        }
    }

    /// Reads a value, in a window or with a command, unless the active version is `unless_version`.
    async fn disclose(
        &self,
        call: &Call<'_>,
        name: &FullName,
        version_ref: VersionRef,
        unless_version: Option<Version>,
    ) -> Result<PollResult, OperationError> {
        let (caller, name_key) = (call.caller, call.keyring.name_key(name));
        let request = ValueRequest {
            name,
            at: by_name_key(name_key),
            version_ref,
            unless_version,
        };
        let opening = match call.plan_read(request).await? {
            ReadPlan::Counted(fetch_result, applied) => {
                let value = self.fetched_value(call, name, &fetch_result, applied).await?;
                let version = &fetch_result.version;
                return Ok(PollResult::Changed(SecretValue {
                    version: version.version,
                    active: fetch_result.active == Some(version.version),
                    made_ms: version.made_ms,
                    expires_ms: version.expires_ms,
                    reads_left: version.disclosures_left,
                    value: value.ok_or_else(unexpected_response)?,
                }));
            }
            ReadPlan::Command(opening) => opening,
        };
        let operation = Operation::Disclose {
            at: request.at,
            which: version_ref,
            unless_active_is: unless_version,
        };
        let response = call.propose_opening(operation, opening).await?;
        let applied = LogPosition::from(&response);
        match single_step_result(response.outcome)?? {
            StepResult::NotModified { version } => {
                if let Some(usage) = self.usage() {
                    // A follower can get the outcome before it has applied the secret's creation.
                    self.cluster.wait_applied(applied.index, call.deadline).await;
                    usage.record_poll(caller, &self.cluster.view(), &name_key, version, applied.time_ms);
                }
                Ok(PollResult::NotModified)
            }
            StepResult::Disclosed(secret_read) => {
                self.record_read(caller, secret_read.secret, secret_read.version, applied.time_ms);
                if let Some(opening) = opening {
                    call.open_read_window(opening, name, (secret_read.secret, secret_read.version), applied);
                }
                let value = secret_value(call, name, &secret_read, applied.index).await?;
                Ok(PollResult::Changed(value))
            }
            _ => Err(unexpected_response()),
        }
    }

    /// Reads a version with its metadata and its secret's, even if the value is unavailable. Requires `get`,
    /// and `info` for user-defined metadata.
    ///
    /// # Errors
    /// `Denied` without `get`, `NotFound`, `Deleted` if a soft-deleted secret is named by ID, or
    /// `VersionNotFound`, also if no version was ever active.
    pub async fn fetch<'t>(
        &self,
        caller: &Caller,
        target: impl Into<Target<'t>>,
        version_ref: VersionRef,
        deadline: Instant,
    ) -> Result<FetchedVersion, OperationError> {
        self.fetch_boxed(caller, target.into(), version_ref, deadline)
            .await
    }

    fn fetch_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        target: Target<'a>,
        version_ref: VersionRef,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<FetchedVersion, OperationError>> {
        Box::pin(async move {
            let mut resolver = TargetResolver::new(self, caller, target, deadline);
            loop {
                let target = resolver.next().await?;
                let result = self.fetch_once(caller, &target, version_ref, deadline).await;
                if !TargetResolver::must_retry(&result) {
                    return result;
                }
            }
        })
    }

    async fn fetch_once(
        &self,
        caller: &Caller,
        target: &ResolvedTarget<'_>,
        version_ref: VersionRef,
        deadline: Instant,
    ) -> Result<FetchedVersion, OperationError> {
        let name = &*target.name;
        let call = Call::begin_for_target(self, caller, Action::Get, target, deadline).await?;
        call.require(Right::Get, version_number(version_ref)).await?;
        let (fetch_result, applied) = self.fetch_encrypted(&call, name, version_ref).await?;
        let secret = fetch_result.secret;
        let value = self.fetched_value(&call, name, &fetch_result, applied).await?;
        let metadata = fetch_result.metadata.as_ref();
        let metadata = call
            .visible_metadata(name, secret, metadata, applied.index)
            .await?;
        Ok(FetchedVersion {
            secret: SecretFacts {
                secret,
                name: name.clone(),
                active: fetch_result.active,
                highest: fetch_result.highest,
                made_ms: fetch_result.made_ms,
                changed_ms: fetch_result.changed_ms,
                revision: fetch_result.revision,
                deletion: None,
                settings: fetch_result.settings,
                metadata,
            },
            version: call
                .version_facts(name, secret, &fetch_result.version, applied)
                .await?,
            value,
        })
    }

    /// Fetches a version, in a window or with a command.
    async fn fetch_encrypted(
        &self,
        call: &Call<'_>,
        name: &FullName,
        version_ref: VersionRef,
    ) -> Result<(Box<FetchResult>, LogPosition), OperationError> {
        let request = ValueRequest {
            name,
            at: call.secret_ref(name),
            version_ref,
            unless_version: None,
        };
        let opening = match call.plan_read(request).await? {
            ReadPlan::Counted(fetch_result, applied) => return Ok((fetch_result, applied)),
            ReadPlan::Command(opening) => opening,
        };
        let operation = Operation::Fetch {
            at: request.at,
            which: version_ref,
        };
        #[cfg(feature = "planted-faults")]
        let read_before = self.read_value_uncounted(call, name, version_ref);
        let response = call.propose_opening(operation, opening).await?;
        let applied = LogPosition::from(&response);
        let fetch_result = match single_step_result(response.outcome)? {
            Ok(StepResult::Fetched(fetch_result)) => fetch_result,
            Ok(_) => return Err(unexpected_response()),
            Err(StepRejection::NotFound) if call.targets_deleted_secret() => {
                return Err(OperationError::Deleted);
            }
            Err(rejection) => return Err(rejection.into()),
        };
        if let (Some(opening), Some(_)) = (opening, &fetch_result.value) {
            call.open_read_window(
                opening,
                name,
                (fetch_result.secret, fetch_result.version.version),
                applied,
            );
        }
        #[cfg(feature = "planted-faults")]
        let fetch_result = Box::new(conclave_cluster::command::Fetched {
            value: fetch_result.value.clone().or(read_before),
            ..*fetch_result
        });
        Ok((fetch_result, applied))
    }

    /// Checks a fetched secret's name. If the result has a value, decrypts it and records the read as usage.
    async fn fetched_value(
        &self,
        call: &Call<'_>,
        name: &FullName,
        fetch_result: &FetchResult,
        applied: LogPosition,
    ) -> Result<Option<Plaintext>, OperationError> {
        let secret = fetch_result.secret;
        call.check_name(name, secret, &fetch_result.name, applied.index)
            .await?;
        let Some(value) = &fetch_result.value else {
            return Ok(None);
        };
        self.record_read(call.caller, secret, fetch_result.version.version, applied.time_ms);
        let open = |keyring: &Keyring| keyring.decrypt_value(secret, &value.sealed, &value.digest);
        call.with_keys(applied.index, open).await.map(Some)
    }

    /// Reads the active version's value unless that version is `have`. An unchanged poll is not audited, and
    /// may use a state as old as the staleness bound.
    pub async fn poll(
        &self,
        caller: &Caller,
        name: &FullName,
        have: Version,
        deadline: Instant,
    ) -> Result<PollResult, OperationError> {
        let call = Call::begin(self, caller, Action::Get, Subject::Secret(name), deadline).await?;
        call.require(Right::Get, None).await?;
        if self.is_unchanged(&call, name, have).await? {
            return Ok(PollResult::NotModified);
        }
        self.disclose(&call, name, VersionRef::Active, Some(have)).await
    }

    /// Records a read of a value as usage.
    pub(crate) fn record_read(&self, caller: &Caller, secret: SecretId, version: Version, time_ms: u64) {
        if let Some(usage) = self.usage() {
            usage.record_read(caller, secret, version, time_ms);
        }
    }

    /// Reads a secret's metadata. Requires `info`.
    pub async fn info(
        &self,
        caller: &Caller,
        name: &FullName,
        deadline: Instant,
    ) -> Result<SecretInfo, OperationError> {
        let call = Call::begin(self, caller, Action::Info, Subject::Secret(name), deadline).await?;
        call.require(Right::Info, None).await?;
        #[cfg(feature = "planted-faults")]
        if conclave_raft::planted::is_planted("local-looks") {
            return self.read_info_unaudited(&call, name);
        }
        let (view, _) = self.read_secret_audited(&call, name).await?;
        Ok(SecretInfo::new(name.clone(), view))
    }

    /// Reads the state and metadata of a secret and its versions. Requires `info`.
    pub async fn describe<'t>(
        &self,
        caller: &Caller,
        target: impl Into<Target<'t>>,
        deadline: Instant,
    ) -> Result<SecretDetails, OperationError> {
        self.describe_boxed(caller, target.into(), deadline).await
    }

    fn describe_boxed<'a>(
        &'a self,
        caller: &'a Caller,
        target: Target<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<SecretDetails, OperationError>> {
        Box::pin(async move {
            let mut resolver = TargetResolver::new(self, caller, target, deadline);
            loop {
                let target = resolver.next().await?;
                let details = self.describe_once(caller, &target, deadline).await;
                if !TargetResolver::must_retry(&details) {
                    return details;
                }
            }
        })
    }

    async fn describe_once(
        &self,
        caller: &Caller,
        target: &ResolvedTarget<'_>,
        deadline: Instant,
    ) -> Result<SecretDetails, OperationError> {
        let call = Call::begin_for_target(self, caller, Action::Info, target, deadline).await?;
        call.require(Right::Info, None).await?;
        let (view, applied) = self.read_secret_audited(&call, &target.name).await?;
        call.secret_details(&target.name, &view, applied).await
    }

    /// Audits a metadata read, and returns the secret with the log position that it was read at.
    async fn read_secret_audited(
        &self,
        call: &Call<'_>,
        name: &FullName,
    ) -> Result<(SecretView, LogPosition), OperationError> {
        let name_key = call.keyring.name_key(name);
        let read = MetadataRead::Secret(call.secret_ref(name));
        let (view, applied) = match call.audit_metadata_read(name_key, read).await? {
            AuditedRead::Recorded(StepResult::Secret(view), applied) => (*view, applied),
            AuditedRead::Recorded(..) => return Err(unexpected_response()),
            AuditedRead::Again(freshness) => self.read_secret_local(call, name_key, freshness)?,
        };
        if view.place.is_none() && !call.targets_deleted_secret() {
            // The secret existed when the read was audited, but was gone when the result was replayed for a
            // retry.
            return Err(OperationError::NotFound);
        }
        call.check_name(name, view.secret, &view.name, applied.index)
            .await?;
        Ok((view, applied))
    }

    /// Reads the secret from local state, after a read barrier.
    fn read_secret_local(
        &self,
        call: &Call<'_>,
        name_key: NameKey,
        freshness: Freshness,
    ) -> Result<(SecretView, LogPosition), OperationError> {
        let view = self.cluster.view();
        let now_ms = view.time_ms().max(freshness.time_ms);
        let secret = match &call.secret_by_id {
            Some(secret_by_id) if secret_by_id.is_unchanged(&view)? => Some(secret_by_id.secret()),
            Some(_) => return Err(OperationError::Changing),
            None => view.secret_at(&name_key)?,
        };
        let secret = secret.ok_or(OperationError::NotFound)?;
        let secret_view = view.secret_view_at(&secret, now_ms)?;
        let applied = LogPosition {
            index: view.applied_index().unwrap_or(0),
            time_ms: now_ms,
        };
        Ok((secret_view.ok_or(OperationError::NotFound)?, applied))
    }

    /// Whether this node believes that it is the leader.
    #[cfg(feature = "planted-faults")]
    pub(super) fn believes_it_is_leader(&self) -> bool {
        self.cluster.status().borrow().raft.role == conclave_raft::node::Role::Leader
    }

    /// A planted fault: reads a value from local state, without a quorum or an audit entry.
    #[cfg(feature = "planted-faults")]
    fn read_value_local(
        &self,
        call: &Call<'_>,
        name: &FullName,
        version_ref: VersionRef,
    ) -> Result<(SecretRead, u64), OperationError> {
        let view = self.cluster.view();
        let missing = || OperationError::NotFound;
        let secret = view
            .secret_at(&call.keyring.name_key(name))?
            .ok_or_else(missing)?;
        let record = view.secret(&secret)?.ok_or_else(missing)?;
        let number = version_number(version_ref)
            .or(record.active)
            .ok_or_else(missing)?;
        let version = view.version(&secret, number)?.ok_or_else(missing)?;
        let value = view.encrypted_value(&secret, number)?.ok_or_else(missing)?;
        let secret_read = SecretRead {
            secret,
            name: record.name,
            version: number,
            active: record.active == Some(number),
            made_ms: version.made_ms,
            expires_ms: version.expires_ms,
            disclosures_left: version.disclosures_left,
            value,
            digest: version.digest.ok_or_else(missing)?,
            metadata: version.metadata,
            sealed_revision: version.sealed_revision,
        };
        Ok((secret_read, view.applied_index().unwrap_or(0)))
    }

    /// A planted fault: reads a value with reads left from local state, before the read is counted.
    #[cfg(feature = "planted-faults")]
    fn read_value_uncounted(
        &self,
        call: &Call<'_>,
        name: &FullName,
        version_ref: VersionRef,
    ) -> Option<conclave_cluster::command::FetchedValue> {
        let is_planted = conclave_raft::planted::is_planted("accesses-counted-afterwards");
        let (secret_read, _) = is_planted.then(|| self.read_value_local(call, name, version_ref).ok())??;
        let is_left = secret_read.disclosures_left != Some(0);
        is_left.then_some(conclave_cluster::command::FetchedValue {
            sealed: secret_read.value,
            digest: secret_read.digest,
            sealed_revision: secret_read.sealed_revision,
        })
    }

    /// A planted fault: reads metadata from local state, without an audit entry.
    #[cfg(feature = "planted-faults")]
    fn read_info_unaudited(&self, call: &Call<'_>, name: &FullName) -> Result<SecretInfo, OperationError> {
        let view = self.cluster.view();
        let secret = view.secret_at(&call.keyring.name_key(name))?;
        let secret = secret.ok_or(OperationError::NotFound)?;
        let secret_view = view.secret_view(&secret)?.ok_or(OperationError::NotFound)?;
        Ok(SecretInfo::new(name.clone(), secret_view))
    }

    /// Whether the caller's version is active and available, as of a state that a quorum confirmed
    /// within the staleness bound. If so, the poll is recorded as usage.
    async fn is_unchanged(
        &self,
        call: &Call<'_>,
        name: &FullName,
        have: Version,
    ) -> Result<bool, OperationError> {
        // Only a command can spend a use of the caller's token.
        if call.caller.basis.to_spend().is_some() {
            return Ok(false);
        }
        let freshness = self.cluster.poll_barrier(call.deadline).await?;
        let view = self.cluster.view();
        let now_ms = view.time_ms().max(freshness.time_ms);
        // If the caller must be reauthorized, fall back to a command.
        if !call.preconditions_hold(&view, now_ms.max(freshness.now_ms()))? {
            return Ok(false);
        }
        let name_key = call.keyring.name_key(name);
        let is_unchanged = view.active_version(&name_key, now_ms)? == Some(have);
        if is_unchanged && let Some(usage) = self.usage() {
            usage.record_poll(
                call.caller,
                &view,
                &name_key,
                have,
                now_ms.max(freshness.now_ms()),
            );
        }
        Ok(is_unchanged)
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `describe`")]
    pub async fn look<'t>(
        &self,
        caller: &Caller,
        target: impl Into<Target<'t>>,
        deadline: Instant,
    ) -> Result<SecretDetails, OperationError> {
        self.describe(caller, target, deadline).await
    }
}

async fn secret_value(
    call: &Call<'_>,
    name: &FullName,
    secret_read: &SecretRead,
    index: u64,
) -> Result<SecretValue, OperationError> {
    Ok(SecretValue {
        version: secret_read.version,
        active: secret_read.active,
        made_ms: secret_read.made_ms,
        expires_ms: secret_read.expires_ms,
        reads_left: secret_read.disclosures_left,
        value: call.decrypt_value(name, secret_read, index).await?,
    })
}

/// The version number, if the request names one.
pub(super) fn version_number(version_ref: VersionRef) -> Option<Version> {
    match version_ref {
        VersionRef::Number(version) => Some(version),
        VersionRef::Active | VersionRef::Latest | VersionRef::LatestEnabled | VersionRef::Highest => None,
    }
}
