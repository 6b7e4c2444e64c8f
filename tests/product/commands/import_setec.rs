//! `conclave import setec` from the real, unmodified setec server.

use conclave_client::{Client, ClientError, SecretInfo, Settings};
use conclave_testkit::{
    Identity, TestCluster,
    go::GoModule,
    programs::{json_lines, stdout_text},
};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Child,
};

const VALUE: &[u8] = b"\x00a value that nobody may see\n\xff";

#[tokio::test]
async fn every_version_is_imported_with_its_number() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .grant(
            "uri:mover",
            &["info", "get", "create-version", "activate"],
            &["*"],
        )
        .start()
        .await;
    let Some(program) = SetecServer::build(&cluster).await else {
        return;
    };
    let everything = ["get", "info", "put", "create-version", "activate", "delete"];
    let rights = json!({"action": everything, "secret": ["*"]});
    let setec = SetecServer::start(&cluster, &program, &rights).await;
    let (old, new) = (setec.client(&cluster), cluster.client());

    // Three secrets: versions 1 to 4 with 3 deleted and 1 active; a high version number; an empty value.
    for version in 1..=4_u8 {
        old.put("app/gaps", &[version]).await.expect("a put");
    }
    old.delete_version("app/gaps", 3).await.expect("a deletion");
    old.create_version("app/high", 4_000_000_000, VALUE)
        .await
        .expect("a version");
    old.put("app/empty", b"").await.expect("a put");
    let there = old.list().await.expect("a list");

    // A dry run reports the plan and changes nothing.
    let mover = cluster.identity("uri:mover");
    let tried = setec.import(&cluster, &mover, &["--dry-run"]);
    assert!(tried.status.success(), "{tried:?}");
    assert!(
        stdout_text(&tried).contains("to copy: 3 (5 versions)"),
        "{tried:?}"
    );
    assert_eq!(new.list().await, Ok(vec![]));

    let moved = setec.import(&cluster, &mover, &["--json"]);
    assert!(moved.status.success(), "{moved:?}");
    assert_eq!(new.list().await.as_ref(), Ok(&there));
    assert_eq!(there[1], info("app/gaps", &[1, 2, 4], 1));
    assert_same(&old, &new, &there).await;
    let lines = json_lines(&moved);
    assert_eq!(
        lines[1],
        json!({"name": "app/gaps", "versions": [1, 2, 4], "outcome": "copied"})
    );
    assert_eq!(lines[3]["copied_versions"], 5);
    // Version numbers continue from the source's.
    assert_eq!(new.put("app/gaps", b"new").await, Ok(5));
    new.delete_version("app/gaps", 5).await.expect("a deletion");

    // A second import finds nothing to copy. Later versions are added without being activated.
    let again = setec.import(&cluster, &mover, &[]);
    assert!(
        again.status.success() && stdout_text(&again).contains("unchanged: 3"),
        "{again:?}"
    );
    old.put("app/high", b"next").await.expect("a put");
    let more = setec.import(&cluster, &mover, &[]);
    assert!(
        more.status.success() && stdout_text(&more).contains("copied: 1 (1 version), unchanged: 2"),
        "{more:?}"
    );
    assert_eq!(
        new.info("app/high").await,
        Ok(info("app/high", &[4_000_000_000, 4_000_000_001], 4_000_000_000))
    );

    old.delete("app/empty").await.expect("a deletion");
    let removed = setec.import(&cluster, &mover, &[]);
    assert!(
        stdout_text(&removed).contains("only this cluster has: 1, such as app/empty."),
        "{removed:?}"
    );

    let never_shown = String::from_utf8_lossy(&VALUE[1..28]).into_owned();
    for output in [&tried, &moved, &again, &more] {
        assert!(!format!("{}{}", stdout_text(output), stderr_text(output)).contains(&never_shown));
    }
}

#[tokio::test]
async fn a_partial_import_resumes_and_differing_secrets_are_kept() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(program) = SetecServer::build(&cluster).await else {
        return;
    };
    // Import first without the `get` permission at the source, and then with all permissions.
    let all_but_get = ["info", "put", "create-version", "activate", "delete"];
    let rights = json!({"action": all_but_get, "secret": ["*"]});
    let setec = SetecServer::start(&cluster, &program, &rights).await;
    let old = setec.client(&cluster);
    old.put("hidden/a", VALUE).await.expect("a put");
    let refused = setec.import(&cluster, &cluster.administrator(), &["--dry-run"]);
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    assert!(
        stdout_text(&refused).contains("not readable at the source"),
        "{refused:?}"
    );
    drop(setec);

    let everything = [&all_but_get[..], &["get"]].concat();
    let rights = json!({"action": everything, "secret": ["*"]});
    let setec = SetecServer::start(&cluster, &program, &rights).await;
    let (old, new) = (setec.client(&cluster), cluster.client());
    for name in ["begun", "changed", "activated", "newer", "reused", "good"] {
        for value in [b"one", b"two"] {
            old.put(name, value).await.expect("a put");
        }
    }
    old.put("a\u{200b}b", VALUE).await.expect("a put");
    // The state that a killed import leaves, because the active version is copied last.
    let begun = new.add_version("begun", 2, b"two", false).await;
    assert!(begun.is_ok(), "{begun:?}");
    new.put("changed", b"one").await.expect("a put");
    new.put("changed", b"another").await.expect("a put");
    for (name, value) in [
        ("activated", b"one"),
        ("activated", b"two"),
        ("newer", b"one"),
        ("newer", b"two"),
    ] {
        new.put(name, value).await.expect("a put");
    }
    new.activate("activated", 2).await.expect("it exists");
    new.put("newer", b"three").await.expect("a put");
    new.put("reused", b"one").await.expect("a put");
    new.delete("reused").await.expect("a deletion");
    let before = new.list().await.expect("a list");

    let moved = setec.import(&cluster, &cluster.administrator(), &["--json"]);
    assert_eq!(moved.status.code(), Some(5), "{moved:?}");
    let outcome = |name: &str| {
        let lines = json_lines(&moved);
        let line = lines.into_iter().find(|line| line["name"] == name);
        let line = line.unwrap_or_else(|| panic!("{name}: {moved:?}"));
        format!("{} {}", line["outcome"], line["reason"])
    };
    for (name, expected) in [
        ("begun", "copied"),
        ("good", "copied"),
        ("changed", "version 2 has another value"),
        ("activated", "version 2 is active here, version 1 there"),
        ("newer", "only here: version 3"),
        ("reused", "already used"),
        ("a\u{200b}b", "invisible"),
    ] {
        assert!(outcome(name).contains(expected), "{name}: {}", outcome(name));
    }
    for (name, versions, active) in [("begun", [1, 2], 1), ("good", [1, 2], 1)] {
        assert_eq!(new.info(name).await, Ok(info(name, &versions, active)));
    }
    for secret in before.iter().filter(|secret| secret.name != "begun") {
        assert_eq!(new.info(&secret.name).await.as_ref(), Ok(secret), "untouched");
    }
}

/// Without the `activate` permission the import stops before its last step, which exposes the intermediate
/// state.
#[tokio::test]
async fn the_active_version_changes_only_after_all_versions_are_copied() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .production()
        .grant("uri:adder", &["info", "get", "create-version"], &["*"])
        .start()
        .await;
    let Some(program) = SetecServer::build(&cluster).await else {
        return;
    };
    let rights = json!({"action": ["get", "info", "put", "activate"], "secret": ["*"]});
    let setec = SetecServer::start(&cluster, &program, &rights).await;
    let (old, new) = (setec.client(&cluster), cluster.client());
    old.put("app/live", b"one").await.expect("a put");
    let first = setec.import(&cluster, &cluster.administrator(), &[]);
    assert!(first.status.success(), "{first:?}");
    for value in [b"two", b"six", b"ten"] {
        old.put("app/live", value).await.expect("a put");
        old.put("app/new", value).await.expect("a put");
    }
    old.activate("app/live", 3).await.expect("it exists");

    let adder = cluster.identity("uri:adder");
    for _ in 0..2 {
        let refused = setec.import(&cluster, &adder, &[]);
        assert_eq!(refused.status.code(), Some(5), "{refused:?}");
        assert_eq!(new.info("app/live").await, Ok(info("app/live", &[1, 2, 4], 1)));
        assert_eq!(new.info("app/new").await, Ok(info("app/new", &[2, 3], 0)));
        assert!(matches!(new.get_if_changed("app/live", 1).await, Ok(None)));
    }

    let moved = setec.import(&cluster, &cluster.administrator(), &[]);
    assert!(moved.status.success(), "{moved:?}");
    assert_eq!(new.list().await, old.list().await);
    assert_eq!(new.info("app/live").await, Ok(info("app/live", &[1, 2, 3, 4], 3)));
}

/// A source that grants the caller nothing, and an address with no server.
#[tokio::test]
async fn an_unreadable_source_is_reported_with_the_reason() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let Some(program) = SetecServer::build(&cluster).await else {
        return;
    };
    let setec = SetecServer::start(&cluster, &program, &Value::Null).await;
    let refused = setec.import(&cluster, &cluster.administrator(), &[]);
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    assert!(
        stderr_text(&refused).contains("cannot identify this host"),
        "{refused:?}"
    );
}

/// A running setec server, which stops when dropped.
struct SetecServer {
    address: String,
    _process: Child,
}

impl SetecServer {
    /// Builds the server. Returns `None` if no suitable Go is installed.
    async fn build(cluster: &TestCluster) -> Option<PathBuf> {
        let module = GoModule::find("setec-server", "setec's server")?;
        let program = cluster.path().join("setec-server");
        let path = program.to_str().expect("a path in UTF-8");
        let built = module.go(&cluster.command(), &["build", "-o", path, "."]).await;
        assert!(built.status.success(), "{}", stderr_text(&built));
        Some(program)
    }

    /// Starts a server that gives its only caller this capability. It uses a node's API certificate, which is
    /// valid for loopback.
    async fn start(cluster: &TestCluster, program: &Path, rights: &Value) -> Self {
        let node = &cluster.node(0).config;
        let rights = if rights.is_null() {
            String::new()
        } else {
            rights.to_string()
        };
        let mut process = tokio::process::Command::new(program)
            .arg("--certificate")
            .arg(node.with_file_name("api.pem"))
            .arg("--key")
            .arg(node.with_file_name("api.key"))
            .args(["--rights", &rights])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts");
        let output = process.stdout.take().expect("piped");
        let address = BufReader::new(output).lines().next_line().await;
        let address = address.expect("text").expect("it prints its address");
        Self {
            address: format!("https://{address}"),
            _process: process,
        }
    }

    fn client(&self, cluster: &TestCluster) -> Client {
        let settings = Settings {
            addresses: vec![self.address.clone()],
            authority: cluster.layout().ca_certificate(),
            identity: None,
            timeout: Duration::from_secs(30),
        };
        Client::new(&settings).expect("a client")
    }

    fn import(&self, cluster: &TestCluster, identity: &Identity, more: &[&str]) -> Output {
        let mut command: Command = cluster.command_as(Some(identity));
        command
            .args(["import", "setec", "--from", &self.address, "--from-ca"])
            .arg(cluster.layout().ca_certificate())
            .args(more)
            .env("NO_PROXY", "127.0.0.1");
        command.output().expect("it runs")
    }
}

async fn assert_same(old: &Client, new: &Client, secrets: &[SecretInfo]) {
    for secret in secrets {
        for version in &secret.versions {
            let of = async |client: &Client| -> Result<Vec<u8>, ClientError> {
                Ok(client.get(&secret.name, Some(*version)).await?.value.to_vec())
            };
            let (old, new) = (of(old).await.expect("a value"), of(new).await);
            assert_eq!(new, Ok(old), "{} {version}", secret.name);
        }
    }
}

fn info(name: &str, versions: &[u32], active_version: u32) -> SecretInfo {
    SecretInfo {
        name: name.to_owned(),
        versions: versions.to_owned(),
        active_version,
    }
}

fn stderr_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
