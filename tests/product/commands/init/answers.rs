//! Each kind of answer gives a configuration that a node accepts, and a wrong one gives an error before anything is written.

use super::{AWS_KEYS, KMS_KEY, SIMPLE, Workstation};
use conclave_testkit::{programs::assert_succeeded, terminal::Terminal};
use std::{
    fs,
    os::unix::fs::{PermissionsExt, chown},
};

const HOSTS: &str = "--hosts a.example.org,b.example.org,c.example.org";

#[test]
fn production_choices_give_a_configuration_without_warnings() {
    let buckets = "--backups s3://acme/backups --audit-archive s3://acme/audit --s3-endpoint http://127.0.0.1:1 \
                   --aws-credentials-file aws";
    let transit = "--seal transit --transit-address https://127.0.0.1:1 --transit-key k";
    for (answers, shared_files) in [
        (
            format!(
                "--seal awskms --kms-key {KMS_KEY} --kms-endpoint http://127.0.0.1:1 --aws-ca ca/node-ca.pem"
            ),
            vec!["keys/aws-ca.pem"],
        ),
        (
            format!(
                "{transit} --transit-token-file token --transit-ca ca/node-ca.pem --proxy-passthrough-addresses 10.0.0.5"
            ),
            vec!["keys/transit-ca.pem", "keys/transit-token"],
        ),
        (
            format!(
                "{transit} --set seal.transit.main.auth=approle --set seal.transit.main.role=123 \
                 --set seal.transit.main.secret_id_file=keys/token --include token"
            ),
            vec!["keys/token"],
        ),
        (
            "--seal command --seal-program /bin/true --seal-arg /etc/conclave/keys/token --include token \
             --proxy-addresses 10.0.0.5,10.0.1.0/24 --proxy-port 8280 --backup-keep 0"
                .to_owned(),
            vec!["keys/token"],
        ),
    ] {
        let workstation = Workstation::new();
        workstation.write("aws", AWS_KEYS);
        workstation.write("token", "\u{feff}s.dummy\r\n");
        workstation.succeed("pki init --dir ca");
        let output = workstation.run(&format!(
            "init --name prod --hosts a.example.org,10.0.0.2,[2001:db8::3]:9000 --public-address secrets.example.org \
             {buckets} {answers}"
        ));
        let text = assert_succeeded(&answers, &output);
        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{answers}");
        let commands = "  ssh root@2001:db8::3 conclave init install - < conclave-cluster/bundles/node-2.bundle\n  conclave init finish\n";
        assert!(text.contains(commands), "{text}");
        for node in ["a", "node-1", "node-2"] {
            let report = workstation.check(node);
            assert!(!report.contains("warning:"), "{answers}: {report}");
        }
        let bundle = workstation.bundle("node-2");
        assert_eq!(bundle.manifest["node"]["host"], "2001:db8::3");
        assert_eq!(bundle.config()["cluster"]["listen"].as_str(), Some("[::]:9001"));
        assert!(!bundle.text("keys/aws-credentials").contains("not-for-nodes"));
        let mut expected = vec![
            "grants.toml",
            "node.toml",
            "keys/api.key",
            "keys/api.pem",
            "keys/aws-credentials",
            "keys/client-ca.pem",
            "keys/node-ca.pem",
            "keys/node.key",
            "keys/node.pem",
        ];
        expected.extend(shared_files);
        expected.sort_unstable();
        assert_eq!(bundle.files.keys().collect::<Vec<_>>(), expected);
    }
}

#[test]
fn other_choices_work_and_say_that_they_are_not_for_production() {
    for (seal, cause) in [("file", "stolen disk"), ("shares", "key holders")] {
        let workstation = Workstation::new();
        let output = workstation.run(&format!(
            "init --name prod --hosts a --public-address none --seal {seal} --backups /srv/backups/ --audit-archive none"
        ));
        assert_succeeded(seal, &output);
        let warnings = String::from_utf8_lossy(&output.stderr);
        for part in [cause, "single node", "not archived", "all hosts share"] {
            assert!(warnings.contains(part), "{part}: {warnings}");
        }
        workstation.check("a");
        let bundle = workstation.bundle("a");
        assert_eq!(bundle.manifest["writable_directories"][0], "/srv/backups");
        assert_eq!(bundle.files.contains_key("keys/seal.key"), seal == "file");
    }
}

#[test]
fn text_stays_text() {
    let text = "\"\n[seal]\nshares = true # \\ ''' \u{7f}é";
    let workstation = Workstation::new();
    let mut command = workstation.command(
        "init --name prod --hosts a --public-address none --backups none --audit-archive none --seal command \
         --seal-program /bin/true --seal-arg",
    );
    command.args([text, "--set", &format!("seal.command.main.environment.X={text}")]);
    assert_succeeded("init", &command.output().expect("it runs"));
    workstation.check("a");
    let seal = &workstation.bundle("a").config()["seal"];
    assert_eq!(seal["command"]["main"]["args"][0].as_str(), Some(text));
    assert_eq!(seal["command"]["main"]["environment"]["X"].as_str(), Some(text));
    assert!(seal.get("shares").is_none());
}

#[test]
fn a_missing_or_wrong_answer_names_its_option_and_writes_nothing() {
    let workstation = Workstation::new();
    workstation.write("two-lines", "a\nb\n");
    let start = format!("--name prod {HOSTS} --public-address none");
    let storage = format!("{start} --seal file --backups");
    let transit = "--seal transit --transit-key k --transit-address";
    for (answers, cause) in [
        (String::new(), "--name is required"),
        ("--name Prod".to_owned(), "--name: \"Prod\" is not a name"),
        ("--name prod".to_owned(), "--hosts is required"),
        ("--name prod --hosts a,b".to_owned(), "even number"),
        ("--name prod --hosts a,b,a".to_owned(), "a:8200 is used twice"),
        ("--name prod --hosts a,b,c_d".to_owned(), "neither a DNS name"),
        (format!("--name prod {HOSTS}"), "--public-address is required"),
        (start.clone(), "--seal is required"),
        (format!("{start} --seal awskms"), "--kms-key is required"),
        (format!("{start} --seal awskms --kms-key alias/a"), "not an alias"),
        (
            format!("{start} {transit} http://vault"),
            "--transit-address: expected an https://",
        ),
        (
            format!("{start} {transit} https://vault --transit-token-file two-lines"),
            "only the token",
        ),
        (
            format!("{start} --seal command --seal-program seal"),
            "absolute path",
        ),
        (format!("{start} --seal file"), "--backups is required"),
        (format!("{storage} none"), "--audit-archive is required"),
        (format!("{storage} gs://acme"), "gs:// is not supported"),
        (format!("{storage} backups"), "absolute path"),
        (format!("{storage} /var/lib/conclave/b"), "data directory"),
        (
            format!("{storage} s3://acme/a --audit-archive s3://acme/a/"),
            "overlaps",
        ),
        (
            format!("{storage} s3://acme --audit-archive s3://acme/audit"),
            "overlaps",
        ),
        (
            format!("{storage} s3://acme --audit-archive none"),
            "--aws-region is required",
        ),
        (
            format!("{storage} s3://acme --audit-archive none --aws-region r"),
            "--aws-credentials is required",
        ),
        (
            format!("{SIMPLE} {HOSTS} --kms-key {KMS_KEY}"),
            "--kms-key needs --seal awskms",
        ),
        (format!("{SIMPLE} {HOSTS} --aws-region r"), "--aws-region needs"),
        (
            format!("{SIMPLE} {HOSTS} --proxy-addresses 0.0.0.0/0"),
            "any host",
        ),
        (
            format!("{SIMPLE} {HOSTS} --proxy-addresses 10.0.0.5 --proxy-port 8201"),
            "used twice",
        ),
        (
            format!("{SIMPLE} {HOSTS} --set limits.nothing=1"),
            "unknown field",
        ),
        (format!("{SIMPLE} {HOSTS} --set dev=true"), "is chosen by"),
        (
            format!("{SIMPLE} {HOSTS} --set tls.node_revocations=keys/crl"),
            "with --include",
        ),
        (
            format!("{SIMPLE} {HOSTS} --include two-lines"),
            "no setting names",
        ),
        (
            format!("{SIMPLE} --kubernetes ns --image a --nodes 2"),
            "1, 3 or 5",
        ),
        (
            format!("{SIMPLE} --kubernetes ns --image a --set data_dir=/a"),
            "the chart chooses",
        ),
    ] {
        workstation.fail(&format!("init {answers}"), 2, cause);
        assert!(!workstation.path("conclave-cluster").exists(), "{answers}");
    }
    assert_eq!(workstation.succeed("context list --json").trim(), "[]");
}

#[tokio::test]
async fn a_terminal_asks_until_each_answer_is_valid() {
    if !Terminal::is_available() {
        return;
    }
    let workstation = Workstation::new();
    let mut environment = workstation.command("");
    environment
        .env_remove("XDG_CONFIG_HOME")
        .env("CONCLAVE_CONTEXTS_FILE", workstation.path("contexts.toml"));
    let mut terminal = Terminal::start(&environment, &["init", "--name", "prod"]).await;
    for (question, reply) in [
        ("--hosts: ", "a, b"),
        ("even number", "a, b, c"),
        ("--public-address: ", "https://secrets.example.org/"),
        ("--proxy-addresses: ", "10.0.0.5"),
        ("--proxy-port: ", ""),
        ("--seal: ", "shares"),
        ("key holders must unseal", "none"),
        ("--audit-archive: ", "/srv/audit"),
    ] {
        terminal.answer(question, reply).await;
    }
    let (screen, code) = terminal.wait_for_exit().await;
    assert_eq!(code, 0, "{screen}");
    assert!(
        screen.contains("as options: --hosts 'a, b, c' --public-address"),
        "{screen}"
    );
    workstation.check("c");
    let config = workstation.bundle("c").config();
    assert_eq!(config["proxy"]["addresses"][0].as_str(), Some("10.0.0.5/32"));
    assert_eq!(
        config["api"]["allowed_hosts"][1].as_str(),
        Some("secrets.example.org")
    );
}

#[test]
fn a_tilde_is_the_home_directory() {
    let workstation = Workstation::new();
    workstation.write("token", "s.dummy");
    workstation.succeed(
        "init --name prod --hosts a --public-address none --backups none --audit-archive none --seal transit \
         --transit-address https://127.0.0.1:1 --transit-key key --transit-token-file ~/token",
    );
    assert_eq!(workstation.bundle("a").text("keys/transit-token"), "s.dummy");
}

#[test]
fn only_a_pod_may_have_a_metrics_port_and_keys_for_its_group() {
    let workstation = Workstation::new();
    workstation.succeed(
        "init --name prod --hosts a --public-address none --backups none --audit-archive none --seal shares \
         --set metrics.listen=0.0.0.0:8202",
    );
    workstation.check("a");
    let check = |is_in_pod: bool| {
        let mut command = workstation.command("config check --config a/node.toml");
        command.envs(is_in_pod.then_some(("KUBERNETES_SERVICE_HOST", "127.0.0.1")));
        assert_succeeded("the check", &command.output().expect("it runs"))
    };
    assert!(check(false).contains("metrics.listen"));
    assert!(!check(true).contains("warning:"));
    if rustix::process::geteuid().is_root() {
        let key = workstation.path("a/keys/node.key");
        fs::set_permissions(&key, fs::Permissions::from_mode(0o440)).expect("the mode is set");
        assert!(check(false).contains("read by its group"));
        assert!(!check(true).contains("warning:"));
        chown(&key, None, Some(65_533)).expect("root can change the group");
        assert!(check(true).contains("read by its group"));
    } else {
        conclave_testkit::skip("the case of a key that its group can read: it needs root");
    }
}
