//! The CLI's contract with users and scripts: input, output and exit codes.

use conclave_pki::{CaKind, CertificateAuthority, ClientName, Validity};
use conclave_testkit::{
    BINARY, Identity, TIMEOUT, TestCluster, eventually, requests::wait_for_log, setec::Setec,
};
use serde_json::{Value, json};
use std::{
    io::Write,
    path::Path,
    process::{Command, Output, Stdio},
    time::{Duration, SystemTime},
};

/// `conclave bench` with each kind of request, closed-loop and at a fixed rate. It reports failed requests.
#[tokio::test]
async fn bench_measures_each_kind_of_request() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let measure = |arguments: &[&str]| {
        let common = ["bench", "--json", "--clients", "4", "--duration-s", "1"];
        run(cluster.command(), &[&common, arguments].concat(), b"")
    };
    let warmed = ["mixed", "--secrets", "5", "--warm-up-s", "1"];
    let mixed = json_of(&succeed(measure(&warmed)));
    assert!(mixed["operations"].as_u64() > Some(0), "{mixed}");
    assert_eq!(mixed["errors"], 0, "{mixed}");
    assert!(mixed["latency_ms"]["p99"].as_f64() >= mixed["latency_ms"]["p50"].as_f64());
    let paced = [
        "poll",
        "--secrets",
        "5",
        "--filled",
        "--warm-up-s",
        "0",
        "--rate",
        "20",
    ];
    let paced = json_of(&succeed(measure(&paced)));
    assert_eq!((&paced["operations"], &paced["errors"]), (&json!(20), &json!(0)));
    let secrets = json_of(&succeed(run(cluster.command(), &["list", "--json"], b"")));
    assert_eq!(secrets.as_array().map(Vec::len), Some(5), "{secrets}");

    let nothing_there = ["get", "--prefix", "nothing/", "--filled", "--warm-up-s", "0"];
    let failed = measure(&nothing_there);
    assert_eq!(code(&failed), 1);
    let stderr = String::from_utf8_lossy(&failed.stderr).into_owned();
    assert!(stderr.contains("404"), "{stderr}");
}

#[tokio::test]
async fn values_are_stored_and_printed_byte_for_byte() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let run = |arguments: &[&str], input: &[u8]| run(cluster.command(), arguments, input);
    let value = b"\x00binary\r\nwith a newline at the end\n\xff";

    // A value from standard input or a file comes out of a pipe unchanged.
    let put = succeed(run(&["put", "shared/a", "--json"], value));
    assert_eq!(json_of(&put), json!({"name": "shared/a", "version": 1}));
    assert_eq!(succeed(run(&["get", "shared/a"], b"")).stdout, value);
    let file = cluster.path().join("value");
    std::fs::write(&file, b"from a file").expect("a file");
    succeed(run(&["put", "shared/a", "--file", &file.to_string_lossy()], b""));
    succeed(run(&["activate", "shared/a", "2"], b""));
    assert_eq!(succeed(run(&["get", "shared/a"], b"")).stdout, b"from a file");
    assert_eq!(
        succeed(run(&["get", "shared/a", "--version", "1"], b"")).stdout,
        value
    );
    assert_eq!(
        succeed(run(&["get", "shared/a", "--unless-version", "2"], b"")).stdout,
        b""
    );
    succeed(run(&["create-version", "shared/a", "7"], b"seven"));

    let info = json_of(&succeed(run(&["--json", "info", "shared/a"], b"")));
    assert_eq!(
        info,
        json!({"name": "shared/a", "versions": [1, 2, 7], "active_version": 7})
    );
    assert_eq!(json_of(&succeed(run(&["list", "--json"], b""))), json!([info]));
    let get = json_of(&succeed(run(&["get", "shared/a", "--json"], b"")));
    assert_eq!(
        get,
        json!({"name": "shared/a", "version": 7, "value": "c2V2ZW4="})
    );

    // `--yes` confirms a deletion.
    succeed(run(&["delete-version", "shared/a", "1", "--yes"], b""));
    succeed(run(&["delete", "shared/a", "--yes"], b""));
    assert_eq!(code(&run(&["get", "shared/a"], b"")), 3);
}

/// Starts a node on which `shared/a` has versions 1, 2 and 7, and `uri:reader` may get `shared/*`.
async fn start_with_secret() -> TestCluster {
    let cluster = TestCluster::builder()
        .nodes(1)
        .grant("uri:reader", &["get"], &["shared/*"])
        .start()
        .await;
    let client = cluster.client();
    for value in [b"one", b"two"] {
        client.put("shared/a", value).await.expect("a put");
    }
    succeed(run(
        cluster.command(),
        &["create-version", "shared/a", "7"],
        b"seven",
    ));
    cluster
}

#[tokio::test]
async fn a_denial_names_the_caller_the_action_and_the_path() {
    let cluster = start_with_secret().await;
    let reader = cluster.identity("uri:reader");
    let shared = r#"the secret "shared/a""#;
    for (arguments, action, target) in [
        // The CLI adds the details to a denial from setec's API.
        (&["get", "private/a"][..], "get", r#"the secret "private/a""#),
        (&["info", "shared/a"], "info", shared),
        (&["put", "shared/a"], "put", shared),
        (&["create-version", "shared/a", "9"], "create-version", shared),
        (&["activate", "shared/a", "1"], "activate", shared),
        (
            &["delete-version", "shared/a", "1", "--yes"],
            "delete-version",
            shared,
        ),
        // The native API sends them itself.
        (&["delete", "shared/a", "--yes"], "delete", shared),
        (&["audit", "list"], "audit-read", "/conclave/v1/audit/search"),
        (&["cluster", "list"], "operate", "/conclave/v1/cluster"),
    ] {
        let output = run(cluster.command_as(Some(&reader)), arguments, b"value");
        let message = String::from_utf8_lossy(&output.stderr);
        let expected = format!("access denied: uri:reader may not perform `{action}` on {target}");
        assert!(message.contains(&expected), "{arguments:?}: {message}");
        assert_eq!(code(&output), 4, "{arguments:?}");
    }

    // Clients of setec's API match the whole body.
    let setec = Setec::new(&cluster, Some(&reader));
    let response = setec.json("get", json!({"Name": "private/a"})).await;
    assert_eq!((response.status, response.text().trim()), (403, "access denied"));
}

#[tokio::test]
async fn each_kind_of_failure_has_its_own_exit_code() {
    let cluster = start_with_secret().await;
    let run = |arguments: &[&str], input: &[u8]| run(cluster.command(), arguments, input);
    assert_eq!(code(&run(&["get", "shared/missing"], b"")), 3);
    assert_eq!(code(&run(&["get", "shared/a", "--version", "5"], b"")), 3);
    let reader = cluster.identity("uri:reader");
    let as_reader = |arguments: &[&str]| self::run(cluster.command_as(Some(&reader)), arguments, b"value");
    assert_eq!(succeed(as_reader(&["get", "shared/a"])).stdout, b"seven");
    assert_eq!(json_of(&succeed(as_reader(&["list", "--json"]))), json!([]));
    for denied in [
        &["put", "shared/a"][..],
        &["info", "shared/a"],
        &["get", "private/a"],
        &["status"],
        &["audit", "list"],
    ] {
        assert_eq!(code(&as_reader(denied)), 4, "{denied:?}");
    }
    assert_eq!(code(&run(&["put", ""], b"x")), 5);
    assert_eq!(
        code(&run(&["delete-version", "shared/a", "7", "--yes"], b"")),
        5,
        "it is active"
    );
    assert_eq!(code(&run(&["create-version", "shared/a", "7"], b"again")), 5);
    assert_eq!(code(&run(&["get"], b"")), 2);
    let wrong = run(&["--json", "get"], b"");
    assert_eq!(code(&wrong), 2);
    let error: Value = serde_json::from_slice(&wrong.stderr).expect("an error as JSON");
    assert_eq!(error["error"]["code"], "usage", "{error}");

    assert_eq!(
        code(&run(&["delete", "shared/a"], b"")),
        2,
        "there is no terminal for a confirmation"
    );
    let mut nowhere = cluster.command();
    nowhere
        .env("CONCLAVE_ADDRESSES", "https://127.0.0.1:9")
        .env("CONCLAVE_TIMEOUT_S", "1");
    let unavailable = self::run(nowhere, &["get", "shared/a", "--json"], b"");
    assert_eq!(code(&unavailable), 6);
    let error: Value = serde_json::from_slice(&unavailable.stderr).expect("an error as JSON");
    assert_eq!(error["error"]["code"], "unavailable");
}

#[tokio::test]
async fn status_shows_every_node_and_succeeds_if_one_responds() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let status_of = |addresses: &str, timeout_s: &str, more: &[&str]| {
        let mut command = cluster.command();
        command
            .env("CONCLAVE_ADDRESSES", addresses)
            .env("CONCLAVE_TIMEOUT_S", timeout_s);
        run(command, &[&["status"], more].concat(), b"")
    };
    let (dead, alive) = ("https://127.0.0.1:9,https://127.0.0.1:7", cluster.api(0));
    for more in [&[][..], &["--json"]] {
        let none = status_of(dead, "1", more);
        assert_eq!(code(&none), 6, "{none:?}");
        let stdout = String::from_utf8_lossy(&none.stdout);
        assert!(
            stdout.contains("127.0.0.1:9") && stdout.contains("127.0.0.1:7"),
            "{stdout}"
        );
    }
    let one = succeed(status_of(&format!("{dead},{alive}"), "5", &[]));
    let stdout = String::from_utf8(one.stdout).expect("text");
    assert!(
        stdout
            .lines()
            .take(4)
            .filter(|row| row.contains(" unavailable "))
            .count()
            == 2
            && stdout.contains("node-1"),
        "{stdout}"
    );
}

#[tokio::test]
async fn audit_list_shows_who_did_what_and_what_was_denied() {
    let cluster = start_with_secret().await;
    let run = |arguments: &[&str], input: &[u8]| run(cluster.command(), arguments, input);
    let reader = cluster.identity("uri:reader");
    let as_reader = |arguments: &[&str]| self::run(cluster.command_as(Some(&reader)), arguments, b"value");
    succeed(as_reader(&["get", "shared/a"]));
    for denied in [["get", "private/a"], ["put", "shared/a"], ["info", "shared/a"]] {
        assert_eq!(code(&as_reader(&denied)), 4, "{denied:?}");
    }
    assert_eq!(code(&run(&["get", "shared/missing"], b"")), 3);

    let records = succeed(run(&["audit", "list", "--json", "--limit", "0"], b"")).stdout;
    let records: Vec<Value> = String::from_utf8(records)
        .expect("text")
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON lines"))
        .collect();
    let has = |principal: &str, action: &str, secret: Option<&str>, outcome: &str| {
        records.iter().any(|record| {
            record["principal"] == principal
                && record["action"] == action
                && record["secret"].as_str() == secret
                && record["outcome"] == outcome
        })
    };
    assert!(has("uri:reader", "get", Some("shared/a"), "done"), "{records:#?}");
    assert!(
        has("uri:reader", "get", Some("private/a"), "denied"),
        "{records:#?}"
    );
    assert!(
        has("uri:reader", "put", Some("shared/a"), "denied"),
        "{records:#?}"
    );
    assert!(
        has(
            "uri:conclave-dev://client",
            "get",
            Some("shared/missing"),
            "not-found"
        ),
        "{records:#?}"
    );
    let denied = succeed(run(
        &[
            "audit",
            "list",
            "--json",
            "--outcome",
            "denied",
            "--principal",
            "uri:reader",
        ],
        b"",
    ));
    let denied = String::from_utf8(denied.stdout).expect("text");
    assert!(
        denied.lines().count() >= 3 && denied.lines().all(|line| line.contains("\"denied\"")),
        "{denied}"
    );
    let table = String::from_utf8(succeed(run(&["audit", "list"], b"")).stdout).expect("text");
    assert!(table.starts_with("TIME"), "{table}");
    // With `--json`, the last line has the next page's cursor.
    let puts = ["audit", "list", "--action", "put", "--limit", "1"];
    let page = succeed(run(&[&puts[..], &["--json"]].concat(), b""));
    let lines: Vec<&str> = std::str::from_utf8(&page.stdout).expect("text").lines().collect();
    let next: Value = serde_json::from_str(lines[1]).expect("JSON");
    let cursor = next["next"].as_str().expect("a cursor");
    assert_eq!(lines.len(), 2);
    succeed(run(&[&puts[..], &["--cursor", cursor]].concat(), b""));
}

#[tokio::test]
async fn operator_commands_cover_every_node() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let run = |arguments: &[&str], input: &[u8]| run(cluster.command(), arguments, input);
    assert_eq!(
        code(&run(&["seal", "rekey", "/a/key"], b"")),
        2,
        "one of three nodes"
    );
    let members = json_of(&succeed(run(&["cluster", "list", "--json"], b"")));
    assert_eq!(members["members"].as_array().map(Vec::len), Some(3), "{members}");
    let verification = json_of(&succeed(run(&["cluster", "verify", "--json"], b"")));
    assert_eq!(verification["agreed"], true, "{verification}");
    let operated = succeed(run(&["audit", "list", "--action", "operate"], b"")).stdout;
    let operated = String::from_utf8(operated).expect("text");
    assert!(
        operated.lines().any(|line| line.ends_with("cluster verify")),
        "the entry says what was done:\n{operated}"
    );
    let status = succeed(run(&["status", "--json"], b"")).stdout;
    assert_eq!(String::from_utf8(status).expect("text").lines().count(), 3);
    let seal = String::from_utf8(succeed(run(&["seal", "status"], b"")).stdout).expect("text");
    assert_eq!(seal.matches("unsealed").count(), 3, "{seal}");
    let before = cluster.leader().await;
    succeed(run(&["cluster", "transfer"], b""));
    cluster.wait_for_new_leader(before).await;
}

#[test]
fn a_closed_standard_error_does_not_change_the_exit_code() {
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let mut command = Command::new(*BINARY);
    command
        .args(["backup", "verify", "/nonexistent/backup"])
        .env_clear();
    let expected = command.output().expect("it runs");
    assert!(!expected.status.success() && !expected.stderr.is_empty());
    assert_eq!(command.stderr(writer).status().expect("it runs"), expected.status);
}

/// An output path that is not a regular file is written to, not replaced. Standard output gets only the
/// file's content.
#[tokio::test]
async fn files_are_written_into_pipes_and_devices() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    cluster.client().put("app/a", b"value").await.expect("a put");
    let folder = cluster.path();
    let keys = cluster.succeed(&["audit", "key"]);
    let verified = |name: &str, bytes: &[u8]| {
        let file = folder.join(name);
        std::fs::write(&file, bytes).expect("a file");
        let file = file.to_string_lossy().into_owned();
        match name {
            "backup" => cluster.succeed(&["backup", "verify", &file]),
            _ => cluster.succeed(&["audit", "verify", &file, "--key", keys.trim()]),
        };
    };
    let link = folder.join("link");
    std::os::unix::fs::symlink("/proc/self/fd/1", &link).expect("a link");
    for place in ["-", "/dev/stdout", &link.to_string_lossy()] {
        for (name, command) in [
            ("backup", &["backup", place][..]),
            ("bundle", &["audit", "export", "-o", place][..]),
        ] {
            let mut run = cluster.command();
            let written = succeed(run.current_dir(folder).args(command).output().expect("it runs"));
            verified(name, &written.stdout);
            assert!(!written.stderr.is_empty(), "{name}: the summary is elsewhere");
        }
    }
    let mut key = cluster.command();
    let key = key
        .current_dir(folder)
        .args(["seal", "generate-key", "-"])
        .output();
    assert_eq!(succeed(key.expect("it runs")).stdout.len(), 32);
    assert!(!folder.join("-").exists());
    assert!(std::fs::symlink_metadata(&link).expect("a link").is_symlink());
    // Output to a shell redirection is appended to what the file already has.
    let program = *BINARY;
    let script = format!("(echo begins; {program} backup /dev/stdout; echo ends) >> appended");
    let mut shell = Command::new("sh");
    for (name, value) in cluster.command().get_envs() {
        shell.env(name, value.expect("set"));
    }
    succeed(
        shell
            .current_dir(folder)
            .args(["-c", &script])
            .output()
            .expect("it runs"),
    );
    let appended = std::fs::read(folder.join("appended")).expect("a file");
    let backup = appended.strip_prefix(b"begins\n").expect("the earlier content");
    verified(
        "backup",
        backup.strip_suffix(b"ends\n").expect("the later content"),
    );
}

/// An empty value may be intended, or may come from a failed command in a pipeline.
#[tokio::test]
async fn an_empty_value_is_stored_with_a_warning() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let run = |arguments: &[&str]| run(cluster.command(), arguments, b"");
    let refused = run(&["put", "app/a", "--not-empty"]);
    assert_eq!(code(&refused), 5, "{refused:?}");
    assert_eq!(code(&run(&["info", "app/a"])), 3, "nothing was done");
    let warned = succeed(run(&["put", "app/a"]));
    let stderr = String::from_utf8_lossy(&warned.stderr).into_owned();
    assert!(stderr.contains("Version 1 is empty"), "{stderr}");
    for meant in [
        &["put", "app/a", "--file", "-"][..],
        &["create-version", "app/a", "7", "--file", "/dev/null"],
    ] {
        assert_eq!(succeed(run(meant)).stderr, b"", "{meant:?}");
    }
}

/// New names cannot contain invisible characters, but scripts can still read such names from the output.
#[tokio::test]
async fn new_names_cannot_contain_invisible_characters() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    for name in ["prod/pass\u{200b}word", "prod/\u{202e}drowssap"] {
        for command in [&["put", name][..], &["create-version", name, "3"]] {
            let refused = run(cluster.command(), command, b"value");
            assert_eq!(code(&refused), 5, "{refused:?}");
            let stderr = String::from_utf8_lossy(&refused.stderr).into_owned();
            assert!(stderr.contains("invisible"), "{stderr}");
        }
        assert_eq!(code(&run(cluster.command(), &["get", name], b"")), 3);
        succeed(run(cluster.command(), &["delete", name, "--yes"], b""));
    }
    let list = ["audit", "list", "--limit", "0"];
    // Piped output has the exact name, so a script can request it.
    let table = cluster.succeed(&list);
    assert!(table.contains("prod/pass\u{200b}word"), "{table}");
    let lines = cluster.succeed(&[&list[..], &["--json"]].concat());
    let mut records = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    assert!(
        records.any(|record| record["secret"] == "prod/pass\u{200b}word"),
        "{lines}"
    );
}

/// The CLI's memory holds keys and values.
#[tokio::test]
async fn a_command_leaves_no_core_dump() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let mut shell = Command::new("sh");
    shell.args([
        "-c",
        "ulimit -S -c $(ulimit -H -c) && exec \"$0\" events follow",
        *BINARY,
    ]);
    for (name, value) in cluster.command().get_envs() {
        shell.env(name, value.expect("set"));
    }
    shell.stdout(Stdio::piped());
    let mut following = tokio::process::Command::from(shell)
        .kill_on_drop(true)
        .spawn()
        .expect("it starts");
    // The process has started once it prints the table header.
    let mut first = [0];
    let output = following.stdout.as_mut().expect("piped");
    tokio::io::AsyncReadExt::read_exact(output, &mut first)
        .await
        .expect("a heading");
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", following.id().expect("it runs")));
    let limits = limits.expect("its limits");
    let of_core = limits.lines().find(|line| line.starts_with("Max core file size"));
    let of_core: Vec<&str> = of_core.expect("a line").split_whitespace().collect();
    assert_eq!(of_core[4..6], ["0", "0"]);
}

/// With `refuse-disclosures`, secret reads fail at the audit log's size limit, and all other operations
/// continue.
#[tokio::test]
async fn a_full_audit_log_blocks_reads_with_refuse_disclosures() {
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("audit.limit_bytes", "65536")
        .setting("audit.at_limit", "refuse-disclosures")
        .start()
        .await;
    let caller = Setec::administrator(&cluster);
    caller.put("app/a", b"value").await;
    let refused = eventually("the audit log is full", TIMEOUT, async || {
        let response = caller.json("get", json!({"Name": "app/a"})).await;
        if response.status == 200 {
            Err(String::from_utf8_lossy(&response.body).into_owned())
        } else {
            Ok(response)
        }
    })
    .await;
    assert_eq!(refused.status, 500, "{refused:?}");
    assert_eq!(refused.headers["retry-after"], "30");
    let body = String::from_utf8_lossy(&refused.body);
    assert!(body.contains("audit log is full"), "{body}");
    assert!(!body.contains("archive"), "{body}");
    eventually("the status shows why", TIMEOUT, async || {
        let status = cluster.status(0).await.ok_or("the node does not respond")?;
        let is_full = status.audit_bytes >= 65_536 && status.audit_full_in_ms == Some(0);
        if (65_536, true) == (status.audit_limit_bytes, is_full) {
            Ok(())
        } else {
            Err(format!("{status:?}"))
        }
    })
    .await;
    caller.put("app/b", b"value").await;
    let mut get = cluster.command();
    get.env("CONCLAVE_TIMEOUT_S", "1");
    assert_eq!(code(&run(get, &["get", "app/a"], b"")), 6);
    succeed(run(cluster.command(), &["audit", "list"], b""));
    for (command, exit_code) in [("status", 0), ("doctor", 6)] {
        let output = run(cluster.command(), &[command], b"");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("all secret reads are rejected now"), "{text}");
        assert_eq!(code(&output), exit_code, "{text}");
    }
    // An operator raises the limit.
    let raise = ["audit", "limit", "--bytes", "1000000", "--yes"];
    let raised = succeed(run(cluster.command(), &raise, b""));
    assert_eq!(raised.stdout, b"1000000 bytes, then refuse-disclosures\n");
    succeed(run(cluster.command(), &["get", "app/a"], b""));
    let output = succeed(run(cluster.command(), &["audit", "limit"], b""));
    assert_eq!(output.stdout, raised.stdout);
}

/// Logs to a file are JSON, unless the human-readable format is configured.
#[tokio::test]
async fn logs_are_json_lines_by_default() {
    for (format, expected) in [("auto", true), ("human", false)] {
        let cluster = TestCluster::builder()
            .nodes(1)
            .setting("log.format", format)
            .start()
            .await;
        wait_for_log(&cluster, 0, "listening").await;
        let log = std::fs::read_to_string(&cluster.node(0).log).expect("a log");
        let listening = log.lines().find(|line| line.contains("listening"));
        let line = listening.unwrap_or_else(|| panic!("the node logs that it listens:\n{log}"));
        match serde_json::from_str::<Value>(line) {
            Ok(value) => assert!(
                expected && value["level"] == "INFO" && value["node"] == "node-1",
                "{value}"
            ),
            Err(_) => assert!(!expected && line.contains("INFO"), "{line}"),
        }
    }
}

#[test]
fn pki_commands_create_a_ca_and_certificates() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let here = |arguments: &[&str]| {
        let mut command = Command::new(*BINARY);
        command.current_dir(folder.path());
        run(command, arguments, b"")
    };
    succeed(here(&["pki", "init"]));
    succeed(here(&["pki", "node", "a", "--host", "127.0.0.1"]));
    succeed(here(&["pki", "client", "email:alice@example.org"]));
    let key = json_of(&succeed(here(&["seal", "generate-key", "seal.key", "--json"])));
    assert_eq!(key["file"], "seal.key");
    for private in [
        "pki/node-ca.key",
        "pki/client-ca.key",
        "pki/a.key",
        "pki/a-api.key",
        "pki/client.key",
        "seal.key",
    ] {
        use std::os::unix::fs::PermissionsExt;
        let mode = std::fs::metadata(folder.path().join(private))
            .expect(private)
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600, "{private}");
    }
    assert!(
        !here(&["seal", "generate-key", "seal.key"]).status.success(),
        "a key is never overwritten"
    );
    assert_eq!(code(&here(&["pki", "client", "alice", "--file", "other"])), 5);

    let config = r#"
node_name = "a"
data_dir = "data"
[cluster]
nodes = [{ name = "a", address = "127.0.0.1:8201" }]
[tls]
api_certificate = "pki/a-api.pem"
api_private_key = "pki/a-api.key"
client_authority = "pki/client-ca.pem"
node_certificate = "pki/a.pem"
node_private_key = "pki/a.key"
node_authority = "pki/node-ca.pem"
[seal]
key_file = "seal.key"
"#;
    std::fs::write(folder.path().join("node.toml"), config).expect("a file");
    succeed(here(&["config", "check", "--config", "node.toml"]));
    std::fs::write(folder.path().join("node.toml"), format!("{config}kye_file = 1\n")).expect("a file");
    let refused = here(&["config", "check", "--config", "node.toml"]);
    assert_eq!(code(&refused), 5);
    assert!(
        String::from_utf8_lossy(&refused.stdout).contains("node.toml:15:"),
        "{refused:?}"
    );
}

/// Container health checks rely on this.
#[tokio::test]
async fn health_needs_no_certificate_and_fails_for_an_unhealthy_node() {
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let health = |cluster: &TestCluster| run(cluster.command_as(None), &["health", "--json"], b"");
    let states = succeed(health(&cluster)).stdout;
    let states = String::from_utf8(states).expect("UTF-8");
    assert_eq!(states.lines().count(), 3, "{states}");
    assert_eq!(states.matches(r#""state":"leader""#).count(), 1, "{states}");

    // A rejected certificate is reported as such, not as an unreachable node.
    let folder = tempfile::tempdir().expect("a temporary directory");
    let expired = expired_identity(&cluster, folder.path());
    let refused = |cluster: &TestCluster| run(cluster.command_as(Some(&expired)), &["health"], b"");
    let failed = refused(&cluster);
    assert_eq!(code(&failed), 4, "{failed:?}");
    let stdout = String::from_utf8_lossy(&failed.stdout).into_owned();
    assert_eq!(
        stdout.matches("refuses the client certificate").count(),
        3,
        "{stdout}"
    );
    let stderr = String::from_utf8_lossy(&failed.stderr).into_owned();
    assert!(stderr.contains("expired on"), "{stderr}");

    cluster.kill(0).await;
    for failed in [health(&cluster), refused(&cluster)] {
        assert_eq!(code(&failed), 6, "{failed:?}");
        let stderr = String::from_utf8_lossy(&failed.stderr).into_owned();
        assert!(stderr.contains(&cluster.api(0)), "{stderr}");
    }
}

/// A client certificate that expired an hour ago.
fn expired_identity(cluster: &TestCluster, folder: &Path) -> Identity {
    let hour = Duration::from_secs(3600);
    let now = SystemTime::now();
    let validity = Validity {
        from: now - 2 * hour,
        until: now - hour,
    };
    let (certificate, key) = cluster.layout().client_authority();
    let clients = CertificateAuthority::load(CaKind::Clients, &certificate, &key).expect("the client CA");
    let name = ClientName::parse("uri:app").expect("a principal");
    let issued = clients.issue_client(&name, validity).expect("issued");
    let identity = Identity {
        certificate: folder.join("expired.pem"),
        key: folder.join("expired.key"),
    };
    issued
        .write(&identity.certificate, &identity.key)
        .expect("written");
    identity
}

#[test]
fn the_manual_has_a_page_for_each_command() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(*BINARY);
    command.current_dir(folder.path());
    succeed(run(command, &["manual", "pages"], b""));
    for page in ["conclave.1", "conclave-get.1", "conclave-seal-rotate.1"] {
        let text = std::fs::read_to_string(folder.path().join("pages").join(page)).expect(page);
        assert!(text.contains("4 denied"), "{page} lacks the exit codes:\n{text}");
    }
}

fn run(mut command: Command, arguments: &[&str], input: &[u8]) -> Output {
    command
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("the command starts");
    // A command that does not read its input closes it.
    let _ = child.stdin.take().expect("piped").write_all(input);
    child.wait_with_output().expect("the command exits")
}

fn succeed(output: Output) -> Output {
    assert!(
        output.status.success(),
        "{}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    output
}

fn code(output: &Output) -> i32 {
    output.status.code().expect("the command exited normally")
}

fn json_of(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).expect("one JSON value")
}
