//! Lists, tests, adds and removes seal slots.

use super::{Client, ClientError, Repetition, store_client::explain_unknown_route};
use conclave_proto::seal_slots::{
    AddSlot, RemoveSlot, SealSlots, SlotChange, TestUnsealKeys, UnsealKeysTest,
};
use serde::{Serialize, de::DeserializeOwned};

impl Client {
    /// Returns the seal slots and each member's latest check of them. Requires `operate`.
    pub async fn seal_slots(&self) -> Result<SealSlots, ClientError> {
        let response = self.get_json("seal/slots").await;
        response
            .map_err(explain_unknown_route)
            .map_err(ClientError::of_reading)
    }

    /// Has every member check its seal slots now, which can take 15 s. Requires `operate`.
    pub async fn test_seal_slots(&self) -> Result<SealSlots, ClientError> {
        self.post_slots("seal/slots/test", &serde_json::json!({})).await
    }

    /// Checks that unseal keys are the current ones, and at the threshold that they decrypt the keyring. Requires `operate`. A node
    /// collects the keys across calls, so choose it with [`Self::at`].
    pub async fn test_unseal_keys(&self, request: &TestUnsealKeys) -> Result<UnsealKeysTest, ClientError> {
        self.post_slots("seal/slots/test-keys", request).await
    }

    /// Adds a seal slot, which can take 20 s. Requires `operate` and all permissions on all secrets. A node collects unseal keys
    /// across calls, so choose it with [`Self::at`]. It is safe to repeat after an unknown outcome.
    pub async fn add_seal_slot(&self, request: &AddSlot) -> Result<SlotChange, ClientError> {
        self.post_slots("seal/slots/add", request).await
    }

    /// Removes a seal slot if every member opens a remaining one. Otherwise like [`Self::add_seal_slot`].
    pub async fn remove_seal_slot(&self, request: &RemoveSlot) -> Result<SlotChange, ClientError> {
        self.post_slots("seal/slots/remove", request).await
    }

    /// Sends the request once, with the whole timeout.
    async fn post_slots<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
    ) -> Result<T, ClientError> {
        let response = self.post_json(path, request, Repetition::Harmful).await;
        response.map_err(explain_unknown_route)
    }
}
