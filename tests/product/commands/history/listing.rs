//! `conclave history`, and the history of one object.

use super::{Cli, last_change, last_id, put, start, write_policy};
use serde_json::json;

#[tokio::test]
async fn a_command_is_one_change_whose_title_has_no_argument() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.save("app.env", "A=1\nB=2\nC=3\n");
    admin.succeed("import env app.env --prefix app/");
    let change = last_change(&admin);
    assert_eq!(
        (&change["title"], &change["event_count"]),
        (&json!("import env"), &json!(3))
    );
    admin.expect("history --since 1h", 0, &["import env", "(and 2 more)"]);
    admin.expect(
        &format!("history show {}", last_id(&admin)),
        0,
        &["app/A", "app/B", "app/C"],
    );
    admin.expect("history show 0000000000000000", 3, &["no change"]);

    admin.succeed("team create web --read app/");
    let change = last_change(&admin);
    assert_eq!(change["title"], "team create");
    let subjects = change["events"].to_string();
    assert!(
        subjects.contains("policy team-web") && subjects.contains("group team-web"),
        "{subjects}"
    );
}

#[tokio::test]
async fn options_select_changes() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    put(&admin, "app/db", "one");
    put(&admin, "other/db", "one");
    write_policy(&admin, "web", "web");
    for (options, subject) in [
        ("--prefix app/", "app/db"),
        ("--kind secret --name other/db", "other/db"),
        ("--kind policy", "policy web"),
    ] {
        let changes = admin.json(&format!("history {options}"))["changes"].take();
        assert_eq!(changes.as_array().map(Vec::len), Some(1), "{options}: {changes}");
        assert_eq!(changes[0]["events"][0]["subject"], subject);
    }
    admin.expect("history --limit 1", 0, &["older changes"]);
    admin.expect("history --until 1h", 0, &["no such change"]);
    admin.expect("history --kind policy --prefix a", 2, &["--name"]);
    admin.expect("history --namespace eu", 2, &["--kind"]);
    let reader = admin.with_rules("reader", &[("secret/metadata/app/*", "read")]);
    reader.expect("history --prefix other/", 0, &["there may have been one"]);
    let printed = reader.expect("history", 0, &["app/db", "Without `audit`"]);
    assert!(!printed.contains("other/db"), "{printed}");
}

#[tokio::test]
async fn an_object_shows_its_lines_fields_and_members() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    for directory in ["web", "payroll", "web"] {
        write_policy(&admin, "web", directory);
    }
    let lines = [
        "+ path \"secret/data/payroll/*\"",
        "- path \"secret/data/payroll/*\"",
    ];
    admin.expect("policy history web", 0, &lines);

    admin.succeed("auth create userpass");
    admin.add_user("ada", "token_policies=web");
    admin.succeed("group create ops");
    admin.succeed("group update ops --add-member user:ada");
    admin.expect("group history ops", 0, &["+ member ", "group update"]);
    admin.expect(
        "user history ada",
        0,
        &["user ada", "+ token_policies: [\"web\"]", "person ada: created"],
    );
    admin.succeed("app create shop --approle --read app/");
    admin.expect("app history shop", 0, &["policy app-shop", "role shop"]);
}

#[tokio::test]
async fn lowering_the_retention_needs_a_confirmation() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.expect("history retention --max-age 30d", 2, &["--yes"]);
    admin.expect("history retention", 0, &["400 days"]);
    admin.expect("history retention --max-age 500d", 0, &["500 days"]);
    assert_eq!(
        admin.json("history retention --max-age 30d --yes")["keep_days"],
        30
    );
}

#[tokio::test]
async fn mounts_and_namespaces_are_moved_and_restored() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("namespace create team");
    let steps: [(&str, &[&str]); 8] = [
        ("api delete sys/mounts/secret --yes", &["mount secret/: deleted"]),
        ("mount restore secret", &["mount secret/: restored"]),
        (
            "mount move secret old --yes",
            &["mount old/: moved from secret/", "mount secret/: moved to old/"],
        ),
        ("mount create kv", &["mount kv/: created"]),
        ("mount delete kv --yes", &["mount kv/: deleted"]),
        ("mount restore kv --to new", &["mount new/: restored from kv/"]),
        ("namespace delete team --yes", &["namespace team: deleted"]),
        ("namespace restore team", &["namespace team: restored"]),
    ];
    for (command, expected) in steps {
        admin.succeed(command);
        let change = last_change(&admin);
        assert_eq!(change["event_count"], expected.len(), "{command}: {change}");
        admin.expect(&format!("history show {}", last_id(&admin)), 0, expected);
    }
}
