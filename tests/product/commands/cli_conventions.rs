//! What all commands share: grouped help with examples, units, color and shell completion.

use conclave_testkit::{BINARY, TestCluster, programs::assert_succeeded, terminal::Terminal};
use serde_json::Value;
use std::{fs, process::Command};

#[test]
fn the_help_has_groups_and_examples() {
    let help = |arguments: &[&str]| {
        let output = Command::new(*BINARY)
            .args(arguments)
            .env_clear()
            .output()
            .expect("it runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    let overview = help(&["--help"]);
    for part in [
        "\nEvery day:\n  login ",
        "conclave help --all",
        "--json",
        "\nExamples:\n",
    ] {
        assert!(overview.contains(part), "{part:?} is not in {overview}");
    }
    let limit = help(&["audit", "limit", "-h"]);
    assert!(
        limit.contains("\n  conclave audit limit --max-size 10GiB"),
        "{limit}"
    );
    assert!(!limit.contains("--keep-days"), "{limit}");
}

#[test]
fn color_follows_the_environment() {
    for arguments in [&["--help"][..], &["backup", "verify", "/nonexistent"]] {
        let is_colored = |variables: &[&str]| {
            let mut command = Command::new(*BINARY);
            command
                .args(arguments)
                .env_clear()
                .envs(variables.iter().map(|name| (name, "1")));
            let output = command.output().expect("it runs");
            [output.stdout, output.stderr].concat().contains(&0x1b)
        };
        assert!(!is_colored(&[]), "{arguments:?}");
        assert!(is_colored(&["CLICOLOR_FORCE"]), "{arguments:?}");
        assert!(!is_colored(&["CLICOLOR_FORCE", "NO_COLOR"]), "{arguments:?}");
    }
}

#[tokio::test]
async fn sizes_and_durations_reach_the_cluster() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    cluster.succeed(&[
        "audit",
        "limit",
        "--max-size",
        "1.5GiB",
        "--max-age",
        "2w",
        "--yes",
    ]);
    let limit: Value = serde_json::from_str(&cluster.succeed(&["audit", "limit", "--json"])).expect("JSON");
    assert_eq!(limit["limit_bytes"], 3_u64 << 29);
    assert_eq!(limit["keep_days"], 14);
    let rounded = cluster.run(&["audit", "limit", "--max-age", "36h", "--yes"]);
    assert_eq!(rounded.status.code(), Some(2), "{rounded:?}");

    let directory = tempfile::tempdir().expect("a temporary directory");
    let backup = directory.path().join("cluster.backup");
    let backup = backup.to_str().expect("text");
    cluster.succeed(&["backup", "-o", backup, "--timeout", "1m"]);
    cluster.succeed(&["backup", "verify", backup]);
}

#[tokio::test]
async fn new_spellings_are_strict_and_released_ones_keep_their_exit_codes() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let key: Value = serde_json::from_str(&cluster.succeed(&["key", "add", "--json"])).expect("JSON");
    for (line, code) in [
        ("key delete ID", 2),
        ("keys delete ID", 0),
        ("device delete gone", 2),
        ("devices delete gone", 3),
        ("device rm gone --yes", 3),
        ("device delete gone --yes --if-exists", 0),
        ("key delete ID --yes", 3),
        ("key delete ID --yes --if-exists", 0),
        ("seal remove gone --yes", 5),
        ("seal delete gone --yes", 3),
        ("seal delete gone --yes --if-exists", 0),
        ("seal delete file --yes --if-exists", 5),
        ("tls rotate --after-leak", 2),
        ("--timeout 1m tls ls", 0),
        ("--timeout 1m version", 2),
        ("put name value", 2),
        ("get name", 3),
    ] {
        let line = line.replace("ID", key["id"].as_str().expect("an ID"));
        let output = cluster.run(&Vec::from_iter(line.split(' ')));
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
    }

    let directory = tempfile::tempdir().expect("a temporary directory");
    let base = directory.path().join("web").display().to_string();
    cluster.succeed(&["pki", "setup", "--domain", "example.com"]);
    cluster.succeed(&["pki", "issue", "www.example.com", "--output", &base]);
    for (noun, result) in [("tls", "did not revoke it at its CA"), ("pki", "is revoked.")] {
        let text = cluster.succeed(&[noun, "revoke", &format!("{base}.pem")]);
        assert!(text.contains(result), "{text}");
    }
}

#[tokio::test]
async fn bash_completes_commands_contexts_and_secret_names() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (value, contexts) = (
        directory.path().join("value"),
        directory.path().join("contexts.toml"),
    );
    fs::write(&value, "x").expect("the file is written");
    for name in ["app/db", "app/prod/db", "app/prod/key", "host:a", "odd$(name)"] {
        cluster.succeed(&["put", name, "--file", value.to_str().expect("text")]);
    }
    let mut set = cluster.command();
    set.env("CONCLAVE_CONTEXTS_FILE", &contexts);
    set.args([
        "context",
        "create",
        "staging",
        "--addresses",
        &cluster.api(0),
        "--ca",
    ]);
    set.arg(cluster.layout().ca_certificate());
    assert_succeeded("context create", &set.output().expect("it runs"));

    // Calls the function as bash does: with the line, and with the part of the last word that bash would replace.
    let complete = |line: &str, replaced: &str| {
        let script = r#"conclave() { "$PROGRAM" "$@"; }
            eval "$(conclave completions bash)"
            COMP_LINE=$1 COMP_POINT=${#1} COMP_WORDS=($1)
            COMP_CWORD=$((${#COMP_WORDS[@]} - 1))
            _conclave conclave "$2" "${COMP_WORDS[COMP_CWORD - 1]}"
            printf '%s\n' "${COMPREPLY[@]}""#;
        let configured = cluster.command();
        let mut bash = Command::new("bash");
        bash.envs(
            configured
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        );
        bash.env("PROGRAM", *BINARY)
            .env("CONCLAVE_CONTEXTS_FILE", &contexts);
        let output = bash
            .args(["-c", script, "bash", line, replaced])
            .output()
            .expect("bash runs");
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    for (line, replaced, expected) in [
        ("conclave secret rollb", "rollb", "rollback\n"),
        ("conclave rollb", "rollb", "\n"),
        ("conclave --timeout 5s secret show a", "a", "app/\n"),
        ("conclave get a", "a", "app/\n"),
        ("conclave get app/", "app/", "app/db\napp/prod/\n"),
        ("conclave run --prefix app/p", "app/p", "app/prod/\n"),
        ("conclave run --env DB=app/d", "app/d", "app/db\n"),
        ("conclave info host:", "", "a\n"),
        ("conclave get od", "od", "odd\\$\\(name\\)\n"),
        ("conclave context use ", "", "staging\n"),
        ("conclave status --context=st", "st", "staging\n"),
        ("conclave get --mount missing a", "a", "\n"),
    ] {
        assert_eq!(complete(line, replaced), expected, "{line}");
    }
}

#[tokio::test]
async fn a_terminal_gets_questions_names_and_a_progress_bar() {
    if !Terminal::is_available() {
        return;
    }
    let cluster = TestCluster::builder().nodes(1).start().await;
    let mut environment = cluster.command();
    environment.env("TERM", "xterm").env("NO_COLOR", "1");
    let key: Value = serde_json::from_str(&cluster.succeed(&["key", "create", "--json"])).expect("JSON");
    let id = key["id"].as_str().expect("an ID");
    for (reply, code, is_kept) in [("no", 1, true), ("yes", 0, false)] {
        let mut terminal = Terminal::start(&environment, &["key", "delete", id]).await;
        terminal.answer("to continue: ", reply).await;
        let (screen, exit_code) = terminal.wait_for_exit().await;
        assert_eq!(exit_code, code, "{screen}");
        assert_eq!(
            cluster.succeed(&["key", "list"]).contains(id),
            is_kept,
            "{screen}"
        );
    }

    let mut terminal = Terminal::start(&environment, &["cluster", "remove", "node-1"]).await;
    terminal.answer("Member node-1 (ID ", "no").await;
    assert_eq!(terminal.wait_for_exit().await.1, 1);

    let bench = [
        "bench",
        "get",
        "--secrets=1",
        "--clients=1",
        "--rate=5",
        "--duration=1h",
    ];
    let mut terminal = Terminal::start(&environment, &bench).await;
    terminal.wait_for("% ETA ").await;
    terminal.interrupt().await;
    terminal.wait_for_exit().await;
}
