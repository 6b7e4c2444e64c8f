//! Reads and writes of the configuration.

use super::{
    fixture::{Fixture, assert_error, merged},
    server::{BIND_PASSWORD, Directory},
};
use serde_json::json;

#[tokio::test]
async fn writes_merge_are_checked_and_keep_the_password_with_its_servers() {
    if !Directory::is_available().await {
        return;
    }
    let fixture = Fixture::start().await;
    let (root, directory) = (&fixture.root, &fixture.directory);
    root.post("sys/auth/new", json!({"type": "ldap"}))
        .await
        .expect(204);
    let defaults = root.get("auth/new/config").await.expect(200).json()["data"].take();
    assert_eq!(
        (&defaults["userattr"], &defaults["request_timeout"]),
        (&json!("cn"), &json!(90))
    );
    assert_error(
        &root.post("auth/new/login/alice", json!({"password": "a"})).await,
        400,
        "not configured",
    );

    let mount = fixture
        .mount(
            "ldap",
            json!({"starttls": true, "certificate": directory.ca_pem()}),
        )
        .await;
    let stored = mount.read("config").await;
    assert!(stored["bindpass_set"] == true && !stored.to_string().contains(BIND_PASSWORD));
    for (fields, reason) in [
        (json!({"url": "ldapi://%2frun%2fslapd"}), "ldap://HOST"),
        (json!({"userfilter": "(uid=alice)"}), "must use {{.Username}}"),
        (json!({"userfilter": "(uid={{.Name}})"}), "unknown field"),
        (json!({"groupfilter": "(member={{.UserDN}}"}), "LDAP filter"),
        (json!({"userattr": "uid=a)(cn"}), "name of an attribute"),
        (json!({"certificate": "no PEM"}), "certificate"),
        (
            json!({"client_tls_cert": directory.ca_pem()}),
            "both client_tls_cert and client_tls_key",
        ),
        (
            json!({"client_tls_cert": directory.ca_pem(), "client_tls_key": directory.certificates.client_key_pem}),
            "cannot be used with",
        ),
        (
            json!({"tls_min_version": "tls10", "tls_max_version": "tls11"}),
            "before TLS 1.2",
        ),
        (json!({"tls_min_version": "tls13"}), "greater than or equal"),
        (json!({"dereference_aliases": "sometimes"}), "one of"),
        (json!({"rotation_period": "24h"}), "rotation_period"),
        (json!({"userdn": "a".repeat(1_025)}), "1024 bytes"),
    ] {
        let body = merged(json!({"groupdn": "dc=changed"}), fields);
        assert_error(&root.post("auth/ldap/config", body).await, 400, reason);
    }
    assert_error(
        &root.post("auth/ldap/config/rotate-root", json!({})).await,
        400,
        "not supported",
    );

    root.write_policy(
        "writer",
        r#"path "auth/ldap/config" { capabilities = ["update"] }"#,
    )
    .await;
    let (writer, _) = root.create_token(json!({"policies": ["writer"]})).await;
    let more_servers = json!({"url": format!("{},{}", directory.url(), directory.tls_url())});
    for fields in [
        more_servers.clone(),
        json!({"starttls": false}),
        json!({"insecure_tls": true}),
        json!({"certificate": ""}),
    ] {
        assert_error(
            &writer.post("auth/ldap/config", fields).await,
            400,
            "needs bindpass again",
        );
    }
    assert_eq!(mount.read("config").await, stored);
    // Terraform sends back what it has read.
    let mut unchanged = stored.clone();
    unchanged
        .as_object_mut()
        .unwrap()
        .retain(|name, _| !name.ends_with("_set"));
    writer.post("auth/ldap/config", unchanged).await.expect(204);
    assert_eq!(mount.read("config").await, stored);
    writer
        .post(
            "auth/ldap/config",
            merged(more_servers, json!({"bindpass": BIND_PASSWORD})),
        )
        .await
        .expect(204);
    mount.login("alice").await;
    let response = mount.write("config", json!({"starttls": false})).await;
    assert!(
        response["warnings"][0].as_str().unwrap().contains("without TLS"),
        "{response}"
    );

    // A moved mount keeps its configuration and mappings, and a namespace has its own.
    root.post("sys/remount", json!({"from": "auth/ldap", "to": "auth/moved"}))
        .await
        .expect(200);
    let password = json!({"password": "bob-password"});
    let response = root
        .post("auth/moved/login/bob", password.clone())
        .await
        .expect(200)
        .json();
    assert_eq!(response["auth"]["policies"], json!(["default", "dev", "ops"]));
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    root.post("team/sys/auth/ldap", json!({"type": "ldap"}))
        .await
        .expect(204);
    root.post("team/auth/ldap/config", directory.config())
        .await
        .expect(200);
    root.post("team/auth/ldap/groups/ops", json!({"policies": "team"}))
        .await
        .expect(204);
    let auth = root
        .post("team/auth/ldap/login/bob", password)
        .await
        .expect(200)
        .json()["auth"]
        .take();
    assert_eq!(auth["policies"], json!(["default", "team"]));
    let holder = root.with(auth["client_token"].as_str().unwrap());
    holder
        .post("team/auth/token/renew-self", json!({}))
        .await
        .expect(200);
}
