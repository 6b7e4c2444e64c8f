//! Audit entries name the identity behind a token, key or device, and versions name their author.

use conclave_proto::audit_search::{AuditSearchRequest, AuditSelection};
use conclave_testkit::{
    TestCluster,
    setec::{Setec, send},
    tailscale::{Tailnet, TestDevice, id, secret},
    vault::Vault,
};
use serde_json::{Value, json};

const POLICY: &str = r#"
path "secret/*" { capabilities = ["create", "read", "update", "patch"] }
path "auth/token/create*" { capabilities = ["update"] }
"#;

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Starts a node with the secret `app`, the policy `app` and the user `ada`. Returns a client with the root token.
async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.put("app", json!({"a": "1"})).await;
    root.write_policy("app", POLICY).await;
    root.post("sys/auth/people", json!({"type": "userpass"}))
        .await
        .expect(204);
    let ada = json!({"password": "right-password", "policies": "app"});
    root.post("auth/people/users/ada", ada).await.expect(204);
    (cluster, root)
}

/// Sends a request that issues a token. Returns a client with that token, and the response's `auth`.
async fn issue(vault: &Vault, path: &str, body: Value) -> (Vault, Value) {
    let auth = vault.post(path, body).await.expect(200).json()["auth"].clone();
    (vault.with(text(&auth["client_token"])), auth)
}

async fn log_in_as_ada(root: &Vault) -> (Vault, Value) {
    issue(
        root,
        "auth/people/login/ada",
        json!({"password": "right-password"}),
    )
    .await
}

/// The entries with this action that a search by identity finds, oldest first.
async fn entries(cluster: &TestCluster, identity: &str, action: &str) -> Vec<Value> {
    let mut selection = AuditSelection::default();
    selection.identity = Some(identity.to_owned());
    selection.actions = vec![action.to_owned()];
    let page = cluster
        .client()
        .audit_search(&AuditSearchRequest::new(selection))
        .await;
    let records = page.expect("a page").records;
    records
        .iter()
        .map(|entry| serde_json::to_value(entry).expect("JSON"))
        .collect()
}

#[tokio::test]
async fn a_login_and_its_descendants_are_attributed_to_the_user() {
    let (cluster, root) = start().await;
    root.post("auth/token/roles/ci", json!({"orphan": true}))
        .await
        .expect(204);
    let (ada, login) = log_in_as_ada(&root).await;
    let (child, child_auth) = issue(&ada, "auth/token/create/ci", json!({})).await;
    let (grandchild, _) = issue(&child, "auth/token/create", json!({})).await;
    // A renewal stores the token again, which must preserve its identity.
    child
        .post("auth/token/renew-self", json!({"increment": "1h"}))
        .await
        .expect(200);
    for token in [&ada, &child, &grandchild, &root] {
        token.get("secret/data/app").await.expect(200);
    }

    let reads = entries(&cluster, "user:ada", "get").await;
    let [by_ada, by_child, by_grandchild] = &reads[..] else {
        panic!("{reads:#?}")
    };
    let identity = &by_ada["identity"];
    assert_eq!(identity["method"], "userpass");
    assert_eq!(identity["auth_mount"], "auth/people/");
    assert_eq!(identity["user"], "ada");
    assert_eq!(identity["entity_id"], login["entity_id"]);
    assert!(
        text(&identity["entity_name"]).starts_with("entity_"),
        "{identity}"
    );
    assert_eq!(by_child["identity"]["role"], "ci");
    assert_eq!(
        by_child["identity"]["created_by"]["principal"],
        by_ada["principal"]
    );
    let creator = &by_grandchild["identity"]["created_by"];
    assert_eq!(creator["principal"], by_child["principal"]);
    assert_eq!(creator["created_by"]["user"], "ada");
    assert_eq!(entries(&cluster, "role:ci", "get").await.len(), 2);

    // The entry that creates a token links its accessor to its principal.
    let logins = entries(&cluster, "user:ada", "login").await;
    assert_eq!(logins[0]["identity"]["issued"], by_ada["principal"]);
    let grants = entries(&cluster, text(&child_auth["accessor"]), "grant").await;
    assert_eq!(grants[0]["principal"], by_ada["principal"]);
    assert_eq!(grants[0]["identity"]["issued"], by_child["principal"]);
}

#[tokio::test]
async fn an_approle_is_named_without_its_role_id() {
    let (cluster, root) = start().await;
    root.post("sys/auth/approle", json!({"type": "approle"}))
        .await
        .expect(204);
    let role = json!({
        "role_id": "the-role-id", "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8", "policies": "app",
    });
    root.post("auth/approle/role/web", role).await.expect(204);
    let (web, _) = issue(&root, "auth/approle/login", json!({"role_id": "the-role-id"})).await;
    let (child, _) = issue(&web, "auth/token/create", json!({})).await;
    for token in [&web, &child] {
        token.get("secret/data/app").await.expect(200);
    }
    web.get("sys/mounts").await.expect(403);

    let reads = entries(&cluster, "role:web", "get").await;
    assert_eq!(reads.len(), 2, "{reads:#?}");
    assert_eq!(reads[0]["identity"]["method"], "approle");
    assert_eq!(reads[1]["identity"]["created_by"]["role"], "web");
    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(
        log.contains("auth/approle/") && !log.contains("the-role-id"),
        "{log}"
    );
}

#[tokio::test]
async fn devices_and_keys_have_their_names_and_tags() {
    let builder = TestCluster::builder().nodes(1).production();
    let cluster = builder.grant("tag:ci", &["get"], &["app"]).start().await;
    Setec::administrator(&cluster).put("app", b"value").await;
    let tailnet = Tailnet::full(&cluster).await;
    let get = json!({"Name": "app"});

    let auth_key = tailnet.auth_key(json!({"tags": ["tag:ci"]})).await;
    let device = TestDevice::new("build-7");
    let joined = tailnet.join(secret(&auth_key), &device).await.expect(200);
    let http = Setec::new(&cluster, Some(&device.identity(&cluster, &joined)));
    http.json("get", get.clone()).await.expect(200);

    let client =
        json!({"keyType": "client", "scopes": ["secrets"], "tags": ["tag:ci"], "description": "deploy"});
    let issuer = tailnet
        .with_new_key(&cluster, &["--scope", "all", "--scope", "secrets"])
        .await;
    let client = issuer.post("tailnet/-/keys", client).await.expect(200).json();
    let token = tailnet.token(&client).await;
    let request = token.http.request("get").bearer_auth(token.key());
    send(request.body(get.to_string())).await.expect(200);

    let reads = entries(&cluster, "tag:ci", "get").await;
    let [by_device, by_key] = &reads[..] else {
        panic!("{reads:#?}")
    };
    let enrolled_by = json!({"principal": format!("key:{}", id(&auth_key))});
    assert_eq!(
        by_device["identity"],
        json!({"method": "device", "device": "build-7", "tags": ["tag:ci"], "created_by": enrolled_by})
    );
    assert_eq!(by_key["identity"]["key"], "deploy");
    assert_eq!(by_key["principal"], format!("key:{}", id(&client)));
    for name in ["device:build-7", "key:deploy", text(&enrolled_by["principal"])] {
        assert_eq!(entries(&cluster, name, "get").await.len(), 1, "{name}");
    }
}

#[tokio::test]
async fn a_version_names_its_author_whichever_api_wrote_it() {
    let (cluster, root) = start().await;
    let (ada, login) = log_in_as_ada(&root).await;
    let (child, child_auth) = issue(&ada, "auth/token/create", json!({})).await;
    ada.put("app", json!({"a": "2"})).await;
    child
        .patch("secret/data/app", json!({"data": {"a": "3"}}))
        .await
        .expect(200);
    Setec::administrator(&cluster).put("app", br#"{"a":"4"}"#).await;
    // Other changes to a version keep its author.
    root.post("secret/delete/app", json!({"versions": [2]}))
        .await
        .expect(204);

    let metadata = root.get("secret/metadata/app").await.expect(200).json();
    let author = |version: &str| &metadata["data"]["versions"][version]["created_by"];
    assert_eq!(author("1")["operation"], "create");
    let entity = &login["entity_id"];
    assert_eq!(
        *author("2"),
        json!({"actor": "people-ada", "operation": "update", "entity_id": entity, "client_id": entity, "identity": "user:ada"})
    );
    assert_eq!(author("3")["operation"], "patch");
    assert_eq!(author("3")["identity"], "user:ada");
    assert_eq!(author("4")["operation"], "update");
    assert!(!text(&author("4")["actor"]).is_empty());
    for auth in [&login, &child_auth] {
        assert!(
            !metadata.to_string().contains(text(&auth["accessor"])),
            "{metadata}"
        );
    }
}
