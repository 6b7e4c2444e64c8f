//! The demo's identity tokens, and an application at which users sign in with Conclave.

use super::{Application, client_of};
use crate::{DevError, token_client::TokenClient};
use serde_json::json;

/// An RSA key, like the default one, would delay the start.
const KEY: &str = "services";

/// Creates a key and a role, with which `checkout` identifies itself to the warehouse.
pub(super) async fn issue_token(ada: &TokenClient, applications: &[Application]) -> Result<(), DevError> {
    let key = json!({"algorithm": "ES256", "allowed_client_ids": ["*"]});
    ada.post(&format!("v1/identity/oidc/key/{KEY}"), key).await?;
    let template = r#"{"name": {{identity.entity.name}}}"#;
    let role = json!({"key": KEY, "client_id": "warehouse", "ttl": "15m", "template": template});
    ada.post("v1/identity/oidc/role/warehouse", role).await?;
    ada.post(&format!("v1/identity/oidc/key/{KEY}/rotate"), json!({}))
        .await?;
    let checkout = client_of(applications, "checkout")?;
    checkout.get("v1/identity/oidc/token/warehouse").await.map(drop)
}

pub(super) async fn register_client(ada: &TokenClient) -> Result<(), DevError> {
    let client = json!({
        "key": KEY,
        "redirect_uris": ["https://grafana.shop.example/login/generic_oauth"],
        "assignments": ["allow_all"],
    });
    ada.post("v1/identity/oidc/client/grafana", client)
        .await
        .map(drop)
}
