//! Logins and OIDC clients in a namespace. Vault's community edition has none, so the source is another cluster.

use super::{
    command::Import,
    server::Api,
    sessions::{REDIRECT_URI, describe, github_user, identity_claims, sign_in},
    start_github,
};
use conclave_testkit::TestCluster;
use serde_json::json;

/// Starts a cluster, and returns it with its root client and a client of the namespace `team`.
async fn start() -> (TestCluster, Api, Api) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Api::of_cluster(&cluster);
    let team = Api {
        namespace: "team".to_owned(),
        ..root.clone()
    };
    (cluster, root, team)
}

#[tokio::test]
async fn a_namespace_moves_with_its_logins_and_clients() {
    let ((source_cluster, source_root, source), (cluster, _, team)) = tokio::join!(start(), start());
    let github = start_github();
    source_root.write("sys/namespaces/team", json!({})).await;
    source.write("sys/auth/github", json!({"type": "github"})).await;
    source
        .write_policy("staff", &[("identity/oidc/token/*", "read")])
        .await;
    source
        .write_policy("limited", &[("identity/oidc/token/other", "deny")])
        .await;
    let template = format!(
        r#"{{"login": {{{{identity.entity.aliases.{}.name}}}}}}"#,
        source.accessor("github").await
    );
    let provider = json!({"issuer": "https://vault.example.com", "allowed_client_ids": "*", "scopes_supported": "profile"});
    source
        .write_all([
            (
                "auth/github/config",
                json!({"organization": "acme", "base_url": github.base_url()}),
            ),
            ("auth/github/map/teams/default", json!({"value": "staff"})),
            ("auth/github/map/users/hubot", json!({"value": "limited"})),
            (
                "identity/oidc/config",
                json!({"issuer": "https://vault.example.com"}),
            ),
            ("identity/oidc/key/default", json!({"algorithm": "EdDSA"})),
            (
                "identity/oidc/role/workload",
                json!({"key": "default", "template": template}),
            ),
            ("identity/oidc/scope/profile", json!({ "template": template })),
            (
                "identity/oidc/client/grafana",
                json!({"redirect_uris": REDIRECT_URI, "assignments": "allow_all"}),
            ),
            ("identity/oidc/provider/company", provider),
        ])
        .await;
    let client = source.read("identity/oidc/client/grafana").await;
    let outcome = async |server: &Api| {
        let session = github_user(server, "hubot").await.expect("a login");
        json!([
            describe(server, &session).await,
            identity_claims(&session).await,
            sign_in(&session, &client).await
        ])
    };
    let expected = outcome(&source).await;
    assert_eq!(expected[2]["login"], "hubot");

    let import = Import::new(&cluster, &source.url, &source.token).trusting(&source_cluster);
    let plan = import.report(&["--namespace", "team", "--dry-run"], 0).await;
    let report = import.report(&["--namespace", "team"], 0).await;
    assert_eq!(plan.json["counts"], report.json["counts"]);
    assert_eq!(
        report.open_items(),
        ["team/identity/oidc/key/default/private-key not_copied"]
    );
    assert_eq!(outcome(&team).await, expected);
    import
        .report(&["--namespace", "team"], 0)
        .await
        .assert_nothing_copied();

    // A deleted mount lets users in until it is pruned.
    source.delete("sys/auth/github").await;
    let report = import.report(&["--namespace", "team"], 5).await;
    assert_eq!(report.status("team/sys/auth/github"), "still_active");
    import.report(&["--namespace", "team", "--prune"], 0).await;
    assert!(github_user(&team, "hubot").await.is_none());
}
