//! LDAPS, StartTLS and client certificates.

use super::{
    fixture::{Fixture, merged},
    server::{Certificates, Directory},
};
use serde_json::json;

#[tokio::test]
async fn no_password_is_sent_without_verified_tls() {
    if !Directory::is_available().await {
        return;
    }
    let settings = "TLSVerifyClient demand\nTLSCipherSuite NORMAL:-VERS-ALL:+VERS-TLS1.2";
    let fixture = Fixture::start_with(1, settings).await;
    let (directory, files) = (&fixture.directory, tempfile::tempdir().unwrap());
    let other_ca = Certificates::write(files.path(), "other.test").ca_pem;
    let client = json!({
        "client_tls_cert": directory.certificates.client_certificate_pem,
        "client_tls_key": directory.certificates.client_key_pem,
    });
    for (path, fields) in [
        ("ldaps", json!({"url": directory.tls_url()})),
        ("starttls", json!({"starttls": true})),
    ] {
        let binds = || directory.log().matches("BIND dn=").count();
        let (mount, binds_before) = (fixture.mount(path, merged(fields, client.clone())).await, binds());
        mount.assert_fails("TLS failed: the server's certificate").await;
        mount.configure(json!({"certificate": other_ca})).await;
        mount.assert_fails("was issued by another CA").await;
        mount
            .configure(
                json!({"certificate": directory.ca_pem(), "client_tls_cert": "", "client_tls_key": ""}),
            )
            .await;
        mount.assert_fails("the LDAP directory").await;
        mount
            .configure(merged(
                client.clone(),
                json!({"tls_min_version": "tls13", "tls_max_version": "tls13"}),
            ))
            .await;
        mount.assert_fails("the LDAP directory").await;
        assert_eq!(binds(), binds_before, "{path}");

        mount.configure(json!({"tls_min_version": "tls10"})).await;
        mount.login("alice").await;
        mount
            .configure(json!({"certificate": other_ca, "insecure_tls": true}))
            .await;
        mount.login("alice").await;
        assert_eq!(mount.read("config").await.get("client_tls_key"), None);
    }
}
