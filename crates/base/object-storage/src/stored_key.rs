//! An access key that the caller supplies. Unlike `object_store`'s own provider, it wipes the secret.

use object_store::{CredentialProvider, aws::AwsCredential};
use std::{fmt, sync::Arc};
use zeroize::Zeroize;

pub(super) struct StoredKey(Arc<AwsCredential>);

impl StoredKey {
    pub(super) fn new(key_id: &str, secret_key: &str, token: Option<&str>) -> Self {
        Self(Arc::new(AwsCredential {
            key_id: key_id.to_owned(),
            secret_key: secret_key.to_owned(),
            token: token.map(str::to_owned),
        }))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for StoredKey {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        Ok(self.0.clone())
    }
}

impl Drop for StoredKey {
    fn drop(&mut self) {
        // A signer borrows the provider for as long as it has the credential, so this is the last reference.
        if let Some(credential) = Arc::get_mut(&mut self.0) {
            credential.secret_key.zeroize();
            credential.token.zeroize();
        }
    }
}

impl fmt::Debug for StoredKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("StoredKey").field(&self.0.key_id).finish()
    }
}
