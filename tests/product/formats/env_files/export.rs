//! `conclave export`: which variables it writes, and when it writes nothing.

use super::assert_exit;
use conclave_testkit::TestCluster;
use std::{fs, os::unix::fs::PermissionsExt};

async fn cluster_with(secrets: &[(&str, &str)]) -> TestCluster {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.grant("uri:lister", &["info"], &["*"]).start().await;
    let client = cluster.client();
    for (name, value) in secrets {
        client.put(name, value.as_bytes()).await.expect("a put");
    }
    cluster
}

#[tokio::test]
async fn secrets_and_fields_become_variables() {
    let object = r#"{"user":"app","port":5432}"#;
    let secrets = [
        ("app/dev/api-key", "a b"),
        ("app/dev/db", object),
        ("app/development/X", "x"),
    ];
    let cluster = cluster_with(&secrets).await;
    let export = |options: &[&str]| cluster.succeed(&[["export"].as_slice(), options].concat());
    assert_eq!(
        export(&["--prefix", "app/dev"]),
        format!("API_KEY='a b'\ndb='{object}'\n")
    );
    assert_eq!(
        export(&["--prefix", "app/dev/", "--split-fields", "--format", "docker"]),
        "API_KEY=a b\nDB_PORT=5432\nDB_USER=app\n"
    );
    assert_eq!(
        export(&["--fields-of", "app/dev/db", "--format", "shell"]),
        "export port='5432'\nexport user='app'\n"
    );

    let file = cluster.path().join("exported.env");
    fs::write(&file, "earlier").expect("the file is written");
    let summary = export(&[
        "--prefix",
        "app/development/",
        "--output",
        &file.to_string_lossy(),
    ]);
    assert!(summary.starts_with("wrote 1 variable to "), "{summary}");
    assert_eq!(fs::read_to_string(&file).expect("the file"), "X='x'\n");
    assert_eq!(
        fs::metadata(&file).expect("the file").permissions().mode() & 0o777,
        0o600
    );
}

#[tokio::test]
async fn a_failed_export_names_the_secret_and_keeps_the_file() {
    let cluster = cluster_with(&[
        ("lines/A", "fine"),
        ("lines/KEY", "hunter2\r\n"),
        ("twice/A_B", "hunter2"),
        ("twice/a-b", "hunter2"),
        ("loader/ld-preload", "hunter2"),
    ])
    .await;
    let file = cluster.path().join("exported.env");
    fs::write(&file, "earlier").expect("the file is written");
    for (options, code, part) in [
        ("--prefix lines/", 5, "KEY (from \"lines/KEY\")"),
        ("--prefix lines/ --format docker", 5, "line break"),
        ("--prefix twice/", 5, "\"twice/A_B\" and \"twice/a-b\""),
        ("--prefix loader/ --format shell", 5, "--allow LD_PRELOAD"),
        ("--prefix typo/", 3, "secret/typo/"),
        ("--fields-of typo", 3, "typo"),
        ("--fields-of lines/A", 5, "not a JSON object"),
        ("--format json", 2, "--prefix"),
    ] {
        let mut command = cluster.command();
        command.arg("export").args(options.split(' '));
        let printed = command.output().expect("it runs");
        assert!(!assert_exit(&printed, code, &[part]).contains("hunter2"));
        assert!(printed.stdout.is_empty(), "{options}");
        let saved = command.arg("--output").arg(&file).output();
        assert_exit(&saved.expect("it runs"), code, &[part]);
        assert_eq!(fs::read_to_string(&file).expect("the file"), "earlier");
    }
    let allowed = cluster.succeed(&["export", "--prefix", "loader/", "--allow", "LD_PRELOAD"]);
    assert_eq!(allowed, "LD_PRELOAD='hunter2'\n");

    let mut lister = cluster.command_as(Some(&cluster.identity("uri:lister")));
    let denied = lister.args(["export", "--prefix", "lines/"]).output();
    assert_exit(&denied.expect("it runs"), 4, &["lines/"]);
}
