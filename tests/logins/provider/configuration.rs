//! Providers, clients, scopes and assignments: their defaults, references and permissions, and the import of a client.

use super::fixture::{
    Application, CALLBACK, User, assert_oauth_error, audit_lines, data, merged, one_node, text,
};
use conclave_testkit::{TestCluster, providers::assert_error, vault::Vault};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn settings_read_back_as_in_vault_and_references_hold() {
    let (cluster, root) = one_node().await;
    defaults_read_back(&cluster, &root).await;
    wrong_settings_change_nothing(&root).await;
    creating_and_updating_are_separate_permissions(&root).await;
    let user = User::new(&root, "", "ada").await;
    an_imported_client_keeps_its_credentials(&root, &user).await;
    scopes_that_set_one_claim_cannot_be_combined(&root, &user).await;
}

async fn defaults_read_back(cluster: &TestCluster, root: &Vault) {
    let issuer = format!("{}/v1/identity/oidc/provider/default", cluster.api(0));
    let default = json!({"allowed_client_ids": ["*"], "issuer": issuer, "scopes_supported": []});
    assert_eq!(data(root, "identity/oidc/provider/default").await, default);
    assert_eq!(
        data(root, "identity/oidc/assignment/allow_all").await,
        json!({"entity_ids": ["*"], "group_ids": ["*"]})
    );
    assert_eq!(
        data(root, "identity/oidc/assignment?list=true").await,
        json!({"keys": ["allow_all"]})
    );
    root.get("identity/oidc/scope/?list=true").await.expect(404);
    root.get("identity/oidc/client/none").await.expect(404);
    root.get("identity/oidc/provider/none/.well-known/keys")
        .await
        .expect(404);

    root.post("identity/oidc/client/Wiki", json!({}))
        .await
        .expect(204);
    let client = data(root, "identity/oidc/client/Wiki").await;
    let (id, secret) = (text(&client["client_id"]), text(&client["client_secret"]));
    assert_eq!(
        (id.len(), secret.strip_prefix("hvo_secret_").map(str::len)),
        (32, Some(64))
    );
    let expected = json!({
        "access_token_ttl": 86400, "assignments": [], "client_id": id, "client_secret": secret,
        "client_type": "confidential", "id_token_ttl": 86400, "key": "default", "redirect_uris": [],
    });
    assert_eq!(client, expected);
    // Terraform repeats the settings that cannot change.
    let update =
        json!({"key": "default", "client_type": "confidential", "redirect_uris": "b://x, a://x,b://x"});
    root.post("identity/oidc/client/Wiki", update).await.expect(204);
    let expected = merged(expected, json!({"redirect_uris": ["a://x", "b://x"]}));
    assert_eq!(data(root, "identity/oidc/client/Wiki").await, expected);
    let listed =
        json!({"keys": ["Wiki"], "key_info": {"Wiki": merged(expected, json!({"client_secret": null}))}});
    assert_eq!(data(root, "identity/oidc/client?list=true").await, listed);
    let lines = audit_lines(cluster).await;
    assert_eq!(
        lines
            .iter()
            .filter(|line| *line == "get done: secret of oidc client Wiki")
            .count(),
        2,
        "{lines:#?}"
    );

    // `e30=` is `{}`.
    root.post(
        "identity/oidc/scope/empty",
        json!({"template": "e30=", "description": "None"}),
    )
    .await
    .expect(204);
    root.post("identity/oidc/scope/empty", json!({}))
        .await
        .expect(204);
    assert_eq!(
        data(root, "identity/oidc/scope/empty").await,
        json!({"template": "{}", "description": "None"})
    );
    let settings = json!({"issuer": "https://sso.example:8200", "allowed_client_ids": [id], "scopes_supported": ["empty"]});
    root.post("identity/oidc/provider/sso", settings.clone())
        .await
        .expect(204);
    let issuer = "https://sso.example:8200/v1/identity/oidc/provider/sso";
    assert_eq!(
        data(root, "identity/oidc/provider/sso").await,
        merged(settings, json!({"issuer": issuer}))
    );
    let discovery = root
        .get("identity/oidc/provider/sso/.well-known/openid-configuration")
        .await
        .expect(200)
        .json();
    assert_eq!(discovery["token_endpoint"], format!("{issuer}/token"));
    assert_eq!(discovery["scopes_supported"], json!(["empty", "openid"]));
    for (client_id, names) in [
        (id.as_str(), json!(["default", "sso"])),
        ("other", json!(["default"])),
    ] {
        let path = format!("identity/oidc/provider?list=true&allowed_client_id={client_id}");
        assert_eq!(data(root, &path).await["keys"], names);
    }
}

async fn wrong_settings_change_nothing(root: &Vault) {
    let key = json!({"algorithm": "ES256", "rotation_period": "1h", "verification_ttl": "1h"});
    root.post("identity/oidc/key/short", key).await.expect(204);
    root.post("identity/oidc/assignment/staff", json!({}))
        .await
        .expect(204);
    let client =
        json!({"key": "short", "id_token_ttl": "1h", "assignments": "staff", "client_type": "public"});
    root.post("identity/oidc/client/app", client).await.expect(204);
    let stored_client = data(root, "identity/oidc/client/app").await;
    assert_eq!(
        (stored_client.get("client_secret"), &stored_client["key"]),
        (None, &json!("short"))
    );
    for (path, body, message) in [
        ("client/new", json!({"key": "none"}), "does not exist"),
        ("client/new", json!({"key": "short"}), "verification_ttl"),
        (
            "client/new",
            json!({"client_type": "other"}),
            "invalid client_type",
        ),
        (
            "client/app",
            json!({"key": "default"}),
            "key modification is not allowed",
        ),
        (
            "client/app",
            json!({"client_type": "confidential"}),
            "client_type modification is not allowed",
        ),
        (
            "client/app",
            json!({"assignments": "none", "access_token_ttl": 5}),
            "does not exist",
        ),
        (
            "client/app",
            json!({"redirect_uris": "javascript:alert(1)"}),
            "redirect_uris",
        ),
        (
            "client/app",
            json!({"redirect_uris": (0..257).map(|n| format!("a://{n}")).collect::<Vec<_>>()}),
            "256 items",
        ),
        (
            "client/app/rotate-secret",
            json!({}),
            "a public client has no secret",
        ),
        ("key/short", json!({"verification_ttl": "30m"}), "clients: app"),
        ("assignment/allow_all", json!({}), "not allowed"),
        ("scope/openid", json!({}), "reserved"),
        ("scope/new", json!({"template": r#"{"sub": "a"}"#}), "sub"),
        (
            "provider/new",
            json!({"scopes_supported": "none"}),
            "does not exist",
        ),
        (
            "provider/new",
            json!({"issuer": "https://sso.example/path"}),
            "invalid issuer",
        ),
    ] {
        assert_error(
            &root.post(&format!("identity/oidc/{path}"), body).await,
            400,
            message,
        );
    }
    assert_eq!(data(root, "identity/oidc/client/app").await, stored_client);
    for kind in ["client", "scope", "provider"] {
        root.get(&format!("identity/oidc/{kind}/new")).await.expect(404);
    }
    for (path, message) in [
        ("provider/default", "not allowed"),
        ("assignment/allow_all", "not allowed"),
        ("assignment/staff", "clients: app"),
        ("scope/empty", "providers: sso"),
        ("key/short", "app"),
    ] {
        assert_error(&root.delete(&format!("identity/oidc/{path}")).await, 400, message);
    }
    for path in [
        "client/app",
        "client/app",
        "assignment/staff",
        "key/short",
        "provider/sso",
        "scope/empty",
    ] {
        root.delete(&format!("identity/oidc/{path}")).await.expect(204);
        root.get(&format!("identity/oidc/{path}")).await.expect(404);
    }
}

async fn creating_and_updating_are_separate_permissions(root: &Vault) {
    for (capability, statuses) in [("update", [403, 204]), ("create", [204, 403])] {
        root.write_policy(
            capability,
            &format!(r#"path "identity/oidc/*" {{ capabilities = ["{capability}"] }}"#),
        )
        .await;
        let (vault, _) = root.create_token(json!({"policies": [capability]})).await;
        for paths in [
            ["client/wiki", "client/Wiki"],
            ["provider/new", "provider/default"],
        ] {
            for (path, status) in paths.into_iter().zip(statuses) {
                vault
                    .post(&format!("identity/oidc/{path}"), json!({}))
                    .await
                    .expect(status);
            }
        }
    }
}

async fn an_imported_client_keeps_its_credentials(root: &Vault, user: &User) {
    let (id, secret) = ("A".repeat(32), format!("hvo_secret_{}", "b".repeat(64)));
    let client = json!({
        "access_token_ttl": 60, "assignments": ["allow_all"], "client_id": id, "client_secret": secret,
        "client_type": "confidential", "id_token_ttl": 120, "key": "default", "redirect_uris": [CALLBACK],
    });
    root.write_policy(
        "sys",
        r#"path "sys/*" { capabilities = ["create", "update", "sudo"] }"#,
    )
    .await;
    let (administrator, _) = root.create_token(json!({"policies": ["sys"]})).await;
    administrator
        .post("sys/import/oidc-client/moved", client.clone())
        .await
        .expect(403);
    for _ in 0..2 {
        root.post("sys/import/oidc-client/moved", client.clone())
            .await
            .expect(204);
    }
    assert_eq!(data(root, "identity/oidc/client/moved").await, client);
    assert_error(
        &root.post("sys/import/oidc-client/copy", client.clone()).await,
        400,
        "same client_id",
    );
    let weak_client = merged(client, json!({"client_secret": "short"}));
    assert_error(
        &root.post("sys/import/oidc-client/moved", weak_client).await,
        400,
        "client_secret",
    );
    let application = Application {
        http: root.clone(),
        provider: "identity/oidc/provider/default".to_owned(),
        id,
        secret,
    };
    assert_eq!(
        application
            .claims(&application.sign_in(user, json!({})).await)
            .await["aud"],
        application.id
    );

    root.post("identity/oidc/client/moved/rotate-secret", json!({}))
        .await
        .expect(204);
    let code = application.code(user, json!({})).await;
    assert_oauth_error(
        &application.exchange(&code, json!({})).await,
        401,
        "invalid_client",
    );
    let secret = text(&data(root, "identity/oidc/client/moved").await["client_secret"]);
    Application {
        secret,
        ..application
    }
    .exchange(&code, json!({}))
    .await
    .expect(200);
}

async fn scopes_that_set_one_claim_cannot_be_combined(root: &Vault, user: &User) {
    for name in ["a", "b"] {
        root.post(
            &format!("identity/oidc/scope/{name}"),
            json!({"template": r#"{"role": 1}"#}),
        )
        .await
        .expect(204);
    }
    let response = root
        .post(
            "identity/oidc/provider/default",
            json!({"scopes_supported": "a,b"}),
        )
        .await;
    assert!(text(&response.expect(200).json()["warnings"][0]).contains("\"role\""));
    let application = Application::register(root, "", "both", json!({})).await;
    let code = application.code(user, json!({"scope": "openid a b"})).await;
    assert_oauth_error(
        &application.exchange(&code, json!({})).await,
        400,
        "invalid_request",
    );
}
