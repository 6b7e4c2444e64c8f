//! Secrets of other servers, with their versions, numbers and states.

use super::{Client, ClientError, Repetition};
use bytes::Bytes;
use conclave_proto::messages::{ImportSecret, InBase64, SecretImported};
use conclave_types::plaintext;
use reqwest::Method;

impl Client {
    /// Makes a secret what it is on another server, as far as nobody changed it here. What was done already is not done again.
    pub async fn import_secret(
        &self,
        secret: &ImportSecret<InBase64>,
    ) -> Result<SecretImported, ClientError> {
        let body = Bytes::from_owner(plaintext::json(secret));
        self.exchange(Method::POST, "secrets/import", body, Repetition::Harmless)
            .await
    }
}
