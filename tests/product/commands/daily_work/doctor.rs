//! Each failure that `conclave doctor` finds names its check and the next step.

use super::{assert_contains, expect_exit};
use conclave_testkit::{TestCluster, programs::json_lines};

#[tokio::test]
async fn doctor_names_the_failed_check_and_the_remedy() {
    let builder = TestCluster::builder().nodes(1).production();
    let mut cluster = builder.grant("uri:app", &["get"], &["app/*"]).start().await;

    let healthy = cluster.run(&["--json", "doctor"]);
    assert!(healthy.status.success(), "{healthy:?}");
    let findings = json_lines(&healthy);
    for check in [
        "config",
        "dns",
        "connection",
        "tls",
        "clock",
        "seal",
        "quorum",
        "credential",
        "versions",
    ] {
        let finding = findings.iter().find(|finding| finding["check"] == check);
        assert_eq!(finding.expect(check)["result"], "ok", "{check}: {findings:?}");
    }

    let as_principal = |principal| cluster.command_as(Some(&cluster.identity(principal)));
    let printed = expect_exit(as_principal("uri:app"), "doctor", 0);
    assert_contains(
        &printed,
        &[
            "ok    credential  uri:app",
            "skip  versions    needs the `operate`",
        ],
    );
    let printed = expect_exit(as_principal("uri:stranger"), "doctor", 0);
    assert_contains(&printed, &["warn  credential  uri:stranger", "grants file"]);

    let mut with_token = cluster.command_as(None);
    with_token.env("CONCLAVE_TOKEN", "s.unknown");
    let printed = expect_exit(with_token, "doctor", 4);
    assert_contains(&printed, &["ok    quorum", "fail  credential", "conclave login"]);

    let mut other_ca = cluster.command();
    other_ca.env("CONCLAVE_CA", cluster.layout().client_authority().0);
    let printed = expect_exit(other_ca, "doctor", 6);
    assert_contains(
        &printed,
        &[
            "ok    connection",
            "fail  tls",
            "another CA",
            "--ca",
            "skip  seal",
        ],
    );

    let mut missing_ca = cluster.command();
    missing_ca.env("CONCLAVE_CA", cluster.path().join("missing.pem"));
    assert_contains(
        &expect_exit(missing_ca, "doctor", 2),
        &["fail  config", "missing.pem"],
    );

    expect_exit(cluster.command(), "seal seal --yes", 0);
    let printed = expect_exit(cluster.command(), "doctor", 6);
    assert_contains(&printed, &["fail  seal", "conclave seal retry"]);

    cluster.kill(0).await;
    let printed = expect_exit(cluster.command(), "doctor", 6);
    assert_contains(&printed, &["fail  connection", "refused", "Start the node"]);
}

#[tokio::test]
async fn doctor_notices_a_wrong_clock() {
    let cluster = TestCluster::builder().nodes(1).with_faults().start().await;
    cluster.set_clock_offset_ms(0, 120_000);
    // The jump also makes the node doubt its quorum for a moment, so the exit code varies.
    let printed = String::from_utf8(cluster.run(&["doctor"]).stdout).expect("text");
    assert_contains(&printed, &["warn  clock", "s ahead of this host's", "NTP"]);
}
