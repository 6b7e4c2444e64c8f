//! Mounts and namespaces. A change on one node is immediately visible on the others.

use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
    vault::Vault,
};
use serde_json::{Value, json};

/// The error messages in a response.
fn errors(response: &TestResponse) -> String {
    response.json()["errors"].to_string()
}

async fn call_in_namespace(
    vault: &Vault,
    namespace: &str,
    method: &str,
    path: &str,
    body: Value,
) -> TestResponse {
    let request = vault.request(method, path).header("X-Vault-Namespace", namespace);
    send(request.body(body.to_string())).await
}

#[tokio::test]
async fn a_mount_change_is_immediately_visible_at_every_node() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let (one, two, three) = (root.at(0), root.at(1), root.at(2));

    // A new cluster has OpenBao's built-in mounts and the default mount.
    let all = one.get("sys/mounts").await.expect(200).json();
    for path in ["secret/", "cubbyhole/", "identity/", "sys/"] {
        assert_eq!(all["data"][path], all[path], "{path}");
        assert!(all["data"][path]["accessor"].is_string(), "{path}");
    }
    assert_eq!(all["data"]["secret/"]["options"]["version"], "2");
    let logins = one.get("sys/auth").await.expect(200).json();
    assert_eq!(logins["data"]["token/"]["type"], "token");

    let body = json!({"type": "kv-v2", "description": "ours", "config": {"max_lease_ttl": "3h"}});
    one.post("sys/mounts/apps/web", body).await.expect(204);
    let mount = two.get("sys/mounts/apps/web").await.expect(200).json();
    assert_eq!(mount["data"]["description"], "ours");
    assert_eq!(mount["data"]["config"]["max_lease_ttl"], 10_800);
    two.post("apps/web/data/db", json!({"data": {"a": "b"}}))
        .await
        .expect(200);
    let read = three.get("apps/web/data/db").await.expect(200).json();
    assert_eq!(read["data"]["data"]["a"], "b");
    // The new mount has its own secrets.
    three.get("secret/data/db").await.expect(404);

    // Mounts cannot be nested.
    for (path, expected) in [
        ("apps/web", "path is already in use at apps/web/"),
        ("apps", "path is already in use at apps/web/"),
        ("apps/web/below", "path is already in use at apps/web/"),
        ("secret/below", "path is already in use at secret/"),
        ("sys/x", "cannot mount"),
        ("auth/x", "cannot mount"),
    ] {
        let refused = three
            .post(&format!("sys/mounts/{path}"), json!({"type": "kv"}))
            .await
            .expect(400);
        assert!(errors(&refused).contains(expected), "{path}: {}", refused.text());
    }
    for kind in ["totp", "consul"] {
        let refused = one
            .post("sys/mounts/x", json!({ "type": kind }))
            .await
            .expect(400);
        let expected = format!("plugin not found in the catalog: {kind}");
        assert!(errors(&refused).contains(&expected), "{}", refused.text());
    }

    // Tune the mount, move it, and read the move's status.
    two.post(
        "sys/mounts/apps/web/tune",
        json!({"description": "theirs", "default_lease_ttl": "1h"}),
    )
    .await
    .expect(204);
    let tuned = three.get("sys/mounts/apps/web/tune").await.expect(200).json();
    assert_eq!(tuned["data"]["description"], "theirs");
    assert_eq!(tuned["data"]["default_lease_ttl"], 3_600);
    let moved = three
        .post("sys/remount", json!({"from": "apps/web", "to": "shop"}))
        .await
        .expect(200)
        .json();
    let id = moved["data"]["migration_id"].as_str().expect("an id");
    let status = one
        .get(&format!("sys/remount/status/{id}"))
        .await
        .expect(200)
        .json();
    assert_eq!(
        status["data"]["migration_info"],
        json!({"source_mount": "apps/web/", "target_mount": "shop/", "status": "success"})
    );
    assert_eq!(
        one.get("shop/data/db").await.expect(200).json()["data"]["data"]["a"],
        "b"
    );
    one.get("apps/web/data/db").await.expect(404);

    // A disabled mount is gone on every node, and can be restored with all its data.
    one.delete("sys/mounts/shop").await.expect(204);
    two.get("shop/data/db").await.expect(404);
    two.delete("sys/mounts/shop").await.expect(204);
    three
        .post("sys/mounts/shop", json!({"type": "kv"}))
        .await
        .expect(204);
    three.get("shop/db").await.expect(404);
    let removed: Value =
        serde_json::from_str(&cluster.succeed(&["--json", "mount", "removed"])).expect("JSON");
    assert_eq!(removed["mounts"][0]["path"], "shop/");
    let accessor = removed["mounts"][0]["accessor"].as_str().expect("an accessor");
    // A restore fails while another mount has the path.
    let refused = cluster.run(&["mount", "restore", accessor]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && stderr.contains("already in use"),
        "{stderr}"
    );
    two.delete("sys/mounts/shop").await.expect(204);
    cluster.succeed(&["mount", "restore", accessor]);
    assert_eq!(
        three.get("shop/data/db").await.expect(200).json()["data"]["data"]["a"],
        "b"
    );

    // If several mounts had the path, the latest is restored.
    one.delete("sys/mounts/shop").await.expect(204);
    cluster.succeed(&["mount", "restore", "shop"]);
    two.get("shop/data/db").await.expect(200);
    let refused = cluster.run(&["mount", "restore", "nowhere"]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(stderr.contains("no such mount can be restored"), "{stderr}");

    // Disabling the default mount only removes it from the Vault API.
    root.put("shared", json!({"a": "b"})).await;
    one.delete("sys/mounts/secret").await.expect(204);
    two.get("secret/data/shared").await.expect(404);
    assert!(cluster.succeed(&["list"]).contains("shared"));
    two.post("sys/mounts/secret", json!({"type": "kv-v2"}))
        .await
        .expect(204);
    three.get("secret/data/shared").await.expect(404);
    three.delete("sys/mounts/secret").await.expect(204);
    cluster.succeed(&["mount", "restore", "kv_secret"]);
    assert_eq!(root.fields("shared").await.0, json!({"a": "b"}));
}

#[tokio::test]
async fn a_namespace_has_mounts_and_secrets_of_its_own() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let (one, two, three) = (root.at(0), root.at(1), root.at(2));
    let nothing = || json!({});

    one.get("sys/namespaces?list=true").await.expect(404);
    let team = one
        .post(
            "sys/namespaces/team",
            json!({"custom_metadata": {"a": "b", "c": "d"}}),
        )
        .await
        .expect(200)
        .json();
    assert_eq!(team["data"]["path"], "team/");
    call_in_namespace(&two, "team", "POST", "sys/namespaces/app", nothing())
        .await
        .expect(200);
    let below = three.get("team/sys/namespaces/app").await.expect(200).json();
    assert_eq!(below["data"]["path"], "team/app/");
    let patched = two
        .patch(
            "sys/namespaces/team",
            json!({"custom_metadata": {"a": null, "e": "f"}}),
        )
        .await
        .expect(200)
        .json();
    assert_eq!(patched["data"]["custom_metadata"], json!({"c": "d", "e": "f"}));
    assert_eq!(patched["data"]["uuid"], team["data"]["uuid"]);
    let listed = two.get("sys/namespaces?list=true").await.expect(200).json();
    assert_eq!(listed["data"]["keys"], json!(["team/"]));
    let scanned = two.get("sys/namespaces?scan=true").await.expect(200).json();
    assert_eq!(scanned["data"]["keys"], json!(["team/", "team/app/"]));

    // The namespace may be in the header, in the path, or split between both.
    let body = json!({"type": "kv-v2"});
    call_in_namespace(&one, "team/app", "POST", "sys/mounts/kv", body)
        .await
        .expect(204);
    let fields = json!({"data": {"a": "b"}});
    call_in_namespace(&two, "/team/app/", "POST", "kv/data/db", fields)
        .await
        .expect(200);
    for node in [&one, &two, &three] {
        let read = node.get("team/app/kv/data/db").await.expect(200).json();
        assert_eq!(read["data"]["data"]["a"], "b");
        call_in_namespace(node, "team", "GET", "app/kv/data/db", nothing())
            .await
            .expect(200);
        call_in_namespace(node, "team/app", "GET", "kv/data/db", nothing())
            .await
            .expect(200);
        // An unknown namespace, or one that is named twice.
        for wrong in ["nowhere", "team/nowhere", "app"] {
            let refused = call_in_namespace(node, wrong, "GET", "kv/data/db", nothing())
                .await
                .expect(404);
            assert!(
                errors(&refused).contains("namespace not found"),
                "{}",
                refused.text()
            );
        }
        call_in_namespace(node, "team", "GET", "team/app/kv/data/db", nothing())
            .await
            .expect(404);
        node.get("kv/data/db").await.expect(404);
        // Only the root namespace has `secret/`.
        call_in_namespace(node, "team", "GET", "secret/data/db", nothing())
            .await
            .expect(404);
    }

    for (name, expected) in [
        ("a/b", "cannot contain /"),
        ("sys", "reserved"),
        ("a b", "space"),
        ("secret", "conflicts with existing mount"),
    ] {
        let refused = one
            .post(&format!("sys/namespaces/{name}"), nothing())
            .await
            .expect(400);
        assert!(errors(&refused).contains(expected), "{name}: {}", refused.text());
    }
    let refused = one
        .post("sys/mounts/team", json!({"type": "kv"}))
        .await
        .expect(400);
    assert!(errors(&refused).contains("existing mount at team/"));

    // A recreated namespace has none of the old one's data.
    let refused = one.delete("sys/namespaces/team").await.expect(400);
    assert!(errors(&refused).contains("child namespaces"));
    two.delete("team/sys/namespaces/app").await.expect(200);
    three.get("team/app/kv/data/db").await.expect(404);
    let gone = two.delete("team/sys/namespaces/app").await.expect(200).json();
    assert_eq!(gone["warnings"], json!(["requested namespace does not exist"]));
    three.post("team/sys/namespaces/app", nothing()).await.expect(200);
    one.get("team/app/kv/data/db").await.expect(404);
    one.post("team/app/sys/mounts/kv", json!({"type": "kv-v2"}))
        .await
        .expect(204);
    two.get("team/app/kv/data/db").await.expect(404);
}

#[tokio::test]
async fn removing_an_auth_mount_or_namespace_revokes_its_tokens() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    let (one, two, three) = (root.at(0), root.at(1), root.at(2));
    one.post("sys/namespaces/team", json!({})).await.expect(200);
    let log_in = async |namespace: &str| {
        let at = |path: &str| format!("{namespace}auth/people/{path}");
        let password = json!({"password": "correct horse"});
        one.post(&at("users/ada"), password.clone()).await.expect(204);
        let response = two.post(&at("login/ada"), password).await.expect(200).json();
        three.with(response["auth"]["client_token"].as_str().expect("a token"))
    };
    let body = json!({"type": "userpass"});
    for namespace in ["", "team/"] {
        let path = format!("{namespace}sys/auth/people");
        one.post(&path, body.clone()).await.expect(204);
    }
    let own = "auth/token/lookup-self";
    let (here, there) = (log_in("").await, log_in("team/").await);
    here.get(own).await.expect(200);
    there.get(&format!("team/{own}")).await.expect(200);

    // `sys/mounts`, which needs fewer capabilities, cannot disable an auth method.
    two.delete("sys/mounts/auth/people").await.expect(400);
    two.delete("sys/auth/people").await.expect(204);
    here.get(own).await.expect(403);
    there.get(&format!("team/{own}")).await.expect(200);
    // A restore brings back the users, but not their tokens.
    cluster.succeed(&["mount", "restore", "auth/people"]);
    here.get(own).await.expect(403);
    let again = two.post("auth/people/login/ada", json!({"password": "correct horse"}));
    again.await.expect(200);

    one.delete("sys/namespaces/team").await.expect(200);
    there.get(&format!("team/{own}")).await.expect(403);
    there.get(own).await.expect(403);
}
