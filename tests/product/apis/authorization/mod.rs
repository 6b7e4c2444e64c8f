//! Authorization in the Vault API: the request that is authorized is the one that is executed.
//!
//! | module       | purpose                                                                |
//! |--------------|------------------------------------------------------------------------|
//! | `routes`     | other spellings of a request, on every route of the OpenAPI document   |
//! | `policies`   | individual policy rules, and the built-in `default` policy             |
//! | `bodies`     | forms, field name case, and limits on request bodies                   |
//! | `bad_tokens` | unknown, revoked and misplaced credentials                             |
//! | `agent`      | HashiCorp's Vault Agent and Vault Proxy after their tokens are revoked |

mod agent;
mod bad_tokens;
mod bodies;
mod policies;
mod routes;

use conclave_testkit::{TestCluster, setec::TestResponse, vault::Vault};
use serde_json::json;

/// Starts a node with every auth method and a KV version 1 mount, and returns a client with the root token.
async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for method in ["approle", "cert", "jwt", "kubernetes", "userpass"] {
        let path = format!("sys/auth/{method}");
        root.post(&path, json!({ "type": method })).await.expect(204);
    }
    root.post("sys/mounts/kv1", json!({"type": "kv"}))
        .await
        .expect(204);
    (cluster, root)
}

/// Writes a policy and returns a client whose token has only that policy.
async fn with_policy(root: &Vault, name: &str, text: &str) -> Vault {
    root.write_policy(name, text).await;
    let body = json!({"policies": [name], "no_default_policy": true});
    root.create_token(body).await.0
}

#[track_caller]
fn assert_error(response: &TestResponse, status: u16, message: &str) {
    let text = response.text();
    assert!(
        response.status == status && text.contains(message),
        "{} {text}",
        response.status
    );
}
