//! The client for laptops: the binary `conclave-client`, which is installed as `conclave`.

use conclave_testkit::{BINARY, TestCluster};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    io::Write,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

/// The commands that the client lacks.
const FULL_ONLY: &[&str] = &[
    "audit archive",
    "audit export",
    "audit mirror",
    "audit show",
    "audit verify",
    "backup list",
    "backup recover",
    "backup verify",
    "bench",
    "cluster recover",
    "cluster repair",
    "config",
    "dev",
    "init install",
    "kubernetes",
    "restore",
    "server",
];

#[tokio::test]
async fn everyday_and_administrative_commands_work() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let succeed = |line: &str| stdout(run_against(&cluster, line, ""));

    stdout(run_against(&cluster, "put app/DB_PASSWORD", "hunter2"));
    assert_eq!(succeed("get app/DB_PASSWORD"), "hunter2");
    assert!(succeed("list").contains("app/DB_PASSWORD"));
    assert_eq!(succeed("run --prefix app/ -- printenv DB_PASSWORD"), "hunter2\n");
    // With --watch, the client starts itself again as the launcher.
    let script = "cat \"$KEY\"; exit 7";
    let watched = run_against(&cluster, "run --watch --file KEY=app/DB_PASSWORD -- sh", script);
    assert_eq!(
        (watched.status.code(), &watched.stdout[..]),
        (Some(7), &b"hunter2"[..])
    );

    let policy = r#"path "secret/data/app/*" { capabilities = ["read"] }"#;
    stdout(run_against(&cluster, "policy write app-reader -", policy));
    assert!(cluster.succeed(&["policy", "list"]).contains("app-reader"));
    assert!(succeed("audit list --secret app/DB_PASSWORD").contains("app/DB_PASSWORD"));
    assert!(succeed("cluster list").contains("node-1"));
    assert!(succeed("status").contains("node-1"));

    let missing = run_against(&cluster, "--json get app/missing", "");
    assert_eq!(missing.status.code(), Some(3));
    assert_eq!(json(&missing.stderr)["error"]["code"], "not_found");
}

#[tokio::test]
async fn a_backup_is_reported_as_unverified_and_replaces_nothing() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("prod.backup");
    let line = format!("--json backup -o {}", file.display());

    let summary = json(stdout(run_against(&cluster, &line, "")).as_bytes());
    let backup = fs::read(&file).expect("the backup");
    assert_eq!(summary["verified"], false);
    assert_eq!(summary["bytes"], backup.len());
    assert_eq!(
        fs::metadata(&file).expect("the backup").permissions().mode() & 0o777,
        0o600
    );
    cluster.succeed(&["backup", "verify", file.to_str().expect("UTF-8")]);

    assert_eq!(run_against(&cluster, &line, "").status.code(), Some(5));
    assert_eq!(fs::read(&file).expect("the backup"), backup);
    assert_eq!(fs::read_dir(directory.path()).expect("the directory").count(), 1);
}

#[test]
fn a_missing_command_needs_the_full_build() {
    for command in FULL_ONLY {
        let message = format!("`conclave {command}` needs the full build");
        for line in [
            format!("{command} --config node.toml"),
            format!("{command} --help"),
            format!("help {command}"),
        ] {
            let output = run(&client(), &line);
            assert_eq!(output.status.code(), Some(2), "{line}: {output:?}");
            assert!(
                String::from_utf8_lossy(&output.stderr).contains(&message),
                "{line}: {output:?}"
            );
        }
        let error = &json(&run(&client(), &format!("--json {command}")).stderr)["error"];
        assert_eq!(error["code"], "usage");
        assert!(error["message"].as_str().expect("a message").contains(&message));
    }
    let typo = run(&client(), "audit lst");
    assert!(
        String::from_utf8_lossy(&typo.stderr).contains("unrecognized subcommand"),
        "{typo:?}"
    );
    let wrong_option = run(Path::new(*BINARY), "server --nothing");
    assert!(
        String::from_utf8_lossy(&wrong_option.stderr).contains("unexpected argument"),
        "{wrong_option:?}"
    );
}

/// Compares man pages, because one run writes the help of every command.
#[test]
fn the_help_is_that_of_the_full_build_without_its_commands() {
    let (mut expected, mut pages) = (manual(Path::new(*BINARY)), manual(&client()));
    let mut parents = BTreeSet::new();
    for command in FULL_ONLY {
        let page = format!("conclave-{}", command.replace(' ', "-"));
        assert!(expected.remove(&page).is_some(), "{command} does not exist");
        expected.retain(|name, _| !name.starts_with(&format!("{page}-")));
        parents.insert(page.rsplit_once('-').expect("a parent").0.to_owned());
    }
    assert_eq!(Vec::from_iter(pages.keys()), Vec::from_iter(expected.keys()));

    pages.retain(|name, _| !parents.contains(name));
    for (name, page) in &pages {
        assert_eq!(*page, expected[name], "{name}");
    }
    for parent in parents {
        let line = parent.replace('-', " ").replacen("conclave", "help", 1);
        let help = stdout(run(&client(), &line));
        assert!(help.contains("\nUsage: conclave "), "{help}");
        for command in FULL_ONLY {
            assert!(!help.contains(&format!("\n  conclave {command}")), "{help}");
        }
    }
}

/// The client that Cargo built with this test program.
pub(crate) fn client() -> PathBuf {
    let test_program = env::current_exe().expect("the path of the test program");
    let profile_directory = test_program.ancestors().nth(2).expect("Cargo's target directory");
    let client = profile_directory.join("conclave-client");
    assert!(
        client.is_file(),
        "run the tests with `make test`, which builds {}",
        client.display()
    );
    client
}

fn run(program: &Path, line: &str) -> Output {
    let output = Command::new(program).args(line.split(' ')).env_clear().output();
    output.expect("it runs")
}

/// Runs the client as the administrator, with this standard input.
fn run_against(cluster: &TestCluster, line: &str, input: &str) -> Output {
    let full_command = cluster.command();
    let variables = full_command
        .get_envs()
        .filter_map(|(name, value)| Some((name, value?)));
    let mut child = Command::new(client())
        .args(line.split(' '))
        .env_clear()
        .env("PATH", env::var_os("PATH").expect("a PATH"))
        .envs(variables)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    let mut stdin = child.stdin.take().expect("a pipe");
    stdin.write_all(input.as_bytes()).expect("it reads its input");
    drop(stdin);
    child.wait_with_output().expect("it exits")
}

/// A program's man pages by name.
fn manual(program: &Path) -> BTreeMap<String, String> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    stdout(run(program, &format!("manual {}", directory.path().display())));
    let entries = fs::read_dir(directory.path()).expect("the directory");
    let pages = entries.map(|entry| {
        let path = entry.expect("an entry").path();
        let name = path.file_stem().expect("a name").to_string_lossy().into_owned();
        (name, fs::read_to_string(&path).expect("a man page"))
    });
    pages.collect()
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

fn json(bytes: &[u8]) -> Value {
    serde_json::from_slice(bytes)
        .unwrap_or_else(|error| panic!("{error}: {}", String::from_utf8_lossy(bytes)))
}
