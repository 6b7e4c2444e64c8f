//! Decrypts the results of commands: values, names, and the metadata of secrets and versions.

use super::{
    Call, OperationError, Operations, SecretDetails, SecretFacts, SecretMetadata, VersionFacts,
    VersionMetadata, call::LogPosition,
};
use conclave_catalog::metadata::MetadataError;
use conclave_cluster::{
    command::{SecretRead, SecretView, VersionView},
    model::{Ciphertext, SecretId},
};
use conclave_seal::{DecryptError, Keyring};
use conclave_types::{grants, name::FullName, plaintext::Plaintext};
use tokio::time::Instant;

impl Call<'_> {
    /// Decrypts a value, after checking that it belongs to the requested secret.
    pub async fn decrypt_value(
        &self,
        name: &FullName,
        disclosed: &SecretRead,
        index: u64,
    ) -> Result<Plaintext, OperationError> {
        self.check_name(name, disclosed.secret, &disclosed.name, index)
            .await?;
        self.with_keys(index, |keyring| {
            keyring.decrypt_value(disclosed.secret, &disclosed.value, &disclosed.digest)
        })
        .await
    }

    /// A secret's metadata, or empty metadata if the caller lacks `info`.
    pub async fn visible_metadata(
        &self,
        name: &FullName,
        secret: SecretId,
        sealed: Option<&Ciphertext>,
        index: u64,
    ) -> Result<SecretMetadata, OperationError> {
        let may_see = self.caller.current_grants().allows(grants::Action::Info, name);
        let sealed = sealed.filter(|_| may_see);
        match self.decrypt_metadata(secret, sealed, index).await? {
            // Metadata in a newer format must not stop an older node from serving the value.
            Err(MetadataError::Later(_)) => Ok(SecretMetadata::default()),
            opened => Ok(opened?),
        }
    }

    /// Decrypts a secret's metadata without checking permissions.
    pub async fn decrypt_metadata(
        &self,
        secret: SecretId,
        sealed: Option<&Ciphertext>,
        index: u64,
    ) -> Result<Result<SecretMetadata, MetadataError>, OperationError> {
        match sealed {
            // Most secrets have no metadata.
            None => Ok(Ok(SecretMetadata::default())),
            Some(sealed) => {
                let open = |keyring: &Keyring| SecretMetadata::open(keyring, secret, sealed);
                Ok(SecretMetadata::read(&self.with_keys(index, open).await?))
            }
        }
    }

    /// Decrypts the state machine's view of a secret and its versions.
    pub(super) async fn secret_details(
        &self,
        name: &FullName,
        view: &SecretView,
        applied: LogPosition,
    ) -> Result<SecretDetails, OperationError> {
        let mut versions = Vec::with_capacity(view.versions.len());
        for version in &view.versions {
            versions.push(self.version_facts(name, view.secret, version, applied).await?);
        }
        let sealed = view.metadata.as_ref();
        let metadata = self
            .visible_metadata(name, view.secret, sealed, applied.index)
            .await?;
        Ok(SecretDetails {
            secret: SecretFacts::new(name, view, metadata),
            versions,
            changed: None,
        })
    }

    /// Decrypts the state machine's view of a version.
    pub(super) async fn version_facts(
        &self,
        name: &FullName,
        secret: SecretId,
        view: &VersionView,
        applied: LogPosition,
    ) -> Result<VersionFacts, OperationError> {
        let sealed = view.metadata.as_ref();
        let metadata = self
            .visible_version_metadata(name, secret, sealed, applied.index)
            .await?;
        Ok(VersionFacts::new(view, metadata, applied.time_ms))
    }

    /// A version's metadata, or empty metadata if the caller lacks `info`.
    async fn visible_version_metadata(
        &self,
        name: &FullName,
        secret: SecretId,
        sealed: Option<&Ciphertext>,
        index: u64,
    ) -> Result<VersionMetadata, OperationError> {
        let may_see = || self.caller.current_grants().allows(grants::Action::Info, name);
        let sealed = sealed.filter(|_| may_see());
        match self.decrypt_version_metadata(secret, sealed, index).await? {
            // Metadata in a newer format must not stop an older node from serving the value.
            Err(MetadataError::Later(_)) => Ok(VersionMetadata::default()),
            opened => Ok(opened?),
        }
    }

    /// Decrypts a version's metadata without checking permissions.
    pub(super) async fn decrypt_version_metadata(
        &self,
        secret: SecretId,
        sealed: Option<&Ciphertext>,
        index: u64,
    ) -> Result<Result<VersionMetadata, MetadataError>, OperationError> {
        let Some(sealed) = sealed else {
            return Ok(Ok(VersionMetadata::default()));
        };
        let open = |keyring: &Keyring| VersionMetadata::open(keyring, secret, sealed);
        Ok(VersionMetadata::read(&self.with_keys(index, open).await?))
    }

    /// Checks a secret's encrypted name. The name key alone does not prove which secret is stored under it.
    pub async fn check_name(
        &self,
        name: &FullName,
        secret: SecretId,
        sealed: &Ciphertext,
        index: u64,
    ) -> Result<(), OperationError> {
        let stored = self
            .with_keys(index, |keyring| keyring.decrypt_name(secret, sealed))
            .await?;
        if stored == *name {
            Ok(())
        } else {
            Err(OperationError::Damaged(
                "the secret stored under this name has a different name".to_owned(),
            ))
        }
    }

    /// Decrypts with this call's keyring, or with a newer one if another node has added a data key.
    pub async fn with_keys<T>(
        &self,
        index: u64,
        open: impl Fn(&Keyring) -> Result<T, DecryptError>,
    ) -> Result<T, OperationError> {
        let (keyring, deadline) = (&self.keyring, self.deadline);
        self.operations.decrypt_with(keyring, index, deadline, open).await
    }
}

impl Operations {
    /// Decrypts with `keyring`, or with a newer one if another node has added a data key.
    pub(super) async fn decrypt_with<T>(
        &self,
        keyring: &Keyring,
        index: u64,
        deadline: Instant,
        open: impl Fn(&Keyring) -> Result<T, DecryptError>,
    ) -> Result<T, OperationError> {
        let opened = match open(keyring) {
            Err(DecryptError::UnknownTerm(_)) => open(&*self.sealer.keyring_as_of(index, deadline).await?),
            opened => opened,
        };
        opened.map_err(|error| OperationError::Damaged(error.to_string()))
    }
}
