//! `conclave ssh`.

use super::{
    call,
    formats::{Certificate, foreign_krl, krl_entries, sample_keys},
    issuers::key_pair,
    read, write_role,
};
use base64::{Engine, prelude::BASE64_STANDARD};
use conclave_testkit::{TestCluster, programs::assert_succeeded, vault::Vault};
use serde_json::json;
use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Command, Output},
};

/// A cluster, and a home directory in which commands run.
struct Workstation {
    cluster: TestCluster,
    home: PathBuf,
}

impl Workstation {
    async fn start() -> Self {
        let cluster = TestCluster::builder().nodes(1).start().await;
        let home = cluster.path().join("home");
        fs::create_dir_all(home.join(".ssh")).expect("a directory");
        Self { cluster, home }
    }

    fn run(&self, mut command: Command, arguments: &str) -> Output {
        command.current_dir(&self.home).env("HOME", &self.home);
        command
            .arg("ssh")
            .args(arguments.split(' '))
            .output()
            .expect("it runs")
    }

    #[track_caller]
    fn succeed(&self, arguments: &str) -> String {
        assert_succeeded(arguments, &self.run(self.cluster.command(), arguments))
    }

    #[track_caller]
    fn fail(&self, arguments: &str, code: i32, message: &str) {
        let output = self.run(self.cluster.command(), arguments);
        let has_message = String::from_utf8_lossy(&output.stderr).contains(message);
        assert!(
            output.status.code() == Some(code) && has_message,
            "{arguments}: {output:?}"
        );
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.home.join(name), content).expect("the file is written");
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.home.join(name)).expect("the file exists")
    }

    fn certificate(&self, name: &str) -> Certificate {
        Certificate::parse(&String::from_utf8_lossy(&self.read(name)))
    }
}

#[tokio::test]
async fn setup_can_be_repeated_and_changes_a_role_only_on_request() {
    let station = Workstation::start().await;
    let root = Vault::root(&station.cluster);
    assert_eq!(station.succeed("setup --user ada").lines().count(), 3);
    assert_eq!(station.succeed("setup --user ada"), "Nothing needed to change.\n");
    let mut role = root.get("ssh/roles/user").await.json()["data"].take();
    role["default_critical_options"] = json!({"force-command": "backup"});
    root.post("ssh/roles/user", role).await.expect(204);

    let change = "setup --user ada --user bob --ttl 1h --extension permit-port-forwarding";
    station.fail(change, 5, "--update");
    assert_eq!(
        station.succeed(&format!("{change} --update")),
        "The role user is updated.\n"
    );
    station.write("key.pub", &sample_keys()[0]);
    let terms = Certificate::parse(&station.succeed("sign key --user bob -o -")).terms;
    assert_eq!(terms.critical_options, json!({"force-command": "backup"}));
    assert_eq!(
        terms.extensions,
        json!({"permit-port-forwarding": "", "permit-pty": ""})
    );
    assert_eq!(
        (terms.principals, terms.validity_s),
        (vec!["bob".to_owned()], 3_630)
    );
    station.fail("setup --mount secret", 5, "kv");

    // What an update does not name stays, and a role for users never starts to certify hosts.
    station.succeed("setup --user bob --update");
    station.fail(
        "setup --domain example.com --role user --update",
        5,
        "not for hosts",
    );
    let kept = Certificate::parse(&station.succeed("sign key -o -")).terms;
    assert_eq!((kept.validity_s, kept.extensions), (3_630, terms.extensions));
    for options in ["--domain *.example.com", "--user * --user ada", "--user="] {
        station.fail(&format!("setup --role other {options}"), 2, "without patterns");
    }
    station.fail("setup --user ada --extension permit-tty", 2, "no extension");
    station.succeed("issuers add next");
    station.succeed("issuers delete default --yes");
    station.fail("setup --user bob", 5, "issuer use");
}

#[tokio::test]
async fn sign_finds_the_usual_key_and_sends_no_private_one() {
    let station = Workstation::start().await;
    station.succeed("setup --user ada");
    station.succeed("setup --domain example.com");
    station.fail("sign", 2, "ssh-keygen");
    let keys = sample_keys();
    for (name, key) in [("id_rsa", &keys[1]), ("id_ed25519_sk", &keys[4])] {
        station.write(&format!(".ssh/{name}.pub"), key);
        assert!(station.succeed("sign").contains("for ada until"));
        assert_eq!(
            station
                .certificate(&format!(".ssh/{name}-cert.pub"))
                .terms
                .public_key,
            *key
        );
    }
    let before = station.read(".ssh/id_rsa-cert.pub");
    station.fail("sign .ssh/id_rsa --user root", 5, "not a valid value");
    assert_eq!(station.read(".ssh/id_rsa-cert.pub"), before);

    let utf_16 = format!("\u{feff}{}\r\n", keys[0].trim_end());
    station.write(
        "host.key.pub",
        utf_16
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<u8>>(),
    );
    station.succeed("sign host.key --host a.example.com --ttl 1d");
    let terms = station.certificate("host.key-cert.pub").terms;
    assert!(terms.is_host && terms.validity_s == 86_430, "{terms:?}");
    station.write("private.pub", "-----BEGIN OPENSSH PRIVATE KEY-----\nAAAA\n");
    station.fail("sign private.pub", 5, "nothing was sent");
    for arguments in ["sign --output", "ca-keys", "krl --force"] {
        station.fail(&format!("{arguments} private.pub"), 5, "has a private key");
    }
}

#[tokio::test]
async fn a_host_needs_no_credential_and_keeps_its_files_after_a_failure() {
    let station = Workstation::start().await;
    station.succeed("setup --user ada");
    station.succeed("setup --mount other");
    station.succeed("issuers add next");
    station.write("key.pub", &sample_keys()[0]);
    station.succeed("sign key");
    station.succeed("revoke key-cert.pub --yes");
    for arguments in ["ca-keys trusted", "krl revoked", "krl revoked"] {
        assert_succeeded(
            arguments,
            &station.run(station.cluster.command_as(None), arguments),
        );
    }
    let (keys, krl) = (station.read("trusted"), station.read("revoked"));
    assert_eq!(String::from_utf8_lossy(&keys).lines().count(), 2);
    assert_eq!(
        Vec::from_iter(krl_entries(&krl)),
        [station.certificate("key-cert.pub").entry()]
    );
    let mode = fs::metadata(station.home.join("revoked"))
        .expect("a file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o644);

    station.fail("ca-keys trusted --mount typo", 3, "no ssh mount");
    station.fail("krl revoked --mount secret", 3, "no ssh mount");
    station.fail("krl revoked --mount other", 5, "--force");
    station.fail("krl trusted", 5, "--force");
    assert_eq!((station.read("trusted"), station.read("revoked")), (keys, krl));
    station.succeed("krl revoked --mount other --force");
    assert!(krl_entries(&station.read("revoked")).is_empty());

    // A certificate that Vault signed with the same key is known only from sshd's log.
    let revoke = "revoke --serial 12345678901234567890 --mount other --yes";
    station.fail(revoke, 5, "--issuer");
    station.succeed(&format!("{revoke} --issuer default"));
    station.succeed("krl revoked --mount other");
    assert_eq!(krl_entries(&station.read("revoked")).len(), 1);
}

#[tokio::test]
async fn setup_splits_and_trims_lists() {
    let station = Workstation::start().await;
    let (cluster, root) = (&station.cluster, Vault::root(&station.cluster));
    station.fail("setup --user a,,b", 2, "non-empty");
    station.fail("setup --user a,*", 2, "without patterns");
    cluster.succeed(&[
        "ssh",
        "setup",
        "--user",
        " a, b",
        "--extension",
        "x@a.test, y@a.test",
    ]);
    let role = read(&root, "roles/user").await;
    assert_eq!([&role["allowed_users"], &role["default_user"]], ["a,b", "a"]);
    assert_eq!(
        role["default_extensions"],
        json!({"permit-pty": "", "x@a.test": "", "y@a.test": ""})
    );
    cluster.succeed(&["ssh", "setup", "--domain", "a.test, b.test"]);
    assert_eq!(
        read(&root, "roles/host").await["allowed_domains"],
        "a.test,b.test"
    );
}

#[tokio::test]
async fn a_mounts_krl_completes_no_import_and_a_confirmation_settles_only_the_restore() {
    let mut station = Workstation::start().await;
    let root = Vault::root(&station.cluster);
    station.succeed("setup");
    write_role(&root, json!({})).await;
    let pair = key_pair(&root, "ed25519", 0).await;
    let other = key_pair(&root, "ed25519", 0).await;
    for mount in ["first", "second", "third"] {
        root.post(&format!("sys/mounts/{mount}"), json!({"type": "ssh"}))
            .await
            .expect(204);
        root.post(&format!("{mount}/config/ca"), pair.clone())
            .await
            .expect(200);
    }
    station.write("old", foreign_krl(&[pair["public_key"].as_str().expect("a key")]));
    station.succeed("revocation import old --mount ssh");
    station.succeed("krl last --mount ssh");
    station.succeed("krl empty --mount second");
    station.fail("revocation import empty --mount first", 5, "--krl FILE");

    station.cluster.kill(0).await;
    let config = station.cluster.node(0).config.display().to_string();
    station
        .cluster
        .succeed(&["cluster", "recover", "--yes", "--config", &config]);
    station.cluster.restart(0).await;
    let root = Vault::root(&station.cluster);
    let doubts = async |mount: &str| {
        let status = root
            .get(&format!("{mount}/revocation-status"))
            .await
            .expect(200)
            .json();
        ["restore_time", "import_time"].map(|field| status["data"]["lists"][0][field].is_string())
    };
    station.fail("revocation import last --mount first", 1, "confirm --issuer NAME");
    assert_eq!(doubts("first").await, [true, true]);

    let printed = station.succeed("revocation status --mount second");
    assert!(
        printed.contains("may be missing, unknown before import"),
        "{printed}"
    );
    station.succeed("revocation confirm --yes --mount second");
    assert_eq!(doubts("second").await, [false, true]);
    station.write("ca", pair["private_key"].as_str().expect("a key"));
    station.write("ca.pub", pair["public_key"].as_str().expect("a key"));
    for _ in 0..2 {
        station.fail("revocation import last --mount second", 1, "had all revocations");
        assert_eq!(doubts("second").await, [false, true]);
    }
    station.write("unnamed", foreign_krl(&[]));
    station.succeed("revocation import unnamed --mount second");
    assert_eq!(doubts("second").await, [false, true]);
    station.succeed("revocation import old --mount second");
    assert_eq!(doubts("second").await, [false, false]);
    station.fail("revocation import last --mount second", 5, "did not publish");
    for (mount, krl, is_unknown) in [
        ("fourth", "last", true),
        ("fifth", "old", false),
        ("fifth", "last", false),
    ] {
        let arguments = format!("issuer import a ca --krl {krl} --mount {mount}");
        let output = station.run(station.cluster.command(), &arguments);
        assert_succeeded(&arguments, &output);
        let has_warning = String::from_utf8_lossy(&output.stderr).contains("had all revocations");
        assert_eq!(has_warning, is_unknown, "{arguments}: {output:?}");
        assert_eq!(doubts(mount).await, [false, is_unknown], "{arguments}");
    }

    // The KRL names only the first CA, and each CA needs its own confirmation.
    station.write("other", other["private_key"].as_str().expect("a key"));
    station.write("other.pub", other["public_key"].as_str().expect("a key"));
    let output = station.run(
        station.cluster.command(),
        "issuer import b other --krl last --mount fourth",
    );
    let warnings = String::from_utf8_lossy(&output.stderr);
    let advice = warnings
        .split('`')
        .find_map(|part| part.strip_prefix("conclave ssh "));
    let printed = station.succeed(&format!("{} --yes", advice.expect("a command")));
    assert!(printed.contains("Other revocations may be missing"), "{printed}");
    assert_eq!(doubts("fourth").await, [false, true]);
    let status = root.get("fourth/revocation-status").await.expect(200).json();
    assert_eq!(
        status["warnings"],
        json!(["the issuer a was imported, and still needs its KRL or a confirmation"])
    );
    let printed = station.succeed("revocation status --mount fourth");
    assert!(printed.contains("confirm --issuer NAME"), "{printed}");
    station.succeed("revocation confirm --issuer a --yes --mount fourth");
    assert_eq!(doubts("fourth").await, [false, false]);
    station.succeed("revocation confirm --issuer default --yes --mount first");
    assert_eq!(doubts("first").await, [true, false]);

    // Release 0.4 sends this to settle a restore.
    for expected in [[false, true], [false, false]] {
        root.post("third/krl/confirm", json!({})).await.expect(200);
        assert_eq!(doubts("third").await, expected);
    }
}

#[tokio::test]
async fn imported_cas_keep_their_revocations_and_their_own_serial_numbers() {
    let station = Workstation::start().await;
    let root = Vault::root(&station.cluster);
    station.succeed("setup");
    write_role(&root, json!({})).await;
    let pairs = [
        key_pair(&root, "ed25519", 0).await,
        key_pair(&root, "ec", 0).await,
    ];
    let keys = pairs
        .each_ref()
        .map(|pair| pair["public_key"].as_str().expect("a key"));
    let is_incomplete = async || read(&root, "revocation-status").await["may_be_missing"] == true;
    station.write("ca", pairs[0]["private_key"].as_str().expect("a key"));
    station.fail("issuer import a ca", 2, "--nothing-revoked");
    station.fail("issuer import a ca --nothing-revoked", 5, "ca.pub");
    station.write("ca.pub", keys[1]);
    station.fail("issuer import a ca --nothing-revoked", 5, "not the public key");
    station.write("ca.pub", keys[0]);
    station.write("old", &foreign_krl(&keys)[..60]);
    station.fail("issuer import a ca --krl old", 5, "truncated");
    station.write("old", foreign_krl(&keys[1..]));
    station.fail("issuer import a ca --krl old", 5, "only other CAs");
    root.get("ssh/issuer/a").await.expect(404);
    station.write("old", foreign_krl(&keys));
    for _ in 0..2 {
        assert!(
            station
                .succeed("issuer import a ca --krl old")
                .contains("Revocations: 4.")
        );
    }
    assert!(!is_incomplete().await);

    call(&root, "issuers/import/b", pairs[1].clone()).await;
    call(&root, "krl/confirm", json!({"only": "restore"})).await;
    call(&root, "krl/confirm", json!({"issuer_ref": "a"})).await;
    assert!(is_incomplete().await);
    station.fail("issuer import b ca --krl old", 5, "has the name b");
    station.fail("revoke --serial 42 --issuer a --yes", 5, "0x2a");
    station.succeed("revoke --serial 0x2a --issuer a --yes");
    station.fail("revoke --serial 0x2a --yes", 5, "--issuer");
    station.succeed("revoke --serial 0x2a --issuer b --yes");
    station.succeed("krl new");
    let expected = keys.map(|key| ["1", "a", "2a"].map(|serial| (key.to_owned(), serial.to_owned())));
    assert_eq!(
        krl_entries(&station.read("new")),
        expected.into_iter().flatten().collect()
    );
    station.succeed("revocation import old");
    assert!(!is_incomplete().await);

    station.succeed("issuer import a ca --nothing-revoked --mount other");
    station.succeed("setup --user ada --mount other");
    station.write("key.pub", &sample_keys()[0]);
    station.succeed("sign key --mount other");
    let serial = station.certificate("key-cert.pub").serial;
    assert!(
        station
            .succeed(&format!("revoke --serial {serial} --yes"))
            .contains("in other/.")
    );
    assert!(
        station
            .succeed("revoke key-cert.pub --yes")
            .contains("in ssh/ and other/.")
    );

    let pem = pairs[1]["private_key"].as_str().expect("a key");
    station.write("pem", pem.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1));
    station.fail("issuer import c pem --krl old", 5, "openssl pkey -aes256");
    let base64: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    station.write("der", BASE64_STANDARD.decode(base64).expect("base64"));
    station.write("der.pub", keys[0]);
    station.fail(
        "issuer import c der --krl old --mount third",
        5,
        "not the public key",
    );
    station.write("der.pub", keys[1]);
    station.fail("issuer import default der --krl old --mount third", 2, "name");
    station.write("short", &foreign_krl(&keys)[..60]);
    station.fail("issuer import c der --krl short --mount third", 5, "truncated");
    assert!(root.get("sys/mounts").await.json()["data"]["third/"].is_null());
    station.succeed("issuer import c der --krl old --mount third");

    let output = station.run(station.cluster.command(), "issuer destroy c --yes --mount third");
    assert_succeeded("issuer destroy", &output);
    let key: Vec<&str> = keys[1].split_whitespace().take(2).collect();
    let line = format!("@revoked * {}", key.join(" "));
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(&line),
        "{output:?}"
    );
    let printed = station.succeed("krl third.krl --mount third");
    assert!(
        printed.contains("Revoked certificates: 4. Revoked keys: 1."),
        "{printed}"
    );
}
