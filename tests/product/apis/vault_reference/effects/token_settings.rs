//! The token settings that the roles of all auth methods share, under their current and their deprecated names.

#[path = "../../../../logins/aws/stub.rs"]
#[allow(dead_code)]
mod aws_stub;

use super::{
    PASSWORD, PASSWORD_HASH, client_with_issued_token, enforced_fields, read, renewed_ttl_s, start, text,
    write,
};
use conclave_testkit::{
    providers::{ca, cert_login, claims, client_identity, enable, login, params},
    setec::TestResponse,
    signer::Signer,
    vault::Vault,
};
use serde_json::{Value, json};

#[tokio::test]
async fn token_settings_apply_to_approle_logins() {
    let (_cluster, root) = start().await;
    enable(&root, "approle").await;
    let role = json!({"role_id": "web", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8"});
    let log_in = async || root.post("auth/approle/login", json!({"role_id": "web"})).await;
    assert_settings_apply(&root, "auth/approle/role", role, log_in).await;
}

#[tokio::test]
async fn token_settings_apply_to_aws_logins() {
    let (_cluster, root) = start().await;
    enable(&root, "aws").await;
    let sts = aws_stub::StubSts::start().await;
    let config = json!({"sts_endpoint": sts.url, "iam_endpoint": sts.url});
    write(&root, "auth/aws/config/client", config).await;
    let role = json!({"bound_iam_principal_arn": aws_stub::USER_ARN, "resolve_aws_unique_ids": false});
    let log_in = async || root.post("auth/aws/login", aws_stub::made_up_login("web")).await;
    assert_settings_apply(&root, "auth/aws/role", role, log_in).await;
}

#[tokio::test]
async fn token_settings_apply_to_certificate_logins() {
    let (cluster, root) = start().await;
    enable(&root, "cert").await;
    // The root token renews the tokens, and has no certificate.
    write(&root, "auth/cert/config", json!({"disable_binding": true})).await;
    let ours = ca("workloads");
    let identity = client_identity(&cluster, &ours, &params("web"));
    let log_in = async || cert_login(&cluster, &identity).await;
    assert_settings_apply(
        &root,
        "auth/cert/certs",
        json!({"certificate": ours.pem()}),
        log_in,
    )
    .await;
}

#[tokio::test]
async fn token_settings_apply_to_jwt_logins() {
    let (_cluster, root) = start().await;
    enable(&root, "jwt").await;
    let signer = Signer::new("one");
    write(
        &root,
        "auth/jwt/config",
        json!({"jwt_validation_pubkeys": [signer.pem()]}),
    )
    .await;
    let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave"});
    let log_in = async || login(&root, "jwt", &signer.sign(&claims())).await;
    assert_settings_apply(&root, "auth/jwt/role", role, log_in).await;
}

#[tokio::test]
async fn token_settings_apply_to_kubernetes_logins() {
    let (_cluster, root) = start().await;
    enable(&root, "kubernetes").await;
    let signer = Signer::new("one");
    write(
        &root,
        "auth/kubernetes/config",
        json!({"pem_keys": [signer.pem()]}),
    )
    .await;
    let role = json!({"bound_service_account_names": "web", "bound_service_account_namespaces": "live"});
    let log_in = async || login(&root, "kubernetes", &signer.sign(&claims())).await;
    assert_settings_apply(&root, "auth/kubernetes/role", role, log_in).await;
}

#[tokio::test]
async fn token_settings_apply_to_userpass_logins() {
    let (_cluster, root) = start().await;
    enable(&root, "userpass").await;
    let log_in = async || {
        root.post("auth/userpass/login/web", json!({"password": PASSWORD}))
            .await
    };
    assert_settings_apply(
        &root,
        "auth/userpass/users",
        json!({"password_hash": PASSWORD_HASH}),
        log_in,
    )
    .await;
}

#[tokio::test]
async fn token_settings_apply_to_token_roles() {
    let (_cluster, root) = start().await;
    let create = async || {
        root.post("auth/token/create/web", json!({"policies": ["a"]}))
            .await
    };
    assert_settings_apply(&root, "auth/token/roles", json!({}), create).await;
}

/// For each token setting that the roles in `directory` enforce, replaces the role `web` by `base` with that setting, and
/// checks the token of a login.
async fn assert_settings_apply(
    root: &Vault,
    directory: &str,
    base: Value,
    log_in: impl AsyncFn() -> TestResponse,
) {
    let path = format!("{directory}/web");
    let enforced = enforced_fields(root).await;
    let pattern = format!("/{directory}/{{}}");
    let served = |names: &[&'static str]| -> Vec<&'static str> {
        names
            .iter()
            .copied()
            .filter(|name| enforced[&pattern].contains(*name))
            .collect()
    };
    let log_in_with = async |name: &str, value: Value| {
        let mut role = base.clone();
        role[name] = value;
        root.delete(&path).await.expect(204);
        write(root, &path, role).await;
        log_in().await
    };
    let token_with = async |name: &str, value: Value| log_in_with(name, value).await.expect(200).json();

    for name in served(&["token_ttl", "ttl", "lease"]) {
        assert_eq!(
            token_with(name, json!(600)).await["auth"]["lease_duration"],
            600,
            "{name}"
        );
    }
    for name in served(&[
        "token_max_ttl",
        "max_ttl",
        "token_explicit_max_ttl",
        "explicit_max_ttl",
    ]) {
        assert!(
            renewed_ttl_s(root, &token_with(name, json!(3_600)).await).await <= 3_600,
            "{name}"
        );
    }
    for name in served(&["token_period", "period"]) {
        assert_eq!(
            renewed_ttl_s(root, &token_with(name, json!(900)).await).await,
            900,
            "{name}"
        );
    }
    for name in served(&["token_policies", "policies"]) {
        assert_eq!(
            token_with(name, json!("a")).await["auth"]["policies"],
            json!(["a", "default"]),
            "{name}"
        );
    }
    for name in served(&["token_num_uses", "num_uses"]) {
        let token = client_with_issued_token(root, &token_with(name, json!(1)).await);
        token.get("auth/token/lookup-self").await.expect(200);
        token.get("auth/token/lookup-self").await.expect(403);
    }
    for name in served(&["token_type"]) {
        assert_eq!(token_with(name, json!("batch")).await["auth"]["renewable"], false);
    }
    for name in served(&["token_no_default_policy"]) {
        let token = client_with_issued_token(root, &token_with(name, json!(true)).await);
        token.get("auth/token/lookup-self").await.expect(403);
    }
    for name in served(&["token_bound_cidrs", "bound_cidrs"]) {
        let token = client_with_issued_token(root, &token_with(name, json!("127.0.0.0/8")).await);
        token.get("auth/token/lookup-self").await.expect(200);
        // Some methods deny the login, and the others the use of its token.
        let response = log_in_with(name, json!("10.0.0.0/8")).await;
        if response.status == 200 {
            client_with_issued_token(root, &response.json())
                .get("auth/token/lookup-self")
                .await
                .expect(403);
        } else {
            response.expect(403);
        }
    }
    for name in served(&["token_strictly_bind_ip"]) {
        let token = client_with_issued_token(root, &token_with(name, json!(true)).await);
        let bound = read(&token, "auth/token/lookup-self").await["bound_cidrs"].clone();
        assert!(text(&bound[0]).starts_with("127."), "{bound}");
    }
    for name in served(&["alias_metadata"]) {
        let id = text(&token_with(name, json!({"team": "blue"})).await["auth"]["entity_id"]);
        let entity = read(root, &format!("identity/entity/id/{id}")).await;
        assert_eq!(entity["aliases"][0]["custom_metadata"], json!({"team": "blue"}));
    }
}
