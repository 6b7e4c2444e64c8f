//! Extracts the KV mount and the secret or directory that a request's path names.

use axum::extract::FromRequestParts;
use conclave_types::name::{FullName, SecretName, StorePath};
use conclave_vault::{address::RequestTarget, errors::VaultError};
use hyper::http::request::Parts;

/// A secret or directory in a KV mount.
pub(super) struct SecretPath {
    pub(super) store: StorePath,
    /// Empty for the root of the mount.
    name: String,
}

impl SecretPath {
    /// The path as a secret's name.
    pub(super) fn secret(&self) -> Result<FullName, VaultError> {
        let name = SecretName::new(self.name.as_str());
        let name = name.map_err(|error| VaultError::field("path", error))?;
        Ok(self.store.secret(name))
    }

    /// Like [`Self::secret`], but rejects a trailing slash.
    pub(super) fn secret_to_write(&self) -> Result<FullName, VaultError> {
        if self.name.ends_with('/') {
            return Err(VaultError::WriteToFolder);
        }
        self.secret()
    }

    /// The path as a directory: empty, or with a trailing slash.
    pub(super) fn folder(&self) -> String {
        match self.name.as_str() {
            folder if folder.is_empty() || folder.ends_with('/') => folder.to_owned(),
            folder => format!("{folder}/"),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for SecretPath {
    type Rejection = VaultError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, VaultError> {
        let target = RequestTarget::from_extensions(&parts.extensions);
        let (Some(mount), Some(rest)) = (&target.mounted, target.rest()) else {
            return Err(VaultError::UnsupportedPath);
        };
        let name = (target.backend.secret_name)(rest).unwrap_or_default();
        if name.contains(char::is_control) {
            return Err(VaultError::field("path", "it contains a control character"));
        }
        Ok(Self {
            store: mount.store(),
            name: name.to_owned(),
        })
    }
}
