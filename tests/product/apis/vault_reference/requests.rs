//! KV, tokens, policies and the other basics, compared with Vault's.

use super::differential::assert_same_responses;

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn conclave_responds_as_vault_does() {
    assert_same_responses(include_str!("requests.txt"), |_| ()).await;
}
