//! `conclave backup recover` with a recreated mount, `--list` and `--prefix`.

use super::{Cli, TEAM_KV, create_team, start};
use conclave_testkit::requests::audit;
use serde_json::{Value, json};

/// The values of one field of each listed secret.
fn column(result: &Value, field: &str) -> Value {
    let secrets = result["secrets"].as_array().expect("a list");
    secrets.iter().map(|secret| secret[field].clone()).collect()
}

#[tokio::test]
async fn a_secret_is_found_by_the_path_that_it_had() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    create_team(&admin, "first");
    admin.succeed("backup -o one");
    admin.succeed("namespace delete team --yes");
    let listing = admin.json("backup recover one --list");
    assert_eq!(
        (column(&listing, "mount"), column(&listing, "name")),
        (json!(["team/kv/"]), json!(["db"]))
    );
    let accessor = listing["secrets"][0]["accessor"].as_str().expect("an accessor");

    create_team(&admin, "second");
    admin.expect(
        &format!("backup recover one db {TEAM_KV} --activate --dry-run"),
        0,
        &["nothing was changed"],
    );
    assert_eq!(admin.succeed(&format!("get db {TEAM_KV}")), "second");
    admin.expect(
        &format!("backup recover one db {TEAM_KV} --activate"),
        0,
        &[accessor],
    );
    assert_eq!(admin.succeed(&format!("get db {TEAM_KV}")), "first");
    let entries = audit(&cluster).await;
    let source_reads = entries.iter().filter(|entry| {
        entry.action == "get"
            && entry
                .store
                .as_ref()
                .is_some_and(|store| store.ends_with(accessor))
    });
    let source_reads: Vec<_> = source_reads
        .map(|entry| (entry.secret.as_deref(), entry.version))
        .collect();
    assert_eq!(source_reads, [(Some("db"), Some(1))]);

    // A deleted mount's secrets are also in the backups that follow its deletion.
    admin.succeed("mount delete kv --namespace team --yes");
    admin.succeed("backup -o two");
    admin.expect(
        "backup recover two db --from team/kv",
        2,
        &["several mounts", accessor],
    );
    admin.succeed(&format!("backup recover two db --from {accessor} --activate"));
    assert_eq!(admin.succeed("get db"), "first");
}

#[tokio::test]
async fn only_an_administrator_reaches_other_mounts() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    create_team(&admin, "precious");
    admin.succeed("backup -o one");
    let operator = admin.with_token(admin.succeed("token create --policy root --ttl 1h").trim());
    for arguments in [
        "--list",
        "db --from team/kv",
        "--prefix d --yes",
        &format!("db {TEAM_KV} --dry-run"),
    ] {
        operator.expect(
            &format!("backup recover one {arguments}"),
            4,
            &["only an administrator"],
        );
    }
    operator.succeed(&format!("backup recover one db {TEAM_KV}"));
}

#[tokio::test]
async fn a_prefix_brings_back_what_differs() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    for name in ["app/changed", "app/deleted", "app/destroyed", "app/same", "other"] {
        admin.succeed_with(&format!("put {name}"), "good");
    }
    admin.succeed("api delete secret/data/app/deleted --yes");
    admin.succeed("backup -o one");
    for name in ["app/changed", "other"] {
        admin.succeed_with(&format!("put {name} --activate"), "bad");
    }
    admin.succeed("secret destroy app/destroyed --yes");
    assert_eq!(
        column(&admin.json("backup recover one --list --prefix app/"), "version"),
        json!([1, null, 1, 1])
    );

    let recover = "backup recover one --prefix app/ --activate";
    admin.expect("backup recover one --prefix none/ --yes", 3, &["--list"]);
    admin.expect(recover, 2, &["--yes"]);
    admin.expect(
        &format!("{recover} --dry-run"),
        5,
        &["would become", "has since been destroyed", "1 of 4"],
    );
    assert_eq!(admin.succeed("get app/changed"), "bad");
    let outcomes = || column(&admin.json(&format!("{recover} --force --yes")), "outcome");
    assert_eq!(
        outcomes(),
        json!(["recovered", "skipped", "recovered", "unchanged"])
    );
    assert_eq!(
        outcomes(),
        json!(["unchanged", "skipped", "unchanged", "unchanged"])
    );
    for (name, value) in [
        ("app/changed", "good"),
        ("app/destroyed", "good"),
        ("other", "bad"),
    ] {
        assert_eq!(admin.succeed(&format!("get {name}")), value);
    }
    admin.expect("get app/deleted", 3, &[]);
}
