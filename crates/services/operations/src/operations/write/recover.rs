//! Brings one version of a secret back from a backup, as a new version.
//!
//! The client extracts the ciphertext from the file, so that a backup of any size can be used. The node can decrypt it,
//! because the keyring retains all data keys, and the ciphertexts of the value and the name are both bound to the secret's
//! ID. The value does not leave the node: it is written under the same name, where reading it is audited as usual.
//! A copy into another mount is also audited as a read of the source (rule 10).

use super::{CasCondition, PutOptions, WriteRules};
use crate::mounts::is_kv_store;
use crate::operations::{Caller, OperationError, Operations, WriteResult, call::Call, target::audit_name};
use conclave_audit::{Checkpoint, CheckpointKey, Log, Subject, format_time_ms};
use conclave_cluster::{
    apply::FETCH,
    backup::SecretRows,
    command::{Activation, MetadataRead, Operation, SameValue, SecretRef, StepRejection},
    model::{Action, Ciphertext, NameKey, SecretId, SecretRecord, Version, VersionRecord, VersionState},
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::{grants::Action as Right, name::FullName, plaintext::Plaintext};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// One version from a backup, still encrypted. Clients send it in the codec's encoding, so its fields cannot change.
#[derive(Serialize, Deserialize)]
pub struct BackedUpVersion {
    secret: SecretId,
    name: Ciphertext,
    version: Version,
    record: VersionRecord,
    value: Ciphertext,
}

/// The decrypted value of a [`BackedUpVersion`], which must not be returned to the caller.
pub struct RecoveredValue {
    pub value: Plaintext,
    /// What is left of the old version's TTL and read limit. The new version inherits them.
    lifetime_ms: Option<u64>,
    disclosures: Option<u32>,
    record: VersionRecord,
    /// The audit detail of the write.
    detail: String,
    /// Where the backup has it.
    source: (FullName, SecretId, Version),
}

impl BackedUpVersion {
    /// Takes the version out of what a backup has. The error says what it lacks.
    pub fn from_rows(rows: SecretRows) -> Result<Self, String> {
        let (secret, name) = rows
            .secret
            .zip(rows.name)
            .ok_or("the backup has no such secret")?;
        let version = rows
            .version
            .ok_or("the secret has no active version in the backup; choose one with --version")?;
        // A destroyed value stays in the state for a short time.
        let record_and_value = rows.record.filter(VersionRecord::has_value).zip(rows.value);
        let (mut record, value) =
            record_and_value.ok_or_else(|| format!("the backup has no version {}", version.get()))?;
        record.metadata = None;
        Ok(Self {
            secret,
            name,
            version,
            record,
            value,
        })
    }

    pub fn version(&self) -> Version {
        self.version
    }

    /// The secret's ID and encrypted name.
    pub fn encrypted_name(&self) -> (SecretId, Ciphertext) {
        (self.secret, self.name.clone())
    }
}

impl Operations {
    /// The name key under which backups have a secret. Requires `get`. The API checks and audits `operate` first.
    pub async fn backup_name_key(
        &self,
        reader: &Caller,
        name: &FullName,
        deadline: Instant,
    ) -> Result<NameKey, OperationError> {
        let call = Call::begin(self, reader, Action::Get, Subject::Secret(name), deadline).await?;
        call.require(Right::Get, None).await?;
        Ok(call.keyring.name_key(name))
    }

    /// Verifies a backup's signed `statement`, and decrypts names from it. `None`: the secret is not in a KV mount. The API
    /// checks and audits that the caller is an administrator.
    pub async fn decrypt_backup_names(
        &self,
        statement: &str,
        names: &[(SecretId, Ciphertext)],
        deadline: Instant,
    ) -> Result<Vec<Option<FullName>>, OperationError> {
        let index = self.cluster.read_barrier(deadline).await?.index;
        let keyring = self.sealer.keyring_as_of(index, deadline).await?;
        // Each name is authenticated by its own encryption, so a leaked signing key does no harm here.
        verify_statement(statement, &self.cluster.view(), &keyring, true)?;
        let decrypt = |(secret, name): &(SecretId, Ciphertext)| {
            let name = keyring.decrypt_name(*secret, name).ok();
            name.filter(|name| is_kv_store(&name.store_path()))
        };
        Ok(names.iter().map(decrypt).collect())
    }

    /// The available version of `name` that already has a recovered value, and whether it is active. Only the active version
    /// counts, and the newest if `may_be_staged`. This node must have passed a read barrier. The API checks that the caller
    /// is an administrator.
    pub fn version_with_recovered(
        &self,
        name: &FullName,
        recovery: &RecoveredValue,
        may_be_staged: bool,
    ) -> Result<Option<(Version, bool)>, OperationError> {
        let (keyring, view) = (self.sealer.keyring()?, self.cluster.view());
        let Some(id) = view.secret_at(&keyring.name_key(name))? else {
            return Ok(None);
        };
        let Some(secret) = view.secret(&id)?.filter(|secret| secret.deleted.is_none()) else {
            return Ok(None);
        };
        let newest = secret.used.highest().filter(|_| may_be_staged);
        for number in secret.active.into_iter().chain(newest) {
            let version = view
                .version(&id, number)?
                .filter(|version| version.is_available(view.time_ms()));
            let digest = version.and_then(|version| version.digest);
            if digest.is_some_and(|digest| {
                keyring
                    .check_digest(id, recovery.value.as_bytes(), &digest)
                    .is_ok()
            }) {
                return Ok(Some((number, secret.active == Some(number))));
            }
        }
        Ok(None)
    }

    /// Verifies the backup's signed `statement`, and decrypts the version. Requires `get`. The API checks and audits
    /// `operate` first. Without `force`, the version must not have been destroyed, have expired or have a read limit.
    pub async fn open_backed_up_version(
        &self,
        reader: &Caller,
        name: &FullName,
        (statement, old): (&str, &BackedUpVersion),
        force: bool,
        deadline: Instant,
    ) -> Result<RecoveredValue, OperationError> {
        let call = Call::begin(self, reader, Action::Get, Subject::Secret(name), deadline).await?;
        call.require(Right::Get, Some(old.version)).await?;
        let freshness = call.read_barrier().await?;
        let keyring = self.sealer.keyring_as_of(freshness.index, deadline).await?;
        let view = self.cluster.view();
        let checkpoint = verify_statement(statement, &view, &keyring, force)?;
        let is_named = keyring
            .decrypt_name(old.secret, &old.name)
            .is_ok_and(|stored_name| stored_name == *name);
        let digest = old.record.digest.as_ref().filter(|_| is_named);
        let value = digest.and_then(|digest| keyring.decrypt_value(old.secret, &old.value, digest).ok());
        let value = value.ok_or_else(|| invalid("the version does not decrypt as one of this secret"))?;

        let secret = view.secret(&old.secret)?;
        // An old name must not give access to the values that the secret got under a new one.
        let current_name = secret
            .as_ref()
            .map(|secret| keyring.decrypt_name(old.secret, &secret.name));
        let current_name = current_name.transpose();
        let current_name = current_name.map_err(|error| OperationError::Damaged(error.to_string()))?;
        if let Some(current) = current_name.filter(|current| current != name) {
            let subject = Subject::Secret(&current);
            let mut current_name_call = Call::begin(self, reader, Action::Info, subject, deadline).await?;
            current_name_call.require(Right::Get, Some(old.version)).await?;
            current_name_call.detail = Some(format!("recovery from a backup to {}", audit_name(name)));
            let read = MetadataRead::Secret(SecretRef::Id(old.secret));
            current_name_call.execute(Operation::Look(read)).await?;
        }

        let now_ms = view.time_ms().max(freshness.time_ms);
        let has_this_value = |record: &VersionRecord| {
            let digest = record.digest.as_ref();
            digest.is_some_and(|digest| keyring.check_digest(old.secret, value.as_bytes(), digest).is_ok())
        };
        let current = view.version(&old.secret, old.version)?.filter(has_this_value);
        let obstacle = fate(secret.as_ref(), current.as_ref(), now_ms);
        let number = old.version.get();
        if let Some(obstacle) = obstacle.filter(|_| !force) {
            return Err(invalid(&format!(
                "version {number} {obstacle}; to bring its value back anyway, use --force"
            )));
        }
        let record = current.unwrap_or_else(|| old.record.clone());
        let (time, entry) = (format_time_ms(checkpoint.date_ms()), checkpoint.entry);
        let force_note = obstacle
            .map(|obstacle| format!(", although it {obstacle}"))
            .unwrap_or_default();
        let remaining_ms = record
            .expires_ms
            .map(|expires_ms| expires_ms.saturating_sub(now_ms));
        Ok(RecoveredValue {
            value,
            lifetime_ms: remaining_ms.filter(|remaining_ms| *remaining_ms > 0),
            disclosures: record.disclosures_left.map(|remaining| remaining.max(1)),
            record,
            source: (name.clone(), old.secret, old.version),
            detail: format!(
                "recovered version {number} from the backup of {time} (entry {entry}){force_note}"
            ),
        })
    }

    /// Writes a recovered value as a new version, under the mount's `rules`. It is staged unless the rules always activate.
    /// Requires `put`, and then also `activate`.
    pub async fn write_recovered(
        &self,
        writer: &Caller,
        name: &FullName,
        recovery: &RecoveredValue,
        mut rules: WriteRules,
        deadline: Instant,
    ) -> Result<WriteResult, OperationError> {
        self.check_size(&recovery.value)?;
        let mut call = Call::begin(self, writer, Action::Put, Subject::Secret(name), deadline).await?;
        call.require(Right::Put, None).await?;
        match rules.activation {
            Activation::Always => call.require(Right::Activate, None).await?,
            Activation::WhenNoneActive | Activation::Never => rules.activation = Activation::Never,
        }
        self.wait_briefly_for_version(FETCH, deadline).await?;
        call.detail = Some(recovery.detail.clone());
        let name_key = call.keyring.name_key(name);
        // Naming the active version satisfies a secret or mount that requires check-and-set.
        let view = self.cluster.view();
        let secret = view.secret_at(&name_key)?;
        let secret = secret.map(|secret| view.secret(&secret)).transpose()?.flatten();
        drop(view);
        let active = secret.and_then(|secret| secret.active);
        rules.follows = active.map_or(CasCondition::Nothing, CasCondition::Version);
        rules.same_value = SameValue::Store;
        (rules.lifetime_ms, rules.disclosures) = (recovery.lifetime_ms, recovery.disclosures);
        let has_limit = rules.lifetime_ms.is_some() || rules.disclosures.is_some();
        rules.on_end = has_limit.then_some(recovery.record.on_end);
        let mut options = PutOptions {
            preconditions: rules.follows.precondition(name_key).into_iter().collect(),
            ..PutOptions::default()
        };
        let (source, secret, version) = &recovery.source;
        if source != name {
            let mut source_call =
                Call::begin(self, writer, Action::Get, Subject::Secret(source), deadline).await?;
            source_call.detail = Some(format!("recovery from a backup to {}", audit_name(name)));
            // This operation logs a read of a version without resolving it. The source may have been destroyed.
            options
                .before
                .push(source_call.step(Operation::Look(MetadataRead::RepeatedReads {
                    place: call.keyring.name_key(source),
                    secret: *secret,
                    version: *version,
                })));
        }
        if rules.obeys_store {
            options.store = Some(self.current_store_settings(&call, &name.store_path()).await?);
        }
        match self
            .try_put(&call, name, name_key, &recovery.value, &rules, &options)
            .await?
        {
            Ok(put_result) => self.read_after_write(&call, name, put_result).await,
            Err(StepRejection::Precondition { .. } | StepRejection::Changed) => Err(OperationError::Changing),
            Err(rejection) => Err(rejection.into()),
        }
    }
}

/// Checks that this cluster, or one from which it was restored, signed a backup's statement.
fn verify_statement(
    statement: &str,
    view: &StateView,
    keyring: &Keyring,
    accepts_leaked_key: bool,
) -> Result<Checkpoint, OperationError> {
    let unverified_checkpoint = Checkpoint::read_unverified(statement).ok();
    let unverified_checkpoint = unverified_checkpoint.filter(|checkpoint| checkpoint.backup.is_some());
    let origin = unverified_checkpoint
        .ok_or_else(|| invalid("statement: is not the signature of a backup"))?
        .origin;
    let log = Log::of(view, keyring)?;
    if origin != log.name && !log.continues.iter().any(|earlier| earlier.log == origin) {
        return Err(invalid("the backup is of another cluster"));
    }
    let open = |key: &CheckpointKey| Checkpoint::open(statement, &[key.verifier_key()]).ok();
    if let Some(checkpoint) = open(&CheckpointKey::of_log(keyring, &origin)) {
        return Ok(checkpoint);
    }
    match CheckpointKey::former_of_log(keyring, &origin)
        .iter()
        .find_map(open)
    {
        Some(checkpoint) if accepts_leaked_key => Ok(checkpoint),
        Some(_) => Err(invalid(
            "the backup was signed with a key that was replaced after a leak; if you trust the file, use --force",
        )),
        None => Err(invalid(
            "the backup's signature is not this cluster's: the file was altered",
        )),
    }
}

/// Why a version must not come back by accident. `None`: it is available, or can be undeleted or enabled.
fn fate(secret: Option<&SecretRecord>, version: Option<&VersionRecord>, now_ms: u64) -> Option<&'static str> {
    const DESTROYED: Option<&str> = Some("has since been destroyed");
    let Some((secret, version)) = secret.zip(version) else {
        return DESTROYED;
    };
    let version_until_ms = match version.state {
        VersionState::Deleted { until_ms } | VersionState::DeletedDisabled { until_ms } => until_ms,
        VersionState::Enabled | VersionState::Disabled | VersionState::Destroyed => None,
    };
    let mut recoverable_until_ms = secret
        .deleted
        .map(|deletion| deletion.until_ms)
        .into_iter()
        .chain(version_until_ms);
    if recoverable_until_ms.any(|until_ms| until_ms <= now_ms) {
        DESTROYED
    } else if version.disclosures_left == Some(0) {
        Some("is used up")
    } else if version.has_ended(now_ms) {
        Some("has expired")
    } else {
        // A copy would have reads of its own.
        version.disclosures_left.map(|_| "has a read limit")
    }
}

fn invalid(message: &str) -> OperationError {
    OperationError::Invalid(message.to_owned())
}
