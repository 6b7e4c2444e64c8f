//! Reads what a put depends on: the settings of its store and of its secret, and the secret's metadata.

use super::PendingPut;
use crate::operations::{
    CasCondition, OperationError, StoreSettings, WriteRules, store_settings::EffectiveSettings,
};
use conclave_catalog::metadata::SecretMetadata;
use conclave_cluster::{
    command::Precondition,
    model::{Ciphertext, SecretId, Version},
};
use conclave_types::random::random_bytes;

/// What one attempt read. Its command is built from this.
pub(super) struct PutSettings {
    /// The ID of the existing secret, or a new one.
    pub(super) secret: SecretId,
    /// The store's settings, or the defaults if the put does not obey them.
    pub(super) store: StoreSettings,
    /// Fails the put if the store's settings were stale.
    pub(super) store_unchanged: Option<Precondition>,
    pub(super) effective: EffectiveSettings,
    /// `None`: the put changes nothing but its own version.
    pub(super) snapshot: Option<SecretSnapshot>,
}

/// What a put read of its secret. It applies to an existing secret only at this revision.
pub(super) struct SecretSnapshot {
    pub(super) revision: u64,
    /// The highest version number.
    pub(super) previous: Option<Version>,
    /// The secret's new metadata, if it changes.
    pub(super) metadata: Option<Ciphertext>,
}

/// How recent the state must be from which settings are read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Freshness {
    /// Possibly stale. The put must be optimistic.
    Local,
    /// After a read barrier.
    Current,
}

impl PendingPut<'_> {
    /// Reads the settings for one attempt. `None`: they may be stale, and the next attempt reads them again.
    pub(super) async fn read_settings(
        &mut self,
        is_first_attempt: bool,
    ) -> Result<Option<PutSettings>, OperationError> {
        let (store, store_unchanged) = self.read_store_settings().await?;
        if store.is_some_and(|store| store.check_and_set_required)
            && self.rules.follows == CasCondition::Anything
        {
            return self.retry_or_fail(OperationError::CheckAndSetRequired).await;
        }
        let effective = match (self.existing_id, &store) {
            (None, _) => EffectiveSettings::default(),
            (Some(secret), None) if is_first_attempt && store_unchanged.is_some() => {
                let effective = self.version_limit(secret, Freshness::Local).await?;
                self.is_optimistic = effective.secret_revision.is_some();
                effective
            }
            (Some(secret), None) => self.version_limit(secret, Freshness::Current).await?,
            (Some(secret), Some(store)) => {
                let mut effective = self.effective_settings(secret, store).await?;
                if !self.rules.obeys_store && store.keep_versions.is_none() {
                    // setec has no default retention, and must not lift that of the API that created the secret.
                    effective.settings = self.version_limit(secret, Freshness::Current).await?.settings;
                }
                effective
            }
        };
        let secret = self.existing_id.unwrap_or_else(|| SecretId(random_bytes()));
        let snapshot = match self.read_secret(secret).await {
            Ok(snapshot) => snapshot,
            Err(error) => return self.retry_or_fail(error).await,
        };
        if let (Some(snapshot), Some((_, revision))) = (&snapshot, &effective.settings)
            && snapshot.revision != *revision
        {
            // The two reads saw different revisions.
            return Ok(None);
        }
        Ok(Some(PutSettings {
            secret,
            store: store.unwrap_or_default(),
            store_unchanged,
            effective,
            snapshot,
        }))
    }

    /// The store's settings if the put obeys them, and the precondition that verifies a read from local state.
    async fn read_store_settings(
        &self,
    ) -> Result<(Option<StoreSettings>, Option<Precondition>), OperationError> {
        match (self.rules.obeys_store, self.options.store) {
            (true, Some(store)) => Ok((Some(store), None)),
            (true, None) => {
                let (store, precondition) = self.operations.local_store_settings(self.name_key)?;
                Ok((Some(store), self.is_optimistic.then_some(precondition)))
            }
            (false, _) => self.operations.opted_in_settings(self.call, self.name_key).await,
        }
    }

    /// Audits and returns an error that arose before a command was proposed. An optimistic put catches up and tries
    /// again instead, because no command would verify the error: a requirement may have been lifted, or the secret
    /// may exist by now.
    async fn retry_or_fail(&mut self, error: OperationError) -> Result<Option<PutSettings>, OperationError> {
        if !self.is_optimistic {
            return Err(self.call.audit_failure(self.name_key, error).await);
        }
        self.catch_up().await?;
        self.is_optimistic = false;
        Ok(None)
    }

    /// Reads from local state what the write changes besides its version, and runs the metadata hooks.
    async fn read_secret(&self, secret: SecretId) -> Result<Option<SecretSnapshot>, OperationError> {
        let Self {
            call,
            rules,
            options,
            existing_id,
            ..
        } = *self;
        let on_creation = options.on_creation.filter(|_| existing_id.is_none());
        let has_hooks = on_creation.is_some() || options.metadata_hook.is_some();
        if !rules.disable_previous && !has_hooks {
            return Ok(None);
        }
        let view = self.operations.cluster.view();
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
                let mut after = before.clone();
                for hook in on_creation.into_iter().chain(options.metadata_hook) {
                    hook(&mut after)?;
                }
                match after == before {
                    true => None,
                    false => Some(after.seal(&call.keyring, secret)?),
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
        secret: SecretId,
        store: &StoreSettings,
    ) -> Result<EffectiveSettings, OperationError> {
        let (cluster, call, rules) = (&self.operations.cluster, self.call, self.rules);
        if cluster.view().secret(&secret)?.is_none() {
            // This node is lagging.
            cluster.read_barrier(call.deadline).await?;
        }
        let view = cluster.view();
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
        secret: SecretId,
        freshness: Freshness,
    ) -> Result<EffectiveSettings, OperationError> {
        let (cluster, call) = (&self.operations.cluster, self.call);
        let keeps_by_number = || -> Result<_, OperationError> {
            let secret = cluster.view().secret_description(&secret)?;
            Ok(secret.map(|secret| secret.settings.keep_versions.is_some()))
        };
        let mut is_limited = keeps_by_number()?;
        if is_limited.is_none() {
            // This node is lagging.
            cluster.read_barrier(call.deadline).await?;
            is_limited = keeps_by_number()?;
        }
        if is_limited != Some(true) {
            return Ok(EffectiveSettings::default());
        }
        if freshness == Freshness::Current {
            cluster.read_barrier(call.deadline).await?;
        }
        let (store, _) = self.operations.local_store_settings(self.name_key)?;
        let view = cluster.view();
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
}
