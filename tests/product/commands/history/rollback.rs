//! The version to which `secret rollback` returns.

use super::{Cli, last_id, put, start};
use conclave_proto::history::CHANGE_HEADER;
use conclave_testkit::{TestCluster, setec::send, vault::Vault};
use serde_json::json;

#[tokio::test]
async fn a_rollback_skips_staged_and_rolled_back_versions() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let roll_back = |name: &str| {
        let printed = admin.expect(&format!("secret rollback {name}"), 0, &[]);
        assert!(!printed.contains("Warning"), "{printed}");
        admin.succeed(&format!("get {name}"))
    };
    put(&admin, "app/db", "first");
    put(&admin, "app/db", "good");
    admin.succeed_with("put app/db", "typo");
    put(&admin, "app/db", "bad");
    assert_eq!(roll_back("app/db"), "good");
    put(&admin, "app/db", "bad again");
    admin.succeed("move app/db app/moved --yes");
    assert_eq!(roll_back("app/moved"), "good");
    assert_eq!(roll_back("app/moved"), "first");
    admin.expect("secret rollback app/moved", 5, &["secret activate"]);
}

#[tokio::test]
async fn a_guess_among_several_versions_needs_a_confirmation() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (admin, root) = (Cli::administrator(&cluster), Vault::root(&cluster));
    // History does not know which versions of an import were active.
    for number in 1..=3 {
        let request = root.request("POST", "secret/data/db");
        let request = request.body(json!({"data": {"number": number}}).to_string());
        send(request.header(CHANGE_HEADER, "key import"))
            .await
            .expect(200);
    }
    admin.expect("secret rollback db", 2, &["secret activate db VERSION", "--yes"]);
    admin.expect("secret rollback db --yes", 0, &["version 2 is active"]);
    admin.succeed("secret activate db 3");
    admin.expect("secret rollback db", 2, &["--yes"]);
    admin.expect("rollback db", 0, &["version 2 is active"]);
}

#[tokio::test]
async fn history_follows_a_secret_to_its_present_name_and_hides_the_others() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let developer = admin.with_rules(
        "developer",
        &[("secret/+/dev/*", "create read update delete list")],
    );
    put(&admin, "prod/db", "good");
    admin.succeed_with("put prod/db", "staged");
    put(&admin, "prod/db", "bad");
    put(&admin, "dev/promoted", "one");
    admin.succeed("move dev/promoted prod/promoted --yes");
    admin.succeed("move prod/db dev/first --yes");
    let undo = format!("undo {} --dry-run", last_id(&admin));
    developer.expect(&undo, 1, &["may not read the name"]);
    admin.succeed("move dev/first dev/db --yes");

    developer.expect(
        "secret history dev/db",
        0,
        &["dev/db: version 2 staged", "moved from dev/first"],
    );
    developer.expect(
        "secret history dev/first",
        0,
        &["moved from a name that you may not read"],
    );
    let printed = developer.expect("--json history", 0, &["dev/db"]);
    assert!(
        !printed.contains("prod/") && !printed.contains("promoted"),
        "{printed}"
    );
    for query in ["secret history prod/db", "history --prefix prod/"] {
        assert_eq!(developer.json(query)["changes"], json!([]), "{query}");
    }
    let printed = developer.expect("secret rollback dev/db", 0, &[]);
    assert!(!printed.contains("Warning"), "{printed}");
    assert_eq!(admin.succeed("get dev/db"), "good");
}
