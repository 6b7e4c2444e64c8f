//! `sys/leases/`: listing, lookup and revocation. A lease ID starts with the path that created the lease.

use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::{Value, json};

async fn keys(vault: &Vault, path: &str) -> Value {
    let listed = send(vault.request("LIST", path)).await.expect(200).json();
    listed["data"]["keys"].clone()
}

#[tokio::test]
async fn leases_are_listed_shown_and_revoked_at_every_node() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/people", json!({"type": "userpass"}))
        .await
        .expect(204);
    let chief = r#"
        path "auth/token/create" { capabilities = ["update"] }
        path "sys/leases/revoke-prefix/*" { capabilities = ["update", "sudo"] }"#;
    root.write_policy("chief", chief).await;
    let ada = json!({"password": "right", "token_policies": "chief"});
    root.post("auth/people/users/ada", ada).await.expect(204);
    let log_in = async |node: usize| {
        let (at_node, password) = (root.at(node), json!({"password": "right"}));
        let response = at_node.post("auth/people/login/ada", password).await;
        let auth = response.expect(200).json()["auth"].clone();
        root.with(auth["client_token"].as_str().expect("a token"))
    };
    let (first, second) = (log_in(0).await, log_in(1).await);
    let (token_client, _) = root
        .create_token(json!({"ttl": "1h", "policies": ["default"]}))
        .await;
    let (below, _) = root.create_token(json!({"ttl": "1h"})).await;

    assert_eq!(keys(&root, "sys/leases/lookup").await, json!(["auth/"]));
    assert_eq!(
        keys(&root, "sys/leases/lookup/auth").await,
        json!(["people/", "token/"])
    );
    assert_eq!(
        keys(&root.at(2), "sys/leases/lookup/auth/people/").await,
        json!(["login/"])
    );
    let of_ada = keys(&root.at(2), "sys/leases/lookup/auth/people/login/ada").await;
    let of_ada = of_ada.as_array().expect("a list").iter();
    let names: Vec<&str> = of_ada.filter_map(Value::as_str).collect();
    assert!(
        names.len() == 2 && names.iter().all(|name| name.starts_with('h')),
        "{names:?}"
    );
    send(root.request("LIST", "sys/leases/lookup/auth/peop"))
        .await
        .expect(404);

    // The `default` policy can look up a lease by its ID, but cannot list leases.
    let ids: Vec<String> = names
        .iter()
        .map(|name| format!("auth/people/login/ada/{name}"))
        .collect();
    for node in 0..cluster.len() {
        let lookup = token_client
            .at(node)
            .post("sys/leases/lookup", json!({"lease_id": ids[0]}))
            .await;
        let lookup = lookup.expect(200).json()["data"].clone();
        assert_eq!(
            (&lookup["id"], &lookup["path"]),
            (&json!(ids[0]), &json!("auth/people/login/ada"))
        );
        assert!(lookup["ttl"].as_u64().is_some_and(|ttl| ttl > 0), "{lookup}");
        assert!(
            lookup["issue_time"].is_string() && lookup["expire_time"].is_string(),
            "{lookup}"
        );
        assert_eq!(
            (&lookup["renewable"], &lookup["last_renewal"]),
            (&json!(true), &Value::Null)
        );
    }
    send(token_client.request("LIST", "sys/leases/lookup/auth"))
        .await
        .expect(403);
    token_client
        .post("sys/leases/revoke", json!({"lease_id": ids[0]}))
        .await
        .expect(403);

    // Revoke with the ID in the path, as old clients do, and then by prefix.
    root.post(&format!("sys/leases/revoke/{}", ids[0]), json!({}))
        .await
        .expect(204);
    let lives =
        async |holder: &Vault, node: usize| holder.at(node).get("auth/token/lookup-self").await.status == 200;
    for node in 0..cluster.len() {
        assert!(lives(&first, node).await != lives(&second, node).await);
    }
    let third = log_in(2).await;
    let (below_third, _) = third.create_token(json!({"ttl": "1h"})).await;
    root.post("sys/leases/revoke-prefix/auth/people", json!({}))
        .await
        .expect(204);
    assert!(!lives(&below_third, 1).await);
    // The user can log in again, and can revoke the whole prefix too.
    let (again, another) = (log_in(1).await, log_in(2).await);
    again
        .post("sys/leases/revoke-prefix/auth/people/login", json!({}))
        .await
        .expect(204);
    assert!(!lives(&again, 0).await && !lives(&another, 0).await);
    for node in 0..cluster.len() {
        for (holder, is_living) in [
            (&first, false),
            (&second, false),
            (&third, false),
            (&token_client, true),
        ] {
            assert_eq!(lives(holder, node).await, is_living);
        }
    }
    // If the caller's own token is below the prefix, it is revoked last.
    let (child, _) = below.create_token(json!({"ttl": "1h"})).await;
    child
        .post("sys/revoke-force/auth/token", json!({}))
        .await
        .expect(204);
    for holder in [&token_client, &below, &child] {
        assert!(!lives(holder, 0).await);
    }
    root.get("auth/token/lookup-self").await.expect(200);
}

#[tokio::test]
async fn invalid_lease_requests_are_rejected() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/people", json!({"type": "userpass"}))
        .await
        .expect(204);
    let password = json!({"password": "right"});
    root.post("auth/people/users/ada", password.clone())
        .await
        .expect(204);
    root.post("auth/people/login/ada", password).await.expect(200);
    let names = keys(&root, "sys/leases/lookup/auth/people/login/ada").await;
    let id = format!("auth/people/login/ada/{}", names[0].as_str().expect("a lease"));
    let unknown = format!("auth/people/login/ada/h{}", "0".repeat(32));
    for (path, body, status, expected) in [
        ("leases/lookup", json!({}), 400, "lease_id must be specified"),
        (
            "leases/lookup",
            json!({"lease_id": unknown}),
            400,
            "invalid lease",
        ),
        ("leases/lookup", json!({"lease_id": "x"}), 400, "invalid lease"),
        (
            "leases/lookup",
            json!({"lease_id": id.replace("people", "other")}),
            400,
            "invalid lease",
        ),
        (
            "leases/renew",
            json!({"lease_id": unknown}),
            400,
            "lease not found",
        ),
        (
            "leases/renew",
            json!({"lease_id": id, "increment": 60}),
            400,
            "tokens cannot be renewed",
        ),
        ("renew", json!({"lease_id": id}), 400, "tokens cannot be renewed"),
        ("leases/renew", json!({}), 400, "lease_id must be specified"),
        ("leases/revoke", json!({}), 400, "lease_id must be specified"),
        ("leases/revoke", json!({"lease_id": unknown}), 204, ""),
        (
            "leases/revoke",
            json!({"lease_id": unknown, "sync": false}),
            202,
            "",
        ),
        ("leases/revoke-prefix/auth/nobody", json!({}), 204, ""),
        ("leases/tidy", json!({}), 202, "tidy"),
    ] {
        let response = root.post(&format!("sys/{path}"), body.clone()).await;
        let text = response.text();
        assert!(
            response.status == status && text.contains(expected),
            "{path} {body}: {text}"
        );
    }

    for path in ["sys/leases", "sys/leases/count"] {
        root.get(path).await.expect(400);
        let stuck = root.get(&format!("{path}?type=irrevocable")).await.expect(200);
        assert_eq!(stuck.json()["data"]["lease_count"], 0);
    }
}
