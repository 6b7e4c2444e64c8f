//! Rotates keys. A rotation is one command on the key's record, so of several nodes that attempt it, one succeeds.

use super::{
    NamedKey,
    named_key::{all_records, generate_version},
    public_keys::VerificationKey,
    settings::KeySettings,
};
use crate::{current_time_ms, issuer, metric_definitions};
use conclave_api::AppState;
use conclave_cluster::command::Precondition;
use conclave_jobs::JobSchedule;
use conclave_service::{
    keys::{KeyChange, KeyRecord},
    operations::{Caller, OperationError},
};
use conclave_vault::{
    errors::{VaultError, invalid},
    key_errors::is_changing,
    mount_jobs::{MountJob, MountRun},
};
use futures::{FutureExt, future::BoxFuture};
use serde_json::json;
use std::time::Duration;

pub(crate) const ROTATION_JOB: MountJob = MountJob {
    name: "identity-key-rotation",
    schedule: JobSchedule {
        interval: Duration::from_secs(30),
        takeover_delay: Duration::from_secs(2 * 60),
    },
    run: rotate_due_keys,
};

/// The maximum number of retired versions that a request can leave. Automatic rotation adds at most eleven more.
const RETIRED_MAX: usize = 100;

/// Retires the version that signs, makes the next one sign, and adds a new next one.
pub(super) struct Rotation<'a> {
    pub(super) description: &'a str,
    /// The key's settings from now on.
    pub(super) settings: KeySettings,
    /// How long the version that signed until now still verifies.
    pub(super) verification_ttl_ms: u64,
    pub(super) precondition: Option<Precondition>,
}

impl Rotation<'_> {
    /// Fails if the key has too many published versions for a rotation on request.
    pub(super) fn check_capacity(&self, now_ms: u64) -> Result<(), VaultError> {
        let retired = self
            .settings
            .retired
            .iter()
            .filter(|(_, until_ms)| now_ms < *until_ms);
        if retired.count() < RETIRED_MAX || self.verification_ttl_ms == 0 {
            return Ok(());
        }
        Err(invalid(format!(
            "the key has {RETIRED_MAX} rotated public keys; wait until one expires, or rotate with verification_ttl=0"
        )))
    }

    /// # Errors
    /// `Changing` if the key has changed since it was found.
    pub(super) async fn execute(
        self,
        app: &AppState,
        caller: &Caller,
        key: &NamedKey,
    ) -> Result<(), VaultError> {
        let mut settings = self.settings;
        let (operations, mut stored) = (&app.operations, key.stored.clone());
        let new_version = generate_version(settings.algorithm).await?;
        let next_versions = operations
            .key_versions(&stored, &[stored.record.latest()], app.deadline())
            .await?;
        // The next version has signed nothing, so it can be replaced. If the request ends after that, the key still works
        // with its former settings, and its next rotation replaces that version again.
        if VerificationKey::of(&next_versions[0])?.algorithm != settings.algorithm {
            let replacement = generate_version(settings.algorithm).await?;
            let change = KeyChange {
                description: "key created as the next one, for another algorithm",
                new_version: Some(&replacement),
                ..KeyChange::default()
            };
            let record = operations
                .change_key(caller, &stored, &change, app.deadline())
                .await?;
            let is_same = |current: &KeyRecord| json!(current) == json!(*record);
            let current_key = operations.find_key(&stored.name, app.deadline()).await?;
            stored = current_key
                .filter(|key| is_same(&key.record))
                .ok_or(OperationError::Changing)?;
        }

        let now_ms = current_time_ms(app).await?;
        settings
            .retired
            .push((settings.signing, now_ms.saturating_add(self.verification_ttl_ms)));
        settings.retired.retain(|(_, until_ms)| now_ms < *until_ms);
        settings.signing = stored.record.latest();
        let change = KeyChange {
            description: self.description,
            settings: Some(json!(settings)),
            trim_below: Some(
                settings
                    .retired
                    .first()
                    .map_or(settings.signing, |(version, _)| *version),
            ),
            new_version: Some(&new_version),
            precondition: self.precondition,
            ..KeyChange::default()
        };
        operations
            .change_key(caller, &stored, &change, app.deadline())
            .await?;
        Ok(())
    }
}

/// When a key's next version takes over, in state time.
pub(super) fn next_rotation_ms(record: &KeyRecord, settings: &KeySettings) -> u64 {
    record
        .latest_stored_ms
        .saturating_add(settings.rotation_period_ms)
}

fn rotate_due_keys(run: &MountRun) -> BoxFuture<'_, Result<(), VaultError>> {
    async move {
        let (app, mount) = (&run.app, &run.address.mounted);
        let (mut result, mut oldest_due_ms) = (Ok(()), u64::MAX);
        if mount.namespace.is_root() {
            result = issuer::follow_development_node(app)
                .await
                .map_err(VaultError::from);
        }
        for (name, record) in all_records(app, mount).await? {
            // A key whose settings are corrupt is due, so that its failure is reported.
            let due_ms = record.settings().map_or(record.latest_stored_ms, |settings| {
                next_rotation_ms(&record, &settings)
            });
            if !run.is_due(due_ms) {
                oldest_due_ms = oldest_due_ms.min(due_ms);
                continue;
            }
            // One key's failure must not block the others. The next run decides about a key that has changed.
            let rotation = rotate_if_due(run, name.as_str()).await;
            if rotation.is_err() && !is_changing(&rotation) {
                metric_definitions::count_rotation_failure();
                oldest_due_ms = oldest_due_ms.min(due_ms);
                result = result.and(rotation);
            }
        }
        let overdue_ms = match oldest_due_ms {
            u64::MAX => 0,
            due_ms => current_time_ms(app).await?.saturating_sub(due_ms),
        };
        metric_definitions::set_overdue(&mount.mount.accessor, Duration::from_millis(overdue_ms));
        result
    }
    .boxed()
}

async fn rotate_if_due(run: &MountRun, name: &str) -> Result<(), VaultError> {
    let key = NamedKey::find(&run.app, &run.address.mounted, name).await?;
    let Some(key) = key.filter(|key| run.is_due(next_rotation_ms(&key.stored.record, &key.settings))) else {
        return Ok(());
    };
    let rotation = Rotation {
        description: "key rotated automatically",
        settings: KeySettings::clone(&key.settings),
        verification_ttl_ms: key.settings.verification_ttl_ms,
        precondition: None,
    };
    rotation.execute(&run.app, &run.caller, &key).await
}
