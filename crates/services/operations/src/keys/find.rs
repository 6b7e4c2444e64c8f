//! Finds and lists keys, and reads their metadata. Nothing here decrypts material.

use super::{
    record::{Key, KeyRecord, record_name},
    version::KeyVersion,
};
use crate::operations::{Caller, OperationError, Operations};
use conclave_audit::Subject;
use conclave_catalog::registry::{Page, RecordLookup};
use conclave_cluster::{
    command::MetadataRead,
    model::{Action, Version},
};
use conclave_seal::Keyring;
use conclave_types::{
    grants::Grants,
    name::{FullName, SecretName, StorePath},
};
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;
use tokio::time::Instant;

/// The names and records of some of a mount's keys.
type KeyPage = Page<(SecretName, Arc<KeyRecord>)>;

impl Operations {
    /// The caller for an engine's background job, such as automatic rotation.
    pub fn job_caller(&self) -> Caller {
        Caller {
            grants: Arc::new(Grants::all()),
            ..Caller::node_itself(self.cluster.name(), &self.node_name)
        }
    }

    /// Looks up a key in this node's applied state, which may be stale. It checks no permission and audits nothing.
    pub fn find_key<'a>(
        &'a self,
        name: &'a FullName,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Option<Key>, OperationError>> {
        async move {
            let RecordLookup { record, unchanged } = self.lookup_key(name, deadline).await?;
            let Some(record) = record else {
                return Ok(None);
            };
            Ok(Some(Key {
                name: name.clone(),
                secret_name: record.secret_name(name)?,
                record,
                unchanged,
            }))
        }
        .boxed()
    }

    pub(super) async fn lookup_key(
        &self,
        name: &FullName,
        deadline: Instant,
    ) -> Result<RecordLookup<KeyRecord>, OperationError> {
        let record_name = record_name(name);
        Ok(self
            .registry()
            .lookup(&name.namespace, &record_name, deadline)
            .await?)
    }

    /// Like [`Self::find_key`], after a read barrier that also checks the caller's authorization and spends a use of a
    /// limited token. It audits nothing.
    pub fn current_key<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Option<Key>, OperationError>> {
        async move {
            let call = self
                .begin_key_call(caller, Action::Info, Subject::Secret(name), deadline)
                .await?;
            call.read_barrier().await?;
            self.find_key(name, deadline).await
        }
        .boxed()
    }

    /// Like [`Self::current_key`], and audits a read of the key's metadata, even if it does not exist.
    pub fn read_key<'a>(
        &'a self,
        caller: &'a Caller,
        name: &'a FullName,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Option<Key>, OperationError>> {
        async move {
            let key = self.current_key(caller, name, deadline).await?;
            let audited_name = key.as_ref().map_or(name, |key| &key.secret_name);
            let subject = Subject::Secret(audited_name);
            let call = self
                .begin_key_call(caller, Action::Info, subject, deadline)
                .await?;
            let name_key = call.keyring.name_key(audited_name);
            if key.is_some() {
                call.audit_metadata_read(name_key, MetadataRead::Store(name_key))
                    .await?;
                return Ok(key);
            }
            match call.audit_failure(name_key, OperationError::NotFound).await {
                OperationError::NotFound => Ok(None),
                error => Err(error),
            }
        }
        .boxed()
    }

    /// The metadata of some of a key's versions, from this node's applied state. It audits nothing.
    ///
    /// # Errors
    /// `VersionNotFound` if the record lacks a version. `Changing` if one was destroyed after the key was found.
    pub fn key_versions<'a>(
        &'a self,
        key: &'a Key,
        versions: &'a [Version],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Vec<KeyVersion>, OperationError>> {
        async move {
            let (view, keyring, secret) = (self.cluster.view(), self.sealer.keyring()?, key.record.secret);
            let index = view.applied_index().unwrap_or(0);
            let mut key_versions = Vec::with_capacity(versions.len());
            for &version in versions {
                if !key.record.has_version(version) {
                    return Err(OperationError::VersionNotFound);
                }
                let stored = view
                    .version(&secret, version)?
                    .filter(|stored| stored.has_value());
                let stored = stored.ok_or(OperationError::Changing)?;
                let open = |keyring: &Keyring| {
                    KeyVersion::decrypt(
                        keyring,
                        secret,
                        (version, stored.made_ms),
                        stored.metadata.as_ref(),
                    )
                };
                key_versions.push(self.decrypt_with(&keyring, index, deadline, open).await?);
                tokio::task::coop::consume_budget().await;
            }
            Ok(key_versions)
        }
        .boxed()
    }

    /// Audits a listing of a mount's keys, and waits until this node has applied the entry.
    pub fn audit_key_listing<'a>(
        &'a self,
        caller: &'a Caller,
        store: &'a StorePath,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), OperationError>> {
        async move {
            let call = self
                .begin_key_call(caller, Action::List, Subject::Store(store), deadline)
                .await?;
            call.audit_read(MetadataRead::Store(call.keyring.store_name_key(store)))
                .await
        }
        .boxed()
    }

    /// Up to `limit` of a mount's keys that follow the key `after`, in hash order, from this node's applied state. It checks
    /// no permission and audits nothing.
    pub fn list_keys<'a>(
        &'a self,
        store: &'a StorePath,
        after: Option<&'a SecretName>,
        limit: usize,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<KeyPage, OperationError>> {
        async move {
            let after = after.map(|name| record_name(&store.secret(name.clone())));
            let pick = |record_name: &str, record: Arc<KeyRecord>| {
                let (_, name) = record_name.split_once('/')?;
                Some((SecretName::copy_of(name).ok()?, record))
            };
            let (namespace, folder) = (&store.namespace, store.store.as_str());
            let page = self
                .registry()
                .page(namespace, folder, after.as_deref(), limit, pick, deadline);
            Ok(page.await?)
        }
        .boxed()
    }
}
