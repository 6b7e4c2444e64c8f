//! Which keys verify a JWT, and what a verified JWT must contain or yields.

use crate::apis::crud::caller::Crud;
use conclave_testkit::{
    TestCluster,
    providers::{MockProvider, alias_metadata, assert_error, claims, enable, login},
    signer::Signer,
    stand_in::{MockProviderServer, ProviderRequest, Reply},
    vault::Vault,
};
use serde_json::json;

#[tokio::test]
async fn writing_the_configuration_drops_cached_keys_on_every_node() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "jwt").await;
    let (old, new) = (Signer::new("same"), Signer::new("same"));
    let provider = MockProvider::start(&old, None).await;
    let config = json!({"jwks_url": provider.jwks_url()});
    root.at(0)
        .post("auth/jwt/config", config.clone())
        .await
        .expect(200);
    for node in 0..3 {
        login(&root.at(node), "jwt", &old.sign(&claims()))
            .await
            .expect(200);
    }

    provider.state.lock().expect("a lock").keys = vec![new.jwk()];
    root.at(0).post("auth/jwt/config", config).await.expect(200);
    for node in 0..3 {
        assert_error(
            &login(&root.at(node), "jwt", &old.sign(&claims())).await,
            400,
            "signature",
        );
        login(&root.at(node), "jwt", &new.sign(&claims()))
            .await
            .expect(200);
    }
}

#[tokio::test]
async fn each_of_several_key_sets_verifies_logins() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "jwt").await;
    // Independent providers may use the same key ID.
    let signers = [Signer::new("main"), Signer::new("main")];
    let providers = [
        MockProvider::start(&signers[0], None).await,
        MockProvider::start(&signers[1], None).await,
    ];
    let mut pairs: Vec<_> = providers
        .iter()
        .map(|provider| json!({"jwks_url": provider.jwks_url(), "jwks_ca_pem": ""}))
        .collect();
    root.post("auth/jwt/config", json!({"jwks_pairs": pairs}))
        .await
        .expect(200);
    assert_eq!(
        root.get("auth/jwt/config").await.expect(200).json()["data"]["jwks_pairs"],
        json!(pairs)
    );
    for signer in &signers {
        login(&root, "jwt", &signer.sign(&claims())).await.expect(200);
    }
    assert_error(
        &login(&root, "jwt", &Signer::new("main").sign(&claims())).await,
        400,
        "signature",
    );

    let broken = MockProviderServer::start(|_: ProviderRequest| async { Reply::with(500, "") }).await;
    pairs.insert(0, json!({"jwks_url": broken.url}));
    assert_error(
        &root.post("auth/jwt/config", json!({"jwks_pairs": pairs})).await,
        400,
        "error checking jwks URL",
    );
    root.post(
        "auth/jwt/config",
        json!({"jwks_pairs": pairs, "skip_jwks_validation": true}),
    )
    .await
    .expect(200);
    for signer in &signers {
        login(&root, "jwt", &signer.sign(&claims())).await.expect(200);
    }
    login(&root, "jwt", &Signer::new("main").sign(&claims()))
        .await
        .expect(502);
}

#[tokio::test]
async fn the_crud_api_requires_an_expiry() {
    let signer = Signer::new("one");
    let provider = MockProvider::start(&signer, None).await;
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("crud.jwks_url", &provider.jwks_url())
        .setting("crud.audience", "conclave")
        .start()
        .await;
    let mut claims = claims();
    claims["sub"] = json!("ann");
    let caller = Crud::anonymous(&cluster);
    // Authenticated, and without a grant.
    caller
        .with(&signer.sign(&claims))
        .read("openbao://secret/a")
        .await
        .expect(403);
    for missing in [json!(null), json!(0)] {
        claims["exp"] = missing;
        assert_error(
            &caller
                .with(&signer.sign(&claims))
                .read("openbao://secret/a")
                .await,
            401,
            "(exp)",
        );
    }
}

#[tokio::test]
async fn service_account_annotations_become_alias_metadata() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    enable(&root, "kubernetes").await;
    let signer = Signer::new("one");
    let (jwt, provider) = (signer.sign(&claims()), MockProvider::start(&signer, None).await);
    let annotate = |annotations| provider.state.lock().expect("a lock").annotations = annotations;
    annotate(json!({"vault.hashicorp.com/alias-metadata-team": "blue", "owner": "ann"}));
    let mut config = json!({"kubernetes_host": provider.url(), "disable_local_ca_jwt": true});
    for (is_enabled, team) in [(false, json!(null)), (true, json!("blue"))] {
        config["use_annotations_as_alias_metadata"] = json!(is_enabled);
        root.post("auth/kubernetes/config", config.clone())
            .await
            .expect(200);
        let metadata = alias_metadata(&root, login(&root, "kubernetes", &jwt).await).await;
        assert_eq!((&metadata["team"], &metadata["owner"]), (&team, &json!(null)));
        assert_eq!(metadata["service_account_namespace"], "live");
    }

    annotate(json!({"vault.hashicorp.com/alias-metadata-service_account_namespace": "other"}));
    assert_error(&login(&root, "kubernetes", &jwt).await, 400, "reserved");
    annotate(json!(null));
    assert_error(
        &login(&root, "kubernetes", &jwt).await,
        403,
        "failed to get the service account",
    );
}

#[tokio::test]
async fn each_claim_setting_decides_a_login() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let signer = Signer::new("one");
    enable(&root, "jwt").await;
    root.post(
        "auth/jwt/config",
        json!({"jwt_validation_pubkeys": [signer.pem()]}),
    )
    .await
    .expect(204);
    let mut without_start = claims();
    without_start["iat"] = json!(null);
    for (claims, mut role, setting, value) in [
        (without_start, json!({}), "not_before_leeway", json!("1h")),
        (
            claims(),
            json!({"user_claim": "/kubernetes.io/namespace"}),
            "user_claim_json_pointer",
            json!(true),
        ),
    ] {
        role["role_type"] = json!("jwt");
        root.post("auth/jwt/role/web", role.clone()).await.expect(204);
        login(&root, "jwt", &signer.sign(&claims)).await.expect(400);
        role[setting] = value;
        root.post("auth/jwt/role/web", role).await.expect(204);
        login(&root, "jwt", &signer.sign(&claims)).await.expect(200);
    }

    enable(&root, "kubernetes").await;
    for (is_disabled, status) in [(true, 200), (false, 403)] {
        let config =
            json!({"pem_keys": [signer.pem()], "issuer": "another", "disable_iss_validation": is_disabled});
        root.post("auth/kubernetes/config", config).await.expect(204);
        login(&root, "kubernetes", &signer.sign(&claims()))
            .await
            .expect(status);
    }
}
