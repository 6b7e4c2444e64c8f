//! Token roles, and tokens that are bound to CIDR ranges.

use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::json;

#[tokio::test]
async fn a_role_sets_the_properties_of_its_tokens() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.write_policy(
        "maker",
        r#"path "auth/token/create/ci" { capabilities = ["create", "update"] }"#,
    )
    .await;
    let (maker, _) = root.create_token(json!({"policies": ["maker"]})).await;
    let role = json!({"allowed_policies": ["a", "b"], "disallowed_policies_glob": "b*", "orphan": true,
        "token_period": "1h", "token_num_uses": 3, "path_suffix": "v1"});
    root.post("auth/token/roles/ci", role).await.expect(204);

    // The role allows policies that the creator lacks.
    let response = maker
        .post("auth/token/create/ci", json!({"policies": ["a"]}))
        .await;
    let auth = response.expect(200).json()["auth"].clone();
    for (field, value) in [
        ("policies", json!(["a", "default"])),
        ("orphan", json!(true)),
        ("lease_duration", json!(3600)),
        ("num_uses", json!(3)),
    ] {
        assert_eq!(auth[field], value, "{field}");
    }
    let accessor = json!({"accessor": auth["accessor"]});
    let lookup = root.post("auth/token/lookup-accessor", accessor.clone()).await;
    let lookup = lookup.expect(200).json()["data"].clone();
    assert_eq!(
        (&lookup["role"], &lookup["path"], &lookup["period"]),
        (&json!("ci"), &json!("auth/token/create/ci/v1"), &json!(3600))
    );
    for (policies, words) in [
        (json!(["c"]), "must be subset of the role's allowed policies"),
        (json!(["b"]), "is disallowed by this role"),
        (json!(["root"]), "policies"),
    ] {
        let refused = maker
            .post("auth/token/create/ci", json!({ "policies": policies }))
            .await;
        let refused = refused.expect(400);
        assert!(refused.text().contains(words), "{}", refused.text());
    }
    maker.post("auth/token/create", json!({})).await.expect(403);
    let unknown = root.post("auth/token/create/none", json!({})).await.expect(400);
    assert!(unknown.text().contains("unknown role none"));

    // The token gets an entity alias only if the role allows it.
    let alias = json!({"entity_alias": "Build-7", "policies": ["a"]});
    let refused = root.post("auth/token/create/ci", alias.clone()).await.expect(400);
    assert!(refused.text().contains("entity_alias: "), "{}", refused.text());
    root.post(
        "auth/token/roles/ci",
        json!({"allowed_entity_aliases": "build-*"}),
    )
    .await
    .expect(204);
    let response = root.post("auth/token/create/ci", alias).await.expect(200).json();
    assert_ne!(response["auth"]["entity_id"], "");

    let listed = send(root.request("LIST", "auth/token/roles")).await.expect(200);
    assert_eq!(listed.json()["data"]["keys"], json!(["ci"]));
    root.post("auth/token/renew-accessor", accessor.clone())
        .await
        .expect(200);
    root.delete("auth/token/roles/ci").await.expect(204);
    root.get("auth/token/roles/ci").await.expect(404);
    // A token cannot be renewed once its role is deleted.
    root.post("auth/token/renew-accessor", accessor).await.expect(400);
}

#[tokio::test]
async fn a_bound_token_works_only_from_its_cidrs() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (role, networks) in [("near", "127.0.0.0/8"), ("far", "10.0.0.0/8")] {
        let body = json!({ "token_bound_cidrs": networks });
        root.post(&format!("auth/token/roles/{role}"), body)
            .await
            .expect(204);
    }
    let create_token = async |role: &str| {
        let body = json!({"policies": ["default"]});
        let response = root.post(&format!("auth/token/create/{role}"), body).await;
        let response = response.expect(200).json();
        root.with(response["auth"]["client_token"].as_str().expect("a token"))
    };
    let (near, far) = (create_token("near").await, create_token("far").await);

    near.get("auth/token/lookup-self").await.expect(200);
    far.get("auth/token/lookup-self").await.expect(403);
    let lookup = root
        .post("auth/token/lookup", json!({"token": far.token()}))
        .await;
    assert_eq!(
        lookup.expect(200).json()["data"]["bound_cidrs"],
        json!(["10.0.0.0/8"])
    );
}
