//! Adds a generated version to a key: at `keys/NAME/rotate`, and after its `auto_rotate_period`.

use super::{
    change_key,
    keys::{MANAGED_KEY_ID, MANAGED_KEY_NAME},
    view,
};
use crate::{
    creation::generate_version,
    errors::{is_changing, retry_on_change},
    key::{self, TransitKey},
    settings::{KeySettings, NAME, NO_DRY_RUN},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action;
use conclave_jobs::JobSchedule;
use conclave_key_algorithms::KeySpec;
use conclave_service::keys::{KEY_VERSIONS_MAX, KeyChange, KeyRecord, NewKeyVersion};
use conclave_types::name::FullName;
use conclave_vault::{
    body::Body,
    call::Call,
    errors::{Reason, VaultError, invalid, rejected},
    fields::{Field, Fields},
    mount_jobs::{MountJob, MountRun},
    routes::RouteSpec,
};
use futures::{FutureExt, future::BoxFuture};
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Of several nodes that rotate one revision of a key, one succeeds.
pub(crate) const ROTATION_JOB: MountJob = MountJob {
    name: "transit-rotation",
    schedule: JobSchedule {
        interval: Duration::from_secs(60),
        takeover_delay: Duration::from_secs(10 * 60),
    },
    run: rotate_due_keys,
};

const FIELDS: [Field; 5] = [
    NAME,
    MANAGED_KEY_NAME,
    MANAGED_KEY_ID,
    NO_DRY_RUN,
    NO_DRY_RUN.in_query(),
];

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = RouteSpec::new("Adds a version to a key. It encrypts and signs from then on.")
        .write(Action::Put, rotate)
        .fields(&FIELDS);
    vec![("/transit/keys/{name}/rotate", route)]
}

async fn rotate(call: Call, body: Body) -> Result<ApiResponse, VaultError> {
    let (name, fields) = (key::name_from_path(&call)?, Fields::read(&body)?);
    // Generating can take seconds, so a retry reuses the version.
    let spec = rotatable_key(&call, &name).await?.settings.spec;
    let new_version = generate_version(spec).await?;
    retry_on_change(&call.app, || try_rotate(&call, &name, spec, &new_version)).await?;
    view::respond(&call, &name, &fields.warnings(&FIELDS)).await
}

async fn try_rotate(
    call: &Call,
    name: &FullName,
    spec: KeySpec,
    new_version: &NewKeyVersion,
) -> Result<(), VaultError> {
    let key = rotatable_key(call, name).await?;
    if key.settings.spec != spec {
        return Err(VaultError::Unfinished(
            "the key was replaced during its rotation; try again".to_owned(),
        ));
    }
    change_key(call, &key, &rotation_of(&key, "key rotated", new_version)).await
}

async fn rotatable_key(call: &Call, name: &FullName) -> Result<TransitKey, VaultError> {
    let key = TransitKey::current(call, name)
        .await?
        .ok_or_else(|| rejected(Reason::KeyNotFound, "key not found"))?;
    if !key.settings.may_rotate() {
        return Err(invalid(format!(
            "imported key {} does not allow rotation; add a version with import_version",
            key.name()
        )));
    }
    Ok(key)
}

/// The change that adds a generated version. As in Vault, the key then no longer counts as imported.
fn rotation_of<'a>(key: &TransitKey, description: &'a str, new_version: &'a NewKeyVersion) -> KeyChange<'a> {
    let mut change = version_addition(description, new_version);
    if key.settings.imported {
        let settings = KeySettings {
            imported: false,
            last_imported_version: key.latest().get(),
            ..KeySettings::clone(&key.settings)
        };
        change.settings = Some(settings.to_value());
    }
    change
}

pub(super) fn version_addition<'a>(description: &'a str, new_version: &'a NewKeyVersion) -> KeyChange<'a> {
    KeyChange {
        description,
        new_version: Some(new_version),
        ..KeyChange::default()
    }
}

fn rotate_due_keys(run: &MountRun) -> BoxFuture<'_, Result<(), VaultError>> {
    async move {
        let (store, mut result) = (run.address.store(), Ok(()));
        let next_due_ms = AtomicU64::new(u64::MAX);
        let is_match = |record: &KeyRecord| {
            next_due_ms.fetch_min(due_ms(record).unwrap_or(u64::MAX), Ordering::Relaxed);
            is_due(run, record)
        };
        let names = key::scan(&run.app, &store, &is_match).await?;
        run.set_idle_until(Some(next_due_ms.into_inner()));
        for name in names {
            // One key's failure must not block the others. The next run decides about a key that has changed.
            let rotation = rotate_if_due(run, &store.secret(name)).await;
            if !is_changing(&rotation) {
                result = result.and(rotation);
            }
        }
        result
    }
    .boxed()
}

async fn rotate_if_due(run: &MountRun, name: &FullName) -> Result<(), VaultError> {
    let key = TransitKey::find_local(&run.app, name).await?;
    let Some(key) = key.filter(|key| is_due(run, &key.stored.record)) else {
        return Ok(());
    };
    // Otherwise every run would generate a version in vain.
    if key.stored.record.version_count() >= KEY_VERSIONS_MAX {
        return Err(invalid(format!(
            "a key of the mount {} has {KEY_VERSIONS_MAX} versions, and is not rotated until it is trimmed",
            run.address.mounted.mount.accessor
        )));
    }
    let new_version = generate_version(key.settings.spec).await?;
    let change = rotation_of(&key, "key rotated automatically", &new_version);
    run.app
        .operations
        .change_key(&run.caller, &key.stored, &change, run.app.deadline())
        .await?;
    Ok(())
}

fn is_due(run: &MountRun, record: &KeyRecord) -> bool {
    due_ms(record).is_some_and(|due_ms| run.is_due(due_ms))
}

/// The state time of a key's next automatic rotation.
fn due_ms(record: &KeyRecord) -> Option<u64> {
    let settings = record.settings::<KeySettings>().ok()?;
    let period_ms = settings.auto_rotate_period_s.saturating_mul(1_000);
    (period_ms > 0 && settings.may_rotate()).then(|| record.latest_created_ms.saturating_add(period_ms))
}
