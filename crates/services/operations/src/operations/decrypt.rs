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
    pub(crate) async fn decrypt_value(
        &self,
        name: &FullName,
        secret_read: &SecretRead,
        index: u64,
    ) -> Result<Plaintext, OperationError> {
        self.check_name(name, secret_read.secret, &secret_read.name, index)
            .await?;
        self.with_keys(index, |keyring| {
            keyring.decrypt_value(secret_read.secret, &secret_read.value, &secret_read.digest)
        })
        .await
    }

    /// A secret's metadata, or empty metadata if the caller lacks `info`.
    pub(crate) async fn visible_metadata(
        &self,
        name: &FullName,
        secret: SecretId,
        ciphertext: Option<&Ciphertext>,
        index: u64,
    ) -> Result<SecretMetadata, OperationError> {
        let may_see = self.caller.current_grants().allows(grants::Action::Info, name);
        let ciphertext = ciphertext.filter(|_| may_see);
        match self.decrypt_metadata(secret, ciphertext, index).await? {
            // Metadata in a newer format must not stop an older node from serving the value.
            Err(MetadataError::Later(_)) => Ok(SecretMetadata::default()),
            metadata => Ok(metadata?),
        }
    }

    /// Decrypts a secret's metadata without checking permissions.
    pub(crate) async fn decrypt_metadata(
        &self,
        secret: SecretId,
        ciphertext: Option<&Ciphertext>,
        index: u64,
    ) -> Result<Result<SecretMetadata, MetadataError>, OperationError> {
        match ciphertext {
            // Most secrets have no metadata.
            None => Ok(Ok(SecretMetadata::default())),
            Some(ciphertext) => {
                let open = |keyring: &Keyring| SecretMetadata::open(keyring, secret, ciphertext);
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
        let ciphertext = view.metadata.as_ref();
        let metadata = self
            .visible_metadata(name, view.secret, ciphertext, applied.index)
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
        let ciphertext = view.metadata.as_ref();
        let metadata = self
            .visible_version_metadata(name, secret, ciphertext, applied.index)
            .await?;
        Ok(VersionFacts::new(view, metadata, applied.time_ms))
    }

    /// A version's metadata, or empty metadata if the caller lacks `info`.
    async fn visible_version_metadata(
        &self,
        name: &FullName,
        secret: SecretId,
        ciphertext: Option<&Ciphertext>,
        index: u64,
    ) -> Result<VersionMetadata, OperationError> {
        let may_see = || self.caller.current_grants().allows(grants::Action::Info, name);
        let ciphertext = ciphertext.filter(|_| may_see());
        match self.decrypt_version_metadata(secret, ciphertext, index).await? {
            // Metadata in a newer format must not stop an older node from serving the value.
            Err(MetadataError::Later(_)) => Ok(VersionMetadata::default()),
            metadata => Ok(metadata?),
        }
    }

    /// Decrypts a version's metadata without checking permissions.
    pub(super) async fn decrypt_version_metadata(
        &self,
        secret: SecretId,
        ciphertext: Option<&Ciphertext>,
        index: u64,
    ) -> Result<Result<VersionMetadata, MetadataError>, OperationError> {
        let Some(ciphertext) = ciphertext else {
            return Ok(Ok(VersionMetadata::default()));
        };
        let open = |keyring: &Keyring| VersionMetadata::open(keyring, secret, ciphertext);
        Ok(VersionMetadata::read(&self.with_keys(index, open).await?))
    }

    /// Checks a secret's encrypted name. The name key alone does not prove which secret is stored under it.
    pub(crate) async fn check_name(
        &self,
        name: &FullName,
        secret: SecretId,
        ciphertext: &Ciphertext,
        index: u64,
    ) -> Result<(), OperationError> {
        let stored_name = self
            .with_keys(index, |keyring| keyring.decrypt_name(secret, ciphertext))
            .await?;
        if stored_name == *name {
            Ok(())
        } else {
            Err(OperationError::Damaged(
                "the secret stored under this name has a different name".to_owned(),
            ))
        }
    }

    /// Decrypts with this call's keyring, or with a newer one if another node has added a data key.
    pub(crate) async fn with_keys<T>(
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
    pub(crate) async fn decrypt_with<T>(
        &self,
        keyring: &Keyring,
        index: u64,
        deadline: Instant,
        open: impl Fn(&Keyring) -> Result<T, DecryptError>,
    ) -> Result<T, OperationError> {
        let plaintext = match open(keyring) {
            Err(DecryptError::UnknownTerm(_)) => open(&*self.sealer.keyring_as_of(index, deadline).await?),
            plaintext => plaintext,
        };
        plaintext.map_err(|error| OperationError::Damaged(error.to_string()))
    }
}
