//! Only a password that has logged in replaces one that works, or is served as verified.

use super::{
    FIRST_PASSWORD, Login, assert_error, create_role, failures::wait_for_state, role_body,
    root::assert_connects, rotate, sharing,
};
use crate::fixture::{Fixture, merged};
use conclave_testkit::{TIMEOUT, databases::PgBouncer, eventually};
use serde_json::json;

#[tokio::test]
async fn no_rotation_gives_up_a_login_that_works() {
    let Some(mut fixture) = Fixture::start().await else {
        return;
    };
    check_accounts_without_login(&fixture).await;
    check_pooler_with_its_own_passwords(&fixture).await;
    sharing::check_shared_administrator(&fixture).await;
    check_failover(&mut fixture).await;
    check_new_host(&mut fixture).await;
}

#[tokio::test]
async fn a_failover_revives_no_leaked_password_while_the_old_primary_is_down() {
    let Some(mut fixture) = Fixture::start().await else {
        return;
    };
    fixture.postgres.create_user("green", FIRST_PASSWORD).await;
    create_role(&fixture, "blue", json!({"alternate_username": "green"})).await;
    let leaked = [
        Login::read(&fixture, "blue").await,
        rotate(&fixture, "blue").await,
    ];
    let replica = fixture.postgres.start_replica().await;
    let hosts = format!("{},{}", fixture.postgres.address(), replica.address());
    let url = [
        "postgresql://{{username}}:{{password}}@",
        &hosts,
        "/app?sslmode=disable",
    ]
    .concat();
    fixture
        .write("database/config/pg", json!({"connection_url": url}))
        .await;
    replica.stop_replication().await;
    for _ in 0..2 {
        rotate(&fixture, "blue").await;
        fixture.write("database/rotate-root/pg", json!({})).await;
    }
    fixture.postgres.stop().await;
    replica.promote().await;
    fixture.postgres = replica;
    assert_connects(&fixture, "pg").await;
    for login in leaked {
        eventually("the leaked password is refused", TIMEOUT, async || {
            (!login.works(&fixture).await)
                .then_some(())
                .ok_or(login.username.clone())
        })
        .await;
    }
    verified_login(&fixture, "blue").await;
}

/// Reads a role until its password is verified. That password must log in.
async fn verified_login(fixture: &Fixture, role: &str) -> Login {
    let login = eventually("the password is verified", TIMEOUT, async || {
        let data = fixture.read(&format!("database/static-creds/{role}")).await;
        (data["verified"] == true)
            .then(|| Login::from_json(&data))
            .ok_or(data.to_string())
    })
    .await;
    assert!(login.works(fixture).await);
    login
}

async fn assert_unverified(fixture: &Fixture, role: &str, reason: &str) {
    assert_eq!(
        fixture.read(&format!("database/static-creds/{role}")).await["verified"],
        false
    );
    let role = fixture.read(&format!("database/static-roles/{role}")).await;
    assert!(role["unverified_reason"].to_string().contains(reason), "{role}");
}

async fn check_accounts_without_login(fixture: &Fixture) {
    fixture.postgres.run("CREATE ROLE green; CREATE ROLE never").await;
    create_role(fixture, "blue", json!({"alternate_username": "green"})).await;
    let first = verified_login(fixture, "blue").await;
    let try_rotation = async || fixture.root.post("database/rotate-role/blue", json!({})).await;
    assert_error(try_rotation().await, 424, "stays in use");
    // Only a scheduled switch is retried.
    assert_eq!(
        fixture.read("database/static-roles/blue").await["rotation_state"],
        "ok"
    );
    fixture
        .write("database/static-roles/blue", json!({"rotation_period": 5}))
        .await;
    wait_for_state(fixture, "blue", "failing").await;
    assert_eq!(verified_login(fixture, "blue").await, first);
    eventually("the alternate account is given up", TIMEOUT, async || {
        let response = fixture
            .root
            .post(
                "database/static-roles/blue",
                json!({"alternate_username": "", "rotation_period": "24h"}),
            )
            .await;
        (response.status == 204).then_some(()).ok_or(response.text())
    })
    .await;
    let second = first.next(fixture, "blue").await;

    // Having logged in once is enough.
    fixture.postgres.run("ALTER ROLE blue CONNECTION LIMIT 0").await;
    assert_error(try_rotation().await, 424, "stays in use");
    fixture.postgres.run("ALTER ROLE blue CONNECTION LIMIT -1").await;
    assert_eq!(verified_login(fixture, "blue").await, second);

    fixture
        .write("database/static-roles/never", role_body("never", json!({})))
        .await;
    assert_ne!(
        Login::read(fixture, "never").await,
        rotate(fixture, "never").await
    );
    assert_unverified(fixture, "never", "not been able to log in").await;
}

async fn check_pooler_with_its_own_passwords(fixture: &Fixture) {
    let server = &fixture.postgres;
    for name in ["plain", "hashed", "looked_up"] {
        server.create_user(name, FIRST_PASSWORD).await;
    }
    let query = "SELECT rolpassword FROM pg_authid WHERE rolname = 'hashed'";
    let verifier = server.run(query).await;
    let auth_file = [("plain", FIRST_PASSWORD), ("hashed", verifier.trim())];
    let Some(pooler) = PgBouncer::start_with_users(server, &auth_file).await else {
        return;
    };
    for (name, status) in [("plain", 424), ("hashed", 424), ("looked_up", 204)] {
        let (path, login) = (
            format!("database/config/{name}"),
            json!({"username": name, "password": FIRST_PASSWORD}),
        );
        fixture
            .write(&path, merged(pooler.connection_config(), login))
            .await;
        fixture
            .root
            .post(&format!("database/rotate-root/{name}"), json!({}))
            .await
            .expect(status);
        assert_eq!(
            server.accepts(name, FIRST_PASSWORD).await,
            status == 424,
            "{name}"
        );
        assert_eq!(
            fixture.read(&path).await["last_vault_rotation"].is_null(),
            status == 424
        );
        // The pooler's open connections would hide a lock-out.
        server
            .run(&format!(
                "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = '{name}'"
            ))
            .await;
        // If it tried to open one before the rollback, it waits for its server_login_retry.
        assert_connects(fixture, name).await;
        fixture.delete(&path).await;
    }
    assert_eq!(server.run(query).await, verifier);
}

/// The replica misses a rotation of the role, and two of the administrator.
async fn check_failover(fixture: &mut Fixture) {
    let replica = fixture.postgres.start_replica().await;
    replica.stop_replication().await;
    for _ in 0..2 {
        fixture.write("database/rotate-root/pg", json!({})).await;
    }
    let login = rotate(fixture, "blue").await;
    assert_eq!(verified_login(fixture, "blue").await, login);
    fixture.postgres.fail_over_to(replica).await;
    assert_eq!(verified_login(fixture, "blue").await, login);
    assert_connects(fixture, "pg").await;
}

/// A backup has the next password, so it shows whether that was replaced.
async fn check_new_host(fixture: &mut Fixture) {
    for name in ["moved", "unmoved"] {
        fixture.postgres.create_user(name, FIRST_PASSWORD).await;
        fixture
            .write(&format!("database/config/{name}"), sharing::config(fixture, name))
            .await;
    }
    let backup = fixture.cluster.path().join("backup").display().to_string();
    fixture.cluster.succeed(&["backup", "-o", &backup]);
    let other_spelling = sharing::other_spelling(fixture);
    fixture
        .write("database/config/moved", other_spelling.clone())
        .await;
    for name in ["moved", "unmoved"] {
        fixture
            .write(&format!("database/rotate-root/{name}"), json!({}))
            .await;
    }
    super::restore(fixture, &backup).await;
    assert_unverified(fixture, "blue", "paused").await;
    assert_error(
        fixture.root.post("database/config/moved", json!({})).await,
        400,
        "refused",
    );
    // Now only the staged password works, so a new host must not discard it.
    for change in [other_spelling, json!({})] {
        fixture.write("database/config/unmoved", change).await;
    }
}
