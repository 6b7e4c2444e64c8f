//! A real `sshd` on loopback, and `ssh` and `ssh-keygen`, with their own files in a temporary directory.

use super::lab::{Lab, assert_fails, require, succeed};
use crate::replication::standby::start_with_standby;
use conclave_testkit::{TIMEOUT, TestCluster, eventually, loopback::unique_address};
use serde_json::{Value, json};
use std::{
    fs::{self, Permissions},
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::Command,
};

const HOST_NAME: &str = "web.example.com";
/// The principal that `sshd` accepts for the account that it runs as.
const PRINCIPAL: &str = "deploy";

/// A cluster with an SSH mount, and OpenSSH's programs.
struct Site {
    lab: Lab,
    programs: PathBuf,
    address: SocketAddr,
}

impl Site {
    async fn start() -> Self {
        Self::set_up(Lab::without_mounts(&[("ssh/sign/+", "update")]).await)
    }

    fn set_up(lab: Lab) -> Self {
        let sshd = require("openssh");
        let site = Self {
            lab,
            programs: sshd.parent().expect("a directory").to_owned(),
            address: unique_address(),
        };
        site.administer(&format!("setup --user {PRINCIPAL}"));
        site.administer("setup --domain example.com");
        site
    }

    /// `conclave ssh`, as the administrator.
    #[track_caller]
    fn administer(&self, arguments: &str) -> String {
        self.conclave(self.lab.cluster.command(), arguments)
    }

    /// `conclave ssh sign`, with a token that may do nothing else.
    #[track_caller]
    fn sign(&self, arguments: &str) {
        let mut command = self.lab.cluster.command_as(None);
        command.env("CONCLAVE_TOKEN", &self.lab.token);
        self.conclave(command, &format!("sign {arguments}"));
    }

    /// What hosts and users do on a timer, without a credential.
    #[track_caller]
    fn refresh(&self) {
        let run = |arguments| self.conclave(self.lab.cluster.command_as(None), arguments);
        run("ca-keys trusted");
        run("krl revoked");
        self.lab
            .write("known_hosts", &run("ca-keys --known-hosts *.example.com"));
    }

    #[track_caller]
    fn conclave(&self, mut command: Command, arguments: &str) -> String {
        command.current_dir(self.lab.directory.path()).arg("ssh");
        succeed(command.args(arguments.split(' ')))
    }

    fn keygen(&self, arguments: &str) -> Command {
        self.lab.command(&self.programs.join("ssh-keygen"), arguments)
    }

    #[track_caller]
    fn generate_key(&self, name: &str, options: &str) {
        succeed(self.keygen(&format!("-q -f {name} {options}")).args(["-N", ""]));
    }

    /// Starts `sshd` with the key `host`. It stops when the result is dropped.
    async fn start_sshd(&self) -> tokio::process::Child {
        let directory = self.lab.directory.path().display();
        let config = format!(
            "ListenAddress {}\nHostKey {directory}/host\nHostCertificate {directory}/host-cert.pub\n\
             TrustedUserCAKeys {directory}/trusted\nRevokedKeys {directory}/revoked\n\
             AuthorizedPrincipalsFile {directory}/principals\nAuthorizedKeysFile none\nAuthenticationMethods publickey\n\
             PidFile none\nStrictModes no\nPerSourcePenalties no\n",
            self.address
        );
        self.lab.write("sshd_config", &config);
        self.lab.write("principals", PRINCIPAL);
        // As root, sshd needs a system account of its own. In a user namespace it is not root.
        let mut command = tokio::process::Command::new("unshare");
        if is_root() {
            command.args(["--map-user=nobody", "--map-group=65534"]);
        }
        command.arg(self.programs.join("sshd")).arg("-D");
        command
            .arg("-f")
            .arg(self.lab.path("sshd_config"))
            .arg("-E")
            .arg(self.lab.path("sshd.log"));
        let sshd = command.kill_on_drop(true).spawn().expect("sshd starts");
        eventually("sshd listens", TIMEOUT, async || {
            TcpStream::connect(self.address)
                .map(drop)
                .map_err(|error| format!("{error}: {}", self.log()))
        })
        .await;
        sshd
    }

    fn log(&self) -> String {
        fs::read_to_string(self.lab.path("sshd.log")).unwrap_or_default()
    }

    /// Connects with a key, whose certificate `ssh` finds, and asserts that its messages have this text.
    #[track_caller]
    fn assert_connection(&self, key: &str, expected: &str) {
        let account = if is_root() { "-l nobody" } else { "" };
        let arguments = format!(
            "-F none -o LogLevel=VERBOSE -o BatchMode=yes -o IdentitiesOnly=yes -o IdentityAgent=none -o StrictHostKeyChecking=yes \
             -o UserKnownHostsFile=known_hosts -o GlobalKnownHostsFile=none -o RevokedHostKeys=revoked \
             -o HostKeyAlias={HOST_NAME} -i {key} {account} -p {} {} true",
            self.address.port(),
            self.address.ip()
        );
        let output = self.lab.command(&self.programs.join("ssh"), &arguments).output();
        let messages = String::from_utf8_lossy(&output.expect("ssh runs").stderr).into_owned();
        assert!(messages.contains(expected), "{key}: {messages}\n{}", self.log());
    }

    #[track_caller]
    fn assert_accepted(&self, key: &str) {
        self.assert_connection(key, "Authenticated to");
    }

    #[track_caller]
    fn assert_denied(&self, key: &str) {
        self.assert_connection(key, "Permission denied (publickey)");
    }

    /// Refreshes the host's files once, and connects with each key.
    #[track_caller]
    fn assert_logins(&self, accepted: &[&str], denied: &[&str]) {
        self.refresh();
        accepted.iter().for_each(|key| self.assert_accepted(key));
        denied.iter().for_each(|key| self.assert_denied(key));
    }

    /// Whether `ssh-keygen` finds a key's certificate in a KRL.
    fn is_revoked(&self, krl: &str, key: &str) -> bool {
        let output = self
            .keygen(&format!("-Q -f {krl} {key}-cert.pub"))
            .output()
            .expect("it runs");
        assert!(output.stderr.is_empty(), "{output:?}");
        String::from_utf8_lossy(&output.stdout).contains("REVOKED")
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let response = self.lab.root().post(&format!("ssh/{path}"), body).await;
        response.expect(200).json()["data"].take()
    }
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

#[tokio::test]
#[ignore = "it installs OpenSSH: make clients"]
async fn sshd_accepts_a_certificate_across_a_rotation_until_it_is_revoked() {
    let mut site = Site::start().await;
    for name in ["host", "ada", "bob"] {
        site.generate_key(name, "-t ed25519");
    }
    site.sign(&format!("host --host {HOST_NAME}"));
    site.refresh();
    let mut sshd = site.start_sshd().await;
    site.assert_denied("ada");
    site.sign("ada");
    site.sign("bob");
    site.assert_accepted("ada");

    let log = site.log();
    let logged_serial = log
        .split("(serial ")
        .nth(1)
        .and_then(|rest| rest.split(')').next());
    site.administer(&format!(
        "revoke --yes --serial {}",
        logged_serial.expect("sshd logs it")
    ));
    site.lab.fail_over().await;
    site.refresh();
    site.assert_denied("ada");
    site.assert_accepted("bob");

    let old_issuer = site.lab.root().get("ssh/config/ca").await.json()["data"]["issuer_id"].take();
    site.administer("issuers add next --type ecdsa-p384");
    site.assert_accepted("bob");
    site.refresh();
    site.administer("issuers use next");
    site.sign("ada");
    site.sign(&format!("host --host {HOST_NAME}"));
    sshd.kill().await.expect("sshd stops");
    let _sshd = site.start_sshd().await;
    site.assert_accepted("ada");
    site.assert_accepted("bob");
    site.administer(&format!(
        "issuers delete --yes {}",
        old_issuer.as_str().expect("an ID")
    ));
    site.refresh();
    site.assert_accepted("ada");
    site.assert_denied("bob");

    site.administer("revoke --yes host-cert.pub");
    site.refresh();
    site.assert_connection("ada", "revoked by file");
}

#[tokio::test]
#[ignore = "it installs OpenSSH: make clients"]
async fn every_type_and_format_of_key_is_interchangeable_with_openssh() {
    let site = Site::start().await;
    site.generate_key("host", "-t ecdsa");
    site.sign(&format!("host --host {HOST_NAME}"));
    site.refresh();
    let _sshd = site.start_sshd().await;
    let cases = [
        ("-t ed25519", json!({"key_type": "ed25519"})),
        ("-t rsa -b 2048", json!({"key_type": "ec"})),
        (
            "-t rsa -b 2560 -m PEM",
            json!({"key_type": "ec", "key_bits": 521}),
        ),
        ("-t ecdsa -b 256 -m PEM", json!({"key_bits": 2048})),
        (
            "-t ecdsa -b 384 -m PKCS8",
            json!({"key_type": "ec", "key_bits": 384}),
        ),
        ("-t ecdsa -b 521", json!({"key_type": "ed25519"})),
    ];
    for (number, (ca_options, request)) in cases.into_iter().enumerate() {
        let (ca, user) = (format!("ca{number}"), format!("user{number}"));
        site.generate_key(&ca, ca_options);
        let (private_key, public_key) = (site.lab.read(&ca), site.lab.read(&format!("{ca}.pub")));
        let import = json!({"private_key": private_key, "public_key": public_key, "set_default": true});
        let fingerprint = site.post("issuers/import", import).await["fingerprint"].take();
        let description = succeed(&mut site.keygen(&format!("-l -f {ca}.pub")));
        assert_eq!(description.split(' ').nth(1), fingerprint.as_str());

        let (issued, certificate) = (site.post("issue/user", request).await, format!("{user}-cert.pub"));
        site.lab
            .write(&user, issued["private_key"].as_str().expect("a key"));
        fs::set_permissions(site.lab.path(&user), Permissions::from_mode(0o600)).expect("a mode");
        site.lab.write(
            &format!("{user}.pub"),
            &succeed(&mut site.keygen(&format!("-y -f {user}"))),
        );
        site.lab.write(
            &certificate,
            issued["signed_key"].as_str().expect("a certificate"),
        );
        site.refresh();
        site.assert_accepted(&user);

        // A certificate that the same CA key has signed elsewhere, without an expiry.
        succeed(&mut site.keygen(&format!(
            "-s {ca} -I elsewhere -n {PRINCIPAL} -z {} {user}.pub",
            number + 1
        )));
        site.assert_accepted(&user);
        site.administer(&format!("revoke --yes {certificate}"));
        site.refresh();
        site.assert_denied(&user);
    }

    for (number, key) in crate::engines::ssh::formats::sample_keys().iter().enumerate() {
        site.lab.write(&format!("sample{number}.pub"), key);
        site.sign(&format!("sample{number}"));
        // It verifies the signature.
        succeed(&mut site.keygen(&format!("-L -f sample{number}-cert.pub")));
    }
    succeed(&mut site.keygen("-p -N passphrase -f ca0"));
    let import = json!({"private_key": site.lab.read("ca0"), "public_key": site.lab.read("ca0.pub")});
    let response = site.lab.root().post("ssh/issuers/import", import).await;
    assert!(response.expect(400).text().contains("remove the passphrase"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it installs OpenSSH: make clients"]
async fn sshd_stays_right_through_two_rotations_and_a_failover() {
    let mut site = Site::set_up(Lab {
        cluster: start_with_standby(TestCluster::builder().nodes(2)).await,
        node: 0,
        token: String::new(),
        directory: tempfile::tempdir().expect("a temporary directory"),
    });
    let enroll = |site: &Site, key: &str| {
        site.generate_key(key, "-t ed25519");
        site.administer(&format!("sign {key}"));
    };
    let sign_host = format!("sign host --host {HOST_NAME}");
    site.post("issuer/default", json!({"issuer_name": "first"})).await;
    site.generate_key("host", "-t ed25519");
    site.administer(&sign_host);
    let (mut sshd, mut denied) = (site.start_sshd().await, Vec::new());
    // Each issuer has a user with its name.
    enroll(&site, "first");
    for (old, new, thief) in [("first", "second", "eve"), ("second", "third", "mallory")] {
        enroll(&site, thief);
        site.administer(&format!("issuer create {new}"));
        site.assert_logins(&[old, thief], &denied);
        site.administer(&format!("issuer use {new}"));
        enroll(&site, new);
        site.assert_accepted(new);
        site.administer(&format!("revoke --yes {thief}-cert.pub"));
        denied.push(thief);
        site.administer(&sign_host);
        sshd.kill().await.expect("sshd stops");
        sshd = site.start_sshd().await;
        site.assert_logins(&[old, new], &denied);
        if new == "third" {
            // The standby misses all that follows.
            site.lab.cluster.wait_until_converged().await;
            site.lab.cluster.kill(1).await;
        }
        site.administer(&format!("issuer destroy --yes {old}"));
        denied.push(old);
        site.assert_logins(&[new], &denied);
    }
    enroll(&site, "late");
    enroll(&site, "stolen");
    site.administer("revoke --yes stolen-cert.pub");
    denied.push("stolen");
    site.assert_logins(&["third", "late"], &denied);

    let cluster = &mut site.lab.cluster;
    cluster.kill(0).await;
    let config = cluster.node(1).config.display().to_string();
    cluster.succeed(&["cluster", "recover", "--yes", "--config", &config]);
    cluster.restart(1).await;
    for (verb, file) in [("ca-keys", "trusted"), ("krl", "revoked")] {
        let mut command = site.lab.cluster.command_as(None);
        command.args([
            "ssh",
            verb,
            "--timeout",
            "3s",
            "--addresses",
            &site.lab.cluster.api(1),
        ]);
        assert_fails(command.arg(site.lab.path(file)), "not published");
    }
    site.assert_accepted("third");
    site.assert_denied("second");

    // The first refresh is right, so a host is late by no more than its timer.
    site.administer("revocation settle revoked");
    enroll(&site, "new");
    site.assert_logins(&["third", "late", "new"], &denied);
    assert_eq!(site.lab.read("trusted").lines().count(), 1);
    site.administer("revoke --yes late-cert.pub");
    site.assert_logins(&["new"], &["late"]);
}

#[tokio::test]
#[ignore = "it installs OpenSSH: make clients"]
async fn an_imported_krl_revokes_the_same_certificates() {
    let site = Site::start().await;
    let revoked = [
        ("bit", 3),
        ("range", 5_000),
        ("single", 900_000),
        ("id", 0),
        ("any", 0),
        ("key", 0),
        ("sha1", 0),
        ("sha256", 0),
    ];
    let valid = [("gap", 4), ("unnumbered", 0), ("ada", 0), ("bob", 0), ("kept", 0)];
    site.generate_key("ca", "-t ed25519");
    for (key, serial) in revoked.iter().chain(&valid) {
        site.generate_key(key, "-t ed25519");
        succeed(&mut site.keygen(&format!("-s ca -I {key} -n {PRINCIPAL} -z {serial} {key}.pub")));
    }
    let keys =
        ["key", "sha1", "sha256"].map(|form| format!("{form}: {}", site.lab.read(&format!("{form}.pub"))));
    let serials = ["1", "3", "5", "12", "1000-100000", "900000"].map(|serial| format!("serial: {serial}\n"));
    site.lab.write(
        "entries",
        &format!("{}{}id: id\n", keys.concat(), serials.concat()),
    );
    succeed(&mut site.keygen("-k -f old -s ca.pub entries"));
    site.lab.write("entries", "id: any\n");
    succeed(&mut site.keygen("-k -u -f old -s none entries"));
    site.administer("issuer import legacy ca --krl old");
    site.refresh();
    for krl in ["old", "revoked"] {
        assert_eq!(
            revoked.map(|(key, _)| site.is_revoked(krl, key)),
            [true; 8],
            "{krl}"
        );
        assert_eq!(
            valid.map(|(key, _)| site.is_revoked(krl, key)),
            [false; 5],
            "{krl}"
        );
    }
    for target in [
        "--serial 4 --issuer legacy",
        "unnumbered-cert.pub",
        "--key ada.pub",
        "--key-id bob",
    ] {
        site.administer(&format!("revoke --yes {target}"));
    }
    site.refresh();
    assert_eq!(
        valid.map(|(key, _)| site.is_revoked("revoked", key)),
        [true, true, true, true, false]
    );
}
