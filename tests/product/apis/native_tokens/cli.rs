//! `CONCLAVE_TOKEN`, and its precedence.

use super::{AUDITOR, Bearer, OPERATOR, one_node};
use conclave_testkit::TestCluster;
use std::process::Output;

/// Runs the CLI with a token, and with the administrator's certificate in its environment.
fn run(cluster: &TestCluster, token: &str, arguments: &[&str]) -> Output {
    let mut command = cluster.command();
    command.env("CONCLAVE_TOKEN", token).args(arguments);
    command.output().expect("it runs")
}

#[tokio::test]
async fn commands_use_the_token_in_the_environment() {
    let cluster = one_node().await;
    for name in ["app/db", "other"] {
        cluster.client().put(name, b"value").await.expect("a put");
    }
    let reader = r#"path "secret/+/app/*" { capabilities = ["read", "list"] }"#;
    let bearer = Bearer::with_policy(&cluster, "person", &format!("{AUDITOR}\n{OPERATOR}\n{reader}")).await;
    // As read from a file.
    let token = format!("{}\n", bearer.vault.token());
    let backup = cluster.path().join("by-token.backup");
    for arguments in [
        &["get", "app/db"][..],
        &["info", "app/db"],
        &["list"],
        &["status"],
        &["audit", "list"],
        &["report", "consumers", "app/db"],
        &["backup", backup.to_str().expect("a UTF-8 path")],
    ] {
        let output = run(&cluster, &token, arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
    }

    for arguments in [&["get", "other"][..], &["vault", "root-token"]] {
        let output = run(&cluster, &token, arguments);
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(4), "{arguments:?}: {error}");
        assert!(
            error.contains("token") && !error.contains(token.trim()),
            "{error}"
        );
    }

    let certificate = cluster.administrator().certificate;
    let by_option = [
        "get",
        "other",
        "--client-cert",
        certificate.to_str().expect("a UTF-8 path"),
    ];
    assert!(run(&cluster, &token, &by_option).status.success());

    // A failed login must not leave a script running as the administrator.
    for malformed in ["", "two words"] {
        assert_eq!(run(&cluster, malformed, &["get", "other"]).status.code(), Some(2));
    }
    assert_eq!(
        run(&cluster, "s.unknown", &["get", "other"]).status.code(),
        Some(4)
    );
}
