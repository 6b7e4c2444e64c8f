//! Changes a key: its settings, its versions and their public data.

use super::{
    command::{commit, described_step, record_steps},
    record::{Key, KeyRecord},
    version::{NewKeyVersion, encrypt_metadata},
};
use crate::operations::{Caller, OperationError, Operations};
use conclave_audit::Subject;
use conclave_cluster::{
    apply::CHANGED_VERSIONS_MAX,
    command::{Operation, Precondition, SecretRef, VersionChange},
    model::{Action, Version},
};
use futures::{FutureExt, future::BoxFuture};
use serde_json::Value;
use std::sync::Arc;
use tokio::time::Instant;

/// Changes of one key, which apply atomically. `None` changes nothing.
#[derive(Default)]
pub struct KeyChange<'a> {
    /// What the audit entries say was done, such as `key rotated`.
    pub description: &'a str,
    /// The engine's new settings.
    pub settings: Option<Value>,
    /// New public data for an existing version.
    pub public: Option<(Version, &'a str)>,
    /// Destroys the versions below this number.
    pub trim_below: Option<Version>,
    /// A version to add as the latest.
    pub new_version: Option<&'a NewKeyVersion>,
    /// A precondition on another record. If it fails, the result is `Changing`.
    pub precondition: Option<Precondition>,
}

impl Operations {
    /// Changes a key, and returns its new record. Of concurrent changes to one revision, on any nodes, one succeeds.
    ///
    /// # Errors
    /// `Changing` if the key has changed since it was found.
    pub fn change_key<'a>(
        &'a self,
        caller: &'a Caller,
        key: &'a Key,
        change: &'a KeyChange<'a>,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<Arc<KeyRecord>, OperationError>> {
        async move {
            let subject = Subject::Secret(&key.secret_name);
            let call = self
                .begin_key_call(caller, Action::Configure, subject, deadline)
                .await?;
            let (name_key, secret) = (call.keyring.name_key(&key.secret_name), key.record.secret);
            let (at, mut record) = (SecretRef::At(name_key), KeyRecord::clone(&key.record));
            let mut operations = Vec::new();
            if let Some(settings) = &change.settings {
                record.set_settings(settings)?;
            }
            if let Some((version, public)) = change.public {
                for stored in self.key_versions(key, &[version], deadline).await? {
                    let configure = Operation::ConfigureVersion {
                        at,
                        version,
                        metadata: Some(encrypt_metadata(
                            &call.keyring,
                            secret,
                            public,
                            stored.created_ms,
                        )?),
                        lifetime_ms: None,
                        disclosures_left: None,
                        on_end: None,
                    };
                    operations.push((Action::Configure, configure));
                }
            }
            if let Some(oldest) = change.trim_below {
                for versions in record.trim(oldest)?.chunks(CHANGED_VERSIONS_MAX) {
                    let destroy = Operation::ChangeKnownVersions {
                        at,
                        versions: versions.to_vec(),
                        change: VersionChange::Destroy,
                    };
                    operations.push((Action::DeleteVersion, destroy));
                }
            }
            if let Some(new_version) = change.new_version {
                new_version.check_size()?;
                let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
                let restored_us = self.last_restore_us()?;
                let version = record.next_version(restored_us)?;
                record.push_version(version)?;
                record.latest_created_ms = new_version.created_ms.unwrap_or(now_ms);
                (record.latest_stored_ms, record.restored_us) = (now_ms, restored_us);
                let put = new_version.put(&call.keyring, (name_key, secret), version, now_ms)?;
                operations.push((Action::Put, Operation::Put(put)));
            }
            if operations.is_empty() {
                // The entry of the record's own step does not name the key's secret, so a search for the key would miss it.
                let configure = Operation::Configure {
                    at,
                    metadata: None,
                    settings: None,
                };
                operations.push((Action::Configure, configure));
            }
            let mut steps = Vec::new();
            for (action, operation) in operations {
                steps.push(described_step(&call, action, change.description, operation));
            }
            steps[0].preconditions.extend(change.precondition);
            steps.extend(record_steps(&call, &key.name, Some(&record))?);
            commit(&call, key.unchanged, steps).await?;
            Ok(Arc::new(record))
        }
        .boxed()
    }
}
