//! Unaudited lookups of a secret's state, which APIs use to authorize or prepare a request. They check no
//! permissions, so their results must not reach the caller.

use super::{OperationError, Operations, SecretMetadata};
use conclave_cluster::{
    command::Precondition,
    model::{NameKey, SecretId, Version, VersionState},
    state::StateView,
};
use conclave_seal::Keyring;
use conclave_types::name::FullName;
use std::sync::Arc;
use tokio::time::Instant;

/// The numbers of a secret's versions.
#[derive(Default)]
pub struct VersionNumbers {
    /// The versions that are not destroyed, whether or not they are readable.
    pub with_value: Vec<Version>,
    /// The active version, even if it is deleted.
    pub active: Option<Version>,
    /// The state of each version, in order.
    pub states: Vec<(Version, VersionState)>,
}

impl Operations {
    /// Whether the secret exists, for APIs that have separate permissions to create and update.
    pub async fn exists(&self, name: &FullName, deadline: Instant) -> Result<bool, OperationError> {
        self.cluster.read_barrier(deadline).await?;
        let (_, _, secret) = self.current_secret(name, deadline).await?;
        Ok(secret.is_some())
    }

    /// The secret's metadata, for authorization by owner. `None`: the secret does not exist.
    pub async fn metadata_for_authorization(
        &self,
        name: &FullName,
        deadline: Instant,
    ) -> Result<Option<SecretMetadata>, OperationError> {
        let index = self.cluster.read_barrier(deadline).await?.index;
        let (_, view, Some(secret)) = self.current_secret(name, deadline).await? else {
            return Ok(None);
        };
        let Some(record) = view.secret(&secret)? else {
            return Ok(None);
        };
        let Some(ciphertext) = &record.metadata else {
            return Ok(Some(SecretMetadata::default()));
        };
        let keyring = self.sealer.keyring_by(deadline).await?;
        let open = |keyring: &Keyring| SecretMetadata::open(keyring, secret, ciphertext);
        let plaintext = self.decrypt_with(&keyring, index, deadline, open).await?;
        Ok(Some(SecretMetadata::read(&plaintext)?))
    }

    /// A precondition that the name keeps referring to the same secret, or to none. Use it with decisions
    /// based on metadata.
    pub async fn same_secret_precondition(
        &self,
        name: &FullName,
        deadline: Instant,
    ) -> Result<Precondition, OperationError> {
        self.cluster.read_barrier(deadline).await?;
        let (name_key, _, secret) = self.current_secret(name, deadline).await?;
        Ok(Precondition::StillThere {
            place: name_key,
            secret,
        })
    }

    /// The secret's version numbers, for writes that depend on them. Empty if the secret does not exist.
    pub async fn versions_of(
        &self,
        name: &FullName,
        deadline: Instant,
    ) -> Result<VersionNumbers, OperationError> {
        self.cluster.read_barrier(deadline).await?;
        let (_, view, secret) = self.current_secret(name, deadline).await?;
        let secret_view = secret.map(|secret| view.secret_view_at(&secret, view.time_ms()));
        let numbers = secret_view
            .transpose()?
            .flatten()
            .map(|secret_view| VersionNumbers {
                with_value: secret_view
                    .versions
                    .iter()
                    .filter(|version| version.state != VersionState::Destroyed)
                    .map(|version| version.version)
                    .collect(),
                active: secret_view.active,
                states: secret_view
                    .versions
                    .iter()
                    .map(|version| (version.version, version.state))
                    .collect(),
            });
        Ok(numbers.unwrap_or_default())
    }

    async fn current_secret(
        &self,
        name: &FullName,
        deadline: Instant,
    ) -> Result<(NameKey, Arc<StateView>, Option<SecretId>), OperationError> {
        let name_key = self.sealer.keyring_by(deadline).await?.name_key(name);
        let view = self.cluster.view();
        let secret = view.secret_at(&name_key)?;
        Ok((name_key, view, secret))
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `exists`")]
    pub async fn is_there(&self, name: &FullName, deadline: Instant) -> Result<bool, OperationError> {
        self.exists(name, deadline).await
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `metadata_for_authorization`")]
    pub async fn said_of(
        &self,
        name: &FullName,
        deadline: Instant,
    ) -> Result<Option<SecretMetadata>, OperationError> {
        self.metadata_for_authorization(name, deadline).await
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `same_secret_precondition`")]
    pub async fn standing(&self, name: &FullName, deadline: Instant) -> Result<Precondition, OperationError> {
        self.same_secret_precondition(name, deadline).await
    }
}
