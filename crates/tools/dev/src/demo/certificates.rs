//! The demo's X.509 and SSH CAs, and the certificates that they have issued. No key is RSA, which is slow to generate.

use super::{Application, client_of};
use crate::{
    DevError,
    token_client::{TokenClient, text_at},
};
use serde_json::json;

/// Sets up a root and an intermediate. `catalog` renews its certificate, and another one is revoked.
pub(super) async fn issue_x509(ada: &TokenClient, applications: &[Application]) -> Result<(), DevError> {
    let setup = json!({"domains": ["shop.example"], "role": "services", "acme": "bound"});
    ada.post("conclave/v1/tasks/pki/setup", setup).await?;
    let (route, catalog) = ("v1/pki/issue/services", client_of(applications, "catalog")?);
    for (client, name, alternative_names, ttl) in [
        (catalog, "catalog.shop.example", "", "48h"),
        (catalog, "catalog.shop.example", "", "720h"),
        (ada, "db.shop.example", "db-replica.shop.example", "240h"),
        (ada, "shop.example", "www.shop.example", "2160h"),
    ] {
        let request = json!({"common_name": name, "alt_names": alternative_names, "ttl": ttl});
        client.post(route, request).await?;
    }
    let retired = ada
        .post(route, json!({"common_name": "warehouse.shop.example"}))
        .await?;
    let revocation = json!({"serial_number": text_at(&retired, "/data/serial_number")?});
    ada.post("v1/pki/revoke", revocation).await.map(drop)
}

/// Sets up a CA with a role for users and one for hosts.
pub(super) async fn issue_ssh(ada: &TokenClient, applications: &[Application]) -> Result<(), DevError> {
    let mount = json!({"type": "ssh", "description": "Logins to the shop's servers"});
    let user_role = json!({
        "key_type": "ca", "allow_user_certificates": true, "allowed_users": "deploy,admin",
        "default_user": "deploy", "default_extensions": {"permit-pty": ""}, "ttl": "8h", "max_ttl": "8h",
    });
    let host_role = json!({
        "key_type": "ca", "allow_host_certificates": true, "allowed_domains": "shop.example",
        "allow_subdomains": true, "ttl": "720h", "max_ttl": "720h",
    });
    ada.post("v1/sys/mounts/ssh", mount).await?;
    ada.post("v1/ssh/config/ca", json!({"key_type": "ed25519"}))
        .await?;
    ada.post("v1/ssh/roles/user", user_role).await?;
    ada.post("v1/ssh/roles/host", host_role).await?;
    for (client, kind, principal) in [
        (client_of(applications, "ci")?, "user", "deploy"),
        (ada, "user", "admin"),
        (ada, "host", "bastion.shop.example"),
    ] {
        let request = json!({"key_type": "ed25519", "cert_type": kind, "valid_principals": principal});
        client.post(&format!("v1/ssh/issue/{kind}"), request).await?;
    }
    Ok(())
}
