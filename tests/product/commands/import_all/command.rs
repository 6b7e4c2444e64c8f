//! Runs `conclave import vault --all` and reads its report.

use conclave_testkit::TestCluster;
use serde_json::Value;
use std::{
    io::Write,
    path::PathBuf,
    process::{Command, Output},
};

/// The import from one source into one cluster.
pub(super) struct Import<'a> {
    cluster: &'a TestCluster,
    address: String,
    token: String,
    ca_file: PathBuf,
}

/// The report of `--format json`.
pub(super) struct Report {
    pub json: Value,
}

impl<'a> Import<'a> {
    /// The source's certificate is one of the destination's CA.
    pub(super) fn new(cluster: &'a TestCluster, address: &str, token: &str) -> Self {
        Self {
            cluster,
            address: address.to_owned(),
            token: token.to_owned(),
            ca_file: cluster.layout().ca_certificate(),
        }
    }

    /// Trusts another cluster's CA for the source.
    pub(super) fn trusting(mut self, source: &TestCluster) -> Self {
        self.ca_file = source.layout().ca_certificate();
        self
    }

    /// Trusts this certificate for the source.
    pub(super) fn trusting_pem(mut self, certificate: &str) -> Self {
        self.ca_file = self.file(certificate).into();
        self
    }

    /// Writes a file that only its owner can read, and returns its path.
    pub(super) fn file(&self, text: &str) -> String {
        let mut file = tempfile::NamedTempFile::new_in(self.cluster.path()).expect("a new file");
        file.write_all(text.as_bytes()).expect("the file is written");
        file.keep().expect("the file is kept").1.display().to_string()
    }

    pub(super) fn command(&self, options: &[&str]) -> Command {
        self.command_without_all(&[&["--all"], options].concat())
    }

    pub(super) fn command_without_all(&self, options: &[&str]) -> Command {
        let mut command = self.cluster.command();
        command.args(["import", "vault", "--from", &self.address]);
        command.arg("--from-ca").arg(&self.ca_file);
        command.args(options).env("VAULT_TOKEN", &self.token);
        command.env("NO_PROXY", "127.0.0.1").env("TERM", "xterm");
        command
    }

    /// Runs the command, and asserts that it prints no secret.
    pub(super) async fn output(&self, options: &[&str]) -> Output {
        let mut command = tokio::process::Command::from(self.command(options));
        let output = command.kill_on_drop(true).output().await.expect("it runs");
        let printed = printed(&output);
        assert!(
            !printed.contains("HIDDEN") && !printed.contains(&self.token),
            "{printed}"
        );
        output
    }

    /// Asserts the exit code, and returns standard output.
    pub(super) async fn text(&self, options: &[&str], exit_code: i32) -> String {
        let output = self.output(options).await;
        assert_eq!(
            output.status.code(),
            Some(exit_code),
            "{options:?}: {}",
            printed(&output)
        );
        String::from_utf8(output.stdout).expect("UTF-8")
    }

    /// Asserts the exit code, and returns the report.
    pub(super) async fn report(&self, options: &[&str], exit_code: i32) -> Report {
        let options = [options, &["--format", "json"]].concat();
        Report::parse(&self.text(&options, exit_code).await)
    }
}

impl Report {
    #[track_caller]
    pub(super) fn parse(text: &str) -> Self {
        let json = serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"));
        Self { json }
    }

    /// The entry for a path in one of the report's lists.
    #[track_caller]
    pub(super) fn entry(&self, list: &str, path: &str) -> &Value {
        let mut entries = self.json[list].as_array().expect("a list").iter();
        let entry = entries.find(|entry| entry["path"] == path);
        entry.unwrap_or_else(|| panic!("no {path} in {list}: {}", self.json[list]))
    }

    #[track_caller]
    pub(super) fn status(&self, path: &str) -> &str {
        self.entry("objects", path)["status"].as_str().expect("a status")
    }

    #[track_caller]
    pub(super) fn verdict(&self, path: &str) -> &str {
        self.entry("permissions", path)["verdict"]
            .as_str()
            .expect("a verdict")
    }

    #[track_caller]
    pub(super) fn command(&self, path: &str) -> &str {
        self.entry("manual_steps", path)["command"]
            .as_str()
            .expect("a command")
    }

    /// The same command with Conclave's CLI.
    pub(super) fn conclave_command(&self, path: &str) -> &str {
        let step = self.entry("manual_steps", path);
        step["conclave_command"].as_str().expect("a command")
    }

    #[track_caller]
    pub(super) fn assert_statuses(&self, expected: &[(&str, &str)]) {
        for (path, status) in expected {
            assert_eq!(self.status(path), *status, "{}", self.entry("objects", path));
        }
    }

    /// The number of objects of any kind that have a status.
    pub(super) fn count(&self, status: &str) -> u64 {
        let kinds = self.json["counts"].as_object().expect("counts").values();
        kinds.filter_map(|statuses| statuses[status].as_u64()).sum()
    }

    #[track_caller]
    pub(super) fn assert_nothing_copied(&self) {
        let copied = self.count("created") + self.count("updated");
        assert!(copied == 0 && self.count("unchanged") > 0, "{}", self.json);
    }
}

/// Standard output and standard error.
pub(super) fn printed(output: &Output) -> String {
    [&output.stdout, &output.stderr]
        .map(|bytes| String::from_utf8_lossy(bytes))
        .concat()
}
