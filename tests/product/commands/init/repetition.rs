//! Repeating a command loses no key, and ends with one consistent set of files.

use super::{SIMPLE, Workstation};
use conclave_fault_layer::FaultLayer;
use serde_json::Value;
use std::fs;

fn init(hosts: &str) -> String {
    format!("init {SIMPLE} --hosts {hosts}")
}

fn context(workstation: &Workstation) -> Value {
    let contexts: Value = serde_json::from_str(&workstation.succeed("context list --json")).expect("JSON");
    contexts[0].clone()
}

#[test]
fn a_second_init_changes_nothing() {
    let workstation = Workstation::new();
    workstation.succeed(&init("a,b,c"));
    workstation.succeed("pki init --dir keys/authority");
    fs::create_dir(workstation.path("full")).expect("a directory");
    workstation.write("full/notes", "");
    let before = workstation.snapshot("");
    workstation.fail(&init("a,b,c"), 5, "already has the cluster prod, on a, b, c");
    workstation.fail("init", 5, "conclave init finish");
    workstation.fail(&init("d --dir other"), 5, "the context prod exists already");
    workstation.fail(&init("d --dir full --context x"), 5, "is not empty");
    workstation.fail(&init("d --dir keys --context x"), 5, "make-keys");
    workstation.fail("init renew --dir keys", 5, "make-keys");
    assert!(before == workstation.snapshot(""));

    let output = workstation.succeed(&init("d --dir other --context staging"));
    assert!(
        output.contains("conclave init finish --dir other\n  conclave context use staging"),
        "{output}"
    );
    assert_eq!(context(&workstation)["current"], true);
}

#[test]
fn an_init_that_is_killed_at_any_sync_can_be_repeated() {
    let faults_directory = tempfile::tempdir().expect("a directory");
    let faults = FaultLayer::new(faults_directory.path());
    let mut has_resumed = false;
    for sync in 1.. {
        let workstation = Workstation::new();
        let mut command = workstation.command(&init("a"));
        command
            .envs(faults.environment())
            .env("CONCLAVE_TEST_KILL_AT_SYNC", sync.to_string());
        if command.output().expect("it runs").status.success() {
            break;
        }
        let has = |name: &str| workstation.path("conclave-cluster").join(name).exists();
        let mut before = workstation.snapshot("conclave-cluster");
        if !has("cluster.toml") {
            workstation.succeed(&init("a"));
            before.clear();
        } else if has("init.unfinished") {
            if !has_resumed {
                workstation.fail(&init("b"), 5, "had other answers");
                workstation.fail("init renew", 5, "was interrupted");
            }
            has_resumed = true;
            workstation.succeed(&if sync % 2 == 0 {
                init("a")
            } else {
                "init".to_owned()
            });
        }
        let after = workstation.snapshot("conclave-cluster");
        before.retain(|path, _| {
            path.extension()
                .is_some_and(|end| end == "key" || end == "bundle")
        });
        assert!(
            before.iter().all(|(path, content)| after[path] == *content),
            "{sync}"
        );
        let ca = workstation.read("conclave-cluster/node-ca.pem");
        let bundle = workstation.bundle("a");
        assert_eq!(bundle.text("keys/node-ca.pem"), ca, "{sync}");
        assert!(bundle.files["keys/seal.key"] == after[&workstation.path("conclave-cluster/keys/seal.key")]);
        let contexts: toml::Value =
            toml::from_str(&workstation.read(".config/conclave/contexts.toml")).expect("TOML");
        let context = &contexts["contexts"]["prod"];
        assert_eq!(workstation.read(context["ca"].as_str().expect("a path")), ca);
        let identity = workstation.read(context["certificate"]["key"].as_str().expect("a path"));
        assert!(identity.contains("PRIVATE KEY"), "{sync}");
        // Until the settings are recorded, the kill can separate a CA's key from its certificate.
        if !has_resumed {
            workstation.check("a");
        }
    }
    assert!(has_resumed);
}

#[test]
fn amending_corrects_the_hosts_and_keeps_the_keys() {
    let workstation = Workstation::new();
    workstation.succeed(&init("a,b,typo"));
    let first = workstation.bundle("a");
    workstation.succeed(&init("a,b,c --amend"));
    let amended = workstation.bundle("c");
    for file in ["keys/seal.key", "keys/node-ca.pem", "keys/client-ca.pem"] {
        assert!(first.files[file] == amended.files[file], "{file}");
    }
    assert!(!workstation.bundle("a").text("node.toml").contains("typo"));
    assert!(!workstation.path("conclave-cluster/bundles/typo.bundle").exists());
    assert_eq!(context(&workstation)["addresses"][2], "https://c:8200");
}

#[test]
fn a_new_node_gets_the_current_settings_and_a_renewal_gets_none() {
    let workstation = Workstation::new();
    workstation.succeed(&init("a,b,c"));
    // The seal was changed, and a node's configuration was copied into the directory.
    let with_seal = |seal: &str| {
        workstation
            .bundle("b")
            .text("node.toml")
            .replace("key_file = \"keys/seal.key\"", seal)
    };
    workstation.write("conclave-cluster/node.toml", &with_seal("key_file = \"keys/ca\""));
    workstation.fail("init add d", 5, "node.toml names this file");
    workstation.write(
        "conclave-cluster/keys/ca",
        &workstation.read("conclave-cluster/client-ca.key"),
    );
    workstation.fail("init add d", 5, "a CA's key");
    workstation.write("conclave-cluster/node.toml", &with_seal("shares = true"));

    assert!(
        workstation
            .succeed("init add d")
            .contains("4 nodes tolerate no more")
    );
    let added = workstation.bundle("d");
    assert_eq!(added.manifest["kind"], "join");
    assert_eq!(
        added.config()["api"]["allowed_hosts"],
        toml::Value::from(vec!["d"])
    );
    assert!(!added.files.contains_key("keys/seal.key"));
    workstation.check("d");
    workstation.succeed("init add d");
    assert!(added.files == workstation.bundle("d").files);
    workstation.fail("init add b", 2, "used twice");
    workstation.fail("init replace b --host b=elsewhere", 2, "needs another name");

    workstation.succeed("init replace a");
    let replacement = workstation.bundle("a");
    assert_eq!(
        replacement.config()["cluster"]["nodes"][3]["name"].as_str(),
        Some("a")
    );
    workstation.succeed("init replace a");
    assert!(replacement.files == workstation.bundle("a").files);

    workstation.succeed("init renew");
    let renewal = workstation.bundle("b.renewal");
    assert_eq!(renewal.manifest["kind"], "renewal");
    let paths: Vec<_> = renewal.files.keys().collect();
    assert_eq!(
        paths,
        ["keys/api.key", "keys/api.pem", "keys/node.key", "keys/node.pem"]
    );
    workstation.succeed("init renew b --with-cas");
    assert_eq!(workstation.bundle("b.renewal").files.len(), 6);
}
