//! The demo's transit keys, and their uses by the applications.

use super::{Application, client_of};
use crate::{
    DevError,
    token_client::{TokenClient, expect_success, text_at},
};
use reqwest::Method;
use serde_json::json;

/// `12 Harbour Street`, in base64.
const ADDRESS: &str = "MTIgSGFyYm91ciBTdHJlZXQ=";
/// `shop 4.2.0`, in base64.
const RELEASE: &str = "c2hvcCA0LjIuMA==";

/// Creates the mount and its keys. One key is deleted, and can be recovered.
pub(super) async fn create_keys(ada: &TokenClient) -> Result<(), DevError> {
    let mount = json!({"type": "transit", "description": "Customer data and releases"});
    ada.post("v1/sys/mounts/transit", mount).await?;
    for (name, settings) in [
        ("orders", json!({"auto_rotate_period": "2160h"})),
        ("releases", json!({"type": "ecdsa-p256"})),
        (
            "customers",
            json!({"derived": true, "convergent_encryption": true}),
        ),
        ("webhooks", json!({"type": "hmac", "key_size": 32})),
        ("coupons", json!({})),
    ] {
        ada.post(&format!("v1/transit/keys/{name}"), settings).await?;
    }
    let coupons = "v1/transit/keys/coupons";
    ada.post(&format!("{coupons}/config"), json!({"deletion_allowed": true}))
        .await?;
    expect_success(coupons, ada.request(Method::DELETE, coupons))
        .await
        .map(drop)
}

/// Rotates `orders` twice while `checkout` encrypts with it. `reporting` still needs the first version.
pub(super) async fn use_keys(ada: &TokenClient, applications: &[Application]) -> Result<(), DevError> {
    let checkout = client_of(applications, "checkout")?;
    let reporting = client_of(applications, "reporting")?;
    let ci = client_of(applications, "ci")?;
    let encrypt = || checkout.post("v1/transit/encrypt/orders", json!({ "plaintext": ADDRESS }));
    let old_order = encrypt().await?;
    for _ in 0..2 {
        ada.post("v1/transit/keys/orders/rotate", json!({})).await?;
    }
    for _ in 0..12 {
        encrypt().await?;
    }
    let body = json!({"ciphertext": text_at(&old_order, "/data/ciphertext")?});
    reporting.post("v1/transit/decrypt/orders", body).await?;
    ci.post("v1/transit/sign/releases", json!({ "input": RELEASE }))
        .await
        .map(drop)
}
