//! The same requests to Conclave and to a real Vault 2.0, which use one directory.

use super::{
    fixture::{Fixture, direct, escape, merged},
    server::{GROUP_DN, USER_DN},
};
use crate::real_vault::{ROOT_TOKEN, RealServer, send_as};
use conclave_testkit::{
    programs::{assert_succeeded, stdout_text},
    repository,
};
use serde_json::{Value, json};
use std::process::Command;

/// Sends a request to both servers. Returns Vault's status and body, and Conclave's.
async fn send(
    real: &RealServer,
    fixture: &Fixture,
    method: &str,
    path: &str,
    body: &Value,
) -> [(u16, Value); 2] {
    let responses = [
        send_as(real.without_token(method, path), ROOT_TOKEN, body).await,
        send_as(
            fixture.root.without_token(method, path),
            fixture.root.token(),
            body,
        )
        .await,
    ];
    responses.map(|response| {
        (
            response.status,
            serde_json::from_slice(&response.body).unwrap_or_default(),
        )
    })
}

#[tokio::test]
#[ignore = "needs a real Vault"]
async fn settings_and_logins_are_as_in_vault() {
    let (real, fixture) = tokio::join!(RealServer::start(), Fixture::start());
    let write = async |path: &str, body: Value| {
        for (status, response) in send(&real, &fixture, "POST", path, &body).await {
            assert!(matches!(status, 200 | 204), "{path}: {response}");
        }
    };
    let compare = async |path: &str| {
        let [(real_status, mut expected), (status, mut actual)] =
            send(&real, &fixture, "GET", path, &Value::Null).await;
        // Vault's order of keys ignores case.
        if let Some(Value::Array(keys)) = expected.pointer_mut("/data/keys") {
            keys.sort_by_key(ToString::to_string);
        }
        if let Some(data) = actual["data"].as_object_mut() {
            data.retain(|name, _| {
                !["bindpass_set", "client_tls_key_set", "token_strictly_bind_ip"].contains(&name.as_str())
            });
        }
        assert_eq!(
            (status, &actual["data"]),
            (real_status, &expected["data"]),
            "{path}"
        );
    };
    let (directory, by_mail) = (&fixture.directory, "(|(uid={{.Username}})(mail={{.Username}}))");
    let variants = [
        json!({}),
        direct(),
        merged(
            direct(),
            json!({"discoverdn": true, "anonymous_group_search": true, "deny_null_bind": false}),
        ),
        json!({"userfilter": by_mail, "userattr": "CN", "max_page_size": 1, "token_policies": "B,a", "token_ttl": "1h"}),
        json!({"userfilter": by_mail, "username_as_alias": true, "groupfilter": "", "groupattr": "", "dereference_aliases": "always"}),
        json!({"userfilter": by_mail, "userattr": "sn", "username_as_alias": true, "connection_timeout": "5s"}),
        json!({"groupdn": USER_DN, "groupfilter": "(uid={{.Username}})", "groupattr": "memberOf", "use_pre111_group_cn_behavior": true}),
        json!({"url": directory.tls_url().to_uppercase(), "certificate": directory.ca_pem(), "tls_max_version": "tls13", "schema": "ad"}),
        json!({"starttls": true, "insecure_tls": true, "case_sensitive_names": true, "max_page_size": -1}),
    ];
    for (index, fields) in variants.into_iter().enumerate() {
        let mount = format!("auth/ldap-{index}");
        write(&format!("sys/{mount}"), json!({"type": "ldap"})).await;
        compare(&format!("{mount}/config")).await;
        write(&format!("{mount}/config"), merged(directory.config(), fields)).await;
        for (path, body) in [
            ("groups/ADMINS", json!({"policies": "Admins, b"})),
            ("groups/dev", json!({"policies": ["dev"]})),
            ("groups/Sales/EU", json!({"policies": "sales"})),
            (&format!("groups/cn=ops,{GROUP_DN}"), json!({"policies": "by-dn"})),
            (
                "users/alice",
                json!({"policies": "alice", "groups": "Sales/EU,x"}),
            ),
            ("users/alice@example.com", json!({"policies": "mail"})),
            ("users/carol", json!({"groups": "dev"})),
        ] {
            write(&format!("{mount}/{path}"), body).await;
            compare(&format!("{mount}/{path}")).await;
        }
        for path in ["config", "groups?list=true", "users?list=true", "users/nobody"] {
            compare(&format!("{mount}/{path}")).await;
        }
        for (name, password) in [
            ("alice", "alice-password"),
            ("alice@example.com", "alice-password"),
            ("bob", "bob-password"),
            ("carol", "carol-password"),
            ("bob", "wrong"),
            ("ali*", "alice-password"),
        ] {
            let path = format!("{mount}/login/{}", escape(name));
            let responses = send(&real, &fixture, "POST", &path, &json!({"password": password})).await;
            let mut outcomes = Vec::new();
            for (server, (status, response)) in responses.into_iter().enumerate() {
                let auth = &response["auth"];
                let entity_path = format!(
                    "identity/entity/id/{}",
                    auth["entity_id"].as_str().unwrap_or("none")
                );
                let entities = send(&real, &fixture, "GET", &entity_path, &Value::Null).await;
                let alias = &entities[server].1["data"]["aliases"][0];
                outcomes.push(json!([
                    status,
                    response["errors"],
                    auth["policies"],
                    auth["metadata"],
                    auth["renewable"],
                    alias["name"]
                ]));
            }
            assert_eq!(outcomes[1], outcomes[0], "{path}");
        }
    }
}

#[tokio::test]
#[ignore = "needs Vault's CLI"]
async fn the_vault_cli_logs_in_and_renews() {
    let fixture = Fixture::start().await;
    fixture.mount("ldap", json!({})).await;
    let installation = Command::new(repository().join("scripts/install-vault-server"))
        .output()
        .unwrap();
    assert_succeeded("install-vault-server", &installation);
    let home = tempfile::tempdir().unwrap();
    for arguments in [
        &[
            "login",
            "-format=json",
            "-method=ldap",
            "username=bob",
            "password=bob-password",
        ][..],
        &["token", "renew", "-format=json"],
    ] {
        let output = Command::new(stdout_text(&installation).trim_end())
            .args(arguments)
            .env_clear()
            .env("HOME", home.path())
            .env("VAULT_ADDR", fixture.cluster.api(0))
            .env("VAULT_SKIP_VERIFY", "true")
            .output()
            .unwrap();
        assert_succeeded("vault", &output);
        let response: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(response["auth"]["policies"], json!(["default", "dev", "ops"]));
    }
}
