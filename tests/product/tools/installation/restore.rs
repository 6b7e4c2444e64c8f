//! `conclave restore node`, `join`, `finish` and `rehearse`. `tests/quick-start.py` tests them as root, and with a bucket.

use super::{INSTALL, Site, WITH_PROGRAM};
use conclave_testkit::{TIMEOUT, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{fs, process::Stdio};

const RESTORE: &str = "restore node --config-dir node-1 --key-file conclave-cluster/audit-keys.txt";

fn stop_all(site: &mut Site) {
    for mut node in site.nodes.drain(..) {
        node.kill().expect("it runs");
        node.wait().expect("it exits");
    }
}

/// Returns the new cluster's ID.
#[track_caller]
fn restore(site: &Site, options: &str, part: &str) -> String {
    let text = site.expect(&format!("{RESTORE} --yes {options}"), 0, part);
    let id = text.lines().find_map(|line| line.strip_prefix("cluster "));
    id.expect("an ID").trim().to_owned()
}

fn names(site: &Site, directory: &str, prefix: &str) -> Vec<String> {
    let entries = fs::read_dir(site.path(directory)).expect("a directory").flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with(prefix)).collect()
}

#[test]
fn three_nodes_get_back_their_data_revocations_archive_and_backups() {
    let mut site = Site::new(3);
    site.init(WITH_PROGRAM);
    for node in ["node-1", "node-2", "node-3"] {
        site.start(node);
    }
    for line in [
        "init finish",
        "put kept --file seal",
        "pki setup --domain example.com",
        "pki issue www.example.com --output web",
        "audit device create file file_path=stdout",
        "mount create database --type database",
        "external-effects status",
        "backup -o saved.backup",
        "put lost --file seal",
        "pki revoke web.pem --yes",
        "pki crl --output last.crl",
    ] {
        site.expect(line, 0, "");
    }
    site.expect(&format!("{RESTORE} saved.backup"), 2, "saved.backup of ");
    site.expect(&format!("{RESTORE} --yes saved.backup"), 5, "stop it");
    stop_all(&mut site);
    let id = restore(&site, "saved.backup", "saved.backup of ");
    let text = site.expect(&format!("{RESTORE} saved.backup"), 5, "an earlier run");
    let printed = text
        .split('`')
        .find_map(|part| part.strip_prefix("conclave "))
        .expect("a command")
        .replace('\'', "");
    // node-3 was installed before node-1 was added.
    let config = String::from_utf8(site.read("node-3/node.toml")).expect("text");
    let tables: Vec<_> = config
        .split("\n\n")
        .filter(|table| !table.contains("\"node-1\""))
        .collect();
    fs::write(site.path("node-3/node.toml"), tables.join("\n\n")).expect("a file");
    let join = |node: &str| format!("{printed} --yes --config-dir {node}");
    site.expect(&join("node-1"), 5, "names this node");
    site.spawn("node-1");
    site.expect(
        &format!("restore finish {id} --max-wait 1s"),
        6,
        "node-2 is missing",
    );
    // The run fails after it has moved the old data, and before it has changed the configuration.
    fs::create_dir(site.path("node-3/node.restored")).expect("a directory");
    site.expect(&join("node-3"), 1, "the old data is in");
    fs::remove_dir(site.path("node-3/node.restored")).expect("it exists");
    for (node, part) in [
        ("node-2", "the old data is in"),
        ("node-3", "continue the earlier run"),
    ] {
        site.expect(&join(node), 0, part);
        assert_eq!(names(&site, &format!("{node}/data"), "before-restore-").len(), 1);
        site.spawn(node);
    }

    assert!(String::from_utf8_lossy(&site.read("node-3/node.toml")).contains("\"node-1\""));

    let finish = format!("restore finish {id} last.crl --unseal-keys conclave-cluster/recovery-keys");
    let text = site.expect(&finish, 1, "still withheld in pki-root/;");
    assert!(text.contains("Resume the audit device file/"), "{text}");
    let text = site.expect(&format!("{finish} --confirm-rest --yes"), 0, "resumed file/");
    assert!(text.contains(&format!("backups/prod-{id}/")), "{text}");
    assert!(text.contains("resumed. Restart the applications"), "{text}");
    assert_eq!(site.run("get kept").stdout, site.read("seal"));
    site.expect("get lost", 3, "");
    assert!(!names(&site, &format!("audit/restored-{id}"), "0").is_empty());

    site.expect(&join("node-2"), 0, "running");
    assert_eq!(names(&site, "node-2/data", "before-restore-").len(), 1);
    site.expect(&finish, 0, "the audit log continues");
    site.expect(INSTALL, 0, "nothing in");
}

#[test]
fn a_restore_keeps_old_data_resumes_and_works_a_second_time() {
    let mut site = Site::new(1);
    site.init("--seal shares --set tailscale.socket=data/configured/socket");
    fs::create_dir_all(site.path("node-1/data/configured")).expect("a directory");
    site.start("node-1");
    site.expect("init finish", 6, "verified");
    stop_all(&mut site);
    let config = site.read("node-1/node.toml");
    site.expect(RESTORE, 2, "add --yes");
    site.expect(&format!("{RESTORE} --yes seal"), 5, "seal: ");
    site.expect(
        &RESTORE.replace("audit-keys.txt", "recovery-keys"),
        5,
        "has no audit key",
    );
    for name in ["node", "join", "finish", "rehearse", "help"] {
        fs::write(site.path(name), "not a backup").expect("a file");
        let line = format!("restore {name} --config node-1/node.toml");
        site.expect(&line, 1, "restore the backup into an empty data directory");
    }
    assert_eq!(site.read("node-1/node.toml"), config);
    assert!(site.path("node-1/data/state").exists() && !site.path("node-1/data/restoring").exists());

    // The run fails after it has moved the old data.
    fs::create_dir(site.path("node-1/node.restored")).expect("a directory");
    site.expect(&format!("{RESTORE} --yes"), 1, "node.toml");
    fs::remove_dir(site.path("node-1/node.restored")).expect("it exists");
    let journal: Value = serde_json::from_slice(&site.read("node-1/restore.json")).expect("JSON");
    let first = restore(&site, "", "continue the earlier run");
    assert_eq!(journal["cluster_id"], first);
    site.expect(&format!("{RESTORE} --yes"), 5, "--again");

    let finish = |site: &mut Site, id: &str| {
        site.spawn("node-1");
        let line = format!("restore finish {id} --unseal-keys conclave-cluster/recovery-keys");
        // One node fails the checklist.
        let text = site.expect(&line, 6, &format!("/audit/restored-{id}\n"));
        assert!(text.contains("no root token from setup is valid"), "{text}");
        stop_all(site);
    };
    finish(&mut site, &first);
    let second = restore(&site, "", &format!("backups/prod-{first}/"));
    finish(&mut site, &second);
    assert!(site.path("node-1/data/configured").exists());
    let old_data = names(&site, "node-1/data", "before-restore-");
    assert_eq!(old_data.len(), 2);
    assert!(
        old_data
            .iter()
            .all(|name| site.path(&format!("node-1/data/{name}/state")).exists())
    );
}

#[test]
fn a_backup_from_before_a_leak_needs_the_old_keys_and_gets_a_warning() {
    let mut site = Site::new(1);
    site.init(WITH_PROGRAM);
    site.start("node-1");
    site.expect("init finish", 6, "verified");
    site.expect("backup -o old.backup", 0, "");
    site.expect(
        "seal replace-keys --after-leak --unseal-keys conclave-cluster/recovery-keys --output new-keys",
        0,
        "conclave audit key >> conclave-cluster/audit-keys.txt",
    );
    let keys_file = "conclave-cluster/audit-keys.txt";
    let keys = [site.read(keys_file), site.run("audit key").stdout].concat();
    fs::write(site.path(keys_file), keys).expect("a file");
    stop_all(&mut site);
    let mut verify = site.command("backup verify old.backup --key");
    let verified = verify
        .arg(String::from_utf8(site.read(keys_file)).expect("text"))
        .output()
        .expect("it runs");
    let stderr = String::from_utf8_lossy(&verified.stderr);
    assert!(verified.status.success(), "{stderr}");
    assert!(stderr.contains("was replaced with --after-leak"), "{stderr}");
    let line = "restore rehearse old.backup --unseal-keys new-keys";
    let text = site.expect(line, 5, "the keys that the cluster had");
    assert!(text.contains("was replaced with --after-leak"), "{text}");
}

#[tokio::test]
async fn a_rehearsal_tests_each_seal_and_leaves_nothing() {
    let mut site = Site::new(1);
    site.init(WITH_PROGRAM);
    site.start("node-1");
    site.expect("init finish", 6, "verified");
    stop_all(&mut site);
    let production = || [names(&site, "backups", ""), names(&site, "audit", "")];
    let (before, copies) = (production(), || names(&site, "", "conclave-rehearsal-"));
    for (signal, remaining) in [(Signal::TERM, 0), (Signal::KILL, 1)] {
        let mut child = site
            .command("restore rehearse")
            .stdout(Stdio::null())
            .spawn()
            .expect("it starts");
        eventually("a copy", TIMEOUT, async || {
            let has_data = copies()
                .iter()
                .any(|copy| site.path(copy).join("node-1/data").exists());
            has_data.then_some(()).ok_or("none".to_owned())
        })
        .await;
        // `timeout` sends its signal twice.
        for _ in 0..2 {
            kill_process(Pid::from_child(&child), signal).expect("it is not reaped");
        }
        child.wait().expect("it exits");
        assert_eq!(copies().len(), remaining);
    }
    site.expect("restore rehearse", 0, "which an interrupted run left");
    fs::write(site.path("denied"), "").expect("a file");
    site.expect("restore rehearse", 5, "access denied");
    site.expect(
        "restore rehearse --unseal-keys conclave-cluster/recovery-keys",
        0,
        "the recovery keys alone open it",
    );
    assert!(copies().is_empty());
    assert_eq!(production(), before);
}
