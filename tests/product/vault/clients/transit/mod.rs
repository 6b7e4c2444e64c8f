//! Unmodified clients of the transit engine. Each starts at the leader, which is then killed, and continues at another node.
//! Its token has only the permissions that docs/transit-tools.md lists. No client contacts another host.

mod libraries;
mod seals;
mod tools;

use super::{client_command, install};
use conclave_testkit::{TestCluster, programs::assert_succeeded, repository, vault::Vault};
use serde_json::{Value, json};
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

/// Three nodes with a mount at `transit/`, and a client's token and directory.
struct Lab {
    cluster: TestCluster,
    /// The node that the client uses.
    node: usize,
    token: String,
    directory: TempDir,
}

impl Lab {
    /// `rules` are the paths of the client's policy, each with its space-separated capabilities.
    async fn start(rules: &[(&str, &str)]) -> Self {
        let cluster = TestCluster::builder().nodes(3).start().await;
        let root = Vault::root(&cluster);
        root.post("sys/mounts/transit", json!({"type": "transit"}))
            .await
            .expect(204);
        let rules = rules.iter().map(|(path, capabilities)| {
            let capabilities: Vec<&str> = capabilities.split(' ').collect();
            format!("path {path:?} {{ capabilities = {capabilities:?} }}\n")
        });
        root.write_policy("client", &rules.collect::<String>()).await;
        let parameters = json!({"policies": ["client"], "period": "1h", "no_parent": true});
        Self {
            node: cluster.leader().await,
            token: root.create_token(parameters).await.0.token().to_owned(),
            directory: tempfile::tempdir().expect("a temporary directory"),
            cluster,
        }
    }

    /// Kills the leader, and selects a node that the client has not used.
    async fn fail_over(&mut self) {
        let leader = self.cluster.leader().await;
        self.cluster.kill(leader).await;
        self.cluster.wait_for_new_leader(leader).await;
        let unused_node = (0..self.cluster.len()).find(|node| ![leader, self.node].contains(node));
        self.node = unused_node.expect("a third node");
    }

    fn address(&self) -> String {
        self.cluster.api(self.node)
    }

    fn root(&self) -> Vault {
        Vault::root(&self.cluster).at(self.node)
    }

    /// Writes to a path below `transit/keys/` with the root token.
    async fn manage(&self, path: &str, body: Value) {
        let response = self.root().post(&format!("transit/keys/{path}"), body).await;
        response.expect(200);
    }

    async fn rotate(&self, key: &str) {
        self.manage(&format!("{key}/rotate"), json!({})).await;
    }

    /// After this, the client works only if it has encrypted its data again since the rotation.
    async fn retire_first_version(&self, key: &str) {
        self.manage(&format!("{key}/config"), json!({"min_decryption_version": 2}))
            .await;
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("the file exists")
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("the file is written");
    }

    /// The client with these space-separated arguments.
    fn command(&self, program: &Path, arguments: &str) -> Command {
        let mut command = client_command(
            program,
            self.directory.path(),
            &self.cluster,
            self.node,
            &self.token,
        );
        command.args(arguments.split_whitespace());
        command
    }

    #[track_caller]
    fn run(&self, program: &Path, arguments: &str) -> String {
        succeed(&mut self.command(program, arguments))
    }
}

/// Runs a client, and returns its standard output.
#[track_caller]
fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    assert_succeeded(&format!("{:?}", command.get_args()), &output)
}

#[track_caller]
fn assert_fails(command: &mut Command, message: &str) {
    let output = command.output().expect("it runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains(message), "{output:?}");
}

/// Runs `scripts/install-NAME`, which must succeed, and returns the path that it prints.
fn require(name: &str) -> PathBuf {
    install(&format!("install-{name}")).unwrap_or_else(|| panic!("scripts/install-{name} failed"))
}

/// The HCL block below this heading of docs/transit-tools.md.
fn documented_hcl(heading: &str) -> String {
    let page = fs::read_to_string(repository().join("docs/transit-tools.md")).expect("the page");
    let (_, section) = page.split_once(&format!("## {heading}\n")).expect("the heading");
    let (_, block) = section.split_once("```hcl\n").expect("a block");
    block.split_once("```").expect("the block's end").0.to_owned()
}
