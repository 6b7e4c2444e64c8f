//! Finds the version with which a key of identity tokens signs. Its latest version is only published.

use crate::{ReportError, ReportOutput};
use conclave_cluster::model::Version;
use conclave_service::{keys::key_of_secret, mounts::is_key_store, operations::Operations};
use conclave_types::name::{FullName, SecretName};
use serde::Deserialize;
use tokio::time::Instant;

/// The part of an identity key's settings that reports need.
#[derive(Deserialize)]
struct SigningSettings {
    signing: Version,
}

/// Whether a secret has the versions of an identity key. A store's name starts with its mount's type.
pub(crate) fn is_identity_key(name: &FullName) -> bool {
    is_key_store(&name.store) && name.store.as_str().starts_with("identity_")
}

/// The signing version of the key whose versions are in the secret `name`. `None` if that key was deleted.
pub(crate) fn signing_version(
    operations: &Operations,
    name: &FullName,
    output: &ReportOutput,
    deadline: Instant,
) -> Result<Option<Version>, ReportError> {
    let key_name = key_of_secret(name.name.as_str()).and_then(|(key_name, _)| SecretName::new(key_name).ok());
    let Some(key_name) = key_name else {
        return Ok(None);
    };
    let key_name = FullName {
        name: key_name,
        ..name.clone()
    };
    let key = output.block_on(operations.find_key(&key_name, deadline))?;
    // A later key can have the same name.
    let Some(key) = key.filter(|key| key.secret_name == *name) else {
        return Ok(None);
    };
    Ok(Some(key.record.settings::<SigningSettings>()?.signing))
}
