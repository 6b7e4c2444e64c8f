//! `conclave dev --demo`: fills a new cluster with the secrets, keys, certificates, identities and audit history of a small online shop.
//!
//! Everything goes through the public APIs, so the history is real and starts now. All credentials in the values are random.

mod catalog;
mod certificates;
mod identity_tokens;
mod team;
mod transit;

use super::{
    DevClusterInfo, DevError,
    token_client::{TokenClient, send, text_at},
};
use catalog::{APPLICATIONS, MOUNTS, POLICIES, secrets};
use conclave_pki::NewKeyPair;
use reqwest::Method;
use serde_json::{Value, json};

/// The name, at `userpass`, and the policy of each user who has a policy of their own.
pub const DEMO_USERS: [(&str, &str); 3] = [("ada", "platform"), ("grace", "auditor"), ("linus", "developer")];
/// The password of every user.
pub const DEMO_PASSWORD: &str = "demo";
/// The configuration of a demo cluster: a device can wait for approval, and overdue secrets are counted promptly.
pub const DEMO_SETTINGS: [(&str, &str); 2] = [
    ("tailnet.device_approval", "true"),
    ("usage.write_every_ms", "30000"),
];

/// An application that has logged in.
struct Application {
    name: &'static str,
    client: TokenClient,
    /// The secrets that it reads.
    paths: &'static [&'static str],
}

fn client_of<'a>(applications: &'a [Application], name: &str) -> Result<&'a TokenClient, DevError> {
    let application = applications.iter().find(|application| application.name == name);
    application
        .map(|application| &application.client)
        .ok_or_else(|| DevError(format!("there is no application {name}")))
}

/// Fills a cluster that was just created.
pub async fn fill_with_demo(cluster: &DevClusterInfo) -> Result<(), DevError> {
    let first = cluster
        .nodes
        .first()
        .ok_or_else(|| DevError("the cluster has no nodes".into()))?;
    let root = TokenClient::root(cluster, &first.api)?;
    let setup = async {
        configure(&root).await?;
        let (ada, linus) = (log_in(&root, "ada").await?, log_in(&root, "linus").await?);
        write_secrets(&ada, &linus).await?;
        let applications = run_applications(&root, &ada).await?;
        transit::create_keys(&ada).await?;
        transit::use_keys(&ada, &applications).await?;
        certificates::issue_x509(&ada, &applications).await?;
        certificates::issue_ssh(&ada, &applications).await?;
        team::add_team(&ada).await?;
        team::connect_applications(&ada, cluster).await?;
        identity_tokens::issue_token(&ada, &applications).await?;
        identity_tokens::register_client(&ada).await?;
        make_mistakes(&root, &linus).await?;
        enroll_devices(&root).await
    };
    setup
        .await
        .map_err(|DevError(reason)| DevError(format!("cannot create the demo data: {reason}")))
}

/// Creates the mounts, policies, users and roles.
async fn configure(root: &TokenClient) -> Result<(), DevError> {
    root.post("v1/sys/namespaces/eu", json!({})).await?;
    for (namespace, path, version, description) in MOUNTS {
        let mount = json!({"type": "kv", "options": {"version": version}, "description": description});
        root.post(&format!("v1/{namespace}sys/mounts/{path}"), mount)
            .await?;
    }
    for (name, text) in POLICIES {
        root.post(&format!("v1/sys/policies/acl/{name}"), json!({ "policy": text }))
            .await?;
    }
    let userpass =
        json!({"type": "userpass", "description": "Staff", "config": {"listing_visibility": "unauth"}});
    root.post("v1/sys/auth/userpass", userpass).await?;
    for (name, policy) in DEMO_USERS {
        let user = json!({"password": DEMO_PASSWORD, "token_policies": [policy], "token_ttl": "8h"});
        root.post(&format!("v1/auth/userpass/users/{name}"), user).await?;
    }
    root.post(
        "v1/sys/auth/approle",
        json!({"type": "approle", "description": "Services"}),
    )
    .await?;
    for (name, _) in APPLICATIONS {
        let role = json!({"token_policies": [name], "token_ttl": "24h", "secret_id_ttl": "720h"});
        root.post(&format!("v1/auth/approle/role/{name}"), role).await?;
    }
    Ok(())
}

async fn log_in(root: &TokenClient, user: &str) -> Result<TokenClient, DevError> {
    let (path, anonymous) = (format!("v1/auth/userpass/login/{user}"), root.with_token(""));
    let login = anonymous
        .post(&path, json!({ "password": DEMO_PASSWORD }))
        .await?;
    Ok(root.with_token(text_at(&login, "/auth/client_token")?))
}

/// Writes every secret with its earlier versions, and gives some of them other states.
async fn write_secrets(ada: &TokenClient, linus: &TokenClient) -> Result<(), DevError> {
    for secret in secrets() {
        let author = if secret.name.starts_with("dev/") {
            linus
        } else {
            ada
        };
        let mount = secret.mount;
        let path = |route: &str| format!("v1/{mount}/{route}/{}", secret.name);
        if !secret.metadata.is_null() {
            ada.post(&path("metadata"), secret.metadata.clone()).await?;
        }
        for _ in 0..secret.versions {
            author
                .post(&path("data"), json!({ "data": secret.value() }))
                .await?;
        }
    }
    let ftp =
        json!({"host": "ftp.warehouse.example", "username": "shop", "password": catalog::random_text()});
    ada.post("v1/legacy/warehouse/ftp", ftp).await?;
    ada.post("v1/payments/destroy/prod/gateway", json!({"versions": [1]}))
        .await?;
    ada.post("v1/payments/delete/prod/gateway", json!({"versions": [2]}))
        .await?;
    let edit =
        json!({"description": "The primary database of the checkout service", "tags": ["prod", "postgres"]});
    ada.post(
        "conclave/v1/store/metadata",
        json!({"secret": "prod/checkout/database", "edit": edit}),
    )
    .await?;
    Ok(())
}

/// Lets each application read its secrets. A rotation in between leaves one of them on an old version.
async fn run_applications(root: &TokenClient, ada: &TokenClient) -> Result<Vec<Application>, DevError> {
    let mut applications = Vec::new();
    for (name, paths) in APPLICATIONS {
        let role = format!("v1/auth/approle/role/{name}");
        let role_id = root.get(&format!("{role}/role-id")).await?;
        let secret_id = ada.post(&format!("{role}/secret-id"), json!({})).await?;
        let credentials = json!({
            "role_id": text_at(&role_id, "/data/role_id")?,
            "secret_id": text_at(&secret_id, "/data/secret_id")?,
        });
        let login = root
            .with_token("")
            .post("v1/auth/approle/login", credentials)
            .await?;
        let client = root.with_token(text_at(&login, "/auth/client_token")?);
        applications.push(Application { name, client, paths });
    }
    read_secrets(&applications).await?;
    let database = "v1/secret/data/prod/checkout/database";
    let mut value = ada.get(database).await?["data"]["data"].take();
    value["password"] = catalog::random_text().into();
    ada.post(database, json!({ "data": value })).await?;
    for _ in 0..4 {
        read_secrets(&applications[1..]).await?;
    }
    Ok(applications)
}

async fn read_secrets(applications: &[Application]) -> Result<(), DevError> {
    for Application { client, paths, .. } in applications {
        for path in *paths {
            client.get(&format!("v1/{path}")).await?;
        }
    }
    Ok(())
}

/// Adds denials, a failed login and a revoked token to the audit log.
async fn make_mistakes(root: &TokenClient, linus: &TokenClient) -> Result<(), DevError> {
    linus.get("v1/secret/data/staging/checkout/database").await?;
    for path in [
        "secret/data/prod/checkout/database",
        "payments/data/prod/gateway",
        "secret/data/dev/checkout/db",
    ] {
        send(linus.request(Method::GET, &format!("v1/{path}"))).await?;
    }
    let anonymous = root.with_token("");
    let login = anonymous.request(Method::POST, "v1/auth/userpass/login/grace");
    send(login.json(&json!({"password": "wrong"}))).await?;
    log_in(root, "grace")
        .await?
        .post("conclave/v1/audit/search", json!({"limit": 1}))
        .await?;
    let request = json!({"display_name": "contractor", "policies": ["developer"], "ttl": "72h"});
    let response: Value = root.post("v1/auth/token/create", request).await?;
    let contractor = root.with_token(text_at(&response, "/auth/client_token")?);
    contractor.get("v1/secret/data/staging/search/index").await?;
    let accessor = text_at(&response, "/auth/accessor")?;
    root.post("v1/auth/token/revoke-accessor", json!({ "accessor": accessor }))
        .await
        .map(drop)
}

/// Enrolls three devices, and leaves the last one waiting for approval.
async fn enroll_devices(root: &TokenClient) -> Result<(), DevError> {
    let request = json!({"reusable": true, "tags": ["tag:ci"], "description": "Build runners"});
    let key = root.post("conclave/v1/keys/create", request).await?;
    for (name, is_approved) in [("build-1", true), ("build-2", true), ("build-3", false)] {
        let csr = NewKeyPair::generate().and_then(|pair| pair.request_pem());
        let csr = csr.map_err(|error| DevError(error.to_string()))?;
        let join = json!({"key": text_at(&key, "/key")?, "csr": csr, "name": name, "kind": "linux"});
        let device = root.with_token("");
        device.post("conclave/v1/join", join.clone()).await?;
        if is_approved {
            root.post("conclave/v1/devices/approve", json!({ "device": name }))
                .await?;
            device.post("conclave/v1/join", join).await?;
        }
    }
    Ok(())
}
