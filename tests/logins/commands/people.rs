//! People, offboarding and reports, for LDAP logins and sign-ins to applications.

use super::{Shell, assert_contains, ldap_login, one_node};
use crate::ldap::server::{Directory, USER_DN, user_ldif};
use conclave_testkit::{setec::send, vault::Vault};
use serde_json::{Value, json};
use std::net::TcpListener;

const CALLBACK: &str = "https://app.example/callback";

/// Reads the client's secret with `token`, and signs in to the client with it.
async fn sign_in(root: &Vault, token: &str) {
    let user = root.with(token);
    let client = user.get("identity/oidc/client/wiki").await.expect(200).json()["data"].take();
    let request = json!({
        "client_id": client["client_id"], "redirect_uri": CALLBACK, "response_type": "code", "scope": "openid", "state": "s",
    });
    let response = user
        .post("identity/oidc/provider/default/authorize", request)
        .await;
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let form = format!(
        "grant_type=authorization_code&redirect_uri={CALLBACK}&code={}",
        text(&response.expect(200).json()["code"])
    );
    let request = root
        .without_token("POST", "identity/oidc/provider/default/token")
        .basic_auth(text(&client["client_id"]), Some(text(&client["client_secret"])))
        .header("content-type", "application/x-www-form-urlencoded");
    send(request.body(form)).await.expect(200);
}

#[tokio::test]
async fn offboarding_names_what_only_others_can_end() {
    if !Directory::is_available().await {
        return;
    }
    let ((cluster, root), directory) = tokio::join!(one_node(), Directory::start());
    let (administrator, bob) = (Shell::administrator(&cluster), Shell::user(&cluster));
    for path in ["ldap", "second"] {
        root.post(&format!("sys/auth/{path}"), json!({"type": "ldap"}))
            .await
            .expect(204);
        root.post(&format!("auth/{path}/config"), directory.config())
            .await
            .expect(200);
    }
    let rules = r#"path "secret/data/ops/*" { capabilities = ["read"] }
                   path "auth/second/config" { capabilities = ["update"] }
                   path "identity/oidc/client/*" { capabilities = ["read"] }"#;
    root.write_policy("ops", rules).await;
    root.put("ops/key", json!({"value": "one"})).await;
    for (path, body) in [
        ("auth/ldap/groups/ops", json!({"policies": "ops"})),
        ("auth/ldap/groups/admins", json!({"policies": "admins"})),
        ("auth/ldap/users/bob", json!({"policies": "own"})),
        (
            "identity/oidc/key/fast",
            json!({"algorithm": "ES256", "allowed_client_ids": ["*"]}),
        ),
        (
            "identity/oidc/client/wiki",
            json!({"key": "fast", "redirect_uris": [CALLBACK], "assignments": ["allow_all"]}),
        ),
    ] {
        root.post(path, body).await.expect(204);
    }
    bob.text(&(ldap_login("bob") + " && conclave get ops/key --field value"))
        .await;
    bob.text("conclave api write auth/second/config token_ttl=1h")
        .await;
    let token = bob.run("conclave token print").await.stdout;
    sign_in(&root, String::from_utf8_lossy(&token).trim()).await;

    // The directory has a group that his last login did not report.
    directory.modify(&format!("dn: cn=late,ou=groups,dc=example,dc=com\nchangetype: add\nobjectClass: groupOfNames\ncn: late\nmember: uid=bob,{USER_DN}\n"));
    let accessor = root.get("sys/auth").await.expect(200).json()["data"]["ldap/"]["accessor"].take();
    for name in ["ops", "late"] {
        let group = root
            .post("identity/group", json!({"name": name, "type": "external"}))
            .await
            .expect(200)
            .json();
        let alias = json!({"name": name, "mount_accessor": accessor, "canonical_id": group["data"]["id"]});
        root.post("identity/group-alias", alias).await.expect(200);
    }
    assert_contains(
        administrator.text("conclave user show bob").await,
        &[
            "ops (from auth/ldap/, confirmed 20",
            "late (from auth/ldap/, applies from their next login)",
        ],
    );
    let person = administrator.json("conclave user show bob").await;
    let policies = person["policies"].as_array().unwrap().iter();
    let sources: Vec<_> = policies
        .map(|policy| json!([policy["name"], policy["via"]]))
        .collect();
    assert_eq!(
        json!(sources),
        json!([
            ["default", ["token"]],
            ["ops", ["directory group ops"]],
            ["own", ["user bob"]]
        ])
    );
    assert_contains(
        administrator.text("conclave report access ops/key").await,
        &["group:ops", "auth/ldap/"],
    );

    let result = administrator.json("conclave user offboard bob --yes").await;
    let remaining = result["remaining"].as_array().unwrap();
    let advice = |name: &str| {
        &remaining
            .iter()
            .find(|access| access["name"] == name)
            .unwrap_or_else(|| panic!("{name}: {result}"))["advice"]
    };
    assert_contains(
        advice("auth/ldap/"),
        &["still has uid=bob", "Only the directory can end"],
    );
    assert_contains(advice("auth/ldap/users/bob"), &["conclave auth unmap"]);
    assert_contains(advice("auth/second/"), &["would create a new person"]);
    assert_contains(
        advice("identity/oidc/client/wiki"),
        &["only the application can end"],
    );
    assert_contains(
        &result["rotate"],
        &["secret/ops/key", "identity/oidc/client/wiki"],
    );
    assert_contains(&result["remaining"], &["may know its bind password"]);
    // The only gaps are that change and the second directory.
    assert_eq!(result["unknown"].as_array().unwrap().len(), 2, "{result}");
    assert_contains(&result["open_questions"], &["auth/second/"]);
    bob.assert_fails(&ldap_login("BOB"), 4, "failed").await;

    root.post("identity/oidc/client/wiki/rotate-secret", json!({}))
        .await
        .expect(204);
    directory.modify(&format!("dn: uid=bob,{USER_DN}\nchangetype: delete\n"));
    let result = administrator.json("conclave user offboard bob --dry-run").await;
    assert_contains(&result["remaining"], &["no longer has bob"]);
    assert!(!result["rotate"].to_string().contains("wiki"), "{result}");
    let report = administrator.text("conclave report exposure user:bob").await;
    assert_contains(
        report,
        &[
            "has a new secret",
            "only the application can end",
            "report on: entity:",
        ],
    );

    directory.modify(&user_ldif("bob"));
    bob.run(&ldap_login("bob")).await;
    let id = result["person"]["id"].as_str().unwrap();
    let offboard = format!("conclave user offboard {id} --dry-run");
    let remaining = administrator.json(&offboard).await["remaining"].to_string();
    assert_contains(
        &remaining,
        &[
            "has given their name bob to another account",
            "auth/ldap/users/bob",
        ],
    );
    assert!(!remaining.contains("(former"), "{remaining}");

    // A directory that accepts connections and never responds does not hold up the task.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = json!({"url": format!("ldap://{}", listener.local_addr().unwrap())});
    root.post("auth/ldap/config", config).await.expect(200);
    let result = administrator.json("conclave user offboard bob --dry-run").await;
    assert_contains(
        &result["unknown"],
        &["still has their account", "did not respond within 3 s"],
    );
}
