//! An account that something else in the cluster also uses is not rotated.

use super::{FIRST_PASSWORD, Login, assert_error, create_role, role_body};
use crate::fixture::{Credentials, Fixture, merged};
use serde_json::{Value, json};

/// A connection that logs in as this user.
pub(super) fn config(fixture: &Fixture, username: &str) -> Value {
    merged(
        fixture.postgres.connection_config(),
        json!({"username": username, "password": FIRST_PASSWORD}),
    )
}

/// The fields that name the same server by another address.
pub(super) fn other_spelling(fixture: &Fixture) -> Value {
    let (config, host) = (fixture.postgres.connection_config(), fixture.postgres.host());
    let url = config["connection_url"].as_str().expect("a URL");
    json!({"connection_url": url.replace(&host, &format!("[::ffff:{host}]"))})
}

pub(super) async fn check_shared_administrator(fixture: &Fixture) {
    const ROTATE: &str = "database/rotate-root/shared";
    let try_rotation = async || fixture.root.post(ROTATE, json!({})).await;
    fixture
        .postgres
        .run(&format!(
            "CREATE ROLE shared LOGIN SUPERUSER PASSWORD '{FIRST_PASSWORD}'"
        ))
        .await;
    let shared = config(fixture, "shared");
    fixture.write("database/config/shared", shared.clone()).await;

    fixture.write("sys/namespaces/hidden", json!({})).await;
    fixture
        .write("hidden/sys/mounts/hidden", json!({"type": "database"}))
        .await;
    fixture
        .write(
            "hidden/hidden/config/hidden",
            merged(shared.clone(), other_spelling(fixture)),
        )
        .await;
    let response = try_rotation().await;
    assert!(!response.text().contains("hidden"), "{}", response.text());
    assert_error(response, 400, "another namespace uses the same account");
    // Naming the account is not enough to stop its rotation.
    let guess = json!({"password": "a-guess", "verify_connection": false});
    fixture
        .write("hidden/hidden/config/hidden", merged(shared.clone(), guess))
        .await;

    fixture.mount("crm").await;
    check_shared_static_account(fixture).await;
    let response = fixture
        .root
        .post("crm/static-roles/shared", role_body("shared", json!({})))
        .await;
    assert_error(response, 400, "would be locked out");
    fixture
        .write(
            "crm/static-roles/shared",
            role_body("shared", json!({"hold_rotation": true})),
        )
        .await;
    assert_error(try_rotation().await, 400, "the static role");
    fixture.delete("crm/static-roles/shared").await;

    fixture.write("crm/config/pg", shared).await;
    assert_error(try_rotation().await, 400, "of crm/ uses the same account");
    let user = Credentials::issue(&fixture.root, "crm/creds/reader").await;
    fixture.delete("crm/config/pg").await;
    assert_error(try_rotation().await, 400, "deleted connection");
    fixture
        .write(
            "sys/leases/revoke",
            json!({"lease_id": user.lease_id, "sync": true}),
        )
        .await;
    fixture.write(ROTATE, json!({})).await;
}

/// A second role is rejected in another mount, and through another address of the server.
async fn check_shared_static_account(fixture: &Fixture) {
    create_role(fixture, "solo", json!({})).await;
    let pooled = merged(fixture.postgres.connection_config(), other_spelling(fixture));
    fixture.write("database/config/pooled", pooled).await;
    for (mount, connection) in [("crm", "pg"), ("database", "pooled")] {
        let path = format!("{mount}/static-roles/second");
        let role = role_body("solo", json!({"db_name": connection}));
        assert_error(
            fixture.root.post(&path, role).await,
            400,
            "of database/ uses the same account",
        );
    }
    assert!(Login::read(fixture, "solo").await.works(fixture).await);
    fixture.delete("database/config/pooled").await;
    fixture.delete("database/static-roles/solo").await;
}
