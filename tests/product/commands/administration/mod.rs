//! `conclave policy`, `mount`, `namespace`, `auth`, `group`, `token`, `transit`, `api` and `audit device`, and what the nodes serve for them.

mod api;
mod audit_devices;
mod default_mount;
mod form_fields;
mod groups;
mod mounts;
mod people;
mod policies;
mod read_window;
mod session;
mod tokens;
mod transit;

use conclave_testkit::{Identity, TestCluster};
use serde_json::Value;
use std::{
    io::Write,
    process::{Command, Output, Stdio},
};

/// The CLI with one credential.
pub(super) struct Cli<'a> {
    cluster: &'a TestCluster,
    certificate: Option<Identity>,
    token: Option<String>,
}

impl<'a> Cli<'a> {
    /// Has the administrator's certificate, and no token.
    pub(super) fn administrator(cluster: &'a TestCluster) -> Self {
        Self {
            cluster,
            certificate: Some(cluster.administrator()),
            token: None,
        }
    }

    /// Has a token in addition to the certificate.
    pub(super) fn with_token(&self, token: &str) -> Self {
        Self {
            cluster: self.cluster,
            certificate: self.certificate.clone(),
            token: Some(token.to_owned()),
        }
    }

    /// Has a new token, with the default policy and one of these paths and space-separated capabilities.
    pub(super) fn with_rules(&self, name: &str, rules: &[(&str, &str)]) -> Self {
        self.succeed_with(&format!("policy write {name} -"), policy_text(rules));
        self.with_token(self.succeed(&format!("token create --policy {name}")).trim())
    }

    /// The CLI with space-separated arguments, in the cluster's directory.
    fn command(&self, arguments: &str) -> Command {
        let mut command = self.cluster.command_as(self.certificate.as_ref());
        command.env(
            "CONCLAVE_CONTEXTS_FILE",
            self.cluster.path().join("contexts.toml"),
        );
        command.envs(self.token.iter().map(|token| ("CONCLAVE_TOKEN", token)));
        command
            .args(arguments.split(' '))
            .current_dir(self.cluster.path());
        command
    }

    fn run(&self, arguments: &str, input: impl AsRef<[u8]>) -> Output {
        let mut command = self.command(arguments);
        let command = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().expect("it starts");
        // A command that rejects its arguments exits without reading.
        let _ = child.stdin.take().expect("a pipe").write_all(input.as_ref());
        child.wait_with_output().expect("it exits")
    }

    /// Returns the standard output.
    #[track_caller]
    pub(super) fn succeed(&self, arguments: &str) -> String {
        self.succeed_with(arguments, "")
    }

    #[track_caller]
    pub(super) fn succeed_with(&self, arguments: &str, input: impl AsRef<[u8]>) -> String {
        let output = self.run(arguments, input);
        assert!(output.status.success(), "{arguments}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    #[track_caller]
    pub(super) fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.succeed(&format!("--json {arguments}"))).expect("JSON")
    }

    /// Asserts the exit code, and that standard output or standard error has each part. Returns both.
    #[track_caller]
    pub(super) fn expect(&self, arguments: &str, code: i32, parts: &[&str]) -> String {
        let output = self.run(arguments, "");
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert_eq!(output.status.code(), Some(code), "{arguments}: {printed}");
        for part in parts {
            assert!(
                printed.contains(part),
                "{arguments}: {part:?} is not in:\n{printed}"
            );
        }
        printed
    }

    pub(super) fn save(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.cluster.path().join(name), content).expect("the file is written");
    }

    /// Adds a userpass user, and returns the CLI with their token.
    pub(super) fn add_user(&self, name: &str, arguments: &str) -> Self {
        let write = format!("api write auth/userpass/users/{name} password_hash=- {arguments}");
        self.succeed_with(write.trim(), PASSWORD_HASH);
        self.log_in(name)
    }

    fn log_in(&self, name: &str) -> Self {
        let login = format!("api write --no-token auth/userpass/login/{name} password=- --field token");
        self.with_token(&self.succeed_with(&login, "secret\n"))
    }
}

/// The hash of `secret` at bcrypt's cost 5, which is cheap to verify.
const PASSWORD_HASH: &str = "$2b$05$5/qPUbUDOKyBmmWGmvttEuptuXeKRaHvFrds6WWY3rwN5DxpS9NuO";

/// One line for each path, with its space-separated capabilities.
fn policy_text(rules: &[(&str, &str)]) -> String {
    let lines = rules.iter().map(|(path, capabilities)| {
        let capabilities: Vec<&str> = capabilities.split(' ').collect();
        format!("path {path:?} {{ capabilities = {capabilities:?} }}\n")
    });
    lines.collect::<Vec<_>>().concat()
}

/// Starts a node that denies callers without a credential.
async fn start() -> TestCluster {
    let builder = TestCluster::builder().nodes(1).production();
    builder.grant("cn:operator-only", &["operate"], &[]).start().await
}
