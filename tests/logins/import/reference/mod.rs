//! Sends the same requests to a real Vault and to Conclave. tests/product/apis/vault_reference/requests.txt describes the scripts.
//!
//! Every script names a server on loopback before its first login, so that neither side uses a default address.

#[path = "../../../product/apis/vault_reference/differential.rs"]
#[allow(dead_code)]
mod differential;

use super::start_github;
use crate::{
    aws::moto::{Key, Moto, policy},
    ldap::server::Directory,
    real_vault as server,
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use differential::assert_same_responses_with;
use serde_json::{Value, json};

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn ldap_responds_as_vaults_does() {
    let directory = Directory::start().await;
    let (url, tls_url, ca) = (
        directory.url(),
        directory.tls_url(),
        directory.ca_pem().replace('\n', "\\n"),
    );
    let values = [
        ("url", [url.as_str(); 2]),
        ("tls_url", [tls_url.as_str(); 2]),
        ("ca_pem", [ca.as_str(); 2]),
    ];
    assert_same_responses_with(include_str!("ldap.txt"), mask, &values).await;
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn github_responds_as_vaults_does() {
    let github = start_github();
    let url = github.base_url();
    assert_same_responses_with(include_str!("github.txt"), mask, &[("url", [url.as_str(); 2])]).await;
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn aws_responds_as_vaults_does() {
    let moto = Moto::start().await.expect("moto");
    let user = moto
        .create_user("alice", &policy(&["sts:GetCallerIdentity"]))
        .await;
    let session = moto
        .assume_role(&moto.create_role("builds", "/").await, "job")
        .await;
    let wrong_key = Key {
        secret: "wrong".to_owned(),
        ..user.clone()
    };
    let identity = "Action=GetCallerIdentity&Version=2011-06-15";
    let values = [
        ("endpoint", moto.url()),
        ("access_key", moto.administrator.id.clone()),
        ("secret_key", moto.administrator.secret.clone()),
        ("by_user", signed_fields(&user, "vault.example.com", identity)),
        ("by_role", signed_fields(&session, "vault.example.com", identity)),
        (
            "by_wrong_key",
            signed_fields(&wrong_key, "vault.example.com", identity),
        ),
        (
            "for_other_server",
            signed_fields(&user, "other.example.com", identity),
        ),
        (
            "for_other_action",
            signed_fields(
                &user,
                "vault.example.com",
                "Action=GetSessionToken&Version=2011-06-15",
            ),
        ),
    ];
    let values = values
        .each_ref()
        .map(|(name, value)| (*name, [value.as_str(); 2]));
    assert_same_responses_with(include_str!("aws.txt"), mask, &values).await;
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn identity_tokens_respond_as_vaults_do() {
    assert_same_responses_with(include_str!("identity_tokens.txt"), mask, &[]).await;
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn the_oidc_provider_responds_as_vaults_does() {
    assert_same_responses_with(include_str!("provider.txt"), mask, &[]).await;
}

/// The members of a login's JSON that hold a request to STS with Signature Version 4.
fn signed_fields(key: &Key, server_id: &str, body: &str) -> String {
    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<Vec<_>>()
            .concat()
    };
    let hash = |text: &str| hex(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()).as_ref());
    let hmac = |key: Vec<u8>, text: &str| {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &key);
        ring::hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
    };
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let mut headers = vec![
        ("content-type", "application/x-www-form-urlencoded; charset=utf-8"),
        ("host", "sts.amazonaws.com"),
        ("x-amz-date", &time),
    ];
    headers.extend(key.token.as_deref().map(|token| ("x-amz-security-token", token)));
    headers.push(("x-vault-aws-iam-server-id", server_id));
    let names = Vec::from_iter(headers.iter().map(|(name, _)| *name)).join(";");
    let lines = Vec::from_iter(headers.iter().map(|(name, value)| format!("{name}:{value}\n"))).concat();
    let request = format!("POST\n/\n\n{lines}\n{names}\n{}", hash(body));
    let scope = format!("{}/us-east-1/sts/aws4_request", &time[..8]);
    let signing_key = scope
        .split('/')
        .fold(format!("AWS4{}", key.secret).into_bytes(), hmac);
    let signature = hex(&hmac(
        signing_key,
        &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&request)),
    ));
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={names}, Signature={signature}",
        key.id
    );
    let mut sent_headers = json!({"Authorization": [authorization]});
    for (name, value) in headers {
        sent_headers[name] = json!([value]);
    }
    let fields = json!({
        "iam_http_request_method": "POST",
        "iam_request_url": STANDARD.encode("https://sts.amazonaws.com/"),
        "iam_request_body": STANDARD.encode(body),
        "iam_request_headers": STANDARD.encode(sent_headers.to_string()),
    });
    fields.to_string().trim_matches(['{', '}']).to_owned()
}

/// Replaces random values by their shapes, and sorts the lists whose order Vault leaves to chance.
fn mask(value: &mut Value) {
    let Value::Object(members) = value else {
        return;
    };
    for (name, member) in members {
        match (name.as_str(), &mut *member) {
            ("id_token", Value::String(jwt)) => *member = claim_shapes(jwt),
            ("access_token" | "code" | "role_id" | "token" | "error_description", Value::String(_)) => {
                *member = json!("a text")
            }
            // OAuth's codes are compared, and the sentences of introspection are not.
            ("error", Value::String(text)) if text.contains(' ') => *member = json!("a text"),
            ("client_id" | "client_secret", Value::String(text)) if !text.starts_with('$') => {
                *member = json!(text.len())
            }
            ("keys", Value::Array(keys)) if keys.iter().any(Value::is_object) => {
                let shapes = keys
                    .iter()
                    .map(|key| json!([key["alg"], key["kty"], key["crv"], key["use"]]).to_string());
                *member = json!(std::collections::BTreeSet::from_iter(shapes));
            }
            (
                "keys" | "scopes_supported" | "allowed_client_ids" | "identity_policies",
                Value::Array(names),
            ) => names.sort_by_key(Value::to_string),
            _ => mask(member),
        }
    }
}

/// A JWT's claims, without the values that are random or depend on the clock.
fn claim_shapes(jwt: &str) -> Value {
    let payload = URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1).expect("a payload"));
    let mut claims: Value = serde_json::from_slice(&payload.expect("base64")).expect("JSON");
    claims["lifetime_s"] =
        json!(claims["exp"].as_u64().expect("a time") - claims["iat"].as_u64().expect("a time"));
    for name in ["at_hash", "aud", "auth_time", "c_hash", "exp", "iat", "sub"] {
        claims[name] = json!(claims[name].to_string().len());
    }
    claims
}
