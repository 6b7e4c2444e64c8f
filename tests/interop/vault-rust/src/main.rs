//! vaultrs, unmodified, against a running Conclave cluster. Started by tests/product/apis/vault, which gives the node by the
//! variables that `conclave dev env` prints.

use serde_json::{Value, json};
use std::{collections::HashMap, env};
use vaultrs::{
    api::{
        ResponseWrapper,
        auth::approle::requests::{GenerateNewSecretIDRequest, SetAppRoleRequest},
        kv2::requests::SetSecretRequestOptions,
        token::requests::CreateTokenRequest,
    },
    auth::approle,
    client::{Client, VaultClient, VaultClientSettingsBuilder},
    error::ClientError,
    kv1, kv2, sys, token,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    rustls::crypto::ring::default_provider()
        .install_default()
        .expect("the first one");
    // It reads VAULT_ADDR, VAULT_CACERT and VAULT_TOKEN by itself.
    let root = VaultClient::new(VaultClientSettingsBuilder::default().build()?)?;
    let prefix = env::var("CONCLAVE_INTEROP_PREFIX").unwrap_or_default();
    if let Some(secret_name) = env::var("CONCLAVE_INTEROP_KEPT")
        .ok()
        .filter(|name| !name.is_empty())
    {
        let secret: Value = kv2::read(&root, "secret", &secret_name).await?;
        assert_eq!(secret, json!({ "value": "kept" }));
    }
    check_versions(&root, &prefix).await?;
    check_tokens_and_policies(&root, &prefix).await?;
    let name = format!("rust-{}", prefix.trim_end_matches('/'));
    check_mounts(&root, &format!("{name}-kv")).await?;
    check_approle(&root, &format!("{name}-approle")).await?;
    Ok(())
}

async fn check_versions(root: &VaultClient, prefix: &str) -> anyhow::Result<()> {
    let path = &format!("{prefix}rust/versions");
    assert_rejected(404, "", kv2::read::<Value>(root, "secret", path).await);
    let secret = json!({ "user": "a", "größe": [1, 2.5, null] });
    let first = SetSecretRequestOptions { cas: 0 };
    let written = kv2::set_with_options(root, "secret", path, &secret, first.clone()).await?;
    assert_eq!(written.version, 1);
    let again = kv2::set_with_options(root, "secret", path, &secret, first).await;
    assert_rejected(400, "did not match", again);
    kv2::set(root, "secret", path, &json!({ "user": "b" })).await?;
    assert_eq!(
        kv2::read::<Value>(root, "secret", path).await?,
        json!({ "user": "b" })
    );
    assert_eq!(kv2::read_version::<Value>(root, "secret", path, 1).await?, secret);
    assert_eq!(
        kv2::list(root, "secret", &format!("{prefix}rust")).await?,
        ["versions"]
    );

    kv2::delete_latest(root, "secret", path).await?;
    kv2::undelete_versions(root, "secret", path, vec![2]).await?;
    kv2::destroy_versions(root, "secret", path, vec![1]).await?;
    let metadata = kv2::read_metadata(root, "secret", path).await?;
    assert!(metadata.versions["1"].destroyed && !metadata.versions["2"].destroyed);
    kv2::delete_metadata(root, "secret", path).await?;
    assert_rejected(404, "", kv2::read_metadata(root, "secret", path).await);
    Ok(())
}

async fn check_tokens_and_policies(root: &VaultClient, prefix: &str) -> anyhow::Result<()> {
    let name = &format!("rust-{}", prefix.trim_end_matches('/'));
    let path = &format!("{prefix}rust/tokens");
    let rules = &format!(r#"path "secret/data/{path}" {{ capabilities = ["read"] }}"#);
    kv2::set(root, "secret", path, &json!({ "a": "b" })).await?;
    sys::policy::set(root, name, rules).await?;
    assert_eq!(&sys::policy::read(root, name).await?.rules, rules);
    assert!(sys::policy::list(root).await?.policies.contains(name));

    let mut request = CreateTokenRequest::builder();
    request.policies(vec![name.clone()]).ttl("1h");
    request.meta(HashMap::from([("team".to_owned(), "a".to_owned())]));
    let auth = token::new(root, Some(&mut request)).await?;
    assert_eq!(auth.policies, ["default", name]);
    let app = client_with_token(&auth.client_token)?;
    assert_eq!(
        kv2::read::<Value>(&app, "secret", path).await?,
        json!({ "a": "b" })
    );
    let denied = kv2::set(&app, "secret", path, &json!({})).await;
    assert_rejected(403, "permission denied", denied);
    assert_eq!(app.lookup().await?.accessor, auth.accessor);
    assert_eq!(app.renew(Some("2h")).await?.lease_duration, 7200);
    app.revoke().await?;
    assert_rejected(403, "permission denied", app.lookup().await);
    sys::policy::delete(root, name).await?;
    Ok(())
}

async fn check_mounts(root: &VaultClient, path: &str) -> anyhow::Result<()> {
    sys::mount::enable(root, path, "kv", None).await?;
    // It wants each field that it knows.
    assert_eq!(
        sys::mount::list(root).await?[&format!("{path}/")].mount_type,
        "kv"
    );
    let mount = sys::mount::get_configuration_of_a_secret_engine(root, path).await?;
    assert_eq!(mount.mount_type, "kv");
    kv1::set(root, path, "a", &HashMap::from([("x", "y")])).await?;
    assert_eq!(kv1::get::<Value>(root, path, "a").await?, json!({ "x": "y" }));
    assert_eq!(kv1::list(root, path, "").await?.data.keys, ["a"]);
    kv1::delete(root, path, "a").await?;
    assert_rejected(404, "", kv1::get::<Value>(root, path, "a").await);
    sys::mount::disable(root, path).await?;
    Ok(())
}

async fn check_approle(root: &VaultClient, mount: &str) -> anyhow::Result<()> {
    sys::auth::enable(root, mount, "approle", None).await?;
    assert!(sys::auth::list(root).await?.contains_key(&format!("{mount}/")));
    let mut role = SetAppRoleRequest::builder();
    approle::role::set(root, mount, "app", Some(role.token_ttl("10m"))).await?;
    assert_eq!(approle::role::read(root, mount, "app").await?.token_ttl, 600);
    let role_id = approle::role::read_id(root, mount, "app").await?.role_id;

    let secret_id = GenerateNewSecretIDRequest::builder()
        .mount(mount)
        .role_name("app")
        .build()?;
    let wrapped = secret_id.wrap(root).await?;
    let wrap_info = wrapped.lookup(root).await?;
    assert_eq!(
        wrap_info.creation_path,
        format!("auth/{mount}/role/app/secret-id")
    );
    let secret_id = wrapped.unwrap(root).await?.secret_id;
    assert!(wrapped.unwrap(root).await.is_err(), "it was unwrapped twice");

    let logged = approle::login(root, mount, &role_id, &secret_id).await?;
    assert_eq!(logged.lease_duration, 600);
    let app = client_with_token(&logged.client_token)?;
    assert_eq!(app.lookup().await?.path, format!("auth/{mount}/login"));
    sys::auth::disable(root, mount).await?;
    assert_rejected(403, "permission denied", app.lookup().await);
    Ok(())
}

fn client_with_token(token: &str) -> anyhow::Result<VaultClient> {
    Ok(VaultClient::new(
        VaultClientSettingsBuilder::default().token(token).build()?,
    )?)
}

fn assert_rejected<T>(status: u16, words: &str, response: Result<T, ClientError>) {
    match response {
        Err(ClientError::APIError { code, errors }) => {
            let has_message =
                errors.is_empty() && words.is_empty() || errors.iter().any(|error| error.contains(words));
            assert!(
                code == status && has_message,
                "{code} {errors:?} instead of {status} {words:?}"
            );
        }
        Err(error) => panic!("{error:?} is no answer of a server"),
        Ok(_) => panic!("it was allowed"),
    }
}
