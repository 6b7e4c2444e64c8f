//! Usage tracking, the `stale` report and its gauges.

use conclave_testkit::{
    TIMEOUT, TestCluster,
    disk_search::MarkerSearch,
    eventually,
    setec::{Setec, TestResponse, send},
    vault::Vault,
};
use reqwest::{Method, header::CONTENT_TYPE};
use serde_json::{Value, json};
use std::time::Instant;

const APP: &str = "uri:usage-marker-app";

async fn request_report(cluster: &TestCluster, node: usize, request: &Value) -> TestResponse {
    let operator = Setec::administrator(cluster).at(node);
    let post = operator.bare_request(Method::POST, "/conclave/v1/reports/stale");
    send(
        post.header(CONTENT_TYPE, "application/json")
            .body(request.to_string()),
    )
    .await
}

/// Waits until the report has exactly these rows, each as `PATH FINDING`. Returns its summary.
async fn expect_rows(
    cluster: &TestCluster,
    node: usize,
    request: impl Fn() -> Value,
    rows: &[&str],
) -> String {
    eventually(&format!("the report is {rows:?}"), TIMEOUT, async || {
        let text = request_report(cluster, node, &request()).await.text();
        let lines = text
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let (mut actual_rows, mut summary) = (Vec::new(), None);
        for line in lines {
            if let (Some(path), Some(finding)) =
                (line["row"]["path"].as_str(), line["row"]["finding"].as_str())
            {
                actual_rows.push(format!("{path} {finding}"));
            }
            summary = line.get("summary").map(Value::to_string);
        }
        summary.filter(|_| actual_rows == rows).ok_or(text)
    })
    .await
}

async fn poll_unchanged(caller: &Setec, name: &str) {
    let poll = json!({"Name": name, "Version": 1, "UpdateIfChanged": true});
    caller.json("get", poll).await.expect(304);
}

#[tokio::test]
async fn usage_survives_a_restart_and_is_unknown_after_a_crash() {
    let builder = TestCluster::builder().nodes(1).grant(APP, &["get"], &["*"]);
    let mut cluster = builder.start().await;
    let operator = Setec::administrator(&cluster);
    for name in ["idle", "polled", "polled-before-the-crash", "read"] {
        operator.put(name, b"value").await;
    }
    let created = Instant::now();
    let since_creation =
        || json!({"older_than_ms": u64::try_from(created.elapsed().as_millis()).unwrap().max(1)});
    let app = Setec::principal(&cluster, APP);
    poll_unchanged(&app, "polled").await;
    app.json("get", json!({"Name": "read"})).await.expect(200);
    // Reading metadata is not a use.
    operator.json("info", json!({"Name": "idle"})).await.expect(200);
    let unused = ["secret/idle unused", "secret/polled-before-the-crash unused"];
    expect_rows(&cluster, 0, since_creation, &unused).await;
    // No secret is as old as the default period.
    expect_rows(&cluster, 0, || json!({}), &[]).await;

    cluster.stop(0).await;
    let search = MarkerSearch::for_markers(&["usage-marker-app"]);
    let marks = search.search_directory(&cluster.node(0).data_dir).marks;
    assert!(marks.is_empty(), "{marks:?}");
    cluster.restart(0).await;
    expect_rows(&cluster, 0, since_creation, &unused).await;

    poll_unchanged(&Setec::principal(&cluster, APP), "polled-before-the-crash").await;
    cluster.kill(0).await;
    cluster.restart(0).await;
    let unknown = ["secret/idle unknown", "secret/polled-before-the-crash unknown"];
    let summary = expect_rows(&cluster, 0, since_creation, &unknown).await;
    assert!(
        summary.contains("restarted without having stored its usage"),
        "{summary}"
    );
}

#[tokio::test]
async fn polls_at_other_nodes_count_and_a_silent_node_makes_usage_unknown() {
    let builder = TestCluster::builder().nodes(3);
    let mut cluster = builder.setting("usage.write_every_ms", "500").start().await;
    let operator = Setec::administrator(&cluster);
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    for name in ["idle", "polled"] {
        operator.at(follower).put(name, b"value").await;
    }
    poll_unchanged(&operator.at(follower), "polled").await;
    let briefly = || json!({"older_than_ms": 1});
    expect_rows(&cluster, leader, briefly, &["secret/idle unused"]).await;

    cluster.kill(follower).await;
    let summary = expect_rows(&cluster, leader, briefly, &["secret/idle unknown"]).await;
    assert!(summary.contains("has not stored its usage"), "{summary}");
}

#[tokio::test]
async fn overdue_and_expiring_secrets_of_all_mounts_are_reported_and_counted() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.setting("usage.write_every_ms", "200").start().await;
    let vault = Vault::root(&cluster);
    for mount in ["team", "gone"] {
        let path = format!("sys/mounts/{mount}");
        vault.post(&path, json!({"type": "kv-v2"})).await.expect(204);
    }
    let every = |interval: &str| json!({"custom_metadata": {"rotate_every": interval}});
    for (mount, name, metadata) in [
        ("gone", "overdue", every("1ms")),
        ("secret", "fresh", every("90d")),
        ("secret", "typo", every("often")),
        ("team", "expiring", json!({"delete_version_after": "1h"})),
        ("team", "overdue", every("1ms")),
    ] {
        vault
            .post(&format!("{mount}/metadata/{name}"), metadata)
            .await
            .expect(204);
        let data = json!({"data": {"key": "value"}});
        vault
            .post(&format!("{mount}/data/{name}"), data)
            .await
            .expect(200);
    }
    vault.delete("sys/mounts/gone").await.expect(204);

    let all = [
        "secret/typo invalid_rotate_every",
        "team/expiring expiring",
        "team/overdue rotation_overdue",
    ];
    expect_rows(&cluster, 0, || json!({}), &all).await;
    let in_team = || json!({"selection": {"mount": "team"}, "expiring_within_ms": 60_000});
    expect_rows(&cluster, 0, in_team, &all[2..]).await;
    let by_pattern = || json!({"selection": {"all_mounts": true, "secret": "exp*"}});
    expect_rows(&cluster, 0, by_pattern, &all[1..2]).await;

    let missing = || json!({"selection": {"secret": "missing"}});
    let summary = expect_rows(&cluster, 0, missing, &[]).await;
    assert!(summary.contains("no secret matches"), "{summary}");

    vault.get("team/data/overdue").await.expect(200);
    let briefly = || json!({"selection": {"mount": "team"}, "older_than_ms": 1});
    expect_rows(&cluster, 0, briefly, &["team/expiring unused", all[1], all[2]]).await;

    for bad in [
        json!({"older_than_ms": 0}),
        json!({"selection": {"mount": "unknown"}}),
        json!({"selection": {"identity": "user:app"}}),
        json!({"selection": {"since_ms": 1}}),
    ] {
        request_report(&cluster, 0, &bad).await.expect(400);
    }

    let url = format!("http://127.0.0.1:{}/metrics", cluster.node(0).ports.metrics);
    eventually("the gauges count the findings", TIMEOUT, async || {
        let metrics = send(cluster.http(None).get(&url)).await.text();
        let expected = [
            "conclave_secrets_rotation_overdue 2",
            "conclave_secret_versions_expiring 1",
            "conclave_secrets_unused 0",
        ];
        let has = |gauge: &&str| metrics.lines().any(|line| line == *gauge);
        expected
            .iter()
            .all(has)
            .then_some(())
            .ok_or_else(|| metrics.clone())
    })
    .await;
}

#[tokio::test]
async fn a_rotation_that_no_version_proves_is_counted_but_not_as_overdue() {
    let builder = TestCluster::builder().nodes(1);
    let mut cluster = builder.setting("usage.write_every_ms", "200").start().await;
    let vault = Vault::root(&cluster);
    let metadata = json!({"max_versions": 1, "custom_metadata": {"rotate_every": "1h"}});
    vault.post("secret/metadata/db", metadata).await.expect(204);
    // The secret ages, while its only version is new.
    vault.put("db", json!({"key": "value"})).await;
    cluster.advance_clock_s(3_600).await;
    vault.put("db", json!({"key": "value"})).await;

    let url = format!("http://127.0.0.1:{}/metrics", cluster.node(0).ports.metrics);
    eventually("the gauge counts the secret", TIMEOUT, async || {
        let metrics = send(cluster.http(None).get(&url)).await.text();
        let expected = [
            "conclave_secrets_rotation_unknown 1",
            "conclave_secrets_rotation_overdue 0",
        ];
        let has = |gauge: &&str| metrics.lines().any(|line| line == *gauge);
        expected
            .iter()
            .all(has)
            .then_some(())
            .ok_or_else(|| metrics.clone())
    })
    .await;
}
