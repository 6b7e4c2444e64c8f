//! `conclave dev` as scripts use it: its output, the processes that it starts, and how it stops.

use conclave_client::{Client, Settings};
use conclave_dev::{DevClusterInfo, PortChoice, Ports};
use conclave_testkit::{BINARY, TIMEOUT, eventually};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    process::{Command as BlockingCommand, Stdio},
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStderr, ChildStdout, Command},
};

#[tokio::test]
async fn dev_starts_a_cluster_and_leaves_no_process_behind() {
    let outer = tempfile::tempdir().expect("a temporary directory");
    let folder = outer.path().join("dev");
    let mut dev = DevProcess::start(&folder, &["--nodes", "3"]);
    let line = dev.line().await;
    let announcement: DevClusterInfo =
        serde_json::from_str(&line).unwrap_or_else(|error| panic!("{error}: {line}"));
    assert_eq!(DevClusterInfo::read(&folder).expect("dev.json"), announcement);
    assert_eq!(announcement.nodes.len(), 3);
    assert_eq!(
        fs::metadata(&folder).expect("the directory").permissions().mode() & 0o777,
        0o700
    );

    // The cluster serves clients with and without a certificate.
    for identity in [
        Some((announcement.client_cert.clone(), announcement.client_key.clone())),
        None,
    ] {
        let client = client(&announcement, identity);
        client.put("dev/name", b"value").await.expect("put");
        assert_eq!(
            client
                .get("dev/name", None)
                .await
                .unwrap_or_else(|error| panic!("get: {error}"))
                .value
                .as_slice(),
            b"value"
        );
        for (position, node) in announcement.nodes.iter().enumerate() {
            let status = client.at(position).status().await.expect("status");
            assert_eq!(
                (status.node_id, status.cluster_id.as_deref()),
                (Some(node.id), Some(&*announcement.cluster_id))
            );
        }
    }
    let api_key = api_key(&announcement);
    assert!(api_key.starts_with("tskey-api-"));

    // A second `conclave dev` in the same directory fails.
    let second = BlockingCommand::new(*BINARY)
        .arg("dev")
        .arg("--data-dir")
        .arg(&folder)
        .output()
        .expect("it runs");
    assert!(!second.status.success());
    assert!(
        String::from_utf8_lossy(&second.stderr).contains("another"),
        "{second:?}"
    );

    // A killed node stays down. The message gives a working command to restart it.
    let killed = &announcement.nodes[1];
    kill_process(pid(killed.pid), Signal::KILL).expect("the node runs");
    let message = dev.error_line_with("server --config").await;
    let config = killed.config.to_string_lossy();
    assert!(message.contains(&*config), "{message}");
    // Run it from the cluster's directory, as a user would.
    let config = killed
        .config
        .strip_prefix(&folder)
        .expect("the file is in the directory");
    let mut restarted = Command::new(*BINARY)
        .args(["server", "--config"])
        .arg(config)
        .current_dir(&folder)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .expect("the node starts");
    let one = client(&announcement, None).at(1);
    eventually("the node rejoins", TIMEOUT, async || {
        let status = one.status().await.map_err(|error| error.to_string())?;
        if status.leader_id.is_some() && !status.sealed {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await;
    assert!(one.get("dev/name", None).await.is_ok());

    // Ctrl-C stops all nodes, including the restarted one.
    dev.interrupt().await;
    let ended = tokio::time::timeout(TIMEOUT, restarted.wait())
        .await
        .expect("it finishes")
        .expect("it finishes");
    assert!(ended.success(), "{ended}");
    for node in &announcement.nodes {
        assert!(
            test_kill_process(pid(node.pid)).is_err(),
            "process {} still runs",
            node.pid
        );
    }
    assert!(
        DevClusterInfo::read(&folder).is_err(),
        "dev.json lists a running cluster"
    );

    // A restart resumes the same cluster, even on other ports. `--fresh` creates a new one.
    let reserved_ports = Ports::choose(PortChoice::Free, 12).expect("free ports");
    let base = reserved_ports.nodes()[0].api;
    let mut dev = DevProcess::start(&folder, &["--port-base", &base.to_string()]);
    let again: DevClusterInfo = serde_json::from_str(&dev.line().await).expect("an announcement");
    assert_eq!(again.cluster_id, announcement.cluster_id);
    assert_eq!(again.root_token, announcement.root_token);
    assert_eq!(self::api_key(&again), api_key);
    assert_eq!(again.nodes[2].api, format!("https://127.0.0.1:{}", base + 20));
    drop(reserved_ports);
    assert!(client(&again, None).get("dev/name", None).await.is_ok());
    dev.interrupt().await;
    let mut dev = DevProcess::start(&folder, &["--fresh", "--nodes", "1", "--root-token", "chosen"]);
    let fresh: DevClusterInfo = serde_json::from_str(&dev.line().await).expect("an announcement");
    assert_ne!(fresh.cluster_id, announcement.cluster_id);
    assert_ne!(self::api_key(&fresh), api_key);
    assert_eq!(fresh.nodes.len(), 1);
    let environment = BlockingCommand::new(*BINARY)
        .args(["dev", "env", "--data-dir"])
        .arg(&folder)
        .output()
        .expect("it runs");
    let lines = String::from_utf8(environment.stdout).expect("text");
    assert!(
        lines.contains(&format!("export CONCLAVE_ADDRESSES={}", fresh.nodes[0].api)),
        "{lines}"
    );
    assert_eq!(fresh.root_token, "chosen");
    assert!(lines.contains("export VAULT_TOKEN=chosen"), "{lines}");
    let log = fs::read_to_string(folder.join("node-1/node.log")).expect("the node's log");
    assert!(!log.contains("chosen"), "the root token is in the log");
    dev.interrupt().await;
}

/// Reads the Tailscale API key, and checks that its file is private.
fn api_key(announcement: &DevClusterInfo) -> String {
    let file = announcement.api_key_file.as_ref().expect("a key");
    let mode = fs::metadata(file).expect("the key's file").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    fs::read_to_string(file).expect("the key's file")
}

/// Far longer than a shutdown takes, but shorter than if nodes waited for peers that have already stopped.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(4);

mod alone {
    use super::*;

    #[tokio::test]
    async fn ctrl_c_stops_quickly_without_warnings() {
        let outer = tempfile::tempdir().expect("a temporary directory");
        let folder = outer.path().join("dev");
        // Repeat, because the behaviour depends on which node stops first.
        for _ in 0..4 {
            let mut dev = DevProcess::start(&folder, &[]);
            dev.line().await;
            let began = Instant::now();
            dev.interrupt().await;
            let took = began.elapsed();
            assert!(took < SHUTDOWN_LIMIT, "{took:?}");
        }
        for node in ["node-1", "node-2", "node-3"] {
            let log = fs::read_to_string(folder.join(node).join("node.log")).expect("the node's log");
            let errors: Vec<&str> = log.lines().filter(|line| line.contains("\"ERROR\"")).collect();
            assert!(errors.is_empty(), "{node}: {errors:?}");
        }
    }
}

#[tokio::test]
async fn a_shamir_cluster_is_unsealed_after_a_restart() {
    let outer = tempfile::tempdir().expect("a temporary directory");
    let folder = outer.path().join("dev");
    let mut shares = Vec::new();
    for arguments in [&["--nodes", "2", "--seal", "shamir"][..], &[]] {
        let mut dev = DevProcess::start(&folder, arguments);
        let announcement: DevClusterInfo = serde_json::from_str(&dev.line().await).expect("an announcement");
        let client = client(&announcement, None);
        if shares.is_empty() {
            shares.clone_from(&announcement.unseal_keys);
            client.put("dev/name", b"value").await.expect("put");
        }
        assert_eq!((shares.len(), &announcement.unseal_keys), (5, &shares));
        for node in 0..2 {
            let secret = client.at(node).get("dev/name", None).await;
            assert_eq!(secret.expect("an unsealed node").value.as_slice(), b"value");
        }
        dev.interrupt().await;
    }
}

#[test]
fn an_unrelated_directory_is_never_modified() {
    let strange = tempfile::tempdir().expect("a temporary directory");
    fs::write(strange.path().join("thesis.txt"), "years of work").expect("a file");
    let output = BlockingCommand::new(*BINARY)
        .args(["dev", "--fresh", "--port-base", "0", "--data-dir"])
        .arg(strange.path())
        .output()
        .expect("it runs");
    assert!(!output.status.success());
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("did not create"),
        "{output:?}"
    );
    assert!(strange.path().join("thesis.txt").exists());
}

pub(crate) struct DevProcess {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    errors: Lines<BufReader<ChildStderr>>,
}

impl DevProcess {
    pub(crate) fn start(folder: &Path, arguments: &[&str]) -> Self {
        let free: &[&str] = if arguments.contains(&"--port-base") {
            &[]
        } else {
            &["--port-base", "0"]
        };
        let mut child = Command::new(*BINARY)
            .args(["dev", "--json", "--data-dir"])
            .arg(folder)
            .args(free)
            .args(arguments)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .expect("it starts");
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let errors = BufReader::new(child.stderr.take().expect("piped")).lines();
        Self { child, lines, errors }
    }

    pub(crate) async fn line(&mut self) -> String {
        let line = tokio::time::timeout(2 * TIMEOUT, self.lines.next_line())
            .await
            .expect("a line in time");
        match line.expect("text") {
            Some(line) => line,
            None => {
                let mut stderr = String::new();
                while let Ok(Some(line)) = self.errors.next_line().await {
                    stderr.push_str(&line);
                    stderr.push('\n');
                }
                panic!("it exited instead: {stderr}");
            }
        }
    }

    async fn error_line_with(&mut self, part: &str) -> String {
        tokio::time::timeout(TIMEOUT, async {
            loop {
                let line = self
                    .errors
                    .next_line()
                    .await
                    .expect("text")
                    .expect("it still runs");
                if line.contains(part) {
                    return line;
                }
            }
        })
        .await
        .expect("the message is printed")
    }

    pub(crate) async fn interrupt(mut self) {
        kill_process(pid(self.child.id().expect("it runs")), Signal::INT).expect("it runs");
        let ended = tokio::time::timeout(TIMEOUT, self.child.wait())
            .await
            .expect("it finishes")
            .expect("it finishes");
        assert!(ended.success(), "{ended}");
    }
}

fn client(
    announcement: &DevClusterInfo,
    identity: Option<(std::path::PathBuf, std::path::PathBuf)>,
) -> Client {
    let settings = Settings {
        addresses: announcement.nodes.iter().map(|node| node.api.clone()).collect(),
        authority: announcement.ca.clone(),
        identity,
        timeout: Duration::from_secs(30),
    };
    Client::new(&settings).expect("a client")
}

fn pid(pid: u32) -> Pid {
    Pid::from_raw(i32::try_from(pid).expect("a process id")).expect("a process id")
}
