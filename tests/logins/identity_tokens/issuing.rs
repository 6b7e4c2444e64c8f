//! What a token says, who gets one, and who accepts it.

use super::{Oidc, claims, key_id, text};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use conclave_testkit::{TestCluster, programs::stdout_text, requests::audit, setec::send, vault::Vault};
use serde_json::json;
use std::fs;

#[tokio::test]
async fn a_token_has_the_claims_of_its_role_and_is_audited() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let oidc = Oidc::new(&root, "");
    let user = oidc.log_in().await;
    let team = r#"a", "sub": "root"#;
    let entity = json!({"name": "web", "metadata": {"team": team}});
    root.post(&format!("identity/entity/id/{}", user.entity_id), entity)
        .await
        .expect(204);
    let group = json!({"name": "shop", "member_entity_ids": [user.entity_id]});
    let group = root.post("identity/group", group).await.expect(200).json();
    root.post(
        "identity/group",
        json!({"name": "all", "member_group_ids": [group["data"]["id"]]}),
    )
    .await
    .expect(200);

    oidc.write("key/k", json!({"algorithm": "EdDSA"})).await;
    let template = r#"{"team": {{identity.entity.metadata.team}}, "none": {{identity.entity.metadata.none}},
        "groups": {{identity.entity.groups.names}}, "login": {"name": {{identity.entity.aliases.ACCESSOR.name}}},
        "nbf": {{time.now.minus.1m}}}"#
        .replace("ACCESSOR", &user.accessor);
    oidc.write(
        "role/r",
        json!({"key": "k", "client_id": "", "template": STANDARD.encode(&template)}),
    )
    .await;
    let client_id = text(&oidc.read("role/r").await["client_id"]);
    assert_eq!(client_id.len(), 26);
    oidc.write("role/r", json!({"ttl": "5m"})).await;
    assert_eq!(
        oidc.read("role/r").await,
        json!({"key": "k", "client_id": client_id, "ttl": 300, "template": template})
    );
    oidc.reject("role/r", json!({"template": r#"{"sub": "root"}"#}), "not allowed")
        .await;
    oidc.reject(
        "role/r",
        json!({"template": r#"{"a": {{identity.nam}} }"#}),
        "unknown parameter",
    )
    .await;
    oidc.reject("role/r", json!({"client_id": "a\nb"}), "control characters")
        .await;
    oidc.reject("role/new", json!({}), "the key parameter is required")
        .await;

    let message = user.client.get("identity/oidc/token/r").await.expect(400).text();
    assert!(message.contains("does not list the client ID"), "{message}");
    oidc.write("key/k", json!({"allowed_client_ids": [client_id]}))
        .await;
    let token = oidc.token(&user, "r").await;
    let mut claims = claims(&token);
    let issued_at = claims["iat"].as_u64().expect("a time");
    claims["groups"].as_array_mut().expect("a list").sort_by_key(text);
    let expected = json!({
        "iss": format!("{}/v1/identity/oidc", cluster.api(0)), "sub": user.entity_id, "aud": client_id, "namespace": "root",
        "iat": issued_at, "exp": issued_at + 300, "nbf": issued_at - 60,
        "team": team, "none": "", "groups": ["all", "shop"], "login": {"name": "web"},
    });
    assert_eq!(claims, expected);
    assert!(
        root.get("identity/oidc/token/r")
            .await
            .expect(400)
            .text()
            .contains("no entity")
    );
    user.client.get("identity/oidc/token/none").await.expect(400);
    user.client
        .post("identity/oidc/introspect", json!({ "token": token }))
        .await
        .expect(403);

    let entries = audit(&cluster).await;
    let uses: Vec<_> = entries
        .iter()
        .filter(|entry| entry.action == "use" && entry.outcome == "done")
        .collect();
    let detail = format!(
        "identity token signed for entity {} with role r (audience {client_id}, TTL 5m0s)",
        user.entity_id
    );
    assert_eq!(
        uses.iter()
            .map(|entry| entry.detail.as_deref())
            .collect::<Vec<_>>(),
        [Some(detail.as_str())]
    );
    let search = cluster.succeed(&[
        "--json", "audit", "list", "--mount", "identity", "--action", "use",
    ]);
    assert!(search.contains(&detail), "{search}");
    let access = cluster.succeed(&["report", "access", "k", "--mount", "identity"]);
    assert!(
        access
            .lines()
            .any(|row| row.contains("web") && row.contains("sign")),
        "{access}"
    );
    let accessor = user.client.get("auth/token/lookup-self").await.expect(200).json();
    let exposure = stdout_text(&cluster.run(&["report", "exposure", &text(&accessor["data"]["accessor"])]));
    assert!(
        exposure.contains("identity") && exposure.contains("sign"),
        "{exposure}"
    );
    // Version 2 is published, and does not sign yet.
    let consumers = cluster.succeed(&["--json", "report", "consumers", "k", "--mount", "identity"]);
    assert!(
        consumers.contains(r#""version":1,"active_version":1,"#),
        "{consumers}"
    );

    // No other API reaches the private key.
    let (secret, store) = (uses[0].secret.as_deref().expect("a name"), "identity");
    assert!(!cluster.run(&["get", secret, "--mount", store]).status.success());
}

#[tokio::test]
async fn introspection_accepts_only_a_current_token_of_an_enabled_entity() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let oidc = Oidc::new(&root, "");
    let user = oidc.log_in().await;
    oidc.add_key_and_role("r").await;
    let token = oidc.token(&user, "r").await;
    assert_eq!(oidc.fault(&token).await, "");
    for (client_id, is_active) in [("service", true), ("other", false)] {
        let verdict = root
            .post(
                "identity/oidc/introspect",
                json!({"token": token, "client_id": client_id}),
            )
            .await;
        assert_eq!(verdict.expect(200).json()["active"], is_active);
    }

    let parts: Vec<&str> = token.split('.').collect();
    let mut other_claims = claims(&token);
    other_claims["aud"] = json!("other");
    let other_claims = URL_SAFE_NO_PAD.encode(other_claims.to_string());
    let unsigned = URL_SAFE_NO_PAD.encode(json!({"alg": "none", "kid": key_id(&token)}).to_string());
    for altered in [
        [parts[0], &other_claims, parts[2]],
        [&unsigned, parts[1], ""],
        [parts[0], parts[1], "AAAA"],
    ] {
        assert!(oidc.fault(&altered.join(".")).await.contains("signature"));
    }
    for malformed in ["", "a.b.c", "..", root.token()] {
        assert!(oidc.fault(malformed).await.contains("error parsing token"));
    }
    oidc.write("role/expired", json!({"key": "r", "ttl": 0})).await;
    assert!(
        oidc.fault(&oidc.token(&user, "expired").await)
            .await
            .contains("expired")
    );
    oidc.write(
        "role/early",
        json!({"key": "r", "template": r#"{"nbf": {{time.now.plus.1h}} }"#}),
    )
    .await;
    assert!(
        oidc.fault(&oidc.token(&user, "early").await)
            .await
            .contains("not valid yet")
    );

    let entity = format!("identity/entity/id/{}", user.entity_id);
    root.post(&entity, json!({"disabled": true})).await.expect(204);
    assert!(oidc.fault(&token).await.contains("entity is disabled"));
    user.client.get("identity/oidc/token/r").await.expect(403);
    root.post(&entity, json!({"disabled": false})).await.expect(204);
    assert_eq!(oidc.fault(&token).await, "");
    root.delete(&entity).await.expect(204);
    assert!(oidc.fault(&token).await.contains("not found"));
}

#[tokio::test]
async fn each_namespace_has_its_own_issuer_and_keys() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    let (top, team) = (Oidc::new(&root, ""), Oidc::new(&root, "team/"));
    top.add_key_and_role("r").await;
    team.add_key_and_role("r").await;
    let (top_user, team_user) = (top.log_in().await, team.log_in().await);
    let token = team.token(&team_user, "r").await;
    assert_eq!(
        claims(&token)["iss"],
        format!("{}/v1/team/identity/oidc", cluster.api(0))
    );
    assert_eq!(team.fault(&token).await, "");
    assert!(top.fault(&token).await.contains("signature"));
    root.write_policy(
        "tokens",
        r#"path "team/identity/oidc/token/r" { capabilities = ["read"] }"#,
    )
    .await;
    let message = top_user
        .client
        .get("team/identity/oidc/token/r")
        .await
        .expect(400)
        .text();
    assert!(message.contains("another namespace"), "{message}");

    let request = root.without_token("GET", "identity/oidc/.well-known/openid-configuration");
    let request = request
        .header("host", "localhost:1")
        .header("x-forwarded-host", "other.example");
    assert_eq!(
        send(request).await.expect(200).json()["issuer"],
        format!("{}/v1/identity/oidc", cluster.api(0))
    );

    top.reject(
        "config",
        json!({"issuer": "https://secrets.example/v1"}),
        "invalid issuer",
    )
    .await;
    top.write("config", json!({"issuer": "https://secrets.example"}))
        .await;
    let expected = json!({"issuer": "", "effective_issuer": "https://secrets.example/v1/team/identity/oidc"});
    assert_eq!(team.read("config").await, expected);
    assert!(team.fault(&token).await.contains("issuer"));
    team.write("config", json!({"issuer": "https://team.example:8200"}))
        .await;
    let issuer = "https://team.example:8200/v1/team/identity/oidc";
    assert_eq!(claims(&team.token(&team_user, "r").await)["iss"], issuer);
    assert_eq!(
        team.public_document("openid-configuration").await["jwks_uri"],
        format!("{issuer}/.well-known/keys")
    );

    let deletion = root.delete("sys/namespaces/team").await;
    assert!(deletion.status < 300, "{}", deletion.text());
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    assert!(team.published().await.is_empty());
    root.get("team/identity/oidc/key/r").await.expect(404);
}

/// The JWT login verifies with other code than introspection does.
#[tokio::test]
async fn the_jwt_login_accepts_each_algorithm_through_discovery() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    let oidc = Oidc::new(&root, "");
    let user = oidc.log_in().await;
    let (algorithms, mut tokens) = (["RS256", "ES256", "ES384", "EdDSA"], Vec::new());
    // The first role generates the default key. Each change of its algorithm leaves the earlier tokens valid.
    oidc.write("role/r", json!({"key": "default", "client_id": "service"}))
        .await;
    for algorithm in algorithms {
        oidc.write("key/default", json!({ "algorithm": algorithm })).await;
        tokens.push(oidc.token(&user, "r").await);
        assert_eq!(super::part(tokens.last().expect("a token"), 0)["alg"], algorithm);
    }
    oidc.write("key/default", json!({"algorithm": "ES512"})).await;
    assert_eq!(oidc.fault(&oidc.token(&user, "r").await).await, "");
    assert_eq!(oidc.published().await.len(), algorithms.len() + 2);

    root.post("sys/auth/jwt", json!({"type": "jwt"}))
        .await
        .expect(204);
    let config = json!({
        "oidc_discovery_url": oidc.read("config").await["effective_issuer"],
        "oidc_discovery_ca_pem": fs::read_to_string(cluster.layout().ca_certificate()).expect("the CA"),
        "jwt_supported_algs": algorithms,
    });
    root.post("auth/jwt/config", config).await.expect(204);
    let role = json!({"role_type": "jwt", "user_claim": "sub", "bound_audiences": "service"});
    root.post("auth/jwt/role/service", role).await.expect(204);
    for token in tokens {
        root.post("auth/jwt/login", json!({"role": "service", "jwt": token}))
            .await
            .expect(200);
        assert_eq!(oidc.fault(&token).await, "");
    }
}
