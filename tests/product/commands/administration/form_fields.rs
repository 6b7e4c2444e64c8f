//! The hints from which the console derives its forms describe what the handlers do.

use super::{Cli, PASSWORD_HASH};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::{Map, Value, json};

/// The paths that have a form, each with the smallest body that a write accepts.
async fn forms(cluster: &TestCluster, root: &Vault) -> Vec<(&'static str, Value)> {
    for kind in ["approle", "cert", "jwt", "kubernetes", "userpass"] {
        root.post(&format!("sys/auth/{kind}"), json!({ "type": kind }))
            .await
            .expect(204);
    }
    let certificate = std::fs::read_to_string(cluster.layout().ca_certificate()).expect("the CA is readable");
    let account = json!({"bound_service_account_names": "a", "bound_service_account_namespaces": "a"});
    let jwt_role =
        json!({"user_claim": "sub", "bound_subject": "a", "allowed_redirect_uris": "https://a.example"});
    vec![
        ("auth/approle/role/x", json!({})),
        ("auth/token/roles/x", json!({})),
        ("auth/userpass/users/x", json!({ "password_hash": PASSWORD_HASH })),
        (
            "auth/cert/certs/x",
            json!({"certificate": certificate, "display_name": "x"}),
        ),
        ("auth/cert/config", json!({})),
        (
            "auth/jwt/config",
            json!({ "jwt_validation_pubkeys": [certificate] }),
        ),
        ("auth/jwt/role/x", jwt_role),
        ("auth/kubernetes/config", json!({ "pem_keys": [certificate] })),
        ("auth/kubernetes/role/x", account),
    ]
}

async fn fields(root: &Vault, path: &str) -> Map<String, Value> {
    let help = root.get(&format!("{path}?help=1")).await.expect(200).json();
    let item = help["openapi"]["paths"]
        .as_object()
        .and_then(|paths| paths.values().next());
    let schema = &item.expect("a path")["post"]["requestBody"]["content"]["application/json"]["schema"];
    schema["properties"].as_object().expect("fields").clone()
}

async fn write_and_read(root: &Vault, path: &str, body: &Value) -> Value {
    let response = root.post(path, body.clone()).await;
    assert!(response.status < 300, "{path} {body}: {}", response.text());
    root.get(path).await.expect(200).json()["data"].take()
}

fn is_empty(value: &Value) -> bool {
    [
        json!(null),
        json!(false),
        json!(0),
        json!(""),
        json!([]),
        json!({}),
    ]
    .contains(value)
}

#[tokio::test]
async fn defaults_choices_and_resets_are_those_of_the_handlers() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let mut changes = 0;
    for (path, body) in forms(&cluster, &root).await {
        let (fields, initial) = (
            fields(&root, path).await,
            write_and_read(&root, path, &body).await,
        );
        for (name, field) in fields.iter().filter(|(name, _)| body.get(*name).is_none()) {
            if field["x-conclave-class"] != "enforced" || field["deprecated"] == true {
                continue;
            }
            match field.get("default") {
                Some(default) => assert_eq!(initial[name], *default, "{path} {name}"),
                None => assert!(is_empty(&initial[name]), "{path} {name} is {}", initial[name]),
            }
            let items = field["items"]["enum"].as_array().into_iter().flatten();
            let mut values: Vec<Value> = items.map(|item| json!([item])).collect();
            values.extend(field["enum"].as_array().into_iter().flatten().cloned());
            for value in values {
                let mut changed_body = body.clone();
                changed_body[name] = value.clone();
                assert_eq!(
                    write_and_read(&root, path, &changed_body).await[name],
                    value,
                    "{path} {name}"
                );
                let expected = if field["x-conclave-reset-if-omitted"] == true {
                    &initial[name]
                } else {
                    &value
                };
                assert_eq!(
                    write_and_read(&root, path, &body).await[name],
                    *expected,
                    "{path} {name}"
                );
                changes += 1;
            }
        }
    }
    assert!(changes > 25, "{changes}");
}

#[tokio::test]
async fn credentials_and_deprecated_names_are_marked() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (root, mut secrets) = (Vault::root(&cluster), Vec::new());
    for (path, _) in forms(&cluster, &root).await {
        let fields = fields(&root, path).await;
        for (name, field) in &fields {
            let is_deprecated = field["description"]
                .as_str()
                .is_some_and(|text| text.starts_with("Deprecated"));
            assert_eq!(field["deprecated"] == true, is_deprecated, "{path} {name}");
            let replacement = field["x-conclave-replaced-by"].as_str();
            assert!(
                replacement.is_none_or(|name| fields.contains_key(name)),
                "{path} {name}"
            );
            if field["x-conclave-secret"] == true {
                Cli::administrator(&cluster).expect(
                    &format!("api write {path} {name}=a"),
                    2,
                    &["may be a secret"],
                );
                secrets.push(name.clone());
            }
        }
    }
    assert_eq!(
        secrets,
        [
            "password",
            "password_hash",
            "oidc_client_secret",
            "token_reviewer_jwt"
        ]
    );
    let tuning = fields(&root, "sys/auth/userpass/tune").await;
    assert_eq!(tuning["max_lease_ttl"]["format"], "duration");
    assert_eq!(tuning["type"]["x-conclave-create-only"], true);
}
