//! KV version 1 mounts, and their upgrade to version 2.

use conclave_testkit::{
    TestCluster,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use serde_json::{Value, json};

/// Starts a cluster with a KV version 1 mount at `team/kv`.
async fn start(nodes: usize) -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(nodes).start().await;
    let vault = Vault::root(&cluster);
    let mount = json!({"type": "kv", "options": {"version": "1"}});
    vault.post("sys/mounts/team/kv", mount).await.expect(204);
    (cluster, vault)
}

#[tokio::test]
async fn a_version_1_mount_is_upgraded_to_version_2() {
    let (mut cluster, vault) = start(3).await;
    check_lists(&vault, "team/kv").await;
    check_permissions(&vault).await;

    // The mount is separate from the default mount, so other APIs do not see its secrets.
    vault.put("app/db", json!({"in": "setec's store"})).await;
    let setec = Setec::administrator(&cluster);
    setec.json("get", json!({"Name": "app/api"})).await.expect(404);
    let log = cluster.succeed(&["--json", "audit", "list"]);
    let mut records = log
        .lines()
        .map(|record| serde_json::from_str::<Value>(record).expect("JSON"));
    let record = records.find(|record| record["secret"] == "app/api" && record["store"].is_string());
    let record = record.expect("an audit entry that names its mount");
    let store = record["store"].as_str().expect("a text");
    let count_entries = |arguments: &[&str]| {
        let list = ["--json", "audit", "list", "--secret", "app/api"];
        cluster.succeed(&[&list[..], arguments].concat()).lines().count()
    };
    assert!(
        count_entries(&["--store", store]) > 0 && count_entries(&[]) < count_entries(&["--store", store])
    );

    check_upgrade(&vault).await;
    check_lists(&vault, "team/kv/metadata").await;
    check_metadata_cas_and_detailed_lists(&vault).await;

    // Its secrets survive a key rotation and a failover.
    cluster.succeed(&["seal", "rotate", "--after-leak", "--wait"]);
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    cluster.wait_for_new_leader(leader).await;
    let others = vault.at((leader + 1) % 3);
    let api = data(others.get("team/kv/data/app/api").await);
    assert_eq!(api["data"], json!({"n": 2}));
    let page = data(send(others.request("SCAN", "team/kv/metadata?limit=1")).await);
    assert_eq!(page["keys"], json!(["app/api"]));
}

/// The examples in the KV version 1 API documentation.
#[tokio::test]
async fn the_documented_version_1_examples_work() {
    let (_cluster, vault) = &start(1).await;
    vault
        .post("team/kv/foo", json!({"value": "bar"}))
        .await
        .expect(204);
    let read = vault.get("team/kv/foo").await.expect(200).json();
    assert_eq!(read["data"], json!({"value": "bar"}));
    assert_eq!(
        (&read["lease_duration"], &read["renewable"], &read["lease_id"]),
        (&json!(2_764_800), &json!(false), &json!(""))
    );
    for (method, path) in [
        ("LIST", "team/kv/"),
        ("GET", "team/kv/?list=true"),
        ("LIST", "team/kv"),
    ] {
        let listed = data(send(vault.request(method, path)).await);
        assert_eq!(listed, json!({"keys": ["foo"]}));
    }
    vault.delete("team/kv/foo").await.expect(204);
    vault.delete("team/kv/foo").await.expect(204);
    assert_eq!(
        vault.get("team/kv/foo").await.expect(404).text(),
        r#"{"errors":[]}"#
    );

    // `secret/` is a version 2 mount, and the response says so.
    for (method, path) in [
        ("GET", "secret/foo"),
        ("POST", "secret/foo"),
        ("PUT", "secret/foo/bar"),
        ("DELETE", "secret/foo"),
        ("LIST", "secret/foo"),
        ("LIST", "secret/foo/"),
    ] {
        let request = vault.request(method, path).body(r#"{"a":"b"}"#);
        let astray = send(request).await.expect(404).json();
        let hint = astray["warnings"][0].as_str().expect("a hint");
        assert!(
            hint.starts_with("Invalid path for a versioned K/V secrets engine.")
                && hint.contains("secret/data/"),
            "{method} {path}"
        );
    }
}

#[tokio::test]
async fn version_1_stores_any_object_at_any_name() {
    let (_cluster, vault) = &start(1).await;
    for (object, seconds) in [
        (json!({"ttl": "1h", "a": [1, {"b": null}]}), 3_600),
        (json!({"lease": 90}), 90),
        (json!({"ttl": "soon"}), 2_764_800),
    ] {
        vault.post("team/kv/object", object.clone()).await.expect(204);
        let read = vault.get("team/kv/object").await.expect(200).json();
        assert_eq!(
            (&read["data"], &read["lease_duration"]),
            (&object, &json!(seconds))
        );
    }
    // Names that would be routes in version 2.
    for name in ["data/a", "config", "metadata"] {
        let path = format!("team/kv/{name}");
        vault.post(&path, json!({"at": name})).await.expect(204);
        assert_eq!(data(vault.get(&path).await), json!({"at": name}));
        vault.delete(&path).await.expect(204);
    }
    vault.delete("team/kv/object").await.expect(204);
}

#[tokio::test]
async fn invalid_version_1_writes_change_nothing() {
    let (_cluster, vault) = &start(1).await;
    vault.post("team/kv/there", json!({"a": "b"})).await.expect(204);
    for (body, status, expected) in [
        ("", 400, "missing data fields"),
        ("{}", 400, "missing data fields"),
        ("[1]", 400, "not an object"),
        (r#"{"a":"hidden","a":1}"#, 400, "same key twice"),
    ] {
        let response = send(vault.request("POST", "team/kv/there").body(body)).await;
        let response = response.expect(status);
        assert!(response.text().contains(expected), "{}", response.text());
    }
    let folder = vault.post("team/kv/there/", json!({"a": "b"})).await;
    assert!(
        folder
            .expect(400)
            .text()
            .contains("cannot write to a path ending in '/'")
    );
    vault.patch("team/kv/there", json!({"a": "c"})).await.expect(405);
    assert_eq!(data(vault.get("team/kv/there").await), json!({"a": "b"}));
    vault.delete("team/kv/there").await.expect(204);
}

/// Tests list, scan and pagination below `path`. Leaves three secrets.
async fn check_lists(vault: &Vault, path: &str) {
    if path == "team/kv" {
        for name in ["app/api", "app/db/one", "zone"] {
            vault
                .post(&format!("team/kv/{name}"), json!({"n": 1}))
                .await
                .expect(204);
        }
    }
    for (method, below, keys) in [
        ("LIST", "", json!(["app/", "zone"])),
        ("LIST", "/app", json!(["api", "db/"])),
        ("LIST", "?limit=1", json!(["app/"])),
        ("LIST", "?after=app/&limit=5", json!(["zone"])),
        ("SCAN", "", json!(["app/api", "app/db/one", "zone"])),
        ("SCAN", "/app/", json!(["api", "db/one"])),
        ("GET", "?scan=true&limit=2", json!(["app/api", "app/db/one"])),
        ("SCAN", "?after=app/api", json!(["app/db/one", "zone"])),
    ] {
        let listed = data(send(vault.request(method, &format!("{path}{below}"))).await);
        assert_eq!(listed, json!({ "keys": keys }), "{method} {path}{below}");
    }
    send(vault.request("LIST", &format!("{path}/none")))
        .await
        .expect(404);
    assert_eq!(
        data(send(vault.request("SCAN", &format!("{path}/none"))).await),
        json!({})
    );
    vault
        .get(&format!("{path}?scan=true&list=true"))
        .await
        .expect(400);
}

/// Checks that `create` does not imply `update`, and `list` does not imply `scan`.
async fn check_permissions(vault: &Vault) {
    let text = r#"
        path "team/kv/new/*" { capabilities = ["create", "list"] }
        path "team/kv/app/*" { capabilities = ["update", "scan"] }
    "#;
    vault.write_policy("some", text).await;
    let (some, _) = vault.create_token(json!({"policies": ["some"]})).await;
    let one = || json!({"n": 1});
    some.post("team/kv/new/a", one()).await.expect(204);
    some.post("team/kv/new/a", one()).await.expect(403);
    some.post("team/kv/app/new", one()).await.expect(403);
    some.post("team/kv/app/api", one()).await.expect(204);
    some.get("team/kv/app/api").await.expect(403);
    send(some.request("LIST", "team/kv/new")).await.expect(200);
    send(some.request("SCAN", "team/kv/new")).await.expect(403);
    send(some.request("SCAN", "team/kv/app")).await.expect(200);
    send(some.request("LIST", "team/kv/app")).await.expect(403);
    vault.delete("team/kv/new/a").await.expect(204);
}

/// Upgrades the mount. The current value becomes a version, and overwritten values are gone.
async fn check_upgrade(vault: &Vault) {
    vault.post("team/kv/app/api", json!({"n": 0})).await.expect(204);
    vault.post("team/kv/app/api", json!({"n": 1})).await.expect(204);
    let options = |version: &str| json!({"options": {"version": version}});
    let response = vault.post("sys/mounts/team/kv/tune", options("2")).await;
    assert!(matches!(response.status, 200 | 204), "{}", response.text());
    vault.at(1).get("team/kv/app/api").await.expect(404);

    let api = data(vault.at(2).get("team/kv/data/app/api").await);
    assert_eq!(api["data"], json!({"n": 1}));
    let version = api["metadata"]["version"].as_u64().expect("a version");
    let former = format!("team/kv/data/app/api?version={}", version - 1);
    vault.get(&former).await.expect(404);

    // From now on, old versions are retained.
    let next = json!({"data": {"n": 2}, "options": {"cas": version}});
    vault.post("team/kv/data/app/api", next.clone()).await.expect(200);
    vault.post("team/kv/data/app/api", next).await.expect(400);
    let former = format!("team/kv/data/app/api?version={version}");
    assert_eq!(data(vault.get(&former).await)["data"], json!({"n": 1}));
    vault
        .post("team/kv/config", json!({"max_versions": 5}))
        .await
        .expect(204);
    assert_eq!(data(vault.get("team/kv/config").await)["max_versions"], 5);
    assert_eq!(data(vault.get("secret/config").await)["max_versions"], 0);
    vault
        .post("sys/mounts/team/kv/tune", options("1"))
        .await
        .expect(400);
}

/// Tests check-and-set on metadata, and detailed lists.
async fn check_metadata_cas_and_detailed_lists(vault: &Vault) {
    let path = "team/kv/metadata/zone";
    let metadata_body = |cas: i64| json!({"metadata_cas": cas, "custom_metadata": {"owner": "a"}});
    vault.post(path, metadata_body(1)).await.expect(400);
    vault.post(path, metadata_body(0)).await.expect(204);
    vault.post(path, metadata_body(0)).await.expect(400);
    let required = json!({"metadata_cas": 1, "metadata_cas_required": true});
    vault.post(path, required).await.expect(204);
    let without = vault.post(path, json!({"max_versions": 3})).await;
    assert!(
        without
            .expect(400)
            .text()
            .contains("metadata check-and-set parameter required")
    );
    vault
        .patch(path, json!({"metadata_cas": 2, "max_versions": 3}))
        .await
        .expect(204);

    let listed = data(send(vault.request("LIST", "team/kv/detailed-metadata")).await);
    assert_eq!(listed["keys"], json!(["app/", "zone"]));
    let (folder, zone) = (&listed["key_info"]["app/"], &listed["key_info"]["zone"]);
    assert_eq!(folder, &json!({}));
    assert_eq!(zone, &data(vault.get(path).await));
    assert_eq!(
        (
            &zone["current_metadata_version"],
            &zone["custom_metadata"],
            &zone["max_versions"]
        ),
        (&json!(3), &json!({"owner": "a"}), &json!(3))
    );
    let scanned = data(send(vault.request("SCAN", "team/kv/detailed-metadata/app")).await);
    assert_eq!(scanned["keys"], json!(["api", "db/one"]));
    assert_eq!(scanned["key_info"]["db/one"]["current_version"], 1);
}

fn data(response: TestResponse) -> Value {
    response.expect(200).json()["data"].clone()
}
