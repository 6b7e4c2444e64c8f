//! `conclave init install` and `conclave init finish`, on loopback. `tests/quick-start.py` and `tests/package.sh` test them as root.

mod restore;

use conclave_testkit::{
    BINARY, TIMEOUT, eventually, loopback::unique_address, programs::assert_succeeded, repository,
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
    time::UNIX_EPOCH,
};
use tempfile::TempDir;

/// A seal program that fails while the file `denied` is next to it.
const SEAL_PROGRAM: &str = r#"#!/bin/sh
[ ! -e "${0%/*}/denied" ] || { echo "access denied" >&2; exit 1; }
case $1 in wrap) base64 ;; unwrap) base64 -d ;; esac
"#;

/// A workstation, with each node's configuration in a subdirectory.
struct Site {
    directory: TempDir,
    /// The value of `--hosts`.
    hosts: String,
    public_address: String,
    first_api: SocketAddr,
    nodes: Vec<Child>,
}

impl Site {
    fn new(node_count: usize) -> Self {
        let apis: Vec<SocketAddr> = (0..node_count).map(|_| unique_address()).collect();
        let host = |(number, api): (usize, &SocketAddr)| {
            // The listeners keep the three ports apart.
            let listeners =
                [*api, (api.ip(), 0).into()].map(|address| TcpListener::bind(address).expect("a port"));
            let cluster = listeners[1].local_addr().expect("an address").port();
            let metrics = TcpListener::bind((api.ip(), 0)).and_then(|listener| listener.local_addr());
            format!(
                "node-{number}={api}:{cluster}:{}",
                metrics.expect("a port").port()
            )
        };
        let site = Self {
            // `conclave init` rejects a backup directory below a hidden one.
            directory: TempDir::with_prefix("conclave-").expect("a directory"),
            hosts: (1..).zip(&apis).map(host).collect::<Vec<_>>().join(","),
            public_address: "none".to_owned(),
            first_api: apis[0],
            nodes: Vec::new(),
        };
        fs::write(site.path("seal"), SEAL_PROGRAM).expect("the program");
        fs::set_permissions(site.path("seal"), fs::Permissions::from_mode(0o755)).expect("its mode");
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    /// `line` has the arguments, separated by spaces.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(*BINARY);
        command.args(line.split_whitespace()).current_dir(self.path(""));
        command.env("HOME", self.path("")).stdin(Stdio::null());
        command
            .env("TMPDIR", self.path(""))
            .env_remove("XDG_CONFIG_HOME")
            .env_remove("CONCLAVE_CONTEXTS_FILE");
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().expect("it runs")
    }

    /// Returns both streams.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, part: &str) -> String {
        let output = self.run(line);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(
            output.status.code() == Some(code) && text.contains(part),
            "{line}: {}\n{text}",
            output.status
        );
        text
    }

    /// `{root}` in the options is the site's directory.
    #[track_caller]
    fn init(&self, options: &str) {
        let line = format!(
            "init --name prod --hosts {} --public-address {} --backups {{root}}/backups --audit-archive {{root}}/audit --set data_dir=data {options}",
            self.hosts, self.public_address
        );
        self.expect(
            &line.replace("{root}", &self.directory.path().to_string_lossy()),
            0,
            "",
        );
    }

    /// Installs a bundle from standard input, and starts the node.
    fn start(&mut self, node: &str) {
        let bundle = File::open(self.path(&format!("conclave-cluster/bundles/{node}.bundle")));
        let mut install = self.command(&format!("init install - --config-dir {node}"));
        let output = install.stdin(bundle.expect("the bundle")).output();
        let text = assert_succeeded("install", &output.expect("it runs"));
        assert!(
            text.contains("was not started") && text.contains(" server --config "),
            "{text}"
        );
        self.spawn(node);
    }

    fn spawn(&mut self, node: &str) {
        let log = File::create(self.path(&format!("{node}.log"))).expect("a log");
        let mut server = self.command(&format!("server --config {node}/node.toml"));
        let server = server.stdout(Stdio::null()).stderr(log).spawn();
        self.nodes.push(server.expect("it starts"));
    }

    async fn eventually(&self, line: &str, part: &str) {
        eventually(line, TIMEOUT, async || {
            let output = self.run(line);
            let is_done = output.status.success() && String::from_utf8_lossy(&output.stdout).contains(part);
            is_done.then_some(()).ok_or(format!("{output:?}"))
        })
        .await;
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

const WITH_PROGRAM: &str = "--seal command --seal-program {root}/seal";
const INSTALL: &str = "init install conclave-cluster/bundles/node-1.bundle --config-dir node-1";

#[test]
fn three_nodes_pass_the_checklist_and_repeating_changes_nothing() {
    let mut site = Site::new(3);
    site.public_address = site.first_api.to_string();
    site.init(WITH_PROGRAM);
    site.start("node-1");
    site.start("node-2");
    let output = site.expect("init finish --max-wait 1s", 6, "node-3 is missing");
    assert!(
        output.lines().any(|line| line.starts_with("waiting for ")),
        "{output}"
    );
    site.start("node-3");
    site.expect(
        "init finish",
        0,
        "Give each line of conclave-cluster/recovery-keys",
    );
    site.expect(
        "doctor --production --recovery --unseal-keys conclave-cluster/recovery-keys",
        0,
        "",
    );
    let audit_keys = site.read("conclave-cluster/audit-keys.txt");
    assert_eq!(audit_keys, site.run("audit key").stdout);

    let backups = site.run("backup list backups").stdout;
    let keys = site.read("conclave-cluster/recovery-keys");
    site.expect("cluster show", 0, &site.public_address);
    site.expect("cluster update --public-address none", 0, "");
    site.expect("init finish", 0, "the public address is not set");
    assert_eq!(site.read("conclave-cluster/recovery-keys"), keys);
    assert_eq!(site.read("conclave-cluster/audit-keys.txt"), audit_keys);
    assert_eq!(site.run("backup list backups").stdout, backups);
    site.expect(INSTALL, 0, "already running");

    // The keys were handed out, and an operator's own root token is not for `finish` to revoke.
    fs::remove_file(site.path("conclave-cluster/recovery-keys")).expect("it exists");
    site.expect("vault root-token", 0, "");
    let marker = File::create(site.path("conclave-cluster/finish.root-token")).expect("a file");
    marker
        .set_modified(UNIX_EPOCH)
        .expect("the marker of a run that was interrupted long ago");
    let text = site.expect("init finish", 6, "1 root token");
    assert!(text.contains("verified by an earlier run"), "{text}");
}

#[tokio::test]
async fn finish_recovers_from_lost_responses_and_never_trusts_unsaved_keys() {
    let mut site = Site::new(1);
    site.init(WITH_PROGRAM);
    site.start("node-1");
    // The state of a run that was killed after each of its two requests, and of an earlier one whose keys were never accepted.
    fs::write(site.path("conclave-cluster/finish.root-token"), "").expect("the marker");
    site.eventually("seal init --no-recovery-keys", "Root token")
        .await;
    site.eventually("health", "leader").await;
    site.expect("seal add shares --output accepted", 0, "");
    let unaccepted = site.path("conclave-cluster/recovery-keys.unconfirmed-1");
    let keys = site.read("accepted");
    let mut other_keys = keys.clone();
    other_keys[5] = if keys[5] == b'A' { b'B' } else { b'A' };
    fs::write(&unaccepted, other_keys).expect("a file");

    site.expect("init finish", 5, "could not be verified");
    assert!(unaccepted.exists() && !site.path("conclave-cluster/recovery-keys").exists());
    fs::write(site.path("conclave-cluster/recovery-keys.unconfirmed-2"), &keys).expect("a file");
    // One node fails the checklist's item `voters`, and only that.
    let text = site.expect("init finish", 6, "no root token from setup is valid");
    assert_eq!(
        text.lines().filter(|line| line.starts_with("fail")).count(),
        1,
        "{text}"
    );
    assert_eq!(site.read("conclave-cluster/recovery-keys"), keys);
    assert!(!unaccepted.exists());

    for name in ["recovery-keys", "finish.recovery-keys"] {
        fs::remove_file(site.path(&format!("conclave-cluster/{name}"))).expect("it exists");
    }
    site.expect("init finish", 5, "They were not replaced");
    site.expect("init finish --unseal-keys accepted", 6, "verified accepted");
}

#[test]
fn finish_initializes_and_unseals_a_shamir_seal() {
    let mut site = Site::new(1);
    site.init("--seal shares");
    site.start("node-1");
    let text = site.expect(
        "init finish --key-shares 3 --key-threshold 2",
        6,
        "2 of 3 open the cluster",
    );
    assert!(
        text.contains("its slot shares opens with the unseal keys"),
        "{text}"
    );
    assert!(text.contains("no root token from setup is valid"), "{text}");
}

#[tokio::test]
async fn a_cluster_is_not_replaced_by_an_empty_one_unnoticed() {
    let mut site = Site::new(1);
    site.init(WITH_PROGRAM);
    site.start("node-1");
    site.expect("init finish", 6, "3 of 5 open the cluster");
    eventually("the log is archived", TIMEOUT, async || {
        let is_archived = site.path("audit/0000000000000000.bundle").exists();
        is_archived.then_some(()).ok_or("no bundle".to_owned())
    })
    .await;
    let amend = format!(
        "init --amend --name prod --hosts {} --public-address none --backups none --audit-archive none --seal file",
        site.hosts
    );
    site.expect(&amend, 5, "could not unseal without seal.command.main");
    site.init(&format!("{WITH_PROGRAM} --amend --set data_dir=other"));
    site.expect(INSTALL, 5, "the node's data is in");

    // The host is wiped.
    site.nodes[0].kill().expect("it runs");
    site.nodes[0].wait().expect("it exits");
    fs::remove_dir_all(site.path("node-1")).expect("it exists");
    site.expect(INSTALL, 1, "--skip-check archive");
    site.expect(&format!("{INSTALL} --skip-check archive"), 0, "was not started");
    site.spawn("node-1");
    site.expect("init finish", 5, "an earlier run set up");

    fs::remove_file(site.path("conclave-cluster/finish.cluster-id")).expect("it exists");
    fs::remove_file(site.path("conclave-cluster/recovery-keys")).expect("it exists");
    site.expect("init finish", 6, "3 of 5 open the cluster");
    site.eventually("doctor", "The archive is another cluster's")
        .await;
}

#[test]
fn a_failed_check_installs_nothing() {
    let site = Site::new(1);
    site.init(WITH_PROGRAM);
    let assert_empty = || {
        for entry in fs::read_dir(site.path("node-1")).expect("it exists") {
            assert_eq!(entry.expect("an entry").file_name(), "data");
        }
    };
    let listener = TcpListener::bind(site.first_api).expect("the port is free");
    site.expect(INSTALL, 5, "api.listen: cannot listen");
    drop(listener);
    assert_empty();

    fs::write(site.path("denied"), "").expect("a file");
    site.expect(INSTALL, 1, "access denied");
    fs::remove_file(site.path("denied")).expect("it exists");
    fs::remove_dir(site.path("backups")).expect("the check left it empty");
    fs::write(site.path("backups"), "").expect("a file");
    site.expect(INSTALL, 1, "backup.to: cannot use");
    assert_empty();
    site.expect(&format!("{INSTALL} --skip-check access"), 0, "were not tried");
}

#[test]
fn only_samples_and_unedited_files_are_replaced() {
    let site = Site::new(3);
    site.init("--seal file");
    fs::create_dir(site.path("node-1")).expect("a directory");
    let sample = fs::read_to_string(repository().join("deployment/node.toml")).expect("the sample");
    fs::write(site.path("node-1/node.toml"), format!("{sample}# edited\n")).expect("a file");
    site.expect(INSTALL, 5, "node.toml was edited");
    fs::write(site.path("node-1/node.toml"), &sample).expect("a file");
    site.expect(INSTALL, 0, "node.toml");
    site.expect(INSTALL, 0, "nothing in");
    let mode = fs::metadata(site.path("node-1/keys/seal.key"))
        .expect("the key")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);

    site.expect(
        &INSTALL.replace("node-1.bundle", "node-2.bundle"),
        5,
        "has the node node-1",
    );
    site.init("--seal file --dir other --context other");
    site.expect(
        &INSTALL.replace("conclave-cluster", "other"),
        5,
        "keys of another cluster",
    );

    let config = site.read("node-1/node.toml");
    let edited = [&config[..], b"# edited\n"].concat();
    fs::write(site.path("node-1/node.toml"), &edited).expect("a file");
    site.expect(INSTALL, 0, "which was edited");
    site.init("--seal file --amend --backup-every 2h");
    site.expect(INSTALL, 5, "node.toml was edited");
    assert_eq!(site.read("node-1/node.toml"), edited);
    fs::write(site.path("node-1/node.toml"), &config).expect("a file");
    site.expect(INSTALL, 0, "node.toml");
    assert_ne!(site.read("node-1/node.toml"), config);
}

#[tokio::test]
async fn a_renewal_is_confirmed_and_data_is_protected() {
    let mut site = Site::new(1);
    site.init("--seal file");
    site.start("node-1");
    site.expect("init finish", 6, "its slot shares opens with the recovery keys");
    site.expect("init renew", 0, "");
    let renew = INSTALL.replace(".bundle", ".renewal.bundle");
    site.expect(
        &renew.replace("dir node-1", "dir empty"),
        5,
        "only renews certificates",
    );
    site.expect(&renew, 0, "still serves the old certificates");
    kill_process(Pid::from_child(&site.nodes[0]), Signal::HUP).expect("the node runs");
    site.eventually(&renew, "serves the installed certificates").await;
    let certificate = site.read("node-1/keys/node.pem");
    site.expect(INSTALL, 0, "older than what is installed");
    assert_eq!(site.read("node-1/keys/node.pem"), certificate);

    // Without the keys, only the names in the data are left, and a new cluster can have the same.
    fs::remove_dir_all(site.path("node-1/keys")).expect("the keys");
    for name in ["node.toml", "grants.toml"] {
        fs::remove_file(site.path(&format!("node-1/{name}"))).expect("it exists");
    }
    site.init("--seal file --dir other --context other");
    site.expect(
        &INSTALL.replace("conclave-cluster", "other"),
        5,
        "has the data of the node node-1",
    );
}
