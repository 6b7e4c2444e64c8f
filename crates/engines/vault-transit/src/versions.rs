//! The stored form of a key's versions, and the audited ways to their material.

use crate::{errors::key_error, key::TransitKey};
use conclave_cluster::model::Version;
use conclave_key_algorithms::{
    CertificateChain, KeyMaterial, KeyType, PublicKey, decode_base64, encode_base64,
};
use conclave_key_monitor::metric_definitions::count_items;
use conclave_service::{
    keys::{KeyMaterial as StoredMaterial, KeyVersion, NewKeyVersion, VersionUse},
    operations::OperationError,
};
use conclave_types::plaintext::Plaintext;
use conclave_vault::{call::Call, errors::VaultError};
use serde::{Deserialize, Serialize};
use std::{mem, sync::Arc};

/// How a use is audited.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Logging {
    /// Repeated calls share an entry, unless the key has `log_every_use`.
    Windowed,
    EachCall,
}

/// Audits these uses, and then returns the material for each, in order. Fails with `Changing` if `key` is outdated.
pub(crate) async fn use_versions(
    call: &Call,
    key: &TransitKey,
    uses: &[VersionUse],
    logging: Logging,
) -> Result<Vec<Arc<KeyMaterial>>, VaultError> {
    let materials = open_versions(call, key, uses, logging).await?;
    for version_use in uses {
        count_items(version_use.operation, version_use.items);
    }
    Ok(materials)
}

async fn open_versions(
    call: &Call,
    key: &TransitKey,
    uses: &[VersionUse],
    logging: Logging,
) -> Result<Vec<Arc<KeyMaterial>>, VaultError> {
    let (operations, deadline) = (&call.app.operations, call.deadline());
    // Without uses there is no command, so only the read barrier of a window checks the caller and the key.
    if uses.is_empty() || (logging == Logging::Windowed && !key.settings.log_every_use) {
        let parse = |stored: StoredMaterial| decode(&stored);
        let materials = operations.use_key_in_window(&call.caller, &key.stored, uses, parse, deadline);
        return Ok(materials.await?);
    }
    let stored_materials = operations
        .use_key(&call.caller, &key.stored, uses, deadline)
        .await?;
    stored_materials
        .iter()
        .map(|stored| Ok(Arc::new(decode(stored)?)))
        .collect()
}

/// Like [`use_versions`], for one item and one version, with an audit entry of its own.
pub(crate) async fn use_once(
    call: &Call,
    key: &TransitKey,
    version: Version,
    operation: &'static str,
) -> Result<Arc<KeyMaterial>, VaultError> {
    let mut materials =
        use_versions(call, key, &single_uses(&[version], operation), Logging::EachCall).await?;
    materials.pop().ok_or_else(|| corruption().into())
}

/// One item for each of these versions.
pub(crate) fn single_uses(versions: &[Version], operation: &'static str) -> Vec<VersionUse> {
    let to_use = |&version: &Version| VersionUse {
        version,
        operation,
        items: 1,
    };
    versions.iter().map(to_use).collect()
}

/// Checks after a read barrier that the caller is still authorized. Fails with `Changing` if `key` is outdated.
pub(crate) async fn confirm(call: &Call, key: &TransitKey) -> Result<(), VaultError> {
    use_versions(call, key, &[], Logging::Windowed).await.map(drop)
}

pub(crate) fn decode(stored: &StoredMaterial) -> Result<KeyMaterial, OperationError> {
    KeyMaterial::decode(stored.material.as_bytes()).map_err(|_| corruption())
}

/// The form in which a version is stored, with the current time.
pub(crate) fn encode(material: &KeyMaterial, certificate_chain: Option<&CertificateChain>) -> NewKeyVersion {
    let public = material.public_key().map(|public_key| PublicPart {
        public_key: encode_base64(public_key.as_bytes()).as_str().to_owned(),
        has_private_key: material.has_private_key(),
        certificate_chain: certificate_chain
            .map(CertificateChain::to_pem)
            .unwrap_or_default(),
    });
    NewKeyVersion {
        material: Plaintext::new(mem::take(&mut *material.encode())),
        public: public.as_ref().map(PublicPart::encode).unwrap_or_default(),
        created_ms: None,
    }
}

/// What can be read of a version of an asymmetric key without a use. Symmetric keys store an empty string instead.
#[derive(Serialize, Deserialize)]
pub(crate) struct PublicPart {
    /// [`PublicKey::as_bytes`] in base64.
    public_key: String,
    /// False if only the public key was imported.
    pub(crate) has_private_key: bool,
    /// In PEM. Empty if there is none.
    pub(crate) certificate_chain: String,
}

impl PublicPart {
    /// Reads that of one version from this node's applied state.
    pub(crate) async fn read(call: &Call, key: &TransitKey, version: Version) -> Result<Self, VaultError> {
        let key_versions = metadata(call, key, &[version]).await?;
        Self::decode(key_versions.first().ok_or_else(corruption)?)
    }

    pub(crate) fn decode(key_version: &KeyVersion) -> Result<Self, VaultError> {
        serde_json::from_str(&key_version.public).map_err(|_| corruption().into())
    }

    pub(crate) fn encode(&self) -> String {
        serde_json::to_string(self).expect("strings and flags serialize")
    }

    pub(crate) fn public_key(&self, key_type: KeyType) -> Result<PublicKey, VaultError> {
        let bytes = decode_base64(&self.public_key).ok_or_else(corruption)?;
        PublicKey::from_bytes(key_type, &bytes).map_err(|_| corruption().into())
    }
}

/// The certificate chain of a version of any type.
pub(crate) fn certificate_chain(key_version: &KeyVersion) -> Result<Option<CertificateChain>, VaultError> {
    if key_version.public.is_empty() {
        return Ok(None);
    }
    let pem = Some(PublicPart::decode(key_version)?.certificate_chain).filter(|pem| !pem.is_empty());
    pem.map(|pem| CertificateChain::parse(&pem).map_err(key_error))
        .transpose()
}

/// The creation times and public parts of these versions, from this node's applied state.
pub(crate) async fn metadata(
    call: &Call,
    key: &TransitKey,
    versions: &[Version],
) -> Result<Vec<KeyVersion>, VaultError> {
    Ok(call
        .app
        .operations
        .key_versions(&key.stored, versions, call.deadline())
        .await?)
}

fn corruption() -> OperationError {
    OperationError::Damaged("a version of a transit key cannot be parsed".to_owned())
}
