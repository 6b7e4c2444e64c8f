//! Imports secrets from other servers, with their version numbers and states.

use super::{Client, ClientError, Repetition};
use bytes::Bytes;
use conclave_proto::messages::{Base64Value, ImportResponse, ImportSecret, SecretImported};
use conclave_types::plaintext;
use reqwest::Method;

impl Client {
    /// Brings a secret up to date with its copy on another server, except where it was changed in Conclave.
    /// Versions that were imported before are skipped. Requires `put`, `create-version`, `activate` and
    /// `delete`.
    pub async fn import_secret(
        &self,
        secret: &ImportSecret<Base64Value>,
    ) -> Result<SecretImported, ClientError> {
        Ok(self.send_import(secret).await?.imported)
    }

    /// Like [`Self::import_secret`], with the complete response. Internal.
    #[doc(hidden)]
    pub async fn send_import(
        &self,
        secret: &ImportSecret<Base64Value>,
    ) -> Result<ImportResponse, ClientError> {
        let body = Bytes::from_owner(plaintext::json(secret));
        self.exchange(Method::POST, "secrets/import", body, Repetition::Harmless)
            .await
    }
}
