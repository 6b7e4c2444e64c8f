//! Who may change a device, which options it takes, and where it may write.

use super::{builder, enable, enable_file};
use conclave_testkit::{
    TIMEOUT, eventually,
    providers::assert_error,
    requests,
    setec::{Setec, send},
    vault::Vault,
};
use reqwest::Method;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use serde_json::json;
use std::{
    fs::{self, Permissions},
    os::unix::{
        fs::{PermissionsExt, symlink},
        net::UnixDatagram,
    },
};

#[tokio::test]
async fn changing_a_device_needs_sudo_and_audit_in_the_root_namespace() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = builder(1, directory.path())
        .grant("uri:auditor", &["audit"], &[])
        .grant("uri:operator", &["operate"], &[])
        .grant("uri:app", &["get"], &["*"])
        .start()
        .await;
    let root = Vault::root(&cluster);
    for (name, text) in [
        (
            "sudo",
            r#"path "sys/*" { capabilities = ["read", "update", "delete", "sudo"] }"#,
        ),
        (
            "plain",
            r#"path "sys/audit/*" { capabilities = ["update", "delete"] }"#,
        ),
        (
            "audit",
            r#"path "sys/conclave/audit" { capabilities = ["read"] }"#,
        ),
    ] {
        root.write_policy(name, text).await;
    }
    let file = directory.path().join("audit.log");
    let (without_audit, _) = root.create_token(json!({"policies": ["sudo"]})).await;
    let (without_sudo, _) = root.create_token(json!({"policies": ["plain", "audit"]})).await;
    let (with_both, _) = root.create_token(json!({"policies": ["sudo", "audit"]})).await;
    assert_error(
        &enable_file(&without_audit, "file", &file).await,
        403,
        "sys/conclave/audit",
    );
    enable_file(&without_sudo, "file", &file).await.expect(403);
    root.post("sys/namespaces/team", json!({})).await.expect(200);
    let body = json!({"type": "file", "options": {"file_path": file}});
    let response = root.post("team/sys/audit/file", body).await;
    assert!((400..500).contains(&response.status), "{}", response.text());
    assert!(!file.exists());

    enable_file(&with_both, "file", &file).await.expect(204);
    for (principal, list_status) in [("uri:auditor", 200), ("uri:operator", 200), ("uri:app", 403)] {
        let caller = Setec::principal(&cluster, principal);
        send(caller.bare_request(Method::GET, "/conclave/v1/audit/devices"))
            .await
            .expect(list_status);
        let resume = caller.bare_request(Method::POST, "/conclave/v1/audit/devices/resume");
        send(resume.json(&json!({"path": "file"}))).await.expect(403);
    }
    without_audit.delete("sys/audit/file").await.expect(403);
    without_sudo.delete("sys/audit/file").await.expect(403);
    with_both.delete("sys/audit/file").await.expect(204);
    let log = serde_json::to_string(&requests::audit(&cluster).await).unwrap();
    for detail in [
        format!("enabling audit device file to {}", file.display()),
        "disabling audit device file".to_owned(),
        "changing an audit device".to_owned(),
    ] {
        assert!(log.contains(&detail), "{detail}: {log}");
    }
}

#[tokio::test]
async fn a_token_that_loses_audit_during_the_test_line_enables_nothing() {
    const SUDO: &str = r#"path "sys/audit/*" { capabilities = ["update", "sudo"] }"#;
    const AUDIT: &str = r#"path "sys/conclave/audit" { capabilities = ["read"] }"#;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("collector");
    let addresses = json!([format!("unixgram://{}", path.display())]).to_string();
    let cluster = builder(1, directory.path())
        .setting("audit_devices.addresses", &addresses)
        .start()
        .await;
    let root = Vault::root(&cluster);
    root.write_policy("devices", &format!("{SUDO}\n{AUDIT}")).await;
    let (user, _) = root.create_token(json!({"policies": ["devices"]})).await;
    // The test line waits while the collector's queue is full.
    let collector = UnixDatagram::bind(&path).unwrap();
    let send_filler = || {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        sender.send_to(b"filler", &path)
    };
    while send_filler().is_ok() {}
    let revoke = async {
        eventually("the request is authorized", TIMEOUT, async || {
            let log = serde_json::to_string(&requests::audit(&cluster).await).unwrap();
            if log.contains("enabling audit device") {
                Ok(())
            } else {
                Err(log)
            }
        })
        .await;
        root.write_policy("devices", SUDO).await;
        collector.set_nonblocking(true).unwrap();
        while collector.recv(&mut [0; 8]).is_ok() {}
    };
    let options = json!({"address": path, "socket_type": "unixgram", "write_timeout": "30s"});
    let (response, ()) = tokio::join!(enable(&user, "socket", "socket", options), revoke);
    response.expect(403);
    assert!(root.get("sys/audit").await.json()["data"]["socket/"].is_null());
}

#[tokio::test]
async fn options_are_listed_as_given_or_rejected_by_name() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = builder(1, directory.path())
        .setting("audit_devices.stdout", "false")
        .start()
        .await;
    let root = Vault::root(&cluster);
    let socket = directory.path().join("absent.socket");
    let (file, unix) = (
        json!({"file_path": "discard"}),
        json!({"address": socket, "socket_type": "unix"}),
    );
    for (kind, name, value, message) in [
        ("file", "log_raw", "true", "`log_raw` is not supported"),
        ("file", "format", "jsonx", "`format` must be json"),
        ("file", "prefix", "text", "`prefix` is not allowed"),
        ("file", "filter", "a == b", "`filter` is not supported"),
        ("file", "hmac_accessor", "perhaps", "`hmac_accessor` must be"),
        ("file", "mode", "0700", "may not be executable"),
        ("file", "mode", "4600", "`mode` must be"),
        ("file", "address", "a", "has no option"),
        ("file", "file_path", "", "`file_path` is required"),
        ("file", "file_path", "stdout", "audit_devices.stdout"),
        ("socket", "socket_type", "ip", "`socket_type` must be"),
        ("socket", "write_timeout", "0", "`write_timeout` must be"),
        ("socket", "prefix", "a\nb", "control character"),
        ("socket", "skip_test", "true", "audit_devices.addresses"),
        ("syslog", "facility", "LOCAL8", "`facility` must be"),
        ("syslog", "tag", "a b", "`tag` must have"),
        ("syslog", "skip_test", "true", "audit_devices.syslog_socket"),
        ("http", "format", "json", "unknown backend type"),
    ] {
        let mut options = match kind {
            "file" => file.clone(),
            "socket" => unix.clone(),
            _ => json!({}),
        };
        options[name] = value.into();
        assert_error(&enable(&root, "device", kind, options).await, 400, message);
    }

    let options = json!({
        "path": "/dev/null", "format": "JSON", "log_raw": "false", "hmac_accessor": "true", "mode": "0600", "prefix": "",
        "elide_list_responses": "true",
    });
    let mut device =
        json!({"type": "file", "description": "for the SIEM", "local": true, "options": options});
    root.post("sys/audit/a/b", device.clone()).await.expect(204);
    device["path"] = "a/b/".into();
    assert_eq!(
        root.get("sys/audit").await.expect(200).json()["data"]["a/b/"],
        device
    );
    for path in ["a", "a/b", "a/b/c"] {
        assert_error(
            &enable(&root, path, "file", file.clone()).await,
            400,
            "path already in use",
        );
    }
    for number in 1..16 {
        enable(&root, &format!("d{number}"), "file", file.clone())
            .await
            .expect(204);
    }
    assert_error(&enable(&root, "d16", "file", file).await, 400, "limit of 16");
}

#[tokio::test]
async fn a_file_cannot_leave_the_allowed_directories() {
    let (allowed, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (allowed, outside) = (allowed.path(), outside.path());
    let mut cluster = builder(1, allowed).start().await;
    let (data_dir, config_dir) = (
        cluster.node(0).data_dir.clone(),
        cluster.node(0).config.with_file_name(""),
    );
    let (alias, config_alias) = (outside.join("alias"), outside.join("config-alias"));
    cluster.stop(0).await;
    let directories = json!([allowed, alias, config_alias, outside.join("absent")]).to_string();
    cluster.set_environment(0, "CONCLAVE_AUDIT_DEVICES__DIRECTORIES", directories);
    cluster.restart(0).await;
    // The node would not have started with these links.
    symlink(&data_dir, &alias).unwrap();
    symlink(&config_dir, &config_alias).unwrap();
    let config = cluster.node(0).config.to_str().unwrap();
    for (directory, name) in [
        (data_dir.join("new"), "data"),
        (alias.clone(), "data"),
        (config_dir.join("new"), "configuration"),
    ] {
        let setting = format!("audit_devices.directories={}", json!([directory]));
        let output = cluster.run(&["config", "check", "--config", config, "--set", &setting]);
        assert_eq!(output.status.code(), Some(5), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(&format!("node's {name} directory")),
            "{output:?}"
        );
    }

    let other_file = outside.join("other");
    fs::write(&other_file, "unchanged").unwrap();
    symlink(&other_file, allowed.join("link")).unwrap();
    symlink(outside.join("new"), allowed.join("dangling")).unwrap();
    symlink(outside, allowed.join("directory")).unwrap();
    fs::hard_link(&other_file, allowed.join("hard")).unwrap();
    mknodat(
        CWD,
        allowed.join("fifo"),
        FileType::Fifo,
        Mode::RUSR | Mode::WUSR,
        0,
    )
    .unwrap();
    fs::write(allowed.join("script"), "").unwrap();
    fs::set_permissions(allowed.join("script"), Permissions::from_mode(0o700)).unwrap();
    let root = Vault::root(&cluster);
    for (file, message) in [
        (outside.join("new"), "audit_devices.directories"),
        (
            allowed.join("..").join(outside.file_name().unwrap()).join("new"),
            "without `..`",
        ),
        ("audit.log".into(), "absolute path"),
        (allowed.join("link"), "symbolic link"),
        (allowed.join("dangling"), "symbolic link"),
        (allowed.join("directory/new"), "symbolic link"),
        (allowed.join("hard"), "hard link"),
        (allowed.join("fifo"), "not a regular file"),
        (allowed.join("script"), "executable"),
        (alias.join("new"), "data directory"),
        (config_alias.join("new"), "configuration directory"),
        (outside.join("absent/new"), "No such file"),
    ] {
        assert_error(&enable_file(&root, "file", &file).await, 400, message);
    }
    let options = json!({"file_path": alias.join("new"), "skip_test": "true"});
    assert_error(
        &enable(&root, "file", "file", options).await,
        400,
        "data directory",
    );
    assert_eq!(fs::read_to_string(other_file).unwrap(), "unchanged");
    for directory in [outside, &data_dir, &config_dir] {
        assert!(!directory.join("new").exists(), "{directory:?}");
    }
    assert!(root.get("sys/audit").await.json()["data"]["file/"].is_null());
}
