//! An import enables no audit device. It reports the command for each, and compares those that exist.

use super::command::{Import, Report};
use conclave_testkit::{BINARY, TestCluster, programs::run, vault::Vault};
use serde_json::json;
use std::process::Command;

const ROW: &str = "sys/audit/team/file";

#[tokio::test]
async fn the_reported_command_recreates_a_device() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let allowed = json!([directory.path()]).to_string();
    let cluster = || {
        TestCluster::builder()
            .nodes(1)
            .setting("audit_devices.directories", &allowed)
            .start()
    };
    let (old, new) = tokio::join!(cluster(), cluster());
    let (source, destination) = (Vault::root(&old), Vault::root(&new));
    let mut device = json!({
        "type": "file",
        "description": "the team's $HOME",
        "options": {"file_path": directory.path().join("a b.log"), "mode": "0640"},
    });
    source.post(ROW, device.clone()).await.expect(204);
    let import = Import::new(&new, &old.api(0), source.token()).trusting(&old);
    let detail = |report: &Report| {
        report.entry("objects", ROW)["detail"]
            .as_str()
            .expect("a detail")
            .to_owned()
    };

    let report = import.report(&[], 0).await;
    assert_eq!(report.status(ROW), "not_copied");
    assert!(destination.get("sys/audit").await.json()["data"]["team/file/"].is_null());
    let advice = detail(&report);
    let setting = format!("audit_devices.directories to include {}", json!(directory.path()));
    assert!(advice.contains(&setting), "{advice}");

    let command = advice.split('`').nth(1).expect("a command");
    let (mut shell, configured) = (Command::new("sh"), new.command());
    shell
        .envs(
            configured
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        )
        .env("PROGRAM", *BINARY)
        .args(["-c", &format!("conclave() {{ \"$PROGRAM\" \"$@\"; }}; {command}")]);
    run(command, shell).await;
    assert_eq!(import.report(&[], 0).await.status(ROW), "unchanged");

    source.delete(ROW).await.expect(204);
    device["options"]["mode"] = "0600".into();
    source.post(ROW, device).await.expect(204);
    let report = import.report(&[], 0).await;
    assert_eq!(report.status(ROW), "not_copied");
    assert!(detail(&report).contains("differs in mode;"), "{}", report.json);
}
