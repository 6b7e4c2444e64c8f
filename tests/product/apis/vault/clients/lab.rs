//! A cluster and a directory, in which a third-party client runs with a least-privilege token.

use super::{client_command, install};
use conclave_testkit::{TestCluster, programs::assert_succeeded, vault::Vault};
use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};
use tempfile::TempDir;

/// Three nodes, and a client's token and directory.
pub(super) struct Lab {
    pub cluster: TestCluster,
    /// The node that the client uses.
    pub node: usize,
    pub token: String,
    pub directory: TempDir,
}

impl Lab {
    /// `rules` are the paths of the client's policy, each with its space-separated capabilities.
    pub(super) async fn without_mounts(rules: &[(&str, &str)]) -> Self {
        let cluster = TestCluster::builder().nodes(3).start().await;
        let root = Vault::root(&cluster);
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
    pub(super) async fn fail_over(&mut self) {
        let leader = self.cluster.leader().await;
        self.cluster.kill(leader).await;
        self.cluster.wait_for_new_leader(leader).await;
        let unused_node = (0..self.cluster.len()).find(|node| ![leader, self.node].contains(node));
        self.node = unused_node.expect("a third node");
    }

    pub(super) fn address(&self) -> String {
        self.cluster.api(self.node)
    }

    pub(super) fn root(&self) -> Vault {
        Vault::root(&self.cluster).at(self.node)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).expect("the file exists")
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("the file is written");
    }

    /// The client with these space-separated arguments.
    pub(super) fn command(&self, program: &Path, arguments: &str) -> Command {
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
    pub(super) fn run(&self, program: &Path, arguments: &str) -> String {
        succeed(&mut self.command(program, arguments))
    }
}

/// Runs a client, and returns its standard output.
#[track_caller]
pub(super) fn succeed(command: &mut Command) -> String {
    let output = command.output().expect("it runs");
    assert_succeeded(&format!("{:?}", command.get_args()), &output)
}

#[track_caller]
pub(super) fn assert_fails(command: &mut Command, message: &str) {
    let output = command.output().expect("it runs");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains(message), "{output:?}");
}

/// Runs `scripts/install-NAME`, which must succeed, and returns the path that it prints.
pub(super) fn require(name: &str) -> PathBuf {
    install(name).unwrap_or_else(|| panic!("scripts/install-{name} failed"))
}
