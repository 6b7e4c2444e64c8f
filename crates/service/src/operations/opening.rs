//! How a call opens what the cluster answered: values, names, and what callers say of secrets and versions.

use super::{
    Call, OperationError, Operations, SecretFacts, SecretMetadata, Seen, VersionFacts, VersionMetadata,
    call::Applied,
};
use conclave_catalog::metadata::MetadataError;
use conclave_cluster::{
    command::{Disclosed, SecretView, VersionView},
    model::{Sealed, SecretId},
};
use conclave_seal::{Keyring, OpenError};
use conclave_types::{grants, name::FullName, plaintext::Plaintext};
use tokio::time::Instant;

impl Call<'_> {
    /// Opens a disclosed value, once it is sure that it is the asked secret's.
    pub async fn open(
        &self,
        name: &FullName,
        disclosed: &Disclosed,
        index: u64,
    ) -> Result<Plaintext, OperationError> {
        self.check_name(name, disclosed.secret, &disclosed.name, index)
            .await?;
        self.with_keys(index, |keyring| {
            keyring.open_value(disclosed.secret, &disclosed.value, &disclosed.digest)
        })
        .await
    }

    /// What callers say of a secret, as far as this one may see it: that needs `info`.
    pub async fn shown_metadata(
        &self,
        name: &FullName,
        secret: SecretId,
        sealed: Option<&Sealed>,
        index: u64,
    ) -> Result<SecretMetadata, OperationError> {
        let may_see = self.caller.rights().allows(grants::Action::Info, name);
        let sealed = sealed.filter(|_| may_see);
        match self.open_metadata(secret, sealed, index).await? {
            // The value is there for earlier builds too.
            Err(MetadataError::Later(_)) => Ok(SecretMetadata::default()),
            opened => Ok(opened?),
        }
    }

    /// What callers say of a secret.
    pub async fn open_metadata(
        &self,
        secret: SecretId,
        sealed: Option<&Sealed>,
        index: u64,
    ) -> Result<Result<SecretMetadata, MetadataError>, OperationError> {
        match sealed {
            // Almost all have none.
            None => Ok(Ok(SecretMetadata::default())),
            Some(sealed) => {
                let open = |keyring: &Keyring| SecretMetadata::open(keyring, secret, sealed);
                Ok(SecretMetadata::read(&self.with_keys(index, open).await?))
            }
        }
    }

    /// What is said of a secret and of its versions, as the cluster showed them.
    pub(super) async fn seen(
        &self,
        name: &FullName,
        view: &SecretView,
        applied: Applied,
    ) -> Result<Seen, OperationError> {
        let mut versions = Vec::with_capacity(view.versions.len());
        for version in &view.versions {
            versions.push(self.version_facts(name, view.secret, version, applied).await?);
        }
        let sealed = view.metadata.as_ref();
        let metadata = self
            .shown_metadata(name, view.secret, sealed, applied.index)
            .await?;
        Ok(Seen {
            secret: SecretFacts::new(name, view, metadata),
            versions,
            changed: None,
        })
    }

    /// What is said of a version, as the cluster showed it.
    pub(super) async fn version_facts(
        &self,
        name: &FullName,
        secret: SecretId,
        view: &VersionView,
        applied: Applied,
    ) -> Result<VersionFacts, OperationError> {
        let sealed = view.metadata.as_ref();
        let metadata = self
            .shown_version_metadata(name, secret, sealed, applied.index)
            .await?;
        Ok(VersionFacts::new(view, metadata, applied.time_ms))
    }

    /// What callers say of a version, as far as this one may see it: that needs `info`.
    async fn shown_version_metadata(
        &self,
        name: &FullName,
        secret: SecretId,
        sealed: Option<&Sealed>,
        index: u64,
    ) -> Result<VersionMetadata, OperationError> {
        let may_see = || self.caller.rights().allows(grants::Action::Info, name);
        let sealed = sealed.filter(|_| may_see());
        match self.open_version_metadata(secret, sealed, index).await? {
            // The value is there for earlier builds too.
            Err(MetadataError::Later(_)) => Ok(VersionMetadata::default()),
            opened => Ok(opened?),
        }
    }

    /// What callers say of a version.
    pub(super) async fn open_version_metadata(
        &self,
        secret: SecretId,
        sealed: Option<&Sealed>,
        index: u64,
    ) -> Result<Result<VersionMetadata, MetadataError>, OperationError> {
        // Almost all have none.
        let Some(sealed) = sealed else {
            return Ok(Ok(VersionMetadata::default()));
        };
        let open = |keyring: &Keyring| VersionMetadata::open(keyring, secret, sealed);
        Ok(VersionMetadata::read(&self.with_keys(index, open).await?))
    }

    /// A place is no proof of what lies there; the sealed name is.
    pub async fn check_name(
        &self,
        name: &FullName,
        secret: SecretId,
        sealed: &Sealed,
        index: u64,
    ) -> Result<(), OperationError> {
        let stored = self
            .with_keys(index, |keyring| keyring.open_name(secret, sealed))
            .await?;
        if stored == *name {
            Ok(())
        } else {
            Err(OperationError::Damaged(
                "another secret lies at this secret's place".to_owned(),
            ))
        }
    }

    /// Opens with this call's keys, or with those that were committed meanwhile by another node.
    pub async fn with_keys<T>(
        &self,
        index: u64,
        open: impl Fn(&Keyring) -> Result<T, OpenError>,
    ) -> Result<T, OperationError> {
        let (keyring, deadline) = (&self.keyring, self.deadline);
        self.operations.open_by(keyring, index, deadline, open).await
    }
}

impl Operations {
    /// Opens with these keys, or with those that were committed meanwhile by another node.
    pub(super) async fn open_by<T>(
        &self,
        keyring: &Keyring,
        index: u64,
        deadline: Instant,
        open: impl Fn(&Keyring) -> Result<T, OpenError>,
    ) -> Result<T, OperationError> {
        let opened = match open(keyring) {
            Err(OpenError::UnknownTerm(_)) => open(&*self.sealer.keyring_as_of(index, deadline).await?),
            opened => opened,
        };
        opened.map_err(|error| OperationError::Damaged(error.to_string()))
    }
}
