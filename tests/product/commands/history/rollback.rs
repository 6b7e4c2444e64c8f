//! The version to which `secret rollback` returns.

use super::{Cli, put, start};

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
