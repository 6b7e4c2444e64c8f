//! `conclave move`, `copy`, `diff` and `delete --prefix`.

use super::{Cli, assert_last_change, put_all, put_single_read, start};
use conclave_testkit::terminal::Terminal;

#[tokio::test]
async fn a_move_keeps_versions_and_overwrites_nothing() {
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    put_all(
        &cli,
        &[
            ("old/a", "1"),
            ("old/a", "2"),
            ("old/sub/b", "b"),
            ("older/c", "c"),
            ("new/sub/b", "theirs"),
        ],
    );
    cli.succeed_with("put old/a", "staged");
    cli.succeed("secret update old/a --set owner=web");
    put_single_read(&cluster, "old", "once").await;
    cli.succeed("get old/a");

    cli.expect(
        "move old/ new/ --yes",
        5,
        &["new/sub/b already exists", "CONSUMER", "nothing was done"],
    );
    cli.expect("move old/ new/ --skip-blocked", 2, &["--yes"]);
    cli.expect("move old/ new/ --skip-blocked --dry-run", 0, &["with 3 versions"]);
    cli.expect("get new/a", 3, &[]);
    cli.expect("move old/ new/ --skip-blocked --yes", 0, &["2 secrets changed"]);
    assert_last_change(&cli, "move", 2);
    for (arguments, value) in [
        ("a", "2"),
        ("a --version 1", "1"),
        ("a --version 3", "staged"),
        ("once", "once"),
        ("sub/b", "theirs"),
    ] {
        assert_eq!(cli.succeed(&format!("get new/{arguments}")), value);
    }
    cli.expect("secret show new/a --long", 0, &["owner=web"]);
    cli.expect("get old/a", 3, &[]);

    cli.succeed("move new/sub/b other/ --yes");
    // A client that polls `new/sub/b` would take another value for the version 1 that it has.
    cli.expect(
        "move old/ new/ --dry-run",
        5,
        &["1 blocked", "same version numbers"],
    );
    cli.expect("move old/ new/ --yes", 5, &["same version numbers"]);
    assert_eq!(cli.succeed("get old/sub/b"), "b");
    assert_eq!(cli.succeed("get other/b"), "theirs");
    assert_eq!(cli.succeed("get older/c"), "c");
    cli.expect("move new/ new/inner/ --yes", 5, &["inside"]);
    cli.expect("move new other --yes", 3, &["slash"]);
    cli.succeed("mount create team");
    cli.expect("move new/ team//new/ --yes", 5, &["conclave copy"]);
}

#[tokio::test]
async fn an_interrupted_move_resumes() {
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    let secrets = [("old/a", "a"), ("old/b", "b"), ("old/c", "c"), ("old/d", "d")];
    put_all(&cli, &secrets);
    let writer = cli.with_rules("writer", &[("secret/*", "create read update delete list")]);
    // Each token has one more use, until one runs out between the writes.
    let moved_count = (1..50).find_map(|uses| {
        let token = cli.succeed(&format!("token create --policy writer --uses {uses}"));
        let printed = cli
            .with_token(token.trim())
            .expect("move old/ new/ --yes", 4, &[]);
        assert!(!printed.contains("policies"), "{printed}");
        (1..4).find(|count| printed.contains(&format!("{count} of 4 steps are done")))
    });
    let moved_count: usize = moved_count.expect("an interrupted move");
    assert_last_change(&cli, "move", moved_count);

    writer.succeed("move old/ new/ --yes");
    assert_last_change(&cli, "move", secrets.len() - moved_count);
    for (_, name) in secrets {
        assert_eq!(cli.succeed(&format!("get new/{name}")), name);
        cli.expect(&format!("get old/{name}"), 3, &[]);
    }
}

#[tokio::test]
async fn a_move_needs_to_read_the_source_and_to_write_the_destination() {
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    put_all(&cli, &[("old/a", "1")]);
    let everything = ("secret/*", "create read update delete list");
    let blind = cli.with_rules(
        "blind",
        &[everything, ("secret/data/old/*", "create update delete")],
    );
    let outsider = cli.with_rules("outsider", &[everything, ("secret/data/new/*", "read")]);
    for token in [blind, outsider] {
        token.expect("move old/ new/ --dry-run", 4, &["nothing was done"]);
        token.expect("move old/ new/ --yes", 4, &["nothing was done"]);
    }
    let writer = cli.with_rules("writer", &[everything]);
    writer.expect(
        "move old/ new/ --yes",
        0,
        &["unknown (it takes the audit permission)"],
    );
    assert_eq!(cli.succeed("get new/a"), "1");
}

#[tokio::test]
async fn a_copy_reaches_other_mounts_and_diff_shows_values_only_on_request() {
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    cli.succeed("mount create team");
    put_all(
        &cli,
        &[
            ("dev/a", "hunter2"),
            ("dev/b", "b"),
            ("team//qa/a", "other"),
            ("team//qa/c", "c"),
        ],
    );
    cli.succeed_with("put dev/binary", [0xff, 0]);
    put_single_read(&cluster, "dev", "once").await;

    let printed = cli.expect(
        "diff dev/ team//qa/ --exit-code",
        1,
        &["different", "only in dev/", "only in team//qa/"],
    );
    assert!(!printed.contains("hunter2"), "{printed}");
    cli.expect(
        "diff dev/ team//qa/ --values",
        0,
        &["-hunter2", "+other", "not shown"],
    );
    cli.expect("copy dev/ team//qa/ --yes", 5, &["read limit"]);
    cli.expect(
        "copy dev/ team//qa/ --yes --skip-blocked",
        0,
        &["2 create, 1 update"],
    );
    assert_last_change(&cli, "copy", 3);
    cli.expect(
        "copy dev/ team//qa/ --skip-blocked",
        0,
        &["3 unchanged", "Nothing to do"],
    );
    cli.expect("diff dev/binary team//qa/ --exit-code", 0, &["1 of 1"]);
    assert_eq!(cli.succeed("get team//qa/c"), "c");
    assert_eq!(cli.succeed("get dev/once"), "once");
}

#[tokio::test]
async fn a_directory_is_deleted_only_in_a_chosen_way() {
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    put_all(&cli, &[("app/a", "a"), ("app/b", "b"), ("apple", "c")]);
    cli.expect("delete --prefix app --yes", 2, &["--soft", "--destroy"]);
    cli.expect("delete app/a --dry-run --yes", 2, &["--soft", "--destroy"]);
    cli.expect("delete --prefix app --soft --yes", 0, &["2 secrets changed"]);
    assert_last_change(&cli, "delete", 2);
    cli.expect("get app/a", 3, &[]);
    cli.expect("delete --prefix app --soft --yes", 0, &["Nothing to do"]);
    cli.succeed("secret restore app/a");
    cli.succeed("secret update app/a --protected true");
    cli.expect("delete --prefix app --destroy --yes", 5, &["protected"]);
    cli.succeed("secret update app/a --protected false");
    assert_eq!(
        cli.json("delete --prefix app --destroy --yes")["steps"][1]["outcome"],
        "done"
    );
    assert_last_change(&cli, "delete", 2);
    cli.expect("delete --prefix app --destroy --yes", 3, &[]);
    cli.succeed("delete --prefix app --destroy --yes --if-exists");
    assert_eq!(cli.succeed("get apple"), "c");
}

#[tokio::test]
async fn a_secret_that_changes_during_the_review_stays() {
    if !Terminal::is_available() {
        return;
    }
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    put_all(&cli, &[("app/a", "a"), ("source/a", "s")]);
    // Even a staged version would be lost, or move unreviewed.
    for (line, change) in [
        ("delete --prefix app/ --destroy", "put app/a"),
        ("delete --prefix app/ --soft", "put app/a --activate"),
        ("move app/ new/", "put app/a"),
        ("copy source/ app/", "put app/a --activate"),
    ] {
        let mut terminal = Terminal::run(&cluster, &Vec::from_iter(line.split(' '))).await;
        terminal.wait_for("to continue: ").await;
        cli.succeed_with(change, line);
        let active = cli.succeed("get app/a");
        terminal.answer("to continue: ", "yes").await;
        let (screen, code) = terminal.wait_for_exit().await;
        assert!(code == 5 && screen.contains("0 of 1 steps"), "{line}: {screen}");
        assert_eq!(cli.succeed("get app/a"), active, "{line}");
    }
}
