//! `conclave audit device`, and what `conclave doctor` reports about devices.

use super::Cli;
use conclave_testkit::{TIMEOUT, TestCluster, eventually, programs::json_lines};
use serde_json::{Value, json};
use std::{fs, os::unix::net::UnixListener};

#[tokio::test]
async fn a_device_is_enabled_listed_and_disabled() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let builder = TestCluster::builder().nodes(1).production();
    let builder = builder.setting(
        "audit_devices.directories",
        &json!([directory.path()]).to_string(),
    );
    let cluster = builder.start().await;
    let admin = Cli::administrator(&cluster);
    admin.expect("audit device list", 0, &["No audit device is enabled"]);
    assert_eq!(doctor_findings(&admin), [] as [Value; 0]);

    let rules = [
        ("sys/audit/team/file", "update delete sudo"),
        ("sys/conclave/audit", "read"),
    ];
    let auditor = admin.with_rules("auditor", &rules);
    let file = directory.path().join("audit.log");
    let enable = format!(
        "audit device enable file --path team/file file_path={}",
        file.display()
    );
    admin.with_rules("other", &rules[..1]).expect(&enable, 4, &[]);
    assert_eq!(
        auditor.json(&format!("{enable} --description first")),
        json!({"path": "team/file/", "type": "file", "enabled": true})
    );
    let device = eventually("a node writes", TIMEOUT, async || {
        let device = auditor.json("audit device list")["devices"][0].take();
        let has_writer = device["writer"].is_string();
        has_writer.then(|| device.clone()).ok_or(device.to_string())
    })
    .await;
    assert_eq!(device["destination"], json!(file));
    auditor.expect(
        "audit device list",
        0,
        &["team/file/", "active", "node-1", "first"],
    );
    assert_eq!(doctor_findings(&admin)[0]["result"], "ok");
    let unknown = doctor_findings(&auditor).remove(0);
    assert!(
        unknown["result"] == "skip" && unknown.to_string().contains("unknown"),
        "{unknown}"
    );

    let outside = format!(
        "audit device enable file file_path={}/a.log",
        cluster.path().display()
    );
    for (command, code, reason) in [
        (enable.as_str(), 5, "already in use"),
        (outside.as_str(), 5, "audit_devices.directories"),
        (
            "audit device enable file file_path=stdout log_raw=true",
            5,
            "log_raw",
        ),
        ("audit device enable file stdout", 2, "not KEY=VALUE"),
        (
            "audit device enable file --path ../mounts/a",
            2,
            "nothing was sent",
        ),
        ("audit device resume team/file", 0, "was not paused"),
        ("audit device resume absent", 3, "no audit device absent/"),
        ("audit device disable absent --yes", 3, "no audit device absent/"),
        ("audit device disable conclave --yes", 5, "always on"),
        ("audit device disable team/file", 2, "--yes"),
    ] {
        admin.expect(command, code, &[reason]);
    }

    auditor.succeed("audit device disable team/file/ --yes");

    // Devices belong to the root namespace, whatever the context's.
    admin.succeed("namespace create eu");
    let identity = cluster.administrator();
    admin.succeed(&format!(
        "context set eu --namespace eu --addresses {} --ca {} --client-cert {} --client-key {}",
        cluster.api(0),
        cluster.layout().ca_certificate().display(),
        identity.certificate.display(),
        identity.key.display()
    ));
    admin.succeed("audit device enable file file_path=discard --context eu");
    admin.succeed("audit device disable file --yes --context eu");
    assert_eq!(auditor.json("audit device list"), json!({"devices": []}));
}

#[tokio::test]
async fn the_list_and_the_doctor_report_a_collector_that_is_gone() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let socket = directory.path().join("collector");
    let collector = UnixListener::bind(&socket).expect("a socket");
    let addresses = json!([format!("unix://{}", socket.display())]).to_string();
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder
        .setting("audit_devices.addresses", &addresses)
        .start()
        .await;
    let admin = Cli::administrator(&cluster);
    admin.succeed(&format!(
        "audit device enable socket socket_type=unix address={}",
        socket.display()
    ));
    fs::remove_file(&socket).expect("the socket is removed");
    drop(collector);

    eventually("the device fails", TIMEOUT, async || {
        let list = admin.succeed("audit device list");
        list.contains("socket/ is failing since")
            .then_some(())
            .ok_or(list)
    })
    .await;
    let finding = doctor_findings(&admin).remove(0);
    assert!(
        finding["result"] == "warn" && finding.to_string().contains("fails on node-1: "),
        "{finding}"
    );
}

fn doctor_findings(cli: &Cli<'_>) -> Vec<Value> {
    let mut findings = json_lines(&cli.run("--json doctor", ""));
    assert!(!findings.is_empty());
    findings.retain(|finding| finding["check"] == "audit");
    findings
}
