//! Devices that write to a file or to standard output.

use super::{
    builder, enable, enable_file, numbers_in, parse_lines, read_and_wait, read_numbered, wait_for_status,
    wait_for_text,
};
use conclave_proto::audit_devices::AuditDeviceState;
use conclave_testkit::{
    BINARY, TIMEOUT, eventually, node_files, providers::assert_error, requests, setec::Setec, vault::Vault,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use std::{
    fs,
    io::{self, Read},
    os::unix::fs::{MetadataExt, symlink},
};
use tokio::{process::Command, time::timeout};

#[tokio::test]
async fn a_device_that_is_disabled_immediately_writes_its_entries() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = builder(1, directory.path()).start().await;
    let root = Vault::root(&cluster);
    let file = directory.path().join("audit.log");
    enable_file(&root, "file", &file).await.expect(204);
    read_numbered(&root, 0..1).await;
    root.delete("sys/audit/file").await.expect(204);
    let text = wait_for_text(&file, r#""operation":"delete""#).await;
    assert!(text.contains("secret/data/n0"), "{text}");
}

#[tokio::test]
async fn a_file_device_writes_from_its_enabling_to_its_disabling() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = builder(1, directory.path()).start().await;
    let root = Vault::root(&cluster);
    let (file, plain_file) = (
        directory.path().join("audit.log"),
        directory.path().join("plain/audit.log"),
    );
    read_numbered(&root, 0..1).await;
    enable_file(&root, "file", &file).await.expect(204);
    assert_error(
        &enable_file(&root, "again", &file).await,
        400,
        "file_path already in use",
    );
    let options = json!({"file_path": plain_file, "hmac_accessor": false, "mode": "0640"});
    let device = json!({"type": "file", "options": options});
    root.post("sys/audit/plain", device).await.expect(204);
    assert_eq!(
        [&file, &plain_file].map(|file| file.metadata().unwrap().mode() & 0o7777),
        [0o600, 0o640]
    );

    root.put("db", json!({"password": "hunter2"})).await;
    let (user, _) = root.create_token(json!({"policies": ["root"]})).await;
    let accessor = user.get("auth/token/lookup-self").await.json()["data"]["accessor"].clone();
    read_numbered(&user, 1..4).await;
    let hash = async |input| {
        root.post("sys/audit-hash/file", json!({"input": input}))
            .await
            .json()["hash"]
            .clone()
    };
    let (token_hash, accessor_hash) = (hash(json!(user.token())).await, hash(accessor.clone()).await);
    for (file, expected_accessor) in [(&file, accessor_hash), (&plain_file, accessor)] {
        let text = wait_for_text(file, "secret/data/n3").await;
        assert!(!text.contains("hunter2") && !text.contains(user.token()));
        let lines = parse_lines(&text);
        assert_eq!(lines[0]["request"]["path"], "sys/audit/test");
        let read = lines
            .iter()
            .find(|line| line["request"]["path"] == "secret/data/n3")
            .unwrap();
        assert_eq!(
            (&read["auth"]["client_token"], &read["auth"]["accessor"]),
            (&token_hash, &expected_accessor)
        );
    }

    read_numbered(&root, 4..5).await;
    root.delete("sys/audit/file").await.expect(204);
    read_numbered(&root, 5..6).await;
    wait_for_text(&plain_file, "secret/data/n5").await;
    let text = eventually("the file ends with its disabling", TIMEOUT, async || {
        let text = wait_for_text(&file, "secret/data/n4").await;
        let request = parse_lines(&text).pop().unwrap()["request"].clone();
        let is_done = request["operation"] == "delete" && request["path"] == "sys/audit/file";
        if is_done { Ok(text) } else { Err(text) }
    })
    .await;
    assert_eq!(numbers_in(&text), [1, 2, 3, 4]);

    // Storing the position must add no entry, or the device could never catch up.
    eventually("the device has caught up", TIMEOUT, async || {
        let lag = requests::metric(&cluster, 0, "conclave_audit_device_lag_entries").await;
        if lag == 0.0 { Ok(()) } else { Err(lag.to_string()) }
    })
    .await;
    let status = wait_for_status(&Setec::administrator(&cluster), "plain/", |status| {
        status.lag_entries <= 2
    })
    .await;
    assert_eq!(
        (status.state, status.writer),
        (AuditDeviceState::Active, Some(cluster.node(0).name.clone()))
    );
}

#[tokio::test]
async fn the_writer_checks_the_file_again_after_a_rotation_or_a_reload() {
    let (directory, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut cluster = builder(1, directory.path()).start().await;
    let (root, operator) = (Vault::root(&cluster), Setec::administrator(&cluster));
    let (file, rotated) = (
        directory.path().join("audit.log"),
        directory.path().join("audit.log.1"),
    );
    fs::write(&file, "{\"torn").unwrap();
    enable_file(&root, "file", &file).await.expect(204);
    let text = read_and_wait(&root, "first", &file).await;
    assert!(parse_lines(text.strip_prefix("{\"torn\n").unwrap()).len() > 2);

    fs::rename(&file, &rotated).unwrap();
    read_and_wait(&root, "rotated", &file).await;
    assert!(
        !fs::read_to_string(&rotated)
            .unwrap()
            .contains("secret/data/rotated")
    );

    let wait_for_failure = async |message: &str| {
        wait_for_status(&operator, "file/", |status| {
            let error = status.last_error.as_ref();
            status.state == AuditDeviceState::Failing
                && error.is_some_and(|error| error.message.contains(message))
        })
        .await
    };
    let (link, target) = (directory.path().join("link"), outside.path().join("target"));
    symlink(&target, &link).unwrap();
    fs::rename(&link, &file).unwrap();
    root.get("secret/data/while-linked").await;
    wait_for_failure("symbolic link").await;
    assert!(!target.exists());
    fs::remove_file(&file).unwrap();
    wait_for_text(&file, "secret/data/while-linked").await;

    node_files::configure(&cluster, 0, |config| {
        node_files::section(config, "audit_devices")
            .insert("directories".to_owned(), Vec::<String>::new().into());
    });
    cluster.signal(0, Signal::HUP);
    wait_for_failure("audit_devices.directories").await;
}

#[tokio::test]
async fn a_full_pipe_blocks_no_request_no_other_device_and_no_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = builder(1, directory.path()).start().await;
    let (root, file) = (Vault::root(&cluster), directory.path().join("audit.log"));
    cluster.stop(0).await;
    let (mut reader, writer) = io::pipe().unwrap();
    let mut node = Command::new(*BINARY)
        .args(["server", "--config"])
        .arg(&cluster.node(0).config)
        .env_clear()
        .stdout(writer.try_clone().unwrap())
        .stderr(writer)
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    eventually("the node serves", TIMEOUT, async || {
        let response = root
            .request("GET", "sys/audit")
            .send()
            .await
            .map_err(|error| error.to_string())?;
        response.error_for_status().map_err(|error| error.to_string())
    })
    .await;
    enable(&root, "stdout", "file", json!({"file_path": "stdout"}))
        .await
        .expect(204);
    enable_file(&root, "file", &file).await.expect(204);
    read_numbered(&root, 0..150).await;
    let written_bytes = wait_for_text(&file, "secret/data/n149").await.len();
    assert!(
        written_bytes > 1 << 16,
        "this much fits into a pipe: {written_bytes}"
    );
    let operator = Setec::administrator(&cluster);
    wait_for_status(&operator, "stdout/", |status| status.lag_ms > 5_000).await;

    kill_process(Pid::from_raw(node.id().unwrap() as i32).unwrap(), Signal::TERM).unwrap();
    assert!(timeout(TIMEOUT, node.wait()).await.unwrap().unwrap().success());
    let mut output = String::new();
    reader.read_to_string(&mut output).unwrap();
    // The log's lines are JSON too.
    let numbers = numbers_in(output.rsplit_once('\n').unwrap().0);
    assert!(numbers.first() == Some(&0) && numbers.len() < 150, "{numbers:?}");
}
