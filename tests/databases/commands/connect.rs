//! `conclave database connect`.

use super::{assert_fails, command, printed, printed_json, text};
use crate::fixture::Credentials;
use conclave_testkit::{
    TestCluster,
    databases::{ADMIN_PASSWORD, ADMIN_USER, DatabaseKind, DatabaseServer},
    vault::Vault,
};
use serde_json::{Value, json};
use std::{fs, process::Command};

const OWNER_PASSWORD: &str = "the-owners-password";

fn connect(cluster: &TestCluster, token: &str, arguments: &str, password: &str) -> Command {
    fs::write(cluster.path().join("password"), format!("{password}\n")).expect("the file is written");
    command(
        cluster,
        token,
        &format!("database connect {arguments} --password-file password"),
    )
}

fn outcomes(result: &Value) -> Vec<&str> {
    let steps = result["steps"].as_array().expect("a list");
    steps.iter().map(|step| text(&step["outcome"])).collect()
}

async fn revoke(root: &Vault, user: &Credentials) {
    root.post("sys/leases/revoke", json!({"lease_id": user.lease_id}))
        .await
        .expect(204);
}

async fn run_as(server: &DatabaseServer, user: &Credentials, sql: &str) -> Result<String, String> {
    server.run_as(&user.username, &user.password, sql).await
}

fn an_application_gets_one_role(cluster: &TestCluster, root: &Vault) {
    let cli = |arguments: &str| command(cluster, root.token(), arguments);
    let add = |access: &str| {
        cli(&format!(
            "app add web --approle --secret-id-file secret-id {access}"
        ))
    };
    for access in [
        "--read /",
        "--read creds",
        "--read config/shop",
        "--write creds/shop-read-only",
    ] {
        assert_fails(
            add(&format!("--mount database {access}")),
            5,
            "--use database/creds/NAME",
        );
    }
    assert_fails(
        add("--read database/creds/shop-read-only"),
        5,
        "`--mount database",
    );
    let result = printed_json(add("--mount database --read creds/typo --dry-run"));
    assert!(
        result["warnings"]
            .to_string()
            .contains("database/roles/typo does not exist"),
        "{result}"
    );

    let result = printed_json(add("--use database/creds/shop-read-only"));
    assert_eq!(result["check"]["passed"], true, "{result}");
    let snippet = text(&result["snippets"][0]["text"]);
    let run = snippet.lines().find_map(|line| line.strip_prefix("conclave "));
    let run = run.expect("a command").replace("./web", "printenv DB_USERNAME");
    assert!(run.contains("--watch"), "{run}");
    assert!(printed(command(cluster, "unused", &run)).starts_with("v-approle-"));
    // The lease outlasts a `run` that is killed.
    let mut killed = command(cluster, "unused", &run.replace("printenv DB_USERNAME", "sh -c"));
    killed.arg("kill -KILL $PPID").output().expect("it runs");
    assert!(printed(cli("database users")).contains("(role web)"));
    let other_role = run.replace("read-only", "read-write");
    assert_fails(command(cluster, "unused", &other_role), 4, "needs `read`");

    let snippet = printed_json(cli("app change web --read web/"))["snippets"][0]["text"].take();
    assert!(
        text(&snippet).contains("secret-id --prefix web/ --credentials database/"),
        "{snippet}"
    );
    assert!(!printed(cli("app show web")).contains("incomplete"));
    // The failed attempts to connect have left deleted mounts with the same path.
    let report = || printed(cli("report access creds/shop-read-only --mount database"));
    assert!(report().contains("app-web"), "{}", report());
    printed(cli(
        "app change web --mount database --revoke creds/shop-read-only",
    ));
    assert_fails(command(cluster, "unused", &run), 4, "needs `read`");
    assert!(!printed(cli("database users")).contains("(role web)"));
    a_lease_ends_with_the_last_team_that_grants_it(cluster, root);
}

fn a_lease_ends_with_the_last_team_that_grants_it(cluster: &TestCluster, root: &Vault) {
    let cli = |arguments: &str| command(cluster, root.token(), arguments);
    fs::write(cluster.path().join("kim"), "kims-password").expect("the file is written");
    printed(cli("api write sys/auth/staff type=userpass"));
    printed(cli("api write auth/staff/users/kim password=@kim"));
    let login = printed_json(cli("api write auth/staff/login/kim password=@kim"));
    let (token, path) = (
        text(&login["auth"]["client_token"]),
        "database/creds/shop-read-only",
    );
    for removal in ["update b --remove-user kim", "delete b --yes"] {
        for team in ["a", "b"] {
            printed(cli(&format!("team delete {team} --yes --if-exists")));
            printed(cli(&format!("team create {team} --use {path} --user kim")));
        }
        let lease = printed_json(command(cluster, token, &format!("api read {path}")));
        let exists = || printed(cli("database users")).contains(text(&lease["data"]["username"]));
        printed(cli("team delete a --yes"));
        assert!(exists());
        assert!(printed(cli(&format!("team {removal}"))).contains(text(&lease["lease_id"])));
        assert!(!exists());
    }

    printed(cli(&format!("team create a --use {path} --user kim")));
    let obtain = || printed_json(command(cluster, token, &format!("api read {path}")));
    let lease = obtain();
    let id = text(&lease["lease_id"]);
    printed(cli("team update a --user kim --until 3m"));
    let lookup = printed_json(cli(&format!("api write sys/leases/lookup lease_id={id}")));
    let renewal = printed_json(cli(&format!("api write sys/leases/renew lease_id={id}")));
    for ttl in [
        &lookup["data"]["ttl"],
        &renewal["lease_duration"],
        &obtain()["lease_duration"],
    ] {
        assert!(ttl.as_u64().is_some_and(|ttl| (60..=185).contains(&ttl)), "{ttl}");
    }
    printed(cli("team delete a --yes"));

    // As after a crash, the access ends without a sweep.
    printed(cli("team create a --read web/ --user kim"));
    printed(cli(&format!("team create b --use {path} --user kim")));
    let lease = obtain();
    printed(cli("api delete identity/group/name/team-b --yes"));
    assert!(
        printed_json(cli("team update a"))["warnings"]
            .to_string()
            .contains(text(&lease["lease_id"]))
    );
    printed(cli("team delete b --yes"));
}

#[tokio::test]
async fn postgres_roles_work_without_a_superuser() {
    let cluster = TestCluster::builder().nodes(1).launch();
    let Some(postgres) = DatabaseServer::start_with_tls(DatabaseKind::Postgres).await else {
        return;
    };
    cluster.wait_until_serving().await;
    let root = Vault::root(&cluster);
    postgres
        .run(&format!(
            "CREATE ROLE keeper LOGIN CREATEROLE PASSWORD '{OWNER_PASSWORD}'; CREATE ROLE migrator; \
             ALTER DATABASE app OWNER TO keeper; ALTER SCHEMA public OWNER TO keeper; REVOKE CONNECT ON DATABASE app FROM PUBLIC; \
             ALTER TABLE items OWNER TO migrator;"
        ))
        .await;
    fs::write(cluster.path().join("database.pem"), &postgres.tls().ca_pem).expect("the file is written");
    let without_ca = format!("shop postgresql://keeper@{}/app", postgres.address());
    let arguments = format!("{without_ca} --ca-file database.pem");
    let run = |options: &str| {
        connect(
            &cluster,
            root.token(),
            &format!("{arguments}{options}"),
            OWNER_PASSWORD,
        )
    };

    // Each failure leaves nothing behind.
    assert_fails(
        connect(&cluster, root.token(), &without_ca, OWNER_PASSWORD),
        5,
        "Nothing was changed",
    );
    assert_fails(
        connect(&cluster, root.token(), &arguments, "wrong"),
        5,
        "password authentication failed",
    );
    assert_fails(run(""), 5, "make it a member of the owner, migrator");
    postgres.run("GRANT migrator TO keeper;").await;
    assert_fails(run(" --schema missing"), 5, "the schema missing does not exist");
    let with_password = command(
        &cluster,
        root.token(),
        "database connect a postgresql://a:hunter2@localhost/b",
    );
    assert!(!assert_fails(with_password, 2, "--password-file").contains("hunter2"));
    let (reader, _) = root.create_token(json!({"policies": ["default"]})).await;
    assert_fails(
        connect(&cluster, reader.token(), &arguments, OWNER_PASSWORD),
        4,
        "sys/mounts/database",
    );
    assert!(!printed(run(" --dry-run")).contains(OWNER_PASSWORD));
    assert!(root.get("sys/mounts").await.json()["data"]["database/"].is_null());
    assert_eq!(postgres.users().await, ["keeper", "migrator"]);

    let result = printed_json(run(""));
    assert_eq!(outcomes(&result), ["created"; 4]);
    assert_eq!(outcomes(&printed_json(run(""))), ["unchanged"; 4]);
    assert_fails(run(" --ttl 5m"), 5, "--update");
    assert_fails(run(" --schema missing --update"), 5, "does not exist");
    assert_eq!(
        outcomes(&printed_json(run(""))),
        ["unchanged"; 4],
        "the roles were restored"
    );
    assert!(
        printed(run(" --ttl 5m --update"))
            .contains("conclave run --credentials database/creds/shop-read-only")
    );

    // The printed policy is enough for an application.
    root.write_policy("shop", text(&result["roles"][0]["policy"]))
        .await;
    let (application, _) = root.create_token(json!({"policies": ["shop"]})).await;
    let reader = Credentials::issue(&application, "database/creds/shop-read-only").await;
    assert_eq!(reader.lease_duration, 300);
    let writer = Credentials::issue(&root, "database/creds/shop-read-write").await;
    assert_eq!(
        run_as(&postgres, &reader, "SELECT count(*) FROM items;")
            .await
            .as_deref(),
        Ok("1")
    );
    for sql in ["DELETE FROM items;", "CREATE ROLE other;"] {
        assert!(run_as(&postgres, &reader, sql).await.is_err(), "{sql}");
    }
    let changes = "INSERT INTO items SELECT * FROM items WHERE false; DELETE FROM items; \
        CREATE TABLE orders (id serial); INSERT INTO orders DEFAULT VALUES; SET ROLE NONE; CREATE TABLE own (id int);";
    run_as(&postgres, &writer, changes).await.expect("the writer may");
    postgres
        .run("GRANT CREATE ON SCHEMA public TO migrator; SET ROLE migrator; CREATE TABLE later (id serial);")
        .await;
    run_as(&postgres, &writer, "INSERT INTO later DEFAULT VALUES;")
        .await
        .expect("a new table is covered");
    let both = "SELECT count(*) FROM orders, later;";
    assert_eq!(run_as(&postgres, &reader, both).await.as_deref(), Ok("1"));

    an_application_gets_one_role(&cluster, &root);

    // What a user has created outlasts it.
    revoke(&root, &writer).await;
    assert!(!postgres.users().await.contains(&writer.username));
    let successor = Credentials::issue(&root, "database/creds/shop-read-write").await;
    let changes = "ALTER TABLE orders ADD total int; ALTER TABLE own ADD total int;";
    run_as(&postgres, &successor, changes)
        .await
        .expect("the group owns both");
    assert_fails(run(" --as-owner true"), 5, "the role keeper can log in");

    migrations_leave_one_owner(&cluster, &root, &postgres).await;
}

/// Gives the roles of the connection `old` the statements of release 0.4, which differ only after the grants.
async fn write_released_roles(root: &Vault) {
    for name in ["old-read-only", "old-read-write"] {
        let path = format!("database/roles/{name}");
        let grants = root.get(&path).await.json()["data"]["creation_statements"][0].clone();
        let group = text(&grants).split('\'').nth(1).expect("the group");
        let (user, login) = (
            "\"{{name}}\"",
            "LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'",
        );
        let statements = json!([
            grants,
            format!("CREATE ROLE {user} {login} IN ROLE \"{group}\""),
            format!("ALTER ROLE {user} SET role = '{group}'")
        ]);
        root.post(&path, json!({"creation_statements": statements}))
            .await
            .expect(204);
    }
}

async fn migrations_leave_one_owner(cluster: &TestCluster, root: &Vault, postgres: &DatabaseServer) {
    postgres
        .run(
            "DROP TABLE orders, own, later; CREATE ROLE app_owner ROLE keeper; ALTER DATABASE app OWNER TO app_owner; \
             ALTER SCHEMA public OWNER TO app_owner; ALTER TABLE items OWNER TO app_owner; \
             SET ROLE app_owner; CREATE SCHEMA billing; CREATE TABLE billing.invoices (id int);",
        )
        .await;
    let run = |name: &str, options: &str| {
        let arguments = format!(
            "{name} postgresql://keeper@{}/app --ca-file database.pem{options}",
            postgres.address()
        );
        connect(cluster, root.token(), &arguments, OWNER_PASSWORD)
    };
    let issue = async |role: &str| Credentials::issue(root, &format!("database/creds/{role}")).await;
    let may = async |user: &Credentials, sql: &str| run_as(postgres, user, sql).await.is_ok();

    let warnings = printed_json(run("new", ""))["warnings"].to_string();
    for gap in [
        "these schemas: billing",
        "migrator",
        "GRANT app_owner TO keeper WITH ADMIN OPTION",
    ] {
        assert!(warnings.contains(gap), "{gap}: {warnings}");
    }
    let user = root
        .get("database/creds/new-read-only?coverage=true")
        .await
        .json();
    let coverage = user["data"]["coverage"].as_array().expect("a list");
    assert!(coverage.contains(&json!(["schema", "billing"])), "{coverage:?}");
    assert!(!may(&issue("new-read-write").await, "CREATE TABLE early (id int);").await);
    postgres.run("GRANT app_owner TO keeper WITH ADMIN OPTION;").await;
    assert_fails(
        run("part", " --schema public --as-owner true"),
        5,
        "the schema billing",
    );
    let (reader, writer) = (issue("new-read-only").await, issue("new-read-write").await);
    let migration = "ALTER TABLE items ADD price int; CREATE TABLE orders (id serial); SET ROLE NONE; CREATE TABLE own (id int);";
    run_as(postgres, &writer, migration)
        .await
        .expect("the writer may");
    assert!(may(&reader, "SELECT * FROM orders;").await);
    revoke(root, &writer).await;

    printed(run("old", " --as-owner false"));
    write_released_roles(root).await;
    let old_writer = issue("old-read-write").await;
    assert!(may(&old_writer, "CREATE TABLE carts (id serial);").await);
    assert_eq!(outcomes(&printed_json(run("old", "")))[2..], ["updated"; 2]);
    assert_eq!(
        outcomes(&printed_json(run("old", " --update")))[2..],
        ["unchanged"; 2]
    );
    assert!(!may(&issue("old-read-write").await, "ALTER TABLE items ADD size int;").await);
    // A session that can act only as its user loses its access on a replica too.
    let roles = "SELECT rolname FROM pg_roles WHERE pg_has_role(session_user, oid, 'SET');";
    let reader = issue("old-read-only").await;
    assert_eq!(
        run_as(postgres, &reader, roles).await.as_ref(),
        Ok(&reader.username)
    );

    assert_fails(run("old", " --as-owner true"), 5, "--update");
    let handover = printed_json(run("old", " --as-owner true --update"));
    assert!(
        handover["warnings"]
            .to_string()
            .contains("Restart the applications"),
        "{handover}"
    );
    assert_eq!(outcomes(&printed_json(run("old", ""))), ["unchanged"; 4]);
    assert!(may(&old_writer, "INSERT INTO carts DEFAULT VALUES;").await);
    let owners = "SELECT DISTINCT tableowner FROM pg_tables WHERE schemaname = 'public';";
    assert_eq!(postgres.run(owners).await, "app_owner");

    let reconcile = || command(cluster, root.token(), "database reconcile new --json");
    postgres.run("GRANT pg_monitor TO app_owner;").await;
    issue("new-read-write").await;
    let output = reconcile().output().expect("it runs").stdout;
    let output = String::from_utf8_lossy(&output);
    assert!(output.contains("no longer act as the owner"), "{output}");
    postgres.run("REVOKE pg_monitor FROM app_owner;").await;
    let writer = issue("new-read-write").await;
    assert!(!printed(reconcile()).contains("no longer"));

    let settings =
        "ALTER DATABASE app SET role = app_owner; ALTER DATABASE app SET default_transaction_read_only = on;";
    assert!(may(&writer, settings).await);
    let session = "SELECT current_user, current_setting('transaction_read_only');";
    let session = postgres.run_as("keeper", OWNER_PASSWORD, session).await;
    assert_eq!(session.as_deref(), Ok("keeper\toff"));

    // The writer keeps the administrator out of the database.
    let mut session = postgres.session(&writer.username, &writer.password).await;
    let lock_out = "BEGIN READ WRITE; ALTER DATABASE app CONNECTION LIMIT 0; COMMIT;";
    session.run(lock_out).await.expect("the owner may");
    postgres
        .run("SET ROLE NONE; SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE usename = 'keeper';")
        .await;
    let revocation = json!({"lease_id": writer.lease_id});
    root.post("sys/leases/revoke", revocation).await.expect(424);
    session.run("SELECT 1").await.expect_err("its session is closed");
    postgres
        .run("BEGIN READ WRITE; ALTER DATABASE app CONNECTION LIMIT -1; COMMIT;")
        .await;
    assert!(!may(&writer, "SELECT 1;").await);
}

#[tokio::test]
async fn mariadb_and_valkey_roles_work() {
    let cluster = TestCluster::builder().nodes(1).launch();
    let (mariadb, valkey) = tokio::join!(
        DatabaseServer::start(DatabaseKind::MariaDb),
        DatabaseServer::start(DatabaseKind::Valkey)
    );
    cluster.wait_until_serving().await;
    let root = Vault::root(&cluster);
    let issue = async |role: &str| Credentials::issue(&root, &format!("database/creds/{role}")).await;

    if let Some(mariadb) = mariadb {
        mariadb
            .run(&format!(
                r"CREATE DATABASE my_shop; CREATE DATABASE myxshop; CREATE TABLE myxshop.private (id int);
                CREATE PROCEDURE my_shop.tidy() SELECT 1;
                CREATE USER keeper IDENTIFIED BY '{OWNER_PASSWORD}'; GRANT CREATE USER ON *.* TO keeper;
                GRANT SELECT ON mysql.* TO keeper; GRANT ALL ON `my\_shop`.* TO keeper WITH GRANT OPTION;"
            ))
            .await;
        let arguments = format!("crm mysql://keeper@{}/my_shop?tls=false", mariadb.address());
        let result = printed_json(connect(&cluster, root.token(), &arguments, OWNER_PASSWORD));
        assert!(
            result["warnings"]
                .to_string()
                .contains("lacks PROCESS and CONNECTION ADMIN"),
            "{result}"
        );
        let repetition = printed_json(connect(&cluster, root.token(), &arguments, OWNER_PASSWORD));
        assert_eq!(outcomes(&repetition), ["unchanged"; 4]);
        assert!(
            repetition["warnings"].to_string().contains("routine tidy"),
            "{repetition}"
        );
        assert_eq!(mariadb.users().await, ["keeper"]);
        let (reader, writer) = (issue("crm-read-only").await, issue("crm-read-write").await);
        let changes = "CREATE TABLE my_shop.orders (id int); INSERT INTO my_shop.orders VALUES (5);";
        run_as(&mariadb, &writer, changes).await.expect("the writer may");
        revoke(&root, &writer).await;
        assert_eq!(
            run_as(&mariadb, &reader, "SELECT id FROM my_shop.orders;")
                .await
                .as_deref(),
            Ok("5")
        );
        for sql in ["DELETE FROM my_shop.orders;", "SELECT * FROM myxshop.private;"] {
            assert!(run_as(&mariadb, &reader, sql).await.is_err(), "{sql}");
        }
    }

    if let Some(valkey) = valkey {
        let arguments = format!("cache redis://{ADMIN_USER}@{}", valkey.address());
        printed(connect(
            &cluster,
            root.token(),
            &format!("{arguments} --access read-only"),
            ADMIN_PASSWORD,
        ));
        let addition = printed_json(connect(&cluster, root.token(), &arguments, ADMIN_PASSWORD));
        assert_eq!(
            outcomes(&addition),
            ["unchanged", "updated", "unchanged", "created"]
        );
        let (reader, writer) = (issue("cache-read-only").await, issue("cache-read-write").await);
        run_as(&valkey, &writer, "SET colour blue")
            .await
            .expect("the writer may");
        assert_eq!(
            run_as(&valkey, &reader, "GET colour").await.as_deref(),
            Ok("blue")
        );
        for (user, request) in [
            (&reader, "DEL colour"),
            (&writer, "FLUSHALL"),
            (&writer, "ACL USERS"),
        ] {
            assert!(run_as(&valkey, user, request).await.is_err(), "{request}");
        }
    }
}
