//! `conclave api`.

use super::{Cli, start};
use conclave_testkit::terminal::Terminal;

#[tokio::test]
async fn json_reaches_the_node_and_returns_unchanged() {
    const OBJECT: &str = r#"{"z":123456789012345678901234567890,"a":{"price":1.10},"text":"a\nb"}"#;
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    let path = "secret/data/a?b#c%20ü";
    admin.save("data.json", format!("\u{feff}{OBJECT}\r\n"));
    admin.succeed(&format!(
        r#"api write {path} data:=@data.json options:={{"cas":0}}"#
    ));
    assert_eq!(admin.succeed("get a?b#c%20ü"), OBJECT);
    assert!(
        admin
            .succeed(&format!("api read /v1/{path} --json"))
            .contains(OBJECT)
    );
    admin.succeed_with(
        &format!("api patch {path} --body -"),
        r#"{"data": {"text": null}}"#,
    );
    for (arguments, expected) in [
        ("--field data.a.price", "1.10"),
        ("--field metadata.version", "2"),
        ("version=1 --field data.text", "a\nb"),
        ("version=1 --field data.text --json", "\"a\\nb\"\n"),
    ] {
        assert_eq!(admin.succeed(&format!("api read {path} {arguments}")), expected);
    }
    admin.expect(&format!("api read {path} --field data.text"), 3, &["no field"]);
    assert_eq!(admin.succeed("api list secret/metadata"), "a?b#c%20ü\n");

    admin.expect(&format!("api delete {path}"), 2, &["--yes"]);
    admin.succeed(&format!("api delete {path} --yes"));
    admin.expect(&format!("api read {path}"), 3, &["deleted or destroyed"]);
    admin.succeed(&format!(
        "api write {} versions=2",
        path.replace("/data/", "/undelete/")
    ));
    admin.expect(
        &format!("api read {path}"),
        0,
        &["123456789012345678901234567890"],
    );
}

#[tokio::test]
async fn secrets_come_only_from_files_and_standard_input() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("mount create old --kv-version 1");
    for arguments in [
        "write old/app key=hunter2",
        r#"write secret/data/app data:={"a":"hunter2"}"#,
        "write auth/userpass/users/ada password=hunter2",
        "write old/app hunter2",
        "read auth/token/lookup token=hunter2",
        "read auth/token/lookup?token=hunter2",
    ] {
        let printed = admin.expect(&format!("api {arguments}"), 2, &[]);
        assert!(!printed.contains("hunter2"), "{printed}");
    }
    admin.expect("api write old/app a=- b=-", 2, &["only one value"]);
    admin.expect("api write old/app a=-", 5, &["standard input is empty"]);
    admin.expect("api list old", 3, &[]);

    admin.save("line", "\u{feff} pass word \r\n");
    admin.save("lines", "a\nb\n");
    admin.save("body.json", "{ \"first\": 1 }\n");
    admin.succeed_with(
        "api write old/app --body body.json line=@line lines=@lines typed=-",
        "c\n",
    );
    let expected = r#"{"first":1,"line":" pass word ","lines":"a\nb\n","typed":"c"}"#;
    assert_eq!(admin.succeed("get --mount old app"), expected);
    admin.expect("api write old/app --body body.json first=@line", 5, &[]);
    admin.expect("api write old/app --body lines", 5, &["not JSON"]);

    if Terminal::is_available() {
        let mut terminal = Terminal::run(&cluster, &["api", "write", "old/typed", "value=-"]).await;
        terminal.answer_hidden("value: ", "hunter2").await;
        let (screen, code) = terminal.wait_for_exit().await;
        assert!(code == 0 && !screen.contains("hunter2"), "{screen}");
        assert_eq!(admin.succeed("get --mount old typed"), "hunter2");
    }
}

#[tokio::test]
async fn every_kind_of_response_is_printed() {
    let cluster = start().await;
    let admin = Cli::administrator(&cluster);
    admin.succeed("auth enable approle");
    for (arguments, code, part) in [
        (
            "write auth/approle/role/web tll=1h",
            0,
            "Warning: Endpoint ignored these unrecognized parameters: [tll]",
        ),
        ("write auth/approle/role/web tll=1h --json", 0, r#"{"warning":"#),
        ("write auth/approle/role/web token_ttl=soon", 5, "token_ttl"),
        ("read auth/approle/role/web", 0, "bind_secret_id"),
        ("write auth/approle/role/web token_ttl=1h", 0, "Done."),
        ("describe auth/approle/role/web", 0, "## PARAMETERS"),
        ("describe auth/approle/", 0, "## PATHS"),
        ("read --no-token sys/health --field sealed", 0, "false"),
        ("read --no-token sys/auth", 4, "no token"),
        ("read sys/metrics format=prometheus", 0, "# TYPE "),
        ("read secret/app", 3, "secret/data/"),
        ("read absent/app", 3, "no handler"),
        ("read sys/../auth", 2, "nothing was sent"),
    ] {
        admin.expect(&format!("api {arguments}"), code, &[part]);
    }
    assert_eq!(admin.succeed("api write auth/approle/role/web --json"), "{}\n");
    admin.save("secret-id", "unknown");
    admin.expect(
        "api write auth/approle/role/web/secret-id/lookup secret_id=@secret-id",
        0,
        &["The response has no data."],
    );
    let snapshot = admin.run("api read sys/storage/raft/snapshot", "");
    assert!(
        snapshot.status.success(),
        "{:?}",
        String::from_utf8_lossy(&snapshot.stderr)
    );
    admin.save("snapshot", snapshot.stdout);
    admin.succeed("backup verify snapshot");
}
