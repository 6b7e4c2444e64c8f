//! Finds a mount's keys, and resolves the version numbers of requests against a key's settings.

use crate::settings::KeySettings;
use conclave_api::AppState;
use conclave_cluster::model::Version;
use conclave_key_algorithms::{ExportType, KeyType};
use conclave_service::{
    keys::{Key, KeyRecord},
    operations::OperationError,
};
use conclave_types::name::{FullName, SecretName, StorePath};
use conclave_vault::{
    address::{MountAddress, RequestTarget},
    call::Call,
    errors::VaultError,
    logins::names::is_valid_name,
};
use futures::{FutureExt, future::BoxFuture};
use std::sync::Arc;
use tokio::time::Instant;

/// The number of records that a scan holds in memory.
const SCAN_PAGE_SIZE: usize = 1_024;

/// A key, as of one revision of its record.
pub(crate) struct TransitKey {
    pub(crate) stored: Key,
    pub(crate) settings: Arc<KeySettings>,
}

/// Why a request cannot have a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum VersionError {
    Negative,
    /// It is above the latest version.
    TooNew,
    /// It is below the minimum that applies.
    TooOld,
    /// A restore of the cluster skipped its number.
    Missing,
}

impl TransitKey {
    /// Finds a key without a read barrier, so the key may be outdated. Its use then fails with `Changing`, but a request
    /// that the key's settings reject needs [`confirm`](crate::versions::confirm). `None` comes after a barrier.
    pub(crate) async fn find(call: &Call, name: &FullName) -> Result<Option<Self>, VaultError> {
        match Self::find_local(&call.app, name).await? {
            Some(key) => Ok(Some(key)),
            None => Self::current(call, name).await,
        }
    }

    /// Finds a key in this node's applied state.
    pub(crate) async fn find_local(app: &AppState, name: &FullName) -> Result<Option<Self>, VaultError> {
        Self::parse(app.operations.find_key(name, app.deadline()).await?)
    }

    /// Finds a key after a read barrier, without an audit entry.
    pub(crate) async fn current(call: &Call, name: &FullName) -> Result<Option<Self>, VaultError> {
        Self::parse(
            call.app
                .operations
                .current_key(&call.caller, name, call.deadline())
                .await?,
        )
    }

    /// Finds a key after a read barrier, and audits a read of its metadata.
    pub(crate) async fn read(call: &Call, name: &FullName) -> Result<Option<Self>, VaultError> {
        Self::parse(
            call.app
                .operations
                .read_key(&call.caller, name, call.deadline())
                .await?,
        )
    }

    fn parse(stored: Option<Key>) -> Result<Option<Self>, VaultError> {
        let Some(stored) = stored else {
            return Ok(None);
        };
        let settings = stored.record.settings()?;
        Ok(Some(Self { stored, settings }))
    }

    pub(crate) fn name(&self) -> &str {
        self.stored.name.name.as_str()
    }

    pub(crate) fn key_type(&self) -> KeyType {
        self.settings.spec.key_type
    }

    pub(crate) fn latest(&self) -> Version {
        self.stored.record.latest()
    }

    /// The versions from `min_decryption_version` on, in ascending order.
    pub(crate) fn usable_versions(&self) -> Vec<Version> {
        let versions = self.stored.record.versions();
        versions
            .filter(|version| version.get() >= self.settings.min_decryption_version)
            .collect()
    }

    /// The version for a new ciphertext, signature or HMAC. `key_version` 0 selects the latest.
    pub(crate) fn version_for_output(&self, key_version: i64) -> Result<Version, VersionError> {
        match key_version {
            0 => Ok(self.latest()),
            1.. if key_version < i64::from(self.settings.min_encryption_version) => Err(VersionError::TooOld),
            _ => self.usable_version(key_version),
        }
    }

    /// The version with this number, unless it is below `min_decryption_version`.
    pub(crate) fn usable_version(&self, number: i64) -> Result<Version, VersionError> {
        if number < 0 {
            return Err(VersionError::Negative);
        }
        if number > i64::from(self.latest().get()) {
            return Err(VersionError::TooNew);
        }
        if number < i64::from(self.settings.min_decryption_version) {
            return Err(VersionError::TooOld);
        }
        let version = u32::try_from(number).ok().and_then(Version::new);
        version
            .filter(|version| self.stored.record.has_version(*version))
            .ok_or(VersionError::Missing)
    }
}

/// The name of a mount's key. Names are case-sensitive.
pub(crate) fn full_name(address: &MountAddress, name: &str) -> Result<FullName, VaultError> {
    const RULE: &str =
        "a key's name has up to 512 letters, digits and underscores, with hyphens and dots between them";
    let name = parse_name(name).ok_or_else(|| VaultError::field("name", RULE))?;
    Ok(address.store().secret(name))
}

/// The name of the key in the request's path, which is the one that policies authorized.
pub(crate) fn name_from_path(call: &Call) -> Result<FullName, VaultError> {
    full_name(
        &call.address,
        name_in_path(call.address.rest()).unwrap_or_default(),
    )
}

/// The key that a path within a mount is about. For `byok-export` it is the exported one.
pub(crate) fn name_in_path(path: &str) -> Option<&str> {
    let mut segments = path.split('/');
    let name = match segments.next()? {
        "keys" | "deleted-keys" | "backup" | "restore" => segments.next(),
        "encrypt" | "decrypt" | "rewrap" | "sign" | "verify" | "hmac" => segments.next(),
        "datakey" | "export" | "byok-export" => segments.nth(1),
        _ => None,
    };
    name.filter(|name| is_valid_name(name))
}

/// Whether a path within a mount returns the key itself. Plaintexts, signatures and public keys do not reveal it.
pub(crate) fn is_revealed_at(path: &str) -> bool {
    let mut segments = path.split('/');
    match (segments.next(), segments.next()) {
        (Some("backup" | "byok-export"), _) => true,
        (Some("export"), Some(part)) => ExportType::parse(part).is_ok_and(ExportType::is_secret),
        _ => false,
    }
}

fn parse_name(name: &str) -> Option<SecretName> {
    SecretName::copy_of(name).ok().filter(|_| is_valid_name(name))
}

/// The existence check of `encrypt`. To save a read barrier, it trusts a key in this node's applied state. That is safe,
/// because [`upsert`](crate::creation::upsert) checks for `create` again.
pub(crate) fn exists<'a>(
    app: &'a AppState,
    target: &'a RequestTarget,
    deadline: Instant,
) -> BoxFuture<'a, Result<bool, OperationError>> {
    async move {
        let name = target.rest().and_then(name_in_path).and_then(parse_name);
        let (Some(located_mount), Some(name)) = (&target.mounted, name) else {
            // The handler rejects an invalid name with a better message.
            return Ok(true);
        };
        let name = located_mount.store().secret(name);
        if app.operations.find_key(&name, deadline).await?.is_some() {
            return Ok(true);
        }
        app.cluster.read_barrier(deadline).await?;
        Ok(app.operations.find_key(&name, deadline).await?.is_some())
    }
    .boxed()
}

/// The names of the keys of a mount that `is_match` selects, from this node's applied state. The wrapping key is left out.
pub(crate) async fn scan(
    app: &AppState,
    store: &StorePath,
    is_match: &(dyn Fn(&KeyRecord) -> bool + Sync),
) -> Result<Vec<SecretName>, VaultError> {
    let (mut names, mut after) = (Vec::new(), None);
    loop {
        let page = app
            .operations
            .list_keys(store, after.as_ref(), SCAN_PAGE_SIZE, app.deadline())
            .await?;
        after = page.picked.last().map(|(name, _)| name.clone());
        for (name, record) in page.picked {
            if is_valid_name(name.as_str()) && is_match(&record) {
                names.push(name);
            }
        }
        if !page.has_more {
            return Ok(names);
        }
    }
}
