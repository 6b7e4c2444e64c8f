//! Fields of the JWT and Kubernetes auth methods that decide about a signed JWT.

use super::{read, start, text, write};
use conclave_testkit::{
    providers::{assert_error, claims, enable, login},
    signer::Signer,
};
use jiff::Timestamp;
use serde_json::json;
use std::path::Path;

#[tokio::test]
async fn a_role_binds_the_subject_and_sets_the_leeways() {
    let (_cluster, root) = start().await;
    enable(&root, "jwt").await;
    let signer = Signer::new("one");
    write(
        &root,
        "auth/jwt/config",
        json!({"jwt_validation_pubkeys": [signer.pem()]}),
    )
    .await;
    let ten_minutes_ago_s = Timestamp::now().as_second() - 600;
    for (name, strict, lenient, exp) in [
        (
            "bound_subject",
            json!("other"),
            claims()["sub"].clone(),
            claims()["exp"].clone(),
        ),
        (
            "clock_skew_leeway",
            json!("1m"),
            json!("1h"),
            json!(ten_minutes_ago_s + 1),
        ),
        ("expiration_leeway", json!("1m"), json!("1h"), json!(null)),
    ] {
        let mut payload = claims();
        payload["iat"] = json!(ten_minutes_ago_s);
        payload["exp"] = exp;
        for (value, status) in [(strict, 400), (lenient, 200)] {
            root.delete("auth/jwt/role/web").await.expect(204);
            write(
                &root,
                "auth/jwt/role/web",
                json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", name: value}),
            )
            .await;
            assert_eq!(
                login(&root, "jwt", &signer.sign(&payload)).await.status,
                status,
                "{name}"
            );
        }
    }
}

#[tokio::test]
async fn only_the_configured_algorithms_are_accepted() {
    let (_cluster, root) = start().await;
    enable(&root, "jwt").await;
    let signer = Signer::new("one");
    for (algorithm, status) in [("RS256", 400), ("ES256", 200)] {
        write(
            &root,
            "auth/jwt/config",
            json!({"jwt_validation_pubkeys": [signer.pem()], "jwt_supported_algs": algorithm}),
        )
        .await;
        login(&root, "jwt", &signer.sign(&claims())).await.expect(status);
    }
}

#[tokio::test]
async fn policy_names_can_contain_claims() {
    let (_cluster, root) = start().await;
    enable(&root, "jwt").await;
    let signer = Signer::new("one");
    write(
        &root,
        "auth/jwt/config",
        json!({"jwt_validation_pubkeys": [signer.pem()]}),
    )
    .await;
    let mut payload = claims();
    payload["team"] = json!("blue");
    for (is_template, policy) in [(false, "team-{{.team}}"), (true, "team-blue")] {
        let role = json!({"role_type": "jwt", "token_policies": "team-{{.team}}", "token_policies_template_claims": is_template});
        write(&root, "auth/jwt/role/web", role).await;
        let response = login(&root, "jwt", &signer.sign(&payload))
            .await
            .expect(200)
            .json();
        assert_eq!(response["auth"]["policies"], json!(["default", policy]));
    }
}

#[tokio::test]
async fn a_kubernetes_role_binds_the_audience_and_names_the_alias() {
    let (_cluster, root) = start().await;
    enable(&root, "kubernetes").await;
    let signer = Signer::new("one");
    write(
        &root,
        "auth/kubernetes/config",
        json!({"pem_keys": [signer.pem()]}),
    )
    .await;
    let jwt = signer.sign(&claims());
    for (audience, status) in [("other", 403), ("conclave", 200)] {
        write(&root, "auth/kubernetes/role/web", json!({"audience": audience})).await;
        login(&root, "kubernetes", &jwt).await.expect(status);
    }
    for (source, alias) in [
        ("serviceaccount_uid", "uid-web"),
        ("serviceaccount_name", "live/web"),
    ] {
        write(
            &root,
            "auth/kubernetes/role/web",
            json!({"alias_name_source": source}),
        )
        .await;
        let id = text(&login(&root, "kubernetes", &jwt).await.expect(200).json()["auth"]["entity_id"]);
        assert_eq!(
            read(&root, &format!("identity/entity/id/{id}")).await["aliases"][0]["name"],
            alias
        );
    }
}

#[tokio::test]
async fn outside_a_pod_the_api_server_needs_a_ca_unless_the_local_one_is_disabled() {
    let (cluster, root) = start().await;
    enable(&root, "kubernetes").await;
    let configure = async |is_disabled: bool| {
        root.post(
            "auth/kubernetes/config",
            json!({"kubernetes_host": cluster.api(0), "disable_local_ca_jwt": is_disabled}),
        )
        .await
    };
    configure(true).await.expect(204);
    if Path::new("/var/run/secrets/kubernetes.io/serviceaccount/ca.crt").exists() {
        configure(false).await.expect(204);
    } else {
        assert_error(&configure(false).await, 400, "kubernetes_ca_cert");
    }
}
