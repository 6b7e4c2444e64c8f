//! The audit log contains no credentials.

use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::{Value, json};

fn text(value: &Value) -> String {
    value.as_str().expect("a string").to_owned()
}

/// Checks the audit log and the server's own log, and returns the audit log.
fn assert_not_logged(cluster: &TestCluster, credentials: &[String]) -> String {
    let audit = cluster.succeed(&["--json", "audit", "list", "--limit", "1000"]);
    let logs = format!("{audit}\n{}", cluster.logs()).to_lowercase();
    for credential in credentials {
        let line = logs
            .lines()
            .find(|line| line.contains(&credential.to_lowercase()));
        assert_eq!(line, None, "{credential}");
    }
    audit
}

#[tokio::test]
async fn role_ids_are_not_audited() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.post("sys/auth/machines", json!({"type": "approle"}))
        .await
        .expect(204);
    let accessor = text(&root.get("sys/auth/machines").await.expect(200).json()["data"]["accessor"]);
    let ids = [
        "First/Role-Id",
        "second-role-id",
        "third-role-id",
        "unknown-role-id",
    ]
    .map(str::to_owned);
    let role = json!({"role_id": ids[0], "bind_secret_id": false, "secret_id_bound_cidrs": "127.0.0.0/8"});
    root.post("auth/machines/role/web", role).await.expect(204);
    let log_in = async |role_id: &str| {
        let request = root.without_token("POST", "auth/machines/login");
        send(request.body(json!({ "role_id": role_id }).to_string())).await
    };

    // A first login, a login of a disabled entity, and one with an unknown ID.
    let entity = text(&log_in(&ids[0]).await.expect(200).json()["auth"]["entity_id"]);
    let entity = format!("identity/entity/id/{entity}");
    root.post(&entity, json!({"disabled": true})).await.expect(204);
    log_in(&ids[0]).await.expect(400);
    log_in(&ids[3]).await.expect(400);

    // The role ID is also the name of the entity alias.
    let alias = json!({"alias_name": ids[0], "alias_mount_accessor": accessor});
    root.post("identity/lookup/entity", alias.clone())
        .await
        .expect(200);
    root.post("identity/lookup/group", alias).await.expect(204);
    let alias = json!({"name": ids[2], "mount_accessor": accessor});
    root.post("identity/entity-alias", alias).await.expect(200);
    root.delete(&entity).await.expect(204);

    root.post("auth/machines/role/web/role-id", json!({"role_id": ids[1]}))
        .await
        .expect(204);
    root.get("auth/machines/role/web/role-id").await.expect(200);
    root.delete("auth/machines/role/web").await.expect(204);

    let audit = assert_not_logged(&cluster, &ids);
    assert!(audit.contains(&format!("approle role {accessor}/web")), "{audit}");
    assert!(
        audit.contains(&format!("approle role-id {accessor}/(redacted)")),
        "{audit}"
    );
}

#[tokio::test]
async fn tokens_secret_ids_and_passwords_are_not_audited() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for method in ["approle", "userpass"] {
        root.post(&format!("sys/auth/{method}"), json!({ "type": method }))
            .await
            .expect(204);
    }
    let log_in =
        async |path: &str, body: Value| send(root.without_token("POST", path).body(body.to_string())).await;

    root.post("auth/userpass/users/ada", json!({"password": "right-password"}))
        .await
        .expect(204);
    log_in("auth/userpass/login/ada", json!({"password": "wrong-password"}))
        .await
        .expect(400);
    let login = log_in("auth/userpass/login/ada", json!({"password": "right-password"})).await;
    let token = text(&login.expect(200).json()["auth"]["client_token"]);
    root.with(&token).get("sys/mounts").await.expect(403);
    for path in [
        "auth/token/lookup",
        "auth/token/renew",
        "sys/capabilities",
        "auth/token/revoke",
    ] {
        let response = root.post(path, json!({"token": token, "path": "a"})).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    }
    root.with(&token).get("sys/mounts").await.expect(403);

    let secret_id = json!({"secret_id": "chosen-secret-id"});
    root.post("auth/approle/role/web", json!({})).await.expect(204);
    let request = root.request("POST", "auth/approle/role/web/custom-secret-id");
    let wrapped = send(
        request
            .header("X-Vault-Wrap-TTL", "60")
            .body(secret_id.to_string()),
    )
    .await;
    let wrapping_token = text(&wrapped.expect(200).json()["wrap_info"]["token"]);
    for (path, status) in [("lookup", 200), ("unwrap", 200), ("unwrap", 400)] {
        let body = json!({ "token": wrapping_token });
        root.post(&format!("sys/wrapping/{path}"), body)
            .await
            .expect(status);
    }
    for (path, status) in [("lookup", 200), ("destroy", 204), ("lookup", 204)] {
        let path = format!("auth/approle/role/web/secret-id/{path}");
        root.post(&path, secret_id.clone()).await.expect(status);
    }

    let mut credentials = vec![token, wrapping_token, root.token().to_owned()];
    // The root token of a development cluster may be an ordinary word.
    credentials.retain(|token| token.len() > 16);
    credentials.extend(["right-password", "wrong-password", "chosen-secret-id"].map(str::to_owned));
    let audit = assert_not_logged(&cluster, &credentials);
    assert!(audit.contains("userpass-ada"), "{audit}");
}
