//! The provider on several nodes, and in a namespace.

use super::fixture::{Application, User, assert_oauth_error, audit_lines, text};
use conclave_testkit::{TestCluster, requests::metric, setec::send, vault::Vault};
use futures::future::join_all;
use serde_json::json;

const NODES: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn any_node_serves_a_namespace_and_a_code_is_exchanged_once() {
    let cluster = TestCluster::builder().nodes(NODES).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    // Until the first write each node names its own address, which no cache may store.
    assert_discovery_caching(&root, "no-store").await;
    for namespace in ["", "team/"] {
        root.post(
            &format!("{namespace}sys/auth/userpass"),
            json!({"type": "userpass"}),
        )
        .await
        .expect(204);
    }
    let user = User::new(&root, "team/", "ada").await;
    let application = Application::register(&root, "team/", "wiki", json!({})).await;

    assert_discovery_caching(&root, "max-age=3600").await;

    // Each node is asked under its own address, and one under another name.
    let discovery = application.at(0).well_known("openid-configuration").await;
    let issuer = text(&discovery["issuer"]);
    let base = issuer
        .strip_suffix("/v1/team/identity/oidc/provider/default")
        .unwrap();
    assert_eq!(
        discovery["authorization_endpoint"],
        format!("{base}/ui/vault/team/identity/oidc/provider/default/authorize")
    );
    for node in 1..NODES {
        assert_eq!(
            application.at(node).well_known("openid-configuration").await,
            discovery
        );
    }
    let url = format!(
        "{}/v1/{}/.well-known/openid-configuration",
        cluster.api(0),
        application.provider
    );
    let other_name = send(cluster.http(None).get(url.replace("127.0.0.1", "localhost"))).await;
    assert_eq!(other_name.expect(200).json(), discovery);

    let code = application
        .code(
            &User {
                vault: user.vault.at(0),
                entity_id: String::new(),
            },
            json!({}),
        )
        .await;
    let tokens = application
        .at(1)
        .exchange(&code, json!({}))
        .await
        .expect(200)
        .json();
    let claims = application.at(2).claims(&tokens).await;
    assert_eq!(
        (&claims["iss"], &claims["sub"]),
        (&json!(issuer), &json!(user.entity_id))
    );
    application.at(2).userinfo(&tokens).await.expect(200);
    assert_oauth_error(
        &application.at(0).exchange(&code, json!({})).await,
        400,
        "invalid_grant",
    );
    assert_oauth_error(&application.at(2).userinfo(&tokens).await, 401, "invalid_token");
    assert_eq!(
        metric(&cluster, 0, "conclave_oidc_provider_reused_codes_total").await,
        1.0
    );
    let revocation = "revoke done: access token of ada at oidc client wiki, because its code was used again";
    assert!(audit_lines(&cluster).await.iter().any(|line| line == revocation));

    let nodes: Vec<Application> = (0..NODES).map(|node| application.at(node)).collect();
    for _ in 0..5 {
        let code = application.code(&user, json!({})).await;
        let mut responses = join_all(nodes.iter().map(|node| node.exchange(&code, json!({})))).await;
        responses.sort_by_key(|response| response.status);
        let tokens = responses.remove(0).expect(200).json();
        for response in &responses {
            assert_oauth_error(response, 400, "invalid_grant");
        }
        assert_oauth_error(&application.userinfo(&tokens).await, 401, "invalid_token");
    }

    // Nothing crosses the namespace's border, not even a user whose policies do.
    let tokens = application.sign_in(&user, json!({})).await;
    let in_root = application.using("identity/oidc/provider/default");
    assert_oauth_error(&in_root.userinfo(&tokens).await, 401, "invalid_token");
    root.write_policy(
        "team",
        r#"path "team/identity/oidc/*" { capabilities = ["update"] }"#,
    )
    .await;
    let settings = json!({"password": "password", "token_policies": "team"});
    root.post("auth/userpass/users/outsider", settings)
        .await
        .expect(204);
    let outsider = User::log_in(&root, "", "outsider").await;
    assert_oauth_error(
        &application.authorize(&outsider.vault, json!({})).await,
        400,
        "access_denied",
    );
    assert_oauth_error(
        &in_root.authorize(&outsider.vault, json!({})).await,
        400,
        "invalid_client_id",
    );

    root.post("sys/rotate", json!({})).await.expect(204);
    application.userinfo(&tokens).await.expect(200);
    application
        .claims(&application.sign_in(&user, json!({})).await)
        .await;

    // The namespace's own address wins over the root namespace's, as it does for identity tokens.
    for (namespace, base) in [("", "https://root.example"), ("team/", "https://team.example")] {
        let config = format!("{namespace}identity/oidc/config");
        root.post(&config, json!({ "issuer": base })).await.expect(200);
        let provider = root.get(&application.provider).await.expect(200).json();
        assert_eq!(
            provider["data"]["issuer"],
            format!("{base}/v1/{}", application.provider)
        );
    }

    root.post("sys/namespaces/a%23b", json!({})).await.expect(200);
    let path = "a%23b/identity/oidc/provider/default";
    let provider = root.get(path).await.expect(200).json();
    assert_eq!(
        provider["data"]["issuer"],
        format!("https://root.example/v1/{path}")
    );
}

async fn assert_discovery_caching(root: &Vault, expected: &str) {
    for issuer in ["identity/oidc", "identity/oidc/provider/default"] {
        let path = format!("{issuer}/.well-known/openid-configuration");
        let response = root.get(&path).await.expect(200);
        assert_eq!(response.headers["cache-control"], expected, "{issuer}");
    }
}
