//! `conclave run --credentials`.

use super::{assert_fails, command, printed, server::Server, text};
use crate::fixture::Fixture;
use conclave_testkit::{TIMEOUT, eventually};
use serde_json::{Value, json};
use std::{fs, os::unix::process::ExitStatusExt, process::Command};

const POLICY: &str = r#"
path "database/creds/*" { capabilities = ["read"] }
path "database/static-creds/*" { capabilities = ["read"] }
path "secret/data/app/*" { capabilities = ["read"] }
"#;
const PARENT_POLICY: &str = r#"
path "team/database/creds/*" { capabilities = ["read"] }
path "team/sys/leases/renew" { capabilities = ["update"] }
"#;

/// A token that may read credentials, and has only the default policy otherwise.
async fn application_token(fixture: &Fixture) -> String {
    fixture.root.write_policy("app", POLICY).await;
    let (vault, _) = fixture
        .root
        .create_token(json!({"policies": ["app"], "ttl": "1h"}))
        .await;
    vault.token().to_owned()
}

fn run_script(fixture: &Fixture, token: &str, options: &str, script: &str) -> Command {
    let mut command = command(&fixture.cluster, token, &format!("run {options}"));
    command.args(["--", "sh", "-c", script]);
    command
}

async fn wait_until_no_users(fixture: &Fixture) {
    eventually("all users are dropped", TIMEOUT, async || {
        let users = fixture.users().await;
        if users.is_empty() {
            Ok(())
        } else {
            Err(users.join(" "))
        }
    })
    .await;
}

async fn report_of(fixture: &Fixture, username: &str) -> Value {
    let report = fixture.read("database/reports/users").await;
    let mut users = report["users"].as_array().expect("a list").iter();
    users
        .find(|user| user["username"] == username)
        .cloned()
        .unwrap_or_default()
}

#[tokio::test]
async fn credentials_end_with_the_program_however_it_ends() {
    let Some(fixture) = Fixture::start().await else {
        return;
    };
    let (token, root) = (application_token(&fixture).await, fixture.root.token());
    let reader = "--credentials database/creds/reader";
    fixture.root.put("app/mode", json!({"value": "fast"})).await;

    let options = format!(
        "{reader} --credentials COPY=database/creds/reader#username --env MODE=app/mode#value \
         --credentials OTHER=database/creds/reader"
    );
    let script = r#"[ "$DB_USERNAME" = "$COPY" ] && [ "$DB_PASSWORD" = "$OTHER_PASSWORD" ] && echo "$MODE$CONCLAVE_TOKEN" $COPY"#;
    let mut run = run_script(&fixture, root, &options, script);
    run.env("DB_USERNAME", "inherited");
    assert!(printed(run).starts_with("fast v-"));
    assert_eq!(
        fixture.users().await,
        [""; 0],
        "a token that may revoke waits for that"
    );

    assert_fails(run_script(&fixture, &token, reader, "exit 42"), 42, "");
    let script = r#"echo "password=$DB_PASSWORD." >&2; exit 42"#;
    let masked = run_script(&fixture, &token, &format!("{reader} --mask"), script);
    assert_fails(masked, 42, "password=***.");
    let missing_program = command(&fixture.cluster, &token, &format!("run {reader} -- /nonexistent"));
    assert_fails(missing_program, 127, "cannot run");
    let one_missing = format!("{reader} --credentials B=database/creds/missing");
    assert_fails(
        run_script(&fixture, &token, &one_missing, "true"),
        5,
        "database/creds/missing",
    );
    let collision = format!("{reader} --env DB_PASSWORD=app/mode");
    assert_fails(run_script(&fixture, root, &collision, "true"), 2, "DB_PASSWORD");
    let denied = run_script(&fixture, &token, "--credentials other/creds/reader", "true");
    assert_fails(denied, 4, "`read` on other/creds/reader");
    let mut without_token = fixture.cluster.command();
    without_token.args(["run", "--credentials", "database/creds/reader", "--", "true"]);
    assert_fails(without_token, 2, "needs a token");

    let mut server = Server::start(command(&fixture.cluster, &token, &format!("run {reader}")));
    let start = server.wait_for_start(1).await;
    assert!(fixture.postgres.accepts(&start.username, &start.password).await);
    assert_eq!(server.terminate().await.code(), Some(7));
    assert_eq!(server.log(), "");

    // The default policy covers only the leases of its own namespace.
    fixture.write("sys/namespaces/team", json!({})).await;
    fixture
        .write("team/sys/mounts/database", json!({"type": "database"}))
        .await;
    fixture
        .write("team/database/config/pg", fixture.postgres.connection_config())
        .await;
    let role = json!({"db_name": "pg", "creation_statements": fixture.postgres.creation_statements()});
    fixture.write("team/database/roles/reader", role).await;
    fixture.root.write_policy("team", PARENT_POLICY).await;
    let (last, _) = fixture
        .root
        .create_token(json!({"policies": ["team"], "ttl": "1h", "renewable": false}))
        .await;
    let mut server = Server::start(command(
        &fixture.cluster,
        last.token(),
        &format!("run --namespace team {reader}"),
    ));
    server.wait_for_start(1).await;
    server.wait_for_log("the token expires in").await;
    server.terminate().await;

    // A signal arrives while the database is creating the user.
    fixture
        .write_role(
            "slow",
            json!({"creation_statements": [fixture.postgres.creation_statements(), "SELECT pg_sleep(1)"]}),
        )
        .await;
    let mut server = Server::start(command(
        &fixture.cluster,
        &token,
        "run --credentials database/creds/slow",
    ));
    eventually("the user is being created", TIMEOUT, async || {
        let report = fixture.read("database/reports/users?role=slow").await;
        if report["total"] == 1 {
            Ok(())
        } else {
            Err(server.log())
        }
    })
    .await;
    assert_eq!(server.terminate().await.signal(), Some(15));
    assert_eq!(server.starts(), 0);

    // All these leases have a TTL of an hour or more.
    wait_until_no_users(&fixture).await;
}

#[tokio::test]
async fn a_watch_replaces_credentials_before_they_end() {
    let Some(fixture) = Fixture::start().await else {
        return;
    };
    let token = application_token(&fixture).await;
    fixture
        .write_role("short", json!({"default_ttl": 6, "max_ttl": 10}))
        .await;
    fixture.postgres.create_user("shop", "first-password").await;
    let static_role = json!({"db_name": "pg", "username": "shop", "rotation_period": "1h"});
    fixture.write("database/static-roles/shop", static_role).await;
    fixture.root.put("app/mode", json!({"value": "fast"})).await;
    let watch = |token: &str, options: &str| {
        let arguments = format!("run --watch --interval 1 --credentials {options}");
        Server::start(command(&fixture.cluster, token, &arguments))
    };

    let maximum_ttl = async {
        let server = watch(&token, "database/creds/short");
        server.hold(true);
        let first = server.wait_for_start(1).await;
        let first_expiry = report_of(&fixture, &first.username).await["expire_time"].take();
        server.wait_for_stop_request(1).await;
        let report = report_of(&fixture, &first.username).await;
        assert!(
            text(&report["expire_time"]) > text(&first_expiry),
            "it was renewed"
        );
        assert!(fixture.postgres.accepts(&first.username, &first.password).await);
        server.hold(false);
        let second = server.wait_for_start(2).await;
        assert_ne!(second.username, first.username);
        assert!(fixture.postgres.accepts(&second.username, &second.password).await);
        fixture.wait_until_dropped(&first.username).await;
    };

    let token_end = async {
        fixture
            .write("sys/auth/approle", json!({"type": "approle"}))
            .await;
        let role = json!({"token_policies": "app", "token_ttl": 8, "token_max_ttl": 8});
        fixture.write("auth/approle/role/app", role).await;
        let role_id = fixture.read("auth/approle/role/app/role-id").await;
        let secret_id = fixture.write("auth/approle/role/app/secret-id", json!({})).await;
        let path = fixture.cluster.path().join("secret-id");
        fs::write(path, text(&secret_id["data"]["secret_id"])).expect("the file is written");
        let login = format!(
            "--method approle --role-id {} --secret-id-file secret-id",
            text(&role_id["role_id"])
        );
        let mut server = watch("unused", &format!("database/creds/reader {login}"));
        server.hold(true);
        let first = server.wait_for_start(1).await;
        server.wait_for_stop_request(1).await;
        let state = report_of(&fixture, &first.username).await["state"].take();
        assert_eq!(state, "active", "the old token outlasts the old process");
        server.hold(false);
        let second = server.wait_for_start(2).await;
        assert!(fixture.postgres.accepts(&second.username, &second.password).await);
        assert_eq!(server.terminate().await.code(), Some(7));
        fixture.wait_until_dropped(&first.username).await;
        fixture.wait_until_dropped(&second.username).await;
    };

    // The token and the lease are far from a renewal, so only the lookups can show the revocation.
    let token_revocation = async {
        fixture.write("sys/auth/slow", json!({"type": "approle"})).await;
        let role = json!({"token_policies": "app", "token_ttl": "1h"});
        fixture.write("auth/slow/role/app", role).await;
        let role_id = fixture.read("auth/slow/role/app/role-id").await;
        let secret_id = fixture.write("auth/slow/role/app/secret-id", json!({})).await;
        let path = fixture.cluster.path().join("slow-secret-id");
        fs::write(path, text(&secret_id["data"]["secret_id"])).expect("the file is written");
        let options = format!(
            "database/creds/reader --method approle --path slow --role-id {} --secret-id-file slow-secret-id",
            text(&role_id["role_id"])
        );
        let mut server = watch("unused", &options);
        server.wait_for_start(1).await;
        fixture
            .write("sys/leases/revoke-prefix/auth/slow", json!({}))
            .await;
        let second = server.wait_for_start(2).await;
        assert!(fixture.postgres.accepts(&second.username, &second.password).await);
        server.terminate().await;
        assert!(!server.log().contains("not confirmed"), "{}", server.log());
    };

    let revocation = async {
        let server = watch(
            fixture.root.token(),
            "database/creds/reader --env MODE=app/mode#value",
        );
        let first = server.wait_for_start(1).await;
        fixture.root.put("app/mode", json!({"value": "slow"})).await;
        let second = server.wait_for_start(2).await;
        assert_eq!(
            (&second.username, second.mode.as_str()),
            (&first.username, "slow")
        );
        let lease_id = report_of(&fixture, &first.username).await["lease_id"].take();
        fixture
            .write("sys/leases/revoke", json!({"lease_id": lease_id}))
            .await;
        let third = server.wait_for_start(3).await;
        assert_eq!(third.mode, "slow");
        assert!(fixture.postgres.accepts(&third.username, &third.password).await);
    };

    let rotation = async {
        let server = watch(&token, "database/static-creds/shop");
        let first = server.wait_for_start(1).await;
        fixture.write("database/rotate-role/shop", json!({})).await;
        let second = server.wait_for_start(2).await;
        assert_ne!(second.password, first.password);
        assert!(fixture.postgres.accepts("shop", &second.password).await);
        assert!(!server.log().contains(&second.password));
    };

    let lost_user = async {
        let server = watch(&token, "database/creds/reader");
        let name = server.wait_for_start(1).await.username;
        // The lock is the driver's, which orders changes of a table's privileges.
        let lock = i64::from_be_bytes(*b"conclave");
        let sql = format!(
            r#"SELECT pg_advisory_lock({lock}); DROP OWNED BY "{name}"; DROP ROLE "{name}"; SELECT pg_advisory_unlock_all();"#
        );
        fixture.postgres.run(&sql).await;
        fixture.write("database/reconcile/pg", json!({})).await;
        let second = server.wait_for_start(2).await;
        assert!(fixture.postgres.accepts(&second.username, &second.password).await);
    };

    let alternation = async {
        for name in ["blue", "green"] {
            fixture.postgres.run(&format!("CREATE ROLE {name} LOGIN;")).await;
        }
        let role = json!({"db_name": "pg", "username": "blue", "alternate_username": "green", "rotation_period": "1h"});
        fixture.write("database/static-roles/pair", role).await;
        let server = watch(&token, "database/static-creds/pair");
        let first = server.wait_for_start(1).await;
        fixture.write("database/rotate-role/pair", json!({})).await;
        assert_ne!(server.wait_for_start(2).await.username, first.username);
        assert!(fixture.postgres.accepts(&first.username, &first.password).await);
    };
    tokio::join!(
        maximum_ttl,
        token_end,
        token_revocation,
        revocation,
        rotation,
        lost_user,
        alternation
    );
}

#[tokio::test]
async fn a_watch_rides_out_outages() {
    let Some(mut fixture) = Fixture::start().await else {
        return;
    };
    let token = application_token(&fixture).await;
    fixture.write_role("short", json!({"default_ttl": 6})).await;
    let arguments = "run --watch --interval 1 --timeout 2 --credentials database/creds/short";
    let server = Server::start(command(&fixture.cluster, &token, arguments));
    let first = server.wait_for_start(1).await;

    fixture.postgres.stop().await;
    server.wait_for_log("cannot renew the lease").await;
    fixture.cluster.kill(0).await;
    fixture.cluster.restart(0).await;
    server.wait_for_log("cannot fetch database/creds/short").await;
    assert_eq!(server.starts(), 1, "{}", server.log());

    fixture.postgres.restart().await;
    let second = server.wait_for_start(2).await;
    assert_ne!(second.username, first.username);
    assert!(fixture.postgres.accepts(&second.username, &second.password).await);
}
