//! Exports thousands of awkward values, and checks that real readers get them byte for byte.

use super::{assert_exit, import_file};
use conclave_client::{PutOptions, store::Location};
use conclave_testkit::{TestCluster, programs::assert_succeeded};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::Command,
};

pub(super) type Values = BTreeMap<String, String>;

/// Every string of up to three of these characters is tried.
const ALPHABET: &str = "n'\"`\\$#{}= é\n\r";
/// Values that every format with line breaks must hold.
const USUAL_VALUES: [&str; 9] = [
    "",
    "postgres://app:p@ss$word@db:5432/app?a=1&b=#2",
    "-----BEGIN KEY-----\nAAAA==\n-----END KEY-----\n",
    r#"{"key": "line\nline"}"#,
    r"C:\new\table",
    "it's here! ~ * ; | \\d",
    "$(echo ran) `echo ran` $HOME",
    "\t\u{1}\u{7f}\u{85}\u{a0}\u{2028}\u{feff}🔑 ",
    "a\nV_INJECTED=1\nexport V_INJECTED=2",
];
const RARE_VALUES: [&str; 4] = ["${HOME}", "${A:-b}", "'; echo ran; '", "a\0b"];

/// An exported file, and the values that it must give.
pub(super) struct ExportedFile {
    pub(super) path: PathBuf,
    values: Values,
}

impl ExportedFile {
    /// Exports all the values, and then again without those that the error names.
    pub(super) async fn create(cluster: &TestCluster, format: &str) -> Self {
        let path = cluster.path().join(format);
        let file = path.to_string_lossy().into_owned();
        let arguments = [
            "export",
            "--fields-of",
            "all",
            "--format",
            format,
            "--output",
            &file,
        ];
        let mut values = all_values();
        store(cluster, &values).await;
        let errors = assert_exit(&cluster.run(&arguments), 5, &["cannot hold"]);
        let rejected: BTreeSet<&str> = errors
            .lines()
            .filter_map(|line| line.split_whitespace().next())
            .collect();
        values.retain(|name, _| !rejected.contains(name.as_str()));
        for usual in USUAL_VALUES {
            assert!(
                values.values().any(|value| value == usual),
                "{format} rejected {usual:?}"
            );
        }
        store(cluster, &values).await;
        cluster.succeed(&arguments);
        Self { path, values }
    }

    /// Asserts that a reader got exactly the exported values.
    #[track_caller]
    pub(super) fn assert_read(&self, reader: &str, read: &Values) {
        for (name, value) in &self.values {
            assert_eq!(read.get(name), Some(value), "{reader}: {name}");
        }
        assert_eq!(read.len(), self.values.len(), "{reader}");
    }

    fn assert_sourced_by(&self, shell: &str) {
        let mut command = Command::new(shell);
        command
            .args(["-c", "set -ea; . \"$0\"; exec env -0"])
            .arg(&self.path);
        let output = command.env("LC_ALL", "C.UTF-8").output();
        let environment = assert_succeeded(shell, &output.expect("the shell runs"));
        let variables = environment
            .split('\0')
            .filter(|variable| variable.starts_with("V_"));
        let variables = variables.filter_map(|variable| variable.split_once('='));
        let read = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        self.assert_read(shell, &read.collect());
    }
}

fn all_values() -> Values {
    let mut values: Vec<String> = USUAL_VALUES
        .into_iter()
        .chain(RARE_VALUES)
        .map(str::to_owned)
        .collect();
    let mut strings = vec![String::new()];
    for _ in 0..3 {
        let longer = strings
            .iter()
            .flat_map(|start| ALPHABET.chars().map(move |last| format!("{start}{last}")));
        strings = longer.collect();
        values.extend(strings.iter().cloned());
    }
    let numbered = values.into_iter().enumerate();
    numbered
        .map(|(number, value)| (format!("V_{number}"), value))
        .collect()
}

async fn store(cluster: &TestCluster, values: &Values) {
    let object = serde_json::to_vec(values).expect("JSON");
    let store = cluster.client().store(&Location::default());
    store
        .put("all", &object, PutOptions::activating())
        .await
        .expect("a put");
}

#[tokio::test]
async fn shells_read_the_dotenv_and_shell_formats() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    for format in ["dotenv", "shell"] {
        let exported = ExportedFile::create(&cluster, format).await;
        exported.assert_sourced_by("bash");
        exported.assert_sourced_by("sh");
        if format == "shell" {
            assert_eq!(
                exported.values.len(),
                all_values().len() - 1,
                "only NUL is rejected"
            );
        }
    }
}

#[tokio::test]
async fn an_export_is_imported_without_changes() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let client = cluster.client();
    for (number, value) in USUAL_VALUES.iter().enumerate() {
        let name = format!("app/V_{number}");
        client.put(&name, value.as_bytes()).await.expect("a put");
    }
    for format in ["dotenv", "shell"] {
        let exported = cluster.succeed(&["export", "--prefix", "app/", "--format", format]);
        let report = assert_succeeded(format, &import_file(&cluster, exported, &["--prefix", "app/"]));
        assert!(report.contains("0 new, 0 changed, 9 unchanged"), "{report}");
    }
}
