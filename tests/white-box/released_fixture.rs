//! What the tests of the fixtures from format 3 on have in common. Each fixture has three data directories with a key-file
//! seal, scheduled backups, an audit export and the CLI's own files.

use crate::released::{extract, fixture_directory, path, run, text, unpack};
use conclave_testkit::{Builder, TIMEOUT, TestCluster, eventually, programs::json_lines, vault::Vault};
use serde_json::Value;
use std::{fs, io::Write, os::unix::fs::OpenOptionsExt, path::Path};

/// A directory in `tests/released`.
pub(crate) struct Fixture(pub(crate) &'static str);

impl Fixture {
    pub(crate) fn file(&self, name: &str) -> String {
        path(&fixture_directory(self.0).join(name))
    }

    pub(crate) fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).expect("a fixture")
    }

    pub(crate) fn read_json(&self, name: &str) -> Value {
        serde_json::from_str(&self.read(name)).expect("JSON")
    }

    pub(crate) fn root(&self, cluster: &TestCluster) -> Vault {
        Vault::with_token(cluster, self.read("root-token").trim())
    }

    /// Nodes that are not running, with new certificates and ports, and the fixture's seal key and root token.
    pub(crate) async fn unstarted_nodes(&self, builder: Builder) -> TestCluster {
        // The fixture ages, and its usage must not expire.
        let builder = builder.setting("usage.keep_days", "36500");
        let cluster = builder.start_only(&[]).start().await;
        for (name, target) in [
            ("seal.key", cluster.layout().seal_key()),
            ("root-token", cluster.path().join("root-token")),
        ] {
            fs::write(target, fs::read(self.file(name)).expect("a fixture")).expect("the file is replaced");
        }
        cluster
    }

    /// Starts three nodes on the data directories. Waits until the state machine version is the newest, so that the
    /// tests also cover the raise.
    pub(crate) async fn start(&self, builder: Builder) -> TestCluster {
        let mut cluster = self.unstarted_nodes(builder).await;
        for node in 0..3 {
            unpack(&cluster, self.0, node);
            cluster.spawn(node);
        }
        cluster.wait_until_serving().await;
        let newest = cluster.newest_state_machine_version(0).await;
        eventually("the state machine version is raised", TIMEOUT, async || {
            let version = cluster.status(0).await.map(|status| status.rules_version);
            (version == Some(newest))
                .then_some(())
                .ok_or_else(|| format!("{version:?}"))
        })
        .await;
        cluster
    }

    /// Starts one node on the latest backup, which is restored with these options.
    pub(crate) async fn restore(&self, builder: Builder, options: &[&str]) -> TestCluster {
        let mut cluster = self.unstarted_nodes(builder.nodes(1)).await;
        let (backups, config) = (self.unpack_backups(cluster.path()), path(&cluster.node(0).config));
        let keys = self.read("keys");
        let restore = [
            "restore", &backups, "--latest", "--key", &keys, "--config", &config,
        ];
        run(&cluster, &[&restore, options].concat()).await;
        cluster.spawn(0);
        cluster.wait_until_serving().await;
        cluster
    }

    pub(crate) fn unpack_backups(&self, directory: &Path) -> String {
        extract(Path::new(&self.file("backups.tar.xz")), directory);
        path(&directory.join("backups"))
    }

    /// Repeats the reads in `responses.json`, which exists from format 4.
    pub(crate) async fn assert_responses_are_unchanged(&self, cluster: &TestCluster) {
        let (root, responses) = (self.root(cluster), self.read_json("responses.json"));
        for (path, expected) in responses.as_object().expect("an object") {
            assert_includes(&read_data(&root, path).await, expected, path);
        }
    }

    pub(crate) async fn assert_export_verifies(&self, cluster: &TestCluster) {
        let (export, keys) = (self.file("audit-export"), self.read("keys"));
        run(
            cluster,
            &["audit", "verify", "--allow-pruned", &export, "--key", &keys],
        )
        .await;
    }

    /// Checks what only the data directories have: the write that node-3 missed, usage, and an audit log that extends the
    /// released checkpoint. Then rotates the keys and compares the replicas.
    pub(crate) async fn assert_history_continues(&self, cluster: &TestCluster) {
        let consumers = run(cluster, &["report", "consumers", "app/password"]).await;
        assert!(text(&consumers).contains("ada"), "{consumers:?}");
        let killed_node = cluster.client_of(2).get("app/after-kill", None).await;
        assert_eq!(&killed_node.expect("the last write").value[..], b"without node-3");

        // The chain of app/idle continues from the heads file and the pruned file.
        let (bundle, checkpoint) = (path(&cluster.path().join("bundle")), self.file("checkpoint"));
        let keys = self.read("keys");
        for selection in [&[][..], &["--secret", "app/idle"]] {
            let export = ["audit", "export", "-o", &bundle, "--previous", &checkpoint];
            run(cluster, &[&export, selection].concat()).await;
            let verify = ["audit", "verify", "--allow-pruned", &bundle, "--key", &keys];
            run(cluster, &[&verify[..], &["--previous", &checkpoint]].concat()).await;
        }
        run(cluster, &["seal", "test"]).await;
        run(cluster, &["seal", "rotate", "--wait"]).await;
        run(cluster, &["cluster", "verify"]).await;
    }

    pub(crate) fn assert_contexts_work(&self, cluster: &TestCluster) {
        let (identity, contexts_path) = (cluster.administrator(), cluster.path().join("contexts.toml"));
        let contexts = self
            .read("contexts.toml")
            .replace(
                "/srv/conclave/cluster/ca.pem",
                &path(&cluster.layout().ca_certificate()),
            )
            .replace("/srv/conclave/cluster/client.pem", &path(&identity.certificate))
            .replace("/srv/conclave/cluster/client.key", &path(&identity.key));
        let addresses: Vec<String> = (0..cluster.len()).map(|node| cluster.api(node)).collect();
        let mut options = fs::File::options();
        let contexts_file = options
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&contexts_path);
        let mut contexts_file = contexts_file.expect("a new file");
        for line in contexts.lines() {
            if line.starts_with("addresses = ") {
                writeln!(contexts_file, "addresses = {addresses:?}")
            } else {
                writeln!(contexts_file, "{line}")
            }
            .expect("the contexts are written");
        }
        for options in [&[][..], &["--context", "operator", "--namespace", "/"]] {
            let mut command = cluster.command_as(None);
            command.env_clear().env("CONCLAVE_CONTEXTS_FILE", &contexts_path);
            let output = command.args(["get", "app/password"]).args(options).output();
            let output = output.expect("the CLI runs");
            assert_eq!(text(&output), "second", "{output:?}");
        }
    }

    /// Resumes the audit stream from a copy of these files, of which the first has the position.
    pub(crate) async fn assert_stream_resumes(&self, cluster: &TestCluster, names: &[&str]) {
        for name in names {
            fs::write(cluster.path().join(name), self.read(name)).expect("the position is written");
        }
        let state = path(&cluster.path().join(names[0]));
        let follow = [
            "--json",
            "audit",
            "follow",
            "--after=0",
            "--until=now",
            "--state",
            &state,
        ];
        let events = json_lines(&run(cluster, &follow).await);
        let position: u64 = self.read(names[0]).trim().parse().expect("a number");
        assert_eq!(events[0]["id"], (position + 1).to_string());
        assert!(
            events
                .iter()
                .any(|event| event["subject"] == "app/after-position")
        );
    }
}

/// Denies the network of the fixture's endpoints, because another process may listen there.
pub(crate) fn builder() -> Builder {
    TestCluster::builder().setting("outbound.denied_networks", r#"["127.255.0.0/16"]"#)
}

/// Asserts that `actual` equals `expected`, except that its objects may have gained fields.
pub(crate) fn assert_includes(actual: &Value, expected: &Value, location: &str) {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            for (name, field) in fields {
                assert_includes(&actual[name], field, &format!("{location} {name}"));
            }
        }
        (Value::Array(actual), Value::Array(expected)) if actual.len() == expected.len() => {
            for (actual, expected) in actual.iter().zip(expected) {
                assert_includes(actual, expected, location);
            }
        }
        _ => assert_eq!(actual, expected, "{location}"),
    }
}

pub(crate) async fn read_data(caller: &Vault, path: &str) -> Value {
    caller.get(path).await.expect(200).json()["data"].take()
}

pub(crate) fn string(value: &Value) -> &str {
    value.as_str().expect("a string")
}
