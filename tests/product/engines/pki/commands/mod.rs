//! `conclave pki` for PKI mounts, the tasks behind it, and certificates in the reports.

mod chains;
mod clients;
mod import;
mod issuing;
mod lists;
mod reports;
mod rotation;
mod setup;

use super::{der, parse, text};
use conclave_testkit::{TestCluster, programs::json_lines, vault::Vault};
use serde_json::Value;
use std::{
    fs,
    process::{Output, Stdio},
};
use tempfile::TempDir;

/// One node, and a directory in which the CLI runs.
struct Fixture {
    cluster: TestCluster,
    root: Vault,
    home: TempDir,
}

impl Fixture {
    async fn start() -> Self {
        let cluster = TestCluster::builder().nodes(1).start().await;
        let (root, home) = (Vault::root(&cluster), tempfile::tempdir().expect("a directory"));
        Self { cluster, root, home }
    }

    /// Like [`Self::start`], with CAs and the role `default` for example.com.
    async fn with_ca() -> Self {
        let fixture = Self::start().await;
        fixture.run("pki setup --domain example.com");
        fixture
    }

    /// Runs the CLI with space-separated arguments, as the administrator or with a token.
    fn output(&self, caller: Option<&Vault>, arguments: &str) -> Output {
        let mut command = self.cluster.command();
        if let Some(caller) = caller {
            command = self.cluster.command_as(None);
            command.env("CONCLAVE_TOKEN", caller.token());
        }
        command
            .env("HOME", self.home.path())
            .current_dir(self.home.path());
        command.args(arguments.split(' ')).stdin(Stdio::null());
        command.output().expect("it runs")
    }

    /// Returns the standard output and the standard error of a command that must exit with `code`.
    #[track_caller]
    fn run_as(&self, caller: Option<&Vault>, arguments: &str, code: i32) -> String {
        let output = self.output(caller, arguments);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert_eq!(output.status.code(), Some(code), "{arguments}: {printed}");
        printed
    }

    #[track_caller]
    fn run(&self, arguments: &str) -> String {
        self.run_as(None, arguments, 0)
    }

    #[track_caller]
    fn fail(&self, arguments: &str, code: i32, message: &str) {
        assert_contains(&self.run_as(None, arguments, code), message);
    }

    #[track_caller]
    fn rows_as(&self, caller: Option<&Vault>, arguments: &str) -> Vec<Value> {
        let output = self.output(caller, &format!("--json {arguments}"));
        assert!(output.status.success(), "{arguments}: {output:?}");
        json_lines(&output)
    }

    #[track_caller]
    fn rows(&self, arguments: &str) -> Vec<Value> {
        self.rows_as(None, arguments)
    }

    #[track_caller]
    fn json(&self, arguments: &str) -> Value {
        self.rows(arguments).remove(0)
    }

    /// Issues a certificate into files that are named after it, and returns its serial number.
    #[track_caller]
    fn issue(&self, caller: Option<&Vault>, arguments: &str) -> String {
        text(&self.rows_as(caller, &format!("pki issue {arguments}"))[0]["serial_number"]).to_owned()
    }

    #[track_caller]
    fn state(&self, serial: &str) -> String {
        text(&self.json(&format!("pki show {serial}"))["state"]).to_owned()
    }

    fn read_file(&self, name: &str) -> String {
        fs::read_to_string(self.home.path().join(name)).expect("a file")
    }

    /// Asserts that the certificates of a file lead to the root in `root.pem`, which is not among them.
    #[track_caller]
    fn assert_chain(&self, name: &str) {
        let chain = self.read_file(name) + &self.read_file("root.pem");
        let blocks = chain.split_inclusive("-----END CERTIFICATE-----\n");
        let certificates: Vec<Vec<u8>> = blocks.map(der).collect();
        assert_eq!(certificates.len(), 3, "{chain}");
        for pair in certificates.windows(2) {
            let (certificate, issuer) = (parse(&pair[0]), parse(&pair[1]));
            certificate
                .verify_signature(Some(issuer.public_key()))
                .expect("the issuer signed it");
        }
    }
}

#[track_caller]
fn assert_contains(printed: &str, part: &str) {
    assert!(printed.contains(part), "no {part:?} in {printed}");
}
