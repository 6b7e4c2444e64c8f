//! Tests of the AppRole auth method.

use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use futures::future::{join, join_all};
use serde_json::{Value, json};

/// Creates a role whose tokens can read one secret, and returns its role ID.
async fn role(root: &Vault, body: Value) -> String {
    root.post("sys/auth/approle", json!({"type": "approle"}))
        .await
        .expect(204);
    root.write_policy("app", r#"path "secret/data/app" { capabilities = ["read"] }"#)
        .await;
    root.put("app", json!({"a": "b"})).await;
    root.post("auth/approle/role/web", body).await.expect(204);
    let id = root.get("auth/approle/role/web/role-id").await.expect(200).json();
    id["data"]["role_id"].as_str().expect("an id").to_owned()
}

async fn secret_id(root: &Vault, body: Value) -> Value {
    let response = root.post("auth/approle/role/web/secret-id", body).await;
    response.expect(200).json()["data"].clone()
}

/// Logs in without a token.
async fn log_in(vault: &Vault, role_id: &str, secret_id: &Value) -> (u16, Value) {
    let body = json!({"role_id": role_id, "secret_id": secret_id});
    loop {
        let request = vault.without_token("POST", "auth/approle/login");
        let response = send(request.body(body.to_string())).await;
        // Retry when the node is overloaded, as real clients do.
        if ![429, 503].contains(&response.status) {
            return (response.status, response.json());
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_secret_id_logs_in_until_it_is_destroyed() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let body = json!({"token_policies": ["app"], "token_ttl": "10m", "secret_id_ttl": "1h"});
    let role_id = role(&root, body).await;

    for node in 0..cluster.len() {
        let credential = secret_id(&root.at(node), json!({"metadata": r#"{"team":"a"}"#})).await;
        assert_eq!(
            (&credential["secret_id_ttl"], &credential["secret_id_num_uses"]),
            (&json!(3600), &json!(0))
        );
        // A secret ID from one node works on the next.
        let other = root.at((node + 1) % cluster.len());
        let (status, response) = log_in(&other, &role_id, &credential["secret_id"]).await;
        assert_eq!(status, 200, "{response}");
        let auth = &response["auth"];
        for (field, value) in [
            ("policies", json!(["app", "default"])),
            ("metadata", json!({"role_name": "web", "team": "a"})),
            ("lease_duration", json!(600)),
            ("orphan", json!(true)),
            ("renewable", json!(true)),
        ] {
            assert_eq!(auth[field], value, "{field}");
        }
        let holder = root.with(auth["client_token"].as_str().expect("a token"));
        assert_eq!(holder.at(node).fields("app").await.0, json!({"a": "b"}));
        holder.get("secret/data/other").await.expect(403);
        let own = holder.get("auth/token/lookup-self").await.expect(200).json();
        assert_eq!(
            (&own["data"]["display_name"], &own["data"]["path"]),
            (&json!("approle"), &json!("auth/approle/login"))
        );

        let accessor = json!({"secret_id_accessor": credential["secret_id_accessor"]});
        let path = "auth/approle/role/web/secret-id-accessor";
        let lookup = other.post(&format!("{path}/lookup"), accessor.clone()).await;
        assert_eq!(
            lookup.expect(200).json()["data"]["metadata"],
            json!({"team": "a"})
        );
        let listed = send(other.request("LIST", "auth/approle/role/web/secret-id")).await;
        assert_eq!(
            listed.expect(200).json()["data"]["keys"],
            json!([credential["secret_id_accessor"]])
        );
        root.at(node)
            .post(&format!("{path}/destroy"), accessor)
            .await
            .expect(204);
        assert_eq!(log_in(&other, &role_id, &credential["secret_id"]).await.0, 400);
        // Tokens from a destroyed secret ID stay valid.
        holder.get("secret/data/app").await.expect(200);
    }

    // All wrong credentials get the same error.
    let credential = secret_id(&root, json!({})).await;
    let refused = json!({"errors": ["invalid role or secret ID"]});
    for (role_id, secret_id) in [
        (role_id.as_str(), json!("wrong")),
        ("wrong", credential["secret_id"].clone()),
    ] {
        let response = log_in(&root, role_id, &secret_id).await;
        assert_eq!(response, (400, refused.clone()));
    }
    // So do the secret IDs of a role that was deleted and recreated with the same name.
    root.delete("auth/approle/role/web").await.expect(204);
    assert_eq!(log_in(&root, &role_id, &credential["secret_id"]).await.0, 400);
    let again = json!({"token_policies": ["app"], "role_id": role_id});
    root.post("auth/approle/role/web", again).await.expect(204);
    assert_eq!(log_in(&root, &role_id, &credential["secret_id"]).await.0, 400);

    // Disabling the auth method revokes its tokens on every node.
    let chosen = json!({"secret_id": "chosen"});
    root.post("auth/approle/role/web/custom-secret-id", chosen)
        .await
        .expect(200);
    let (_, response) = log_in(&root, &role_id, &json!("chosen")).await;
    let holder = root.with(response["auth"]["client_token"].as_str().expect("a token"));
    holder.get("secret/data/app").await.expect(200);
    root.delete("sys/auth/approle").await.expect(204);
    for node in 0..cluster.len() {
        holder.at(node).get("secret/data/app").await.expect(403);
    }

    // After the mount is restored, new secret IDs are needed.
    cluster.succeed(&["mount", "restore", "auth/approle"]);
    assert_eq!(log_in(&root, &role_id, &json!("chosen")).await.0, 400);
    let again = secret_id(&root, json!({})).await;
    assert_eq!(log_in(&root, &role_id, &again["secret_id"]).await.0, 200);

    let log = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    assert!(log.contains("token:approle"), "{log}");
    assert!(log.contains("auth/approle/login as web"), "{log}");
    let secret = credential["secret_id"].as_str().expect("a secret-id");
    assert!(!log.contains(secret) && !cluster.logs().contains(secret));
}

#[tokio::test]
async fn secret_id_uses_are_counted_exactly_during_a_failover() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let role_id = role(&root, json!({"token_policies": ["app"]})).await;
    let won = |responses: &[(u16, Value)]| {
        assert!(
            responses.iter().all(|(status, _)| [200, 400].contains(status)),
            "{responses:?}"
        );
        responses.iter().filter(|(status, _)| *status == 200).count()
    };

    let credential = secret_id(&root, json!({"num_uses": 1})).await;
    let nodes = cluster.len();
    let callers: Vec<Vault> = (0..100).map(|number| root.at(number % nodes)).collect();
    let logins = callers
        .iter()
        .map(|caller| log_in(caller, &role_id, &credential["secret_id"]));
    assert_eq!(won(&join_all(logins).await), 1);

    let credential = secret_id(&root, json!({"num_uses": 30})).await;
    let leader = cluster.leader().await;
    let left: Vec<usize> = (0..nodes).filter(|node| *node != leader).collect();
    let callers: Vec<Vault> = (0..100).map(|number| root.at(left[number % 2])).collect();
    let logins = callers
        .iter()
        .map(|caller| log_in(caller, &role_id, &credential["secret_id"]));
    let (responses, ()) = join(join_all(logins), cluster.kill(leader)).await;
    assert_eq!(won(&responses), 30);
    // Each successful login has a working token.
    for (_, response) in responses.iter().filter(|(status, _)| *status == 200) {
        let token = response["auth"]["client_token"].as_str().expect("a token");
        root.at(left[0])
            .with(token)
            .get("secret/data/app")
            .await
            .expect(200);
    }
}

#[tokio::test]
async fn each_part_of_a_role_has_a_path() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    role(&root, json!({})).await;
    for (part, body, expected) in [
        (
            "policies",
            json!({"token_policies": "a,b"}),
            json!({"token_policies": ["a", "b"]}),
        ),
        (
            "secret-id-num-uses",
            json!({"secret_id_num_uses": 5}),
            json!({"secret_id_num_uses": 5}),
        ),
        ("token-ttl", json!({"token_ttl": "1m"}), json!({"token_ttl": 60})),
        (
            "token-bound-cidrs",
            json!({"token_bound_cidrs": ["10.0.0.0/8"]}),
            json!({"token_bound_cidrs": ["10.0.0.0/8"]}),
        ),
    ] {
        let path = format!("auth/approle/role/web/{part}");
        let before = root.get(&path).await.expect(200).json();
        root.post(&path, body).await.expect(204);
        assert_eq!(root.get(&path).await.expect(200).json()["data"], expected);
        root.post(&path, json!({})).await.expect(400);
        root.delete(&path).await.expect(204);
        assert_eq!(
            root.get(&path).await.expect(200).json()["data"],
            before["data"],
            "{part}"
        );
    }
    let listed = send(root.request("LIST", "auth/approle/role")).await;
    assert_eq!(listed.expect(200).json()["data"]["keys"], json!(["web"]));
    // Role names are case-insensitive.
    root.get("auth/approle/role/Web").await.expect(200);
    for (path, body, words) in [
        (
            "role/web",
            json!({"bind_secret_id": false}),
            "at least one constraint",
        ),
        ("role/web", json!({"token_ttl": "long"}), "token_ttl: "),
        ("role/web", json!({"token_type": "other"}), "token_type: "),
        ("role/web/secret-id", json!({"ttl": -1}), "ttl: "),
        ("role/web/secret-id", json!({"cidr_list": "here"}), "cidr_list: "),
        ("role/web/custom-secret-id", json!({}), "missing secret_id"),
    ] {
        let refused = root.post(&format!("auth/approle/{path}"), body).await.expect(400);
        assert!(refused.text().contains(words), "{path}: {}", refused.text());
    }
    root.post("auth/approle/role/none/secret-id", json!({}))
        .await
        .expect(404);
    root.get("auth/approle/role/none").await.expect(404);
    // A role that is bound to another network.
    let bound = json!({"bind_secret_id": false, "secret_id_bound_cidrs": ["10.0.0.0/8"], "role_id": "far"});
    root.post("auth/approle/role/far", bound).await.expect(204);
    let (status, response) = log_in(&root, "far", &json!("")).await;
    assert_eq!(status, 400);
    assert!(
        response
            .to_string()
            .contains("unauthorized through CIDR restrictions")
    );
}
