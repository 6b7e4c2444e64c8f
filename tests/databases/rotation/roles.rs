//! The settings of static roles, and their timing.

use super::{FIRST_PASSWORD, Login, assert_error, create_role, role_body, rotate};
use crate::fixture::Fixture;
use conclave_testkit::{
    TestCluster,
    databases::{ADMIN_USER, DatabaseKind, DatabaseServer},
    requests::{audit, metrics},
};
use serde_json::json;
use std::time::Duration;

#[tokio::test]
async fn a_static_role_rotates_on_time_and_by_its_settings() {
    let Some(fixture) = Fixture::start().await else {
        return;
    };
    create_role(
        &fixture,
        "quick",
        json!({"db_name": "pg", "username": "quick", "rotation_period": 5}),
    )
    .await;
    let follow_agent = async {
        let data = fixture.read("database/static-creds/quick").await;
        let (first, ttl) = (Login::from_json(&data), data["ttl"].as_u64().expect("a number"));
        assert!((1..=5).contains(&ttl) && data["rotation_period"] == 5, "{data}");
        // Vault Agent sleeps exactly this long, and then expects a new password.
        tokio::time::sleep(Duration::from_secs(ttl + 1)).await;
        let later = fixture.read("database/static-creds/quick").await;
        assert_ne!(later["last_vault_rotation"], data["last_vault_rotation"]);
        assert!(Login::from_json(&later).works(&fixture).await && !first.works(&fixture).await);
    };
    let other_checks = async {
        check_statements_and_policy(&fixture).await;
        check_schedule(&fixture).await;
        check_two_accounts(&fixture).await;
        check_rejections(&fixture).await;
        check_statements_without_effect(&fixture).await;
    };
    tokio::join!(follow_agent, other_checks);
}

async fn check_statements_and_policy(fixture: &Fixture) {
    let policy = r#"length = 31 rule "charset" { charset = "abcdef" }"#;
    fixture
        .write("sys/policies/password/letters", json!({"policy": policy}))
        .await;
    let fields = json!({
        "rotation_statements": "ALTER ROLE \"{{name}}\" PASSWORD '{{password}}'; COMMENT ON ROLE \"{{name}}\" IS 'a, b'",
        "credential_config": {"password_policy": "letters"},
    });
    create_role(fixture, "app", fields).await;
    let first = Login::read(fixture, "app").await;
    assert!(first.password.len() == 31 && first.password.chars().all(|letter| ('a'..='f').contains(&letter)));
    assert!(first.works(fixture).await && !fixture.postgres.accepts("app", FIRST_PASSWORD).await);
    let comment = fixture
        .postgres
        .run("SELECT shobj_description('app'::regrole, 'pg_authid')")
        .await;
    assert_eq!(comment.trim(), "a, b");

    // An update merges, and does not rotate.
    fixture
        .write("database/static-roles/app", json!({"rotation_period": "2h"}))
        .await;
    let role = fixture.read("database/static-roles/app").await;
    assert_eq!(
        (&role["rotation_period"], &role["rotation_state"]),
        (&json!(7200), &json!("ok"))
    );
    assert_eq!(role["credential_config"], json!({"password_policy": "letters"}));
    assert_eq!(Login::read(fixture, "app").await, first);
    fixture.write("database/static-roles/app", role).await;

    // A token with one use is enough, and the audit log names the read.
    fixture
        .root
        .write_policy(
            "app",
            r#"path "database/*" { capabilities = ["read", "update"] }"#,
        )
        .await;
    let single_use = || {
        fixture
            .root
            .create_token(json!({"policies": ["app"], "num_uses": 1}))
    };
    single_use()
        .await
        .0
        .post("database/rotate-role/app", json!({}))
        .await
        .expect(204);
    let second = Login::from_json(
        &single_use()
            .await
            .0
            .get("database/static-creds/app")
            .await
            .expect(200)
            .json()["data"],
    );
    assert!(second.works(fixture).await && !first.works(fixture).await);
    let (updater, _) = fixture.root.create_token(json!({"policies": ["app"]})).await;
    updater
        .post("database/static-roles/new", role_body("new", json!({})))
        .await
        .expect(403);
    let access = fixture
        .cluster
        .succeed(&["report", "access", "static-creds/app", "--mount", "database"]);
    assert!(access.contains("database/*"), "{access}");
    let accessor = expose(fixture, "app").await;
    assert!(must_rotate(fixture, &accessor));
    rotate(fixture, "app").await;
    assert!(!must_rotate(fixture, &accessor));
    let consumers =
        fixture
            .cluster
            .succeed(&["report", "consumers", "static-creds/app", "--mount", "database"]);
    assert!(
        consumers.contains("(read)") && !consumers.contains("(export)") && !consumers.contains("()"),
        "{consumers}"
    );
    let entries = serde_json::to_string(&audit(&fixture.cluster).await).expect("JSON");
    for detail in [
        "static-creds/app",
        "password staged",
        "password rotated",
        "password of a static role",
    ] {
        assert!(entries.contains(detail), "{detail}");
    }
    for text in [
        entries,
        fixture.cluster.logs(),
        metrics(&fixture.cluster, 0).await,
    ] {
        assert!(!text.contains(&first.password) && !text.contains(&second.password));
    }
}

/// Reads a role's password with a new token, and returns the token's accessor.
async fn expose(fixture: &Fixture, role: &str) -> String {
    let (reader, accessor) = fixture.root.create_token(json!({"policies": ["app"]})).await;
    reader
        .get(&format!("database/static-creds/{role}"))
        .await
        .expect(200);
    accessor
}

/// Whether the `exposure` report says that the password which this token read must be rotated.
fn must_rotate(fixture: &Fixture, accessor: &str) -> bool {
    let report = fixture.cluster.succeed(&["report", "exposure", accessor]);
    let row = report.lines().find(|row| row.contains("database/static-creds/"));
    row.expect("the read is listed")
        .split_whitespace()
        .any(|word| word == "yes")
}

async fn check_schedule(fixture: &Fixture) {
    let fields = json!({"rotation_period": 0, "rotation_schedule": "0 3 1 1 *", "rotation_window": "2h"});
    create_role(fixture, "yearly", fields).await;
    let role = fixture.read("database/static-roles/yearly").await;
    let next = role["next_vault_rotation"].as_str().expect("a time");
    assert!(
        next.contains("-01-01T03:00:00") && role.get("rotation_period").is_none(),
        "{role}"
    );
    let data = fixture.read("database/static-creds/yearly").await;
    let left_s =
        next.parse::<jiff::Timestamp>().expect("RFC 3339").as_second() - jiff::Timestamp::now().as_second();
    assert!(
        data["ttl"].as_i64().expect("a number").abs_diff(left_s) < 10,
        "{data}"
    );
    assert_eq!(
        (&data["rotation_schedule"], &data["rotation_window"]),
        (&json!("0 3 1 1 *"), &json!(7200))
    );

    fixture
        .write("database/static-roles/yearly", json!({"rotation_period": 600}))
        .await;
    let role = fixture.read("database/static-roles/yearly").await;
    assert!(
        role.get("rotation_schedule").is_none() && role.get("rotation_window").is_none(),
        "{role}"
    );
}

async fn check_two_accounts(fixture: &Fixture) {
    fixture.postgres.create_user("green", FIRST_PASSWORD).await;
    create_role(fixture, "blue", json!({"alternate_username": "green"})).await;
    let first = Login::read(fixture, "blue").await;
    let accessor = expose(fixture, "blue").await;
    let second = rotate(fixture, "blue").await;
    assert!(must_rotate(fixture, &accessor));
    assert_eq!([&first.username, &second.username], ["blue", "green"]);
    assert!(first.works(fixture).await && second.works(fixture).await);
    let removal = fixture
        .root
        .post("database/static-roles/blue", json!({"alternate_username": ""}));
    assert_error(removal.await, 400, "rotate the role first");
    let third = rotate(fixture, "blue").await;
    assert_eq!(third.username, "blue");
    assert!(!must_rotate(fixture, &accessor));
    assert!(third.works(fixture).await && second.works(fixture).await && !first.works(fixture).await);

    let path = "database/static-roles/blue";
    let response = fixture.write(path, json!({"alternate_username": ""})).await;
    assert!(
        response["warnings"].to_string().contains("keeps its password"),
        "{response}"
    );
    fixture.write(path, json!({"alternate_username": "green"})).await;
}

async fn check_statements_without_effect(fixture: &Fixture) {
    let (path, useless) = (
        "database/static-roles/free",
        json!({"rotation_statements": "SELECT '{{password}}'"}),
    );
    let response = fixture.write(path, role_body("free", useless.clone())).await;
    assert!(
        response["warnings"]
            .to_string()
            .contains("refuses the role's password"),
        "{response}"
    );
    fixture.write(path, json!({"rotation_statements": ""})).await;
    assert!(
        fixture
            .write("database/rotate-role/free", json!({}))
            .await
            .is_null()
    );

    // A password that works is not replaced by one that does not.
    let login = Login::read(fixture, "free").await;
    fixture.write(path, useless).await;
    assert_error(
        fixture.root.post("database/rotate-role/free", json!({})).await,
        424,
        "stays in use",
    );
    assert_eq!(Login::read(fixture, "free").await, login);
    fixture.write(path, json!({"rotation_statements": ""})).await;
    assert!(login.next(fixture, "free").await.works(fixture).await);
}

async fn check_rejections(fixture: &Fixture) {
    fixture.postgres.create_user("free", FIRST_PASSWORD).await;
    let mut second_connection = fixture.postgres.connection_config();
    second_connection["allowed_roles"] = json!("new");
    fixture
        .write("database/config/same-server", second_connection)
        .await;
    let leased = fixture.issue("reader").await;
    for (fields, status, text) in [
        (json!({"username": leased.username}), 400, "belongs to a lease"),
        (json!({"username": ADMIN_USER}), 400, "use rotate-root"),
        (json!({"username": "app"}), 400, "already manages this account"),
        (
            json!({"username": "app", "db_name": "same-server"}),
            400,
            "already manages this account",
        ),
        (
            json!({"alternate_username": "green"}),
            400,
            "already manages this account",
        ),
        (json!({"username": "missing"}), 400, "no account with this name"),
        (json!({"username": "a\"b"}), 400, "username"),
        (
            json!({"db_name": "missing"}),
            400,
            "failed to find entry for connection",
        ),
        (json!({"rotation_period": 4}), 400, "5 seconds or more"),
        (json!({"rotation_period": 0}), 400, "must be provided"),
        (
            json!({"rotation_schedule": "* * * * *"}),
            400,
            "mutually exclusive",
        ),
        (
            json!({"rotation_window": "2h"}),
            400,
            "requires rotation_schedule",
        ),
        (
            json!({"rotation_period": 0, "rotation_schedule": "* * * * * *"}),
            400,
            "five fields",
        ),
        (
            json!({"rotation_period": 0, "rotation_schedule": "0 * * * *", "rotation_window": 60}),
            400,
            "3600 seconds",
        ),
        (
            json!({"credential_type": "rsa_private_key"}),
            400,
            "not supported",
        ),
        (json!({"self_managed_password": "x"}), 400, "not supported"),
        (json!({"password": "x"}), 400, "hold_rotation"),
        (
            json!({"credential_config": {"password_policy": "missing"}}),
            400,
            "does not exist",
        ),
        (
            json!({"rotation_statements": "ALTER NOTHING '{{password}}'", "publish_to": "secret/new"}),
            424,
            "syntax error",
        ),
    ] {
        assert_error(
            fixture
                .root
                .post("database/static-roles/new", role_body("free", fields))
                .await,
            status,
            text,
        );
        fixture.root.get("database/static-roles/new").await.expect(404);
    }
    fixture.root.get("secret/metadata/new").await.expect(404);
    assert!(fixture.postgres.accepts("free", FIRST_PASSWORD).await);
    let other_role = role_body("free", json!({"db_name": "same-server"}));
    for (path, body, text) in [
        (
            "static-roles/reader",
            role_body("free", json!({})),
            "names must be unique",
        ),
        ("static-roles/other", other_role, "is not an allowed role"),
        (
            "static-roles/app",
            json!({"username": "free"}),
            "cannot update static account username",
        ),
        (
            "config/pg",
            json!({"username": "app", "verify_connection": false}),
            "manages this account",
        ),
        (
            "config/same-server",
            json!({"username": "app", "verify_connection": false}),
            "manages this account",
        ),
        ("rotate-role/missing", json!({}), "no static role found"),
        ("rotate-root/pg", json!({}), "would be locked out"),
    ] {
        assert_error(
            fixture.root.post(&format!("database/{path}"), body).await,
            400,
            text,
        );
    }

    // A deletion leaves the account as it is, and free for another role.
    let login = Login::read(fixture, "app").await;
    fixture.delete("database/static-roles/app").await;
    assert_error(
        fixture.root.get("database/static-creds/app").await,
        400,
        "unknown role",
    );
    assert!(login.works(fixture).await);
    fixture
        .write("database/static-roles/app", role_body("app", json!({})))
        .await;
    let roles = fixture.read("database/static-roles?list=true").await;
    assert_eq!(roles["keys"], json!(["app", "blue", "quick", "yearly"]));
}

#[tokio::test]
async fn passwords_are_rotated_at_the_other_databases() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    for kind in [DatabaseKind::MariaDb, DatabaseKind::Valkey] {
        let Some(server) = DatabaseServer::start(kind).await else {
            continue;
        };
        let mut fixture = Fixture::with(cluster, server).await;
        create_role(&fixture, "app", json!({})).await;
        let first = Login::read(&fixture, "app").await;
        let leased = fixture.issue("reader").await;
        fixture.write("database/rotate-root/pg", json!({})).await;
        let second = rotate(&fixture, "app").await;
        assert!(second.works(&fixture).await && !first.works(&fixture).await);
        fixture
            .write(
                "sys/leases/revoke",
                json!({"lease_id": leased.lease_id, "sync": true}),
            )
            .await;
        if matches!(kind, DatabaseKind::Valkey) {
            // The root rotation has saved the leased user and the first password. The pause prevents a repair.
            fixture.cluster.succeed(&["external-effects", "pause"]);
            fixture.postgres.stop().await;
            fixture.postgres.restart().await;
            assert_eq!(fixture.users().await, [""; 0]);
            assert!(second.works(&fixture).await && !first.works(&fixture).await);
            fixture.cluster.succeed(&["external-effects", "resume"]);
            fixture
                .postgres
                .run(&format!("ACL SETUSER {ADMIN_USER} -acl|save"))
                .await;
            assert_error(
                fixture.root.post("database/rotate-root/pg", json!({})).await,
                400,
                "cannot save its users",
            );
        }
        fixture.delete("sys/mounts/database").await;
        cluster = fixture.cluster;
    }
}
