//! Deletes, recovers and destroys keys.
//!
//! A deletion moves the key's record into the metadata of its secret, and soft-deletes that. So the name is free
//! immediately, and the sweep of soft-deleted secrets destroys the record together with the versions.

use super::{
    command::{commit, described_step, record_steps},
    record::{Key, KeyRecord, key_of_secret},
};
use crate::operations::{Call, Caller, OperationError, Operations};
use conclave_audit::{PlainRecord, SOFT_DELETE_DETAIL, Subject};
use conclave_catalog::{metadata::SecretMetadata, registry::Record};
use conclave_cluster::{
    command::{Operation, Precondition, SecretRef, Step},
    model::{Action, Ciphertext, SecretId},
    state::StateView,
};
use conclave_seal::{DecryptError, Keyring};
use conclave_types::name::{FullName, SecretName, StorePath};
use futures::{FutureExt, future::BoxFuture};
use std::{sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::Instant};

/// How long a deleted key can be recovered.
pub const KEY_RECOVERY_PERIOD: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// The number of name keys that are read together.
const SCAN_PAGE_SIZE: usize = 1024;

/// A key that is deleted and can be recovered.
#[derive(Clone)]
pub struct DeletedKey {
    /// Its mount's store, and its name.
    pub name: FullName,
    /// Its record as of the deletion.
    pub record: Arc<KeyRecord>,
    /// When it was deleted, in state time.
    pub deleted_ms: u64,
    /// Until when it can be recovered, in state time.
    pub until_ms: u64,
    /// The precondition that its secret is unchanged.
    unchanged: Precondition,
}

impl Operations {
    /// Deletes a key. It can be recovered for [`KEY_RECOVERY_PERIOD`], and is then destroyed.
    ///
    /// # Errors
    /// `Changing` if the key has changed since it was found.
    pub fn delete_key<'a>(
        &'a self,
        caller: &'a Caller,
        key: &'a Key,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        self.delete_key_if(caller, key, None, deadline)
    }

    /// Like [`Self::delete_key`], with a precondition on another record. If that fails, the result is `Changing` too.
    pub fn delete_key_if<'a>(
        &'a self,
        caller: &'a Caller,
        key: &'a Key,
        precondition: Option<Precondition>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        async move {
            let subject = Subject::Secret(&key.secret_name);
            let call = self
                .begin_key_call(caller, Action::Delete, subject, deadline)
                .await?;
            let mut steps = deletion_steps(&call, key)?;
            steps[0].preconditions.extend(precondition);
            steps.extend(record_steps(&call, &key.name, None)?);
            commit(&call, key.unchanged, steps).await
        }
        .boxed()
    }

    /// A mount's deleted keys, by name and then most recently deleted first. It is audited as a listing.
    pub fn deleted_keys<'a>(
        &'a self,
        caller: &'a Caller,
        store: &'a StorePath,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<DeletedKey>, OperationError>> {
        async move {
            self.audit_key_listing(caller, store, deadline).await?;
            let view = self.cluster.view();
            let keyring = self
                .sealer
                .keyring_as_of(view.applied_index().unwrap_or(0), deadline)
                .await?;
            let store = store.clone();
            let scan = spawn_blocking(move || scan_deleted(&view, &keyring, &store));
            scan.await.map_err(|_| OperationError::Stopping)?
        }
        .boxed()
    }

    /// Recovers a deleted key, with its settings and all its versions.
    ///
    /// # Errors
    /// `AlreadyExists` if another key has its name. `Changing` if it was recovered or destroyed since it was listed.
    pub fn recover_key<'a>(
        &'a self,
        caller: &'a Caller,
        deleted_key: &'a DeletedKey,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        async move {
            let DeletedKey { name, record, .. } = deleted_key;
            let secret_name = record.secret_name(name)?;
            let subject = Subject::Secret(&secret_name);
            let call = self
                .begin_key_call(caller, Action::Restore, subject, deadline)
                .await?;
            let lookup = self.lookup_key(name, deadline).await?;
            if lookup.record.is_some() {
                return Err(OperationError::AlreadyExists);
            }
            let restore = Operation::Restore {
                secret: record.secret,
                place: call.keyring.name_key(&secret_name),
            };
            let mut restore_step = described_step(&call, Action::Restore, "key recovered", restore);
            restore_step.preconditions.push(lookup.unchanged);
            let mut steps = vec![restore_step];
            steps.extend(record_steps(&call, name, Some(record.as_ref()))?);
            commit(&call, deleted_key.unchanged, steps).await
        }
        .boxed()
    }

    /// Destroys a deleted key permanently.
    ///
    /// # Errors
    /// `Changing` if it was recovered or destroyed since it was listed.
    pub fn destroy_key<'a>(
        &'a self,
        caller: &'a Caller,
        deleted_key: &'a DeletedKey,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        async move {
            let secret_name = deleted_key.record.secret_name(&deleted_key.name)?;
            let subject = Subject::Secret(&secret_name);
            let call = self
                .begin_key_call(caller, Action::Delete, subject, deadline)
                .await?;
            let destroy = Operation::Delete {
                at: SecretRef::Id(deleted_key.record.secret),
                recoverable_ms: None,
            };
            let step = described_step(&call, Action::Delete, "key destroyed", destroy);
            commit(&call, deleted_key.unchanged, vec![step]).await
        }
        .boxed()
    }
}

/// The steps that copy a key's record into its secret and soft-delete that. The call may be about another key.
pub(super) fn deletion_steps(call: &Call<'_>, key: &Key) -> Result<Vec<Step>, OperationError> {
    let step = |action, detail: String, operation| {
        let subject = Subject::Secret(&key.secret_name);
        let mut details = PlainRecord::new(call.caller, &call.operations.node_name, subject);
        details.detail = Some(detail.into());
        details.step_for(
            &call.operations.cluster,
            &call.keyring,
            call.caller,
            action,
            operation,
        )
    };
    let metadata = SecretMetadata {
        description: String::from_utf8_lossy(&key.record.write()).into_owned(),
        ..SecretMetadata::default()
    };
    let at = SecretRef::At(call.keyring.name_key(&key.secret_name));
    let keep_record = Operation::Configure {
        at,
        metadata: Some(metadata.seal(&call.keyring, key.record.secret)?),
        settings: None,
    };
    let delete = Operation::Delete {
        at,
        recoverable_ms: Some(KEY_RECOVERY_PERIOD.as_secs() * 1000),
    };
    Ok(vec![
        step(
            Action::Configure,
            "key settings retained for a recovery".to_owned(),
            keep_record,
        ),
        step(
            Action::Delete,
            format!("{SOFT_DELETE_DETAIL}: key deleted"),
            delete,
        ),
    ])
}

fn scan_deleted(
    view: &StateView,
    keyring: &Keyring,
    store: &StorePath,
) -> Result<Vec<DeletedKey>, OperationError> {
    let store_key = keyring.store_name_key(store);
    let (mut deleted_keys, mut after) = (Vec::<DeletedKey>::new(), None);
    loop {
        let page =
            view.list_name_keys_after(store_key.namespace, store_key.store, &[], after, SCAN_PAGE_SIZE)?;
        let Some((last, _)) = page.last() else {
            deleted_keys.sort_by(|a, b| a.name.cmp(&b.name).then(b.deleted_ms.cmp(&a.deleted_ms)));
            return Ok(deleted_keys);
        };
        after = Some(*last);
        // A soft-deleted secret owns a tombstone under its former name.
        let tombstones = page.iter().flat_map(|(_, row)| &row.tombstones);
        for secret in tombstones.filter_map(|tombstone| tombstone.secret) {
            let Some(stored) = view.secret(&secret)? else {
                continue;
            };
            // An incomplete import has no metadata.
            let deletion = stored
                .deleted
                .filter(|deletion| deletion.until_ms > view.time_ms());
            let Some((deletion, metadata)) = deletion.zip(stored.metadata.as_ref()) else {
                continue;
            };
            let (name, record) = decrypt_deleted(keyring, store, secret, (&stored.name, metadata))
                .map_err(|error| OperationError::Damaged(error.to_string()))?;
            deleted_keys.push(DeletedKey {
                name,
                record: Arc::new(record),
                deleted_ms: deletion.deleted_ms,
                until_ms: deletion.until_ms,
                unchanged: Precondition::Unchanged {
                    secret,
                    revision: stored.revision,
                },
            });
        }
    }
}

/// Decrypts the name and the record of a deleted key from those of its secret.
fn decrypt_deleted(
    keyring: &Keyring,
    store: &StorePath,
    secret: SecretId,
    (name, metadata): (&Ciphertext, &Ciphertext),
) -> Result<(FullName, KeyRecord), DecryptError> {
    let secret_name = keyring.decrypt_name(secret, name)?;
    let json = SecretMetadata::open(keyring, secret, metadata)?;
    let parse = || {
        let (name, _) = key_of_secret(secret_name.name.as_str())?;
        let record = KeyRecord::read(SecretMetadata::read(&json).ok()?.description.as_bytes())?;
        let name = store.secret(SecretName::copy_of(name).ok()?);
        (store.contains(&secret_name) && record.secret == secret).then_some((name, record))
    };
    parse().ok_or(DecryptError::Malformed)
}
