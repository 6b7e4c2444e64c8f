//! `conclave database` and `conclave lease`.

use super::{assert_fails, command, printed, printed_json, text};
use crate::fixture::{Credentials, Fixture, merged};
use conclave_testkit::{TIMEOUT, eventually};
use serde_json::json;
use std::fs;

#[tokio::test]
async fn roles_and_leases_are_managed_from_the_command_line() {
    let Some(mut fixture) = Fixture::start().await else {
        return;
    };
    let cli = |arguments: &str| command(&fixture.cluster, fixture.root.token(), arguments);
    let write =
        |name: &str, content: &str| fs::write(fixture.cluster.path().join(name), content).expect("a file");

    assert_eq!(
        printed_json(cli("mount create second --type database"))["type"],
        "database"
    );
    assert_eq!(printed(cli("database connection list --mount second")), "");
    assert_fails(cli("database role list --mount secret"), 5, "not database");
    assert_fails(
        cli("database role show a --mount missing"),
        3,
        "no database mount",
    );
    assert_fails(cli("database role remove missing --yes"), 3, "no role");
    assert_fails(cli("database users typo"), 0, "there is no connection");
    assert_fails(cli("database leftovers typo"), 3, "there is no connection");
    assert_eq!(printed(cli("database connection list")).trim(), "pg");
    assert!(printed(cli("database connection show pg")).contains("postgresql-database-plugin"));

    write(
        "digits.hcl",
        "length = 30\nrule \"charset\" { charset = \"0123456789\" }",
    );
    printed(cli("database password-policy write digits digits.hcl"));
    assert_eq!(printed(cli("database password-policy list")).trim(), "digits");
    assert!(printed(cli("database password-policy show digits")).contains("length = 30"));
    assert_eq!(
        printed(cli("database password-policy generate digits"))
            .trim()
            .len(),
        30
    );
    printed(cli("database connection set pg --password-policy digits"));
    let error = assert_fails(
        cli("database connection set typo --password-policy digits"),
        3,
        "does not exist",
    );
    assert!(
        error.contains("conclave database connection create ") && !error.contains("plugin_name"),
        "{error}"
    );
    write("role.sql", fixture.postgres.creation_statements());
    printed(cli(
        "database role set own --connection pg --creation-file role.sql --ttl 10m",
    ));
    printed(cli("database role set own --max-ttl 1h"));
    let role = printed_json(cli("database role show own"));
    assert_eq!(
        (&role["default_ttl"], &role["max_ttl"]),
        (&json!(600), &json!(3600))
    );

    let user = printed_json(cli("database credentials database/own"));
    let (username, password, lease_id) = (
        text(&user["username"]),
        text(&user["password"]),
        text(&user["lease_id"]),
    );
    assert!(password.bytes().all(|byte| byte.is_ascii_digit()));
    assert!(fixture.postgres.accepts(username, password).await);
    let mut without_token = fixture.cluster.command();
    without_token.args(["database", "credentials", "own"]);
    assert_fails(without_token, 2, "conclave login");
    assert_eq!(
        printed_json(cli("lease list database"))["leases"],
        json!([lease_id])
    );
    assert_eq!(
        printed_json(cli(&format!("lease renew {lease_id} --increment 30m")))["lease_duration"],
        1800
    );
    assert!(printed_json(cli(&format!("lease show {lease_id}")))["ttl"].as_u64() > Some(600));
    assert!(printed(cli("database users pg")).contains(username));
    printed(cli(&format!("lease revoke {lease_id}")));
    assert_eq!(fixture.users().await, [""; 0]);
    assert_fails(cli(&format!("lease show {lease_id}")), 3, "revoked");
    let history = printed_json(cli(&format!("database users --username {username}")));
    assert_ne!(history["events"], json!([]));

    fixture.issue("own").await;
    for path in [
        "database",
        "database/creds",
        "database/creds/own",
        "database/creds/help-desk",
    ] {
        assert_fails(cli(&format!("lease revoke {path}")), 2, "--prefix");
    }
    assert_fails(cli("lease revoke --prefix database/creds/own"), 2, "--yes");
    printed(cli("lease revoke --prefix database/creds/own --yes"));
    assert_eq!(fixture.users().await, [""; 0]);
    fixture.issue("own").await;
    printed(cli("lease revoke --prefix database/own --yes"));
    assert_eq!(fixture.users().await, [""; 0]);
    write("role.sql", r#"CREATE ROL "{{name}}""#);
    printed(cli("database role update own --creation-file role.sql"));
    assert_fails(cli("database credentials own"), 5, "syntax error");
    printed(cli("database role remove own --yes"));
    assert_eq!(
        printed_json(cli("database role list"))["roles"],
        json!(["reader"])
    );

    fixture.postgres.create_user("shop", "first-password").await;
    printed(cli(
        "database static-role set shop --connection pg --username shop --period 1d",
    ));
    let first = printed_json(cli("database credentials database/static-creds/shop"));
    printed(cli("database connection rotate pg --yes"));
    assert_fails(
        cli("database static-role rotate shop"),
        0,
        "Open sessions stay open",
    );
    let second = printed_json(cli("database credentials shop --static"));
    assert_ne!(first["password"], second["password"]);
    assert!(fixture.postgres.accepts("shop", text(&second["password"])).await);
    assert!(printed(cli("database static-role show shop")).contains("Next rotation"));
    printed(cli("external-effects pause"));
    assert_fails(cli("database credentials shop --static"), 0, "unverified");
    assert_eq!(
        printed_json(cli("database credentials shop --static"))["verified"],
        false
    );
    printed(cli("external-effects resume"));
    assert!(printed(cli("database static-role start-rotation --yes")).contains("No rotation"));
    printed(cli("database static-role remove shop --yes"));

    // A user that owns a table cannot be dropped. A forced revocation turns it into a leftover.
    let owner = fixture.issue("reader").await;
    fixture
        .postgres
        .run(&format!("ALTER TABLE items OWNER TO \"{}\";", owner.username))
        .await;
    assert_fails(cli(&format!("lease revoke {}", owner.lease_id)), 6, "depend");
    let cleanups = printed_json(cli("lease cleanups"));
    assert_eq!(cleanups["cleanups"][0]["username"], owner.username, "{cleanups}");
    printed(cli("lease revoke --prefix database/creds/reader --force --yes"));
    assert!(printed(cli("lease cleanups")).contains("No clean-up is failing"));
    fixture.postgres.run("DROP TABLE items;").await;
    let live = fixture.issue("reader").await;
    let leftovers = printed(cli("database leftovers"));
    assert!(
        leftovers.contains(&owner.username) && !leftovers.contains(&live.username),
        "{leftovers}"
    );
    assert!(leftovers.contains("--drop-all"), "{leftovers}");
    assert_fails(cli("database leftovers pg --drop-all"), 2, "--yes");
    fixture
        .postgres
        .run(&format!("COMMENT ON ROLE \"{}\" IS NULL;", owner.username))
        .await;
    let unmarked = printed(cli("database leftovers database/config/pg"));
    assert!(
        unmarked.contains("--drop USER") && !unmarked.contains("--drop-all"),
        "{unmarked}"
    );
    let kept = printed(cli("database leftovers pg --drop-all --yes"));
    assert!(
        kept.contains("they remain") && kept.contains(&owner.username),
        "{kept}"
    );
    assert_fails(
        cli(&format!("database leftovers pg --drop {} --yes", live.username)),
        5,
        "lease",
    );
    assert_eq!(
        printed_json(cli(&format!(
            "database leftovers pg --drop {} --yes",
            owner.username
        )))["dropped"],
        json!([owner.username])
    );
    assert_eq!(fixture.users().await, [live.username]);

    check_published_password(&fixture).await;
    write("password", "unused");
    let url = format!("postgresql://admin@{}/app", fixture.postgres.address());
    assert_fails(
        cli(&format!("database connect other {url} --password-file password")),
        5,
        "?sslmode=disable",
    );

    check_clean_up_of_removed_mount(&fixture).await;

    let unchecked = cli("database leftovers");
    fixture.postgres.stop().await;
    assert_fails(unchecked, 6, "unknown");
}

async fn check_clean_up_of_removed_mount(fixture: &Fixture) {
    fixture
        .postgres
        .run("CREATE ROLE keeper LOGIN SUPERUSER PASSWORD 'keeper-secret';")
        .await;
    let login = json!({"username": "keeper", "password": "keeper-secret"});
    fixture
        .write(
            "second/config/pg",
            merged(fixture.postgres.connection_config(), login),
        )
        .await;
    let role = json!({"db_name": "pg", "creation_statements": fixture.postgres.creation_statements()});
    fixture.write("second/roles/owner", role).await;
    let owner = Credentials::issue(&fixture.root, "second/creds/owner").await;
    let sql = format!(
        "CREATE TABLE owned (); ALTER TABLE owned OWNER TO \"{}\";",
        owner.username
    );
    fixture.postgres.run(&sql).await;
    let cli = |arguments: &str| command(&fixture.cluster, fixture.root.token(), arguments);
    assert_fails(cli(&format!("lease revoke {}", owner.lease_id)), 6, "depend");
    // `sys/leases` lists what the clean-up job has seen, and that job polls once a second.
    eventually("the job has seen the clean-up", TIMEOUT, async || {
        let counts = fixture.read("sys/leases/count?type=irrevocable").await;
        (counts["lease_count"] == 1)
            .then_some(())
            .ok_or_else(|| counts.to_string())
    })
    .await;
    let count = || {
        printed_json(cli("lease cleanups"))["cleanups"]
            .as_array()
            .map(Vec::len)
    };
    assert_eq!(count(), Some(1));
    fixture.root.delete("sys/mounts/second").await;
    assert_eq!(count(), Some(1));
    let table = printed(cli("lease cleanups"));
    for part in ["REMOVED MOUNT", &owner.lease_id, "depend"] {
        assert!(table.contains(part), "{table}");
    }

    let policy = r#"path "sys/mounts" { capabilities = ["read"] }
        path "database/reports/users" { capabilities = ["read", "sudo"] }"#;
    fixture.root.write_policy("reports", policy).await;
    let (reader, _) = fixture.root.create_token(json!({"policies": ["reports"]})).await;
    let restricted = command(&fixture.cluster, reader.token(), "lease cleanups");
    assert_fails(restricted, 0, "removed mounts were not checked");
}

/// The `exposure` report agrees with the database about a published password of two alternating accounts.
async fn check_published_password(fixture: &Fixture) {
    let policy = r#"path "secret/data/app/db" { capabilities = ["read"] }"#;
    fixture.root.write_policy("published", policy).await;
    for username in ["blue", "green"] {
        fixture.postgres.create_user(username, "first-password").await;
    }
    let role = json!({
        "db_name": "pg", "username": "blue", "alternate_username": "green", "rotation_period": "1h",
        "publish_to": "secret/app/db",
    });
    fixture.write("database/static-roles/pair", role).await;
    let (reader, accessor) = fixture
        .root
        .create_token(json!({"policies": ["published"]}))
        .await;
    let access = fixture.cluster.succeed(&[
        "report",
        "access",
        "static-creds/pair",
        "--mount",
        "database",
        "--json",
    ]);
    assert!(
        access.contains(&accessor) && access.contains("secret/app/db"),
        "{access}"
    );
    let mut login = reader.get("secret/data/app/db").await.json()["data"]["data"].take();
    let (username, password) = (login["username"].take(), login["password"].take());
    let arguments = format!("report exposure {accessor} --json");
    for is_valid in [true, false, false] {
        fixture.write("database/rotate-role/pair", json!({})).await;
        assert_eq!(
            fixture.postgres.accepts(text(&username), text(&password)).await,
            is_valid
        );
        let report = fixture.cluster.succeed(&Vec::from_iter(arguments.split(' ')));
        assert_eq!(report.contains(r#""must_rotate":true"#), is_valid, "{report}");
    }
}
