//! `conclave mount list`, `namespace list`, `policy` and `grants list`.

use super::{assert_contains, expect_exit, parse_json};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;

#[tokio::test]
async fn the_views_show_what_the_caller_may_see() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.grant("uri:app", &["get"], &["app/*"]).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    let kv = json!({"type": "kv", "options": {"version": "2"}, "description": "builds"});
    root.post("team/sys/mounts/ci", kv).await.expect(204);
    let policy = r#"path "secret/data/app/*" { capabilities = ["read"] }"#;
    root.write_policy("app", policy).await;
    let operator = |arguments, code| expect_exit(cluster.command(), arguments, code);

    assert_contains(
        &operator("mount list", 0),
        &["secret/", "kv v2 (default)", "ci/", "builds"],
    );
    let in_team = operator("mount list --namespace team", 0);
    assert!(
        in_team.contains("ci/") && !in_team.contains("(default)"),
        "{in_team}"
    );
    operator("mount list --namespace missing", 3);
    assert_eq!(
        parse_json(&operator("--json namespace list", 0))[0]["path"],
        "team"
    );

    assert!(operator("policy list", 0).lines().any(|name| name == "app"));
    assert!(
        !operator("policy list --namespace team", 0)
            .lines()
            .any(|name| name == "app")
    );
    assert_eq!(operator("policy show app", 0).trim_end(), policy);
    assert_contains(&operator("policy show missing", 3), &["missing"]);

    assert_contains(&operator("grants list", 0), &["uri:app", "app/*", "operate"]);
    let grants = parse_json(&operator("--json grants list --principal uri:app", 0));
    assert_eq!(
        grants["grants"],
        json!({"uri:app": [{"action": ["get"], "secret": ["app/*"]}]})
    );
    operator("grants list --principal uri:other", 3);

    let app = cluster.identity("uri:app");
    let mounts = expect_exit(cluster.command_as(Some(&app)), "mount list", 0);
    assert!(mounts.contains("secret/") && !mounts.contains("ci/"), "{mounts}");
    for arguments in ["grants list", "policy list", "policy show app"] {
        expect_exit(cluster.command_as(Some(&app)), arguments, 4);
    }
}
