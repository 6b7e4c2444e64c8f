//! The operator routes of the Vault API: Raft members, snapshots and leadership.

use conclave_testkit::{TIMEOUT, TestCluster, eventually, setec::send, vault::Vault};
use serde_json::{Value, json};
use std::fs;

/// The operator routes, and whether each requires `sudo`.
const PATHS: [(&str, &str, bool); 21] = [
    ("GET", "sys/ha-status", false),
    ("POST", "sys/step-down", true),
    ("GET", "sys/host-info", true),
    ("GET", "sys/metrics", false),
    ("GET", "sys/config/cors", true),
    ("POST", "sys/config/cors", true),
    ("DELETE", "sys/config/cors", true),
    ("LIST", "sys/config/ui/headers", true),
    ("POST", "sys/config/ui/headers/x-a", true),
    ("GET", "sys/config/state/sanitized", false),
    ("GET", "sys/storage/raft/configuration", false),
    ("POST", "sys/storage/raft/remove-peer", false),
    ("POST", "sys/storage/raft/promote", false),
    ("POST", "sys/storage/raft/demote", false),
    ("GET", "sys/storage/raft/autopilot/state", false),
    ("GET", "sys/storage/raft/autopilot/configuration", false),
    ("POST", "sys/storage/raft/autopilot/configuration", false),
    ("GET", "sys/storage/raft/snapshot", false),
    ("POST", "sys/storage/raft/snapshot", false),
    ("POST", "sys/storage/raft/snapshot-force", false),
    ("LIST", "sys/version-history", false),
];
const PAGE: &str = "https://pages.example";

#[tokio::test]
async fn the_operator_routes_manage_a_cluster() {
    let mut cluster = TestCluster::builder()
        .nodes(3)
        .setting("api.allowed_origins", &json!([PAGE]).to_string())
        .start()
        .await;
    let root = Vault::root(&cluster);
    root.put("kept", json!({"a": "b"})).await;
    operator_routes_require_permission(&root).await;
    leadership_moves(&cluster, &root).await;
    every_node_reports_the_same(&cluster, &root).await;
    a_node_reports_its_own_state(&root).await;
    cors_allows_configured_origins(&root).await;
    let snapshot = root.get("sys/storage/raft/snapshot").await.expect(200);
    assert_eq!(snapshot.headers["content-type"], "application/gzip");
    a_member_is_removed(&mut cluster, &root).await;
    check_snapshot_restore(&mut cluster, &snapshot.body).await;
    assert_eq!(root.at(0).fields("kept").await.0, json!({"a": "b"}));
}

async fn operator_routes_require_permission(root: &Vault) {
    let everything = |sudo: &str| {
        let can = r#""create", "read", "update", "delete", "list""#;
        format!(r#"path "sys/*" {{ capabilities = [{can}{sudo}] }}"#)
    };
    root.write_policy("no-sudo", &everything("")).await;
    let (nobody, _) = root.create_token(json!({"policies": ["default"]})).await;
    let (no_sudo, _) = root.create_token(json!({"policies": ["no-sudo"]})).await;
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    let policy = json!({"policy": everything(r#", "sudo""#)});
    root.post("team/sys/policies/acl/all", policy).await.expect(204);
    let response = root
        .post("team/auth/token/create", json!({"policies": ["all"]}))
        .await;
    let response = response.expect(200).json();
    let of_team = root.with(response["auth"]["client_token"].as_str().expect("a token"));
    for (method, path, wants_sudo) in PATHS {
        send(nobody.request(method, path)).await.expect(403);
        if wants_sudo {
            send(no_sudo.request(method, path)).await.expect(403);
        }
        // Full access to a child namespace does not include cluster operations.
        if path != "sys/version-history" {
            let refused = send(of_team.request(method, &format!("team/{path}"))).await;
            assert!(
                refused.expect(400).text().contains("only available in root"),
                "{path}"
            );
        }
    }
}

/// Steps down with a single-use token, which must be enough for that and nothing more.
async fn leadership_moves(cluster: &TestCluster, root: &Vault) {
    let text = r#"path "sys/step-down" { capabilities = ["update", "sudo"] }"#;
    root.write_policy("steps-down", text).await;
    let leader = cluster.leader().await;
    for target_node in [leader, (leader + 1) % 3] {
        let body = json!({"policies": ["steps-down"], "num_uses": 1});
        let (once, _) = root.create_token(body).await;
        let leader = cluster.leader().await;
        once.at(target_node)
            .post("sys/step-down", json!({}))
            .await
            .expect(204);
        cluster.wait_for_new_leader(leader).await;
        once.at(target_node)
            .post("sys/step-down", json!({}))
            .await
            .expect(403);
    }
    let recorded = cluster.succeed(&["audit", "list", "--action", "operate", "--limit", "0"]);
    assert!(recorded.contains("cluster transfer"), "{recorded}");
}

async fn every_node_reports_the_same(cluster: &TestCluster, root: &Vault) {
    let leader = cluster.leader().await;
    let leads = format!("node-{}", leader + 1);
    for node in 0..cluster.len() {
        let at = root.at(node);
        let state = eventually("all members are known to be healthy", TIMEOUT, async || {
            let state = at
                .get("sys/storage/raft/autopilot/state")
                .await
                .expect(200)
                .json();
            let state = state["data"].clone();
            (state["healthy"] == true)
                .then(|| state.clone())
                .ok_or_else(|| state.to_string())
        });
        let state = state.await;
        assert_eq!(
            (&state["leader"], &state["failure_tolerance"]),
            (&json!(leads), &json!(1))
        );
        assert_eq!(state["servers"][&leads]["status"], "leader", "{state}");

        let nodes = at.get("sys/ha-status").await.expect(200).json()["nodes"].clone();
        let nodes = nodes.as_array().expect("nodes").clone();
        let active = nodes.iter().filter(|node| node["active_node"] == true);
        let active: Vec<&Value> = active.map(|node| &node["hostname"]).collect();
        assert_eq!((nodes.len(), active), (3, vec![&json!(leads)]));
        assert_eq!(members(&at).await, ["node-1", "node-2", "node-3"]);
    }
}

/// The members' names, as `vault operator raft list-peers` shows them.
async fn members(vault: &Vault) -> Vec<String> {
    let listed = vault
        .get("sys/storage/raft/configuration")
        .await
        .expect(200)
        .json();
    let servers = listed["data"]["config"]["servers"].as_array().expect("servers");
    let name = |server: &Value| {
        assert!(
            server["voter"].is_boolean() && server["leader"].is_boolean(),
            "{server}"
        );
        server["node_id"].as_str().expect("a name").to_owned()
    };
    servers.iter().map(name).collect()
}

async fn a_node_reports_its_own_state(root: &Vault) {
    let machine = root.get("sys/host-info").await.expect(200).json();
    assert_eq!(machine["warnings"], Value::Null, "{machine}");
    let machine = &machine["data"];
    assert!(machine["memory"]["total"].as_u64() > Some(0), "{machine}");
    assert!(machine["cpu"][0]["modelName"].is_string(), "{machine}");
    assert!(machine["host"]["uptime"].is_u64(), "{machine}");

    let text = root.get("sys/metrics?format=prometheus").await.expect(200).text();
    assert!(
        text.contains("# TYPE conclave_term gauge\nconclave_term "),
        "{text}"
    );
    let metrics = root.get("sys/metrics").await.expect(200).json();
    let gauges = metrics["Gauges"].as_array().expect("gauges");
    let term = gauges.iter().find(|gauge| gauge["Name"] == "conclave_term");
    assert!(
        term.and_then(|term| term["Value"].as_f64()) > Some(1.0),
        "{term:?}"
    );
    root.get("sys/metrics?format=csv").await.expect(400);
    let wrapped = root.request("GET", "sys/metrics?format=prometheus");
    send(wrapped.header("X-Vault-Wrap-TTL", "60")).await.expect(400);

    let versions = send(root.request("LIST", "sys/version-history")).await;
    let versions = versions.expect(200).json()["data"].clone();
    let version = versions["keys"][0].as_str().expect("a version");
    assert!(
        versions["key_info"][version]["timestamp_installed"].is_string(),
        "{versions}"
    );

    let count = async |of: &str, kind: &str| {
        let path = format!("sys/internal/counters/{of}");
        root.get(&path).await.expect(200).json()["data"]["counters"][kind]["total"].as_u64()
    };
    let requests = root.get("sys/internal/counters/requests").await;
    assert!(requests.expect(404).text().contains("sys/metrics"));
    let before = count("tokens", "service_tokens").await.expect("a number");
    root.create_token(json!({"policies": ["default"]})).await;
    let of_team = json!({"policies": ["all"]});
    root.post("team/auth/token/create", of_team).await.expect(200);
    assert_eq!(count("tokens", "service_tokens").await, Some(before + 2));
    let entities = count("entities", "entities").await.expect("a number");
    root.post("identity/entity", json!({"name": "a"}))
        .await
        .expect(200);
    assert_eq!(count("entities", "entities").await, Some(entities + 1));
}

async fn cors_allows_configured_origins(root: &Vault) {
    let cors_config = root.get("sys/config/cors").await.expect(200).json();
    assert_eq!(
        (&cors_config["data"]["enabled"], &cors_config["allowed_origins"]),
        (&json!(true), &json!([PAGE]))
    );
    let refused = root
        .post("sys/config/cors", json!({"allowed_origins": "*"}))
        .await;
    assert!(refused.expect(400).text().contains("api.allowed_origins"));
    let preflight = root
        .without_token("OPTIONS", "secret/data/kept")
        .header("Origin", PAGE)
        .header("Access-Control-Request-Method", "GET")
        .header("Access-Control-Request-Headers", "x-vault-token");
    let may = send(preflight).await.expect(204).headers;
    let headers = may["access-control-allow-headers"].to_str().expect("text");
    assert!(headers.contains("X-Vault-Token"), "{headers}");
    let read = root.request("GET", "secret/data/kept").header("Origin", PAGE);
    let read = send(read).await.expect(200).headers;
    assert_eq!(read["access-control-allow-origin"], PAGE);
    assert!(!read.contains_key("access-control-allow-credentials"));
    let elsewhere = root.request("GET", "secret/data/kept");
    send(elsewhere.header("Origin", "https://other.example"))
        .await
        .expect(403);
}

async fn a_member_is_removed(cluster: &mut TestCluster, root: &Vault) {
    let remove = async |member: Value| {
        let body = json!({ "server_id": member });
        root.post("sys/storage/raft/remove-peer", body).await
    };
    for nobody in [json!("node-9"), json!(""), json!(null)] {
        remove(nobody).await.expect(400);
    }
    let leader = cluster.leader().await;
    let (gone, left) = ((leader + 1) % 3, (leader + 2) % 3);
    let name = |node: usize| format!("node-{}", node + 1);
    root.at(left)
        .post("sys/storage/raft/remove-peer", json!({ "server_id": name(gone) }))
        .await
        .expect(204);
    let mut others = vec![name(leader), name(left)];
    others.sort_unstable();
    assert_eq!(members(&root.at(leader)).await, others);
    cluster.kill(gone).await;
}

/// A restore over HTTP is rejected with instructions. Checks that those commands restore the snapshot.
async fn check_snapshot_restore(cluster: &mut TestCluster, snapshot: &[u8]) {
    let root = Vault::root(cluster).at(cluster.leader().await);
    let (clerk, _) = root.create_token(json!({"policies": ["no-sudo"]})).await;
    for caller in [&root, &clerk] {
        let path = "sys/storage/raft/snapshot";
        let refused = send(caller.request("POST", path).body(snapshot.to_vec())).await;
        assert!(refused.expect(400).text().contains("conclave restore"));
    }
    for node in 0..cluster.len() {
        if cluster.is_running(node) {
            cluster.kill(node).await;
        }
        fs::remove_dir_all(&cluster.node(node).data_dir).expect("the disk is wiped");
    }
    fs::write(cluster.path().join("SNAPSHOT"), snapshot).expect("a file");
    let backup = cluster.path().join("SNAPSHOT").display().to_string();
    cluster.succeed(&["backup", "verify", &backup]);
    let config = cluster.node(0).config.display().to_string();
    cluster.succeed(&["restore", &backup, "--config", &config]);
    cluster.restart(0).await;
}
