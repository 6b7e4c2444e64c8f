//! Limits on tokens and leases are enforced.

mod batch;
mod idle_mounts;
mod many_mounts;
mod mounts;
mod partial_access;
mod prefixes;
mod roles;
mod rows_read;
mod search;
mod ttls;
mod wrapping;

use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::{Value, json};

const HOUR_S: u64 = 3_600;

/// Starts one node, and returns it with a client that has the root token.
async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    (cluster, root)
}

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// Creates a token with the `default` policy at a path below `auth/token/`.
async fn create(root: &Vault, path: &str) -> Vault {
    let path = format!("auth/token/{path}");
    let created = root.post(&path, json!({"policies": ["default"]})).await;
    root.with(&text(&created.expect(200).json()["auth"]["client_token"]))
}

/// Enables AppRole at `auth/approle` with the role `app`, whose login needs only its role ID, which is also `app`.
async fn enable_approle(root: &Vault, config: Value) {
    let mount = json!({"type": "approle", "config": config});
    root.post("sys/auth/approle", mount).await.expect(204);
    let role = json!({"role_id": "app", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8"});
    root.post("auth/approle/role/app", role).await.expect(204);
}

/// Logs in with that role and returns the response.
async fn log_in(root: &Vault) -> Value {
    let response = root.post("auth/approle/login", json!({"role_id": "app"})).await;
    response.expect(200).json()
}

/// Wraps a small object and returns `wrap_info`.
async fn wrap(vault: &Vault) -> Value {
    let request = vault.request("POST", "sys/wrapping/wrap").body(r#"{"a":"b"}"#);
    let response = send(request.header("X-Vault-Wrap-TTL", "1h")).await;
    response.expect(200).json()["wrap_info"].clone()
}

/// The keys of a list, which may be empty.
async fn keys(vault: &Vault, path: &str) -> Vec<String> {
    let listed = send(vault.request("LIST", path)).await;
    if listed.status == 404 {
        return Vec::new();
    }
    let listed = listed.expect(200).json();
    let keys = listed["data"]["keys"].as_array().expect("a list");
    keys.iter().map(text).collect()
}

async fn is_valid(token: &Vault) -> bool {
    match token.get("auth/token/lookup-self").await.status {
        200 => true,
        403 => false,
        status => panic!("lookup-self returned {status}"),
    }
}
