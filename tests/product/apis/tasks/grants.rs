//! What teams and applications can be given, and that each grant allows no more than it shows.

use super::{Fixture, apps::run_snippet, assert_contains, assert_unchanged, issuer::Issuer, readable};
use conclave_testkit::vault::Vault;
use serde_json::json;
use sha2::{Digest, Sha256};

#[tokio::test]
async fn grants_allow_what_they_show() {
    let fixture = Fixture::start().await;
    let issuer = Issuer::set_up(&fixture).await;
    let ada = issuer.log_in(&fixture, "ada", &["web"]).await;
    let bob = issuer.log_in(&fixture, "bob", &["ops"]).await;
    a_read_prefix_narrows_every_route(&fixture, &ada).await;
    released_rules_are_repaired(&fixture, &ada).await;
    each_grant_is_revoked_as_it_is_printed(&fixture, &bob).await;
    bad_grants_change_nothing(&fixture).await;
    an_application_gets_one_secret_or_key(&fixture).await;
}

/// On how many of the five routes the caller can change a secret.
async fn writable_routes(caller: &Vault, name: &str) -> usize {
    let mut count = 0;
    for (route, body) in [
        ("data", json!({"data": {"a": "b"}})),
        ("metadata", json!({"max_versions": 9})),
        ("delete", json!({"versions": [1]})),
        ("undelete", json!({"versions": [1]})),
        ("destroy", json!({"versions": [1]})),
    ] {
        count += usize::from(caller.post(&format!("secret/{route}/{name}"), body).await.status != 403);
    }
    count
}

async fn a_read_prefix_narrows_every_route(fixture: &Fixture, ada: &Vault) {
    fixture
        .run("team create web --write web/ --read web/prod/ --sso-group web")
        .await;
    fixture
        .run("team create juniors --read web/stage/ --read-secret web/key --sso-group web")
        .await;
    for (name, count) in [
        ("web/prod/a", 0),
        ("web/stage/a", 0),
        ("web/key", 0),
        ("web/key2", 5),
    ] {
        assert_eq!(writable_routes(ada, name).await, count, "{name}");
    }
    // Rules for the same prefix add up.
    fixture.run("team update web --write web/stage/").await;
    assert_eq!(writable_routes(ada, "web/stage/a").await, 5);
    fixture
        .fail("team update web --revoke web/prod/", 5, "through write web/")
        .await;
}

async fn released_rules_are_repaired(fixture: &Fixture, ada: &Vault) {
    let policy = async || fixture.root.get("sys/policies/acl/team-web").await.json()["data"]["policy"].take();
    let current = policy().await;
    // 0.4 wrote no rule for a read prefix inside another prefix.
    let mut lines: Vec<&str> = current.as_str().expect("a text").lines().collect();
    lines
        .retain(|line| !(line.is_empty() || line.contains("web/prod/*") || line.contains("conclave-digest")));
    let text = lines.join("\n");
    let digest = format!("{:x}", Sha256::digest(format!("team-web\n{text}")));
    fixture
        .root
        .write_policy(
            "team-web",
            &format!("# conclave-digest: {}\n{text}", &digest[..32]),
        )
        .await;

    assert_eq!(fixture.json("team show web").await["state"], "complete");
    assert_contains(&fixture.run("doctor").await, "team repair");
    assert_eq!(
        fixture.json("team repair --dry-run").await["items"][0]["name"],
        "web"
    );
    assert_eq!(writable_routes(ada, "web/prod/a").await, 5);
    fixture.run_as(ada, "team repair", 4).await;
    assert_contains(&fixture.run("team repair").await, "web/prod/");
    assert_eq!(policy().await, current);
    assert_eq!(fixture.json("team repair").await["items"], json!([]));
    let report = fixture.run("doctor").await;
    assert!(!report.contains("  access  "), "{report}");
}

async fn each_grant_is_revoked_as_it_is_printed(fixture: &Fixture, bob: &Vault) {
    for command in [
        "transit enable",
        "transit create orders",
        "mount create ssh --type ssh",
        "namespace create eu",
        "mount create apps --namespace eu",
        "team create ops --read ops/ --sso-group ops",
    ] {
        fixture.run(command).await;
    }
    fixture
        .root
        .write_policy("mounts", r#"path "sys/mounts" { capabilities = ["read"] }"#)
        .await;
    for (line, path, capability) in [
        ("read-secret shared/key", "secret/data/shared/key", "read"),
        ("write-secret eu/apps//db", "eu/apps/destroy/db", "update"),
        ("read eu/apps//web/", "eu/apps/data/web/a", "read"),
        (
            "use transit/hmac/orders",
            "transit/hmac/orders/sha2-512",
            "update",
        ),
        ("use ssh/sign/user", "ssh/sign/user", "update"),
        ("use identity/oidc/token/a", "identity/oidc/token/a", "read"),
        ("auditor", "sys/conclave/audit", "read"),
        ("policy mounts", "sys/mounts", "read"),
    ] {
        let capabilities = async || {
            let response = bob.post("sys/capabilities-self", json!({"paths": [path]})).await;
            response.json()["data"]["capabilities"].take()
        };
        let team = fixture.json(&format!("team update ops --{line}")).await["team"].take();
        assert_contains(&fixture.run("team show ops").await, line);
        // A released client does not send the grants back.
        let request = json!({"name": "ops", "access": team["access"], "sso_groups": ["ops"]});
        assert_unchanged(
            &fixture
                .task(&fixture.root, "teams/change", &request)
                .await
                .expect(200)
                .json(),
        );
        assert_eq!(capabilities().await, json!([capability]), "{line}");
        let mut revoke = fixture.command(&fixture.root, "team update ops --revoke");
        let output = revoke.arg(line).output().await.expect("it runs");
        assert!(output.status.success(), "{line}: {output:?}");
        assert_eq!(capabilities().await, json!(["deny"]), "{line}");
    }
}

async fn bad_grants_change_nothing(fixture: &Fixture) {
    fixture
        .run("team update ops --policy team-web --read web/a/")
        .await;
    let result = fixture
        .json("team update ops --policy mounts --read-secret shared/key")
        .await;
    for (options, code, message) in [
        ("--read payments/prod/db", 5, "--read-secret payments/prod/db"),
        ("--read-secret secret/shared/key", 5, "full path of shared/key"),
        ("--read-secret payments/", 5, "ends with a slash"),
        ("--use transit/encrypt/*", 5, "patterns"),
        ("--use transit/keys/orders", 5, "encrypt, decrypt"),
        ("--use nothing/sign/a", 3, "no mount"),
        ("--policy ROOT", 5, "built in"),
        ("--policy typo", 3, "does not exist"),
        ("--revoke web/a/", 5, "through the policy team-web"),
        ("--revoke mounts", 5, "policy mounts"),
        ("--revoke shared/key", 5, "read-secret shared/key"),
    ] {
        fixture
            .fail(&format!("team change ops {options}"), code, message)
            .await;
    }
    fixture
        .fail("team create a --auditor --namespace eu", 5, "root namespace")
        .await;
    assert_eq!(
        fixture.json("team show ops").await["revision"],
        result["team"]["revision"]
    );
}

async fn an_application_gets_one_secret_or_key(fixture: &Fixture) {
    let result = fixture
        .json("app create one --use transit/encrypt/orders --policy mounts --approle -o secret-id")
        .await;
    run_snippet(fixture, &result).await;
    run_snippet(
        fixture,
        &fixture
            .json("app update one --read-secret payments/prod/db")
            .await,
    )
    .await;
    let login = json!({"role_id": result["role_id"], "secret_id": fixture.read_file("secret-id").trim()});
    let app = fixture.log_in("approle", login).await.expect("a login");
    assert_eq!(readable(&app).await, ["payments/prod/db"]);
    app.post("transit/encrypt/orders", json!({"plaintext": "YQ=="}))
        .await
        .expect(200);
    app.post("transit/decrypt/orders", json!({})).await.expect(403);
    app.get("sys/mounts").await.expect(200);

    let mut revoke = fixture.command(&fixture.root, "app update one --revoke");
    let output = revoke.arg("policy mounts").output().await.expect("it runs");
    assert!(output.status.success(), "{output:?}");
    app.get("sys/mounts").await.expect(403);

    fixture.run("put eu/apps//web/db --generate --activate").await;
    let result = fixture
        .json("app create abroad --read eu/apps//web/ --approle -o abroad-id")
        .await;
    assert!(!run_snippet(fixture, &result).await.is_empty());
}
