//! Project files and their approval.

use super::{assert_fails, cluster_with, printed, rotate};
use conclave_testkit::{TestCluster, terminal::Terminal, vault::Vault};
use serde_json::{Value, json};
use std::{
    fs,
    os::unix::fs::{chown, symlink},
    path::{Path, PathBuf},
    process::Command,
};

const FILE: &str = ".conclave.toml";
const PROJECT: &str = r#"default_stage = "dev"

[stages.dev]
prefixes = ["common/", "dev/"]
override = true
references = { DB_USER = "db#user" }
values = { APP_PORT = 3000 }

[stages.prod]
prefixes = ["prod/"]
"#;
const RUN: &str = "run -- printenv A";

/// A user with a repository that has a project file.
struct Developer {
    cluster: TestCluster,
    repository: PathBuf,
}

impl Developer {
    async fn start() -> Self {
        let secrets = [
            ("common/A", "default"),
            ("dev/A", "dev"),
            ("prod/A", "prod"),
            ("db", r#"{"user":"ada"}"#),
        ];
        let cluster = cluster_with(&secrets).await;
        let repository = cluster.path().join("shop");
        let developer = Self { cluster, repository };
        developer.create_repository();
        developer
    }

    fn create_repository(&self) {
        for directory in [".git", "src"] {
            fs::create_dir_all(self.repository.join(directory)).expect("a directory");
        }
        self.write(PROJECT);
    }

    fn write(&self, content: impl AsRef<[u8]>) {
        fs::write(self.repository.join(FILE), content).expect("a file");
    }

    fn command(&self, line: &str) -> Command {
        self.command_in(&self.repository.join("src"), line)
    }

    fn command_in(&self, directory: &Path, line: &str) -> Command {
        let mut command = self.cluster.command();
        command.env("XDG_CONFIG_HOME", self.cluster.path().join("config"));
        command
            .env_remove("CI")
            .current_dir(directory)
            .args(line.split(' '));
        command
    }

    #[track_caller]
    fn succeed(&self, line: &str) -> String {
        printed(&mut self.command(line))
    }

    #[track_caller]
    fn assert_unapproved(&self, line: &str) {
        assert_fails(&mut self.command(line), 2, "conclave project approve");
    }
}

#[tokio::test]
async fn a_stage_needs_approval_until_it_changes_or_is_revoked() {
    let developer = Developer::start().await;
    developer.assert_unapproved(RUN);
    developer.assert_unapproved("export");
    assert_fails(&mut developer.command("project approve"), 2, "--yes");
    assert!(
        !developer
            .cluster
            .succeed(&["audit", "list", "--action", "get"])
            .contains("dev/A")
    );
    // Command lines that name their secrets or the file need no approval.
    assert_eq!(developer.succeed("export --prefix prod/"), "A='prod'\n");
    assert_eq!(
        developer.succeed("export --project ../.conclave.toml --stage prod"),
        "A='prod'\n"
    );

    developer.succeed("project approve --yes");
    assert_eq!(
        developer.succeed("export"),
        "A='dev'\nAPP_PORT='3000'\nDB_USER='ada'\n"
    );
    assert_eq!(
        developer.succeed("run --stage dev --env B=prod/A -- printenv A B"),
        "dev\nprod\n"
    );
    developer.assert_unapproved("export --stage prod");
    developer.succeed("project approve --stage prod --yes");
    assert_eq!(developer.succeed("export --stage prod"), "A='prod'\n");

    // Comments, other stages and the encoding are not part of the approval.
    let edited = format!("\u{feff}# Secrets\n{PROJECT}exclude = ['B']\n").replace('\n', "\r\n");
    developer.write(
        edited
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<u8>>(),
    );
    assert_eq!(developer.succeed(RUN), "dev\n");
    for (old, new) in [
        (r#""dev/"]"#, r#""prod/"]"#),
        (r#"default_stage = "dev""#, r#"default_stage = "prod""#),
        ("db#user", "db#password"),
        ("3000", "3001"),
        ("override = true", "override = true\nmount = 'live'"),
        ("override = true", "override = true\nnamespace = 'live'"),
        ("override = true", "override = true\nfields_of = ['db']"),
    ] {
        developer.write(PROJECT.replace(old, new));
        developer.assert_unapproved(RUN);
    }
    developer.write(PROJECT);
    assert_fails(
        &mut developer.command("export --mount secret"),
        2,
        "another `mount`",
    );

    let list =
        || serde_json::from_str::<Vec<Value>>(&developer.succeed("--json project list")).expect("JSON");
    let stages: Vec<Value> = list().iter().map(|approval| approval["stage"].clone()).collect();
    assert_eq!(stages, ["dev", "prod"]);
    assert_eq!(developer.succeed("project revoke"), "revoked 2 approvals\n");
    assert!(list().is_empty());
    developer.assert_unapproved(RUN);
}

#[tokio::test]
async fn an_approval_is_for_one_directory_cluster_and_namespace() {
    let developer = Developer::start().await;
    let (cluster, repository) = (&developer.cluster, &developer.repository);
    developer.succeed("project approve --yes");
    let link = cluster.path().join("link");
    symlink(repository, &link).expect("a link");
    assert_eq!(printed(&mut developer.command_in(&link, RUN)), "dev\n");

    // The contexts differ from the approved connection in their namespace, addresses or CA.
    let (address, ca) = (cluster.api(0), cluster.layout().ca_certificate());
    let (ca, other_ca) = (ca.display(), cluster.layout().client_authority().0);
    for (name, options) in [
        ("same", format!("--addresses {address} --ca {ca}")),
        (
            "team",
            format!("--addresses {address} --ca {ca} --namespace team"),
        ),
        (
            "address",
            format!(
                "--addresses {} --ca {ca}",
                address.replace("127.0.0.1", "localhost")
            ),
        ),
        ("ca", format!("--addresses {address} --ca {}", other_ca.display())),
    ] {
        developer.succeed(&format!("context set {name} {options}"));
        let line = format!("run --context {name} -- printenv A");
        match name {
            "same" => assert_eq!(developer.succeed(&line), "dev\n"),
            _ => developer.assert_unapproved(&line),
        }
    }

    let clone = repository.join("src/clone");
    fs::create_dir_all(clone.join(".git")).expect("a directory");
    assert_fails(
        &mut developer.command_in(&clone, RUN),
        2,
        "there is no .conclave.toml",
    );
    symlink(repository.join(FILE), clone.join(FILE)).expect("a link");
    assert_fails(&mut developer.command_in(&clone, RUN), 5, "symbolic link");
    fs::remove_file(clone.join(FILE)).expect("the link is removed");
    fs::write(clone.join(FILE), PROJECT).expect("a file");
    assert_fails(&mut developer.command_in(&clone, RUN), 2, "not approved");
    // Only root can give a directory away.
    if chown(&clone, Some(65_534), None).is_ok() {
        assert_fails(&mut developer.command_in(&clone, RUN), 5, "another user");
    }

    let moved = cluster.path().join("moved");
    fs::rename(repository, &moved).expect("the directory is moved");
    assert_fails(&mut developer.command_in(&moved, RUN), 2, "not approved");
    if moved.metadata().and_then(|metadata| metadata.created()).is_ok() {
        developer.create_repository();
        developer.assert_unapproved(RUN);
        fs::remove_dir_all(repository).expect("the directory is removed");
    }
    let revoked = printed(&mut developer.command_in(cluster.path(), "project revoke shop"));
    assert_eq!(revoked, "revoked 1 approval\n");
}

#[tokio::test]
async fn a_file_names_its_mount_but_sets_no_reserved_variable() {
    let developer = Developer::start().await;
    let root = Vault::root(&developer.cluster);
    root.post("sys/mounts/apps", json!({"type": "kv-v2"}))
        .await
        .expect(204);
    root.post("apps/data/dev/A", json!({"data": {"value": "apps"}}))
        .await
        .expect(200);
    rotate(&developer.cluster, "dev/NODE_OPTIONS", "--trace-warnings").await;
    let export = "export --project ../.conclave.toml";
    developer.write("mount = 'apps'\n[stages.dev]\nprefixes = ['dev/']\n");
    assert_eq!(developer.succeed(export), "A='apps'\n");
    assert_fails(
        &mut developer.command(&format!("{export} --mount secret")),
        5,
        "--allow NODE_OPTIONS",
    );
    for (line, cause) in [
        ("allow = ['NODE_OPTIONS']", "line 3: unknown field"),
        ("values = { NODE_OPTIONS = '-r x' }", "cannot set"),
        (r#"exclude = ["\u001b[1A"]"#, "control character"),
    ] {
        developer.write(format!("[stages.dev]\nprefixes = ['dev/']\n{line}\n"));
        let error = assert_fails(&mut developer.command(export), 5, cause);
        assert!(!error.contains('\u{1b}'), "{error}");
    }
}

#[tokio::test]
async fn a_terminal_is_asked_about_exactly_what_is_used() {
    if !Terminal::is_available() {
        return;
    }
    let developer = Developer::start().await;
    let (environment, run) = (developer.command(RUN), ["run", "--", "sh", "-c", "echo got $A."]);
    let mut terminal = Terminal::start(&environment, &run).await;
    terminal.answer("to continue: ", "no").await;
    let (screen, code) = terminal.wait_for_exit().await;
    assert!(
        code == 1 && screen.contains(r#"prefix "dev/""#) && !screen.contains("got "),
        "{screen}"
    );

    let mut terminal = Terminal::start(&environment, &run).await;
    terminal.wait_for("to continue: ").await;
    developer.write(PROJECT.replace(r#""dev/"]"#, r#""prod/"]"#));
    terminal.answer("to continue: ", "yes").await;
    terminal.wait_for("got dev.").await;

    // Input that is piped to the program is no answer, and a CI job has no one to give one.
    let program = *conclave_testkit::BINARY;
    for script in ["echo yes | \"$0\" run -- cat", "CI=true \"$0\" run -- cat"] {
        let outer = ["run", "--prefix", "dev/", "--", "sh", "-c", script, program];
        let (screen, code) = Terminal::start(&environment, &outer).await.wait_for_exit().await;
        assert!(code == 2 && screen.contains("has changed since"), "{screen}");
    }

    let mut terminal = Terminal::start(&environment, &run).await;
    terminal.wait_for(r#"- prefix "dev/""#).await;
    terminal.wait_for(r#"+ prefix "prod/""#).await;
    terminal.answer("to continue: ", "yes").await;
    terminal.wait_for("got prod.").await;
}
