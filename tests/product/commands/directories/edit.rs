//! `conclave edit`, with shell scripts as editors.

use super::{Cli, assert_last_change, put_all, put_single_read, start};
use conclave_testkit::{BINARY, TestCluster, eventually, terminal::Terminal};
use std::{
    fs,
    io::Write,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

/// The CLI with an editor that runs `script` on the file `$1`, and notes that path in the file `edited`.
fn with_editor(cluster: &TestCluster, script: &str) -> Command {
    let script = format!("printf %s \"$1\" > edited\n{script}");
    fs::write(cluster.path().join("editor.sh"), script).expect("the script is written");
    let mut command = cluster.command();
    command.current_dir(cluster.path()).env_remove("VISUAL");
    command.env("PROGRAM", *BINARY);
    command
        .env("EDITOR", "/bin/sh editor.sh")
        .env("PATH", "/usr/bin:/bin");
    command
}

#[track_caller]
fn edit(cluster: &TestCluster, name: &str, script: &str, code: i32) -> String {
    let output = with_editor(cluster, script)
        .args(["edit", name, "--yes"])
        .output()
        .expect("it runs");
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    assert_eq!(output.status.code(), Some(code), "{printed}");
    printed
}

#[tokio::test]
async fn only_the_edits_are_written() {
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    let untouched = [
        "no",
        "",
        " a ",
        "a #b",
        "it's: \"x\"",
        "a\n b\n\nc\n",
        "\r\n\0\u{202e}\u{85}",
        "{\"a\": 1}",
        "\n\n",
        "null",
    ];
    for (position, value) in untouched.iter().enumerate() {
        cli.succeed_with(&format!("put app/u/{position}"), value);
    }
    cli.succeed_with("put app/binary", [0xff]);
    put_single_read(&cluster, "app", "once").await;
    put_all(&cli, &[("app/A", "old-value"), ("app/B", "b")]);

    let script = r#"sed -i 's/^A: .*/A: 0123/; /^B:/d' "$1"; echo 'C: hunter2' >> "$1""#;
    let printed = edit(&cluster, "app/", script, 0);
    assert_last_change(&cli, "edit", 3);
    assert!(
        printed.contains("Plan: 1 create, 1 soft-delete, 1 update."),
        "{printed}"
    );
    assert!(
        !printed.contains("hunter2") && !printed.contains("old-value"),
        "{printed}"
    );
    for (name, value) in [("A", "0123"), ("C", "hunter2"), ("once", "once")] {
        assert_eq!(cli.succeed(&format!("get app/{name}")), value);
    }
    cli.expect("get app/B", 3, &[]);

    edit(&cluster, "app/A", r#"echo new > "$1""#, 0);
    assert_eq!(cli.succeed("get app/A"), "new");
    assert!(edit(&cluster, "app/binary", "", 5).contains("binary"));
    assert!(edit(&cluster, "app", "", 3).contains("slash"));
    assert!(edit(&cluster, "app/", r#": > "$1""#, 1).contains("empty"));
    let concurrent = r#"printf theirs | "$PROGRAM" put app/A --activate; echo mine > "$1""#;
    assert!(edit(&cluster, "app/A", concurrent, 5).contains("while you edited"));
    assert_eq!(cli.succeed("get app/A"), "theirs");
}

#[tokio::test]
async fn no_file_stays_however_the_command_ends() {
    let cluster = start().await;
    put_all(&Cli::administrator(&cluster), &[("app/A", "a")]);
    for ending in ["", "kill -SEGV $$", "kill -TERM $CLI", "kill -KILL $CLI"] {
        let script = format!("cp \"$1\" \"$1.swp\"; read -r CLI\n{ending}");
        let mut command = with_editor(&cluster, &script);
        let mut child = command
            .args(["edit", "app/", "--yes"])
            .stdin(Stdio::piped())
            .spawn()
            .expect("it starts");
        let line = format!("{}\n", child.id());
        child
            .stdin
            .as_mut()
            .expect("a pipe")
            .write_all(line.as_bytes())
            .expect("the editor reads");
        assert_eq!(
            child.wait().expect("it exits").success(),
            ending.is_empty(),
            "{ending}"
        );
        let file = fs::read_to_string(cluster.path().join("edited")).expect("the editor ran");
        let directory = Path::new(&file).parent().expect("a directory");
        eventually("the directory is removed", Duration::from_secs(10), async || {
            if directory.exists() {
                Err(format!("after {ending:?}"))
            } else {
                Ok(())
            }
        })
        .await;
    }
}

#[tokio::test]
async fn edits_survive_a_parse_error_and_a_conflict() {
    if !Terminal::is_available() {
        return;
    }
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    put_all(&cli, &[("app/A", "a")]);
    let script = r#"if grep -q broken "$1"; then sed -i /broken/d "$1"; else
        sed -i 's/^A: a/A: mine/' "$1"; echo 'B: "broken' >> "$1"; fi"#;
    let mut terminal = Terminal::start(&with_editor(&cluster, script), &["edit", "app/", "--yes"]).await;
    terminal.wait_for("not valid YAML").await;
    put_all(&cli, &[("app/A", "theirs")]);
    terminal.answer("\"discard\": ", "").await;
    terminal.wait_for("CONFLICT: version 2").await;
    terminal.answer("to continue: ", "yes").await;
    let (screen, code) = terminal.wait_for_exit().await;
    assert_eq!(code, 0, "{screen}");
    assert_eq!(cli.succeed("get app/A"), "mine");
}
