//! Compares `sys/audit`, and the lines of a file device, with Vault's. Vault gets no syslog device, because it would write to
//! the host's log.

use super::server::{ROOT_TOKEN, RealServer, send_as};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, vault::Vault};
use reqwest::RequestBuilder;
use serde_json::{Value, json};
use std::{fs, mem::discriminant, net::TcpListener, path::Path};

/// The members of a line that must be equal. Any other must have the type that it has in Vault's line.
const EQUAL_MEMBERS: [&str; 11] = [
    "/type",
    "/auth/display_name",
    "/auth/policies",
    "/auth/token_type",
    "/auth/policy_results/allowed",
    "/request/operation",
    "/request/path",
    "/request/mount_point",
    "/request/mount_type",
    "/request/namespace/id",
    "/request/remote_address",
];

/// A method, a path, a body, and words that both servers' errors have.
type Step = (&'static str, &'static str, Value, &'static str);

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn sys_audit_responds_as_in_vault() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let collector = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = collector.local_addr().expect("an address").to_string();
    let real = RealServer::start().await;
    let builder = TestCluster::builder()
        .nodes(1)
        .setting(
            "audit_devices.directories",
            &json!([directory.path()]).to_string(),
        )
        .setting(
            "audit_devices.addresses",
            &json!([format!("tcp://{address}")]).to_string(),
        );
    let cluster = builder.start().await;
    let root = Vault::root(&cluster);

    let mut failures = Vec::new();
    for (method, path, body, words) in steps(directory.path(), &address) {
        let expected = send_as(real.without_token(method, path), ROOT_TOKEN, &body).await;
        let actual = send_as(root.without_token(method, path), root.token(), &body).await;
        let texts = [expected.text(), actual.text()];
        if expected.status != actual.status || !texts.iter().all(|text| text.contains(words)) {
            let statuses = [expected.status, actual.status];
            failures.push(format!("{method} {path} {body}: {statuses:?} {texts:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    let mut devices = root.get("sys/audit").await.expect(200).json()["data"].take();
    devices.as_object_mut().expect("devices").remove("conclave/");
    assert_eq!(devices, real.call("GET", "sys/audit", Value::Null).await["data"]);
}

fn steps(directory: &Path, address: &str) -> Vec<Step> {
    let file = |name: &str, mut options: Value| {
        options["file_path"] = json!(directory.join(name));
        json!({"type": "file", "options": options})
    };
    let with_alias = json!({"type": "file", "options": {"path": directory.join("alias")}});
    let socket =
        json!({"type": "socket", "description": "a", "local": true, "options": {"address": address}});
    let stdout = json!({"type": "file", "options": {"file_path": "stdout", "log_raw": "false"}});
    vec![
        ("PUT", "sys/audit/file", file("a", json!({})), ""),
        (
            "POST",
            "sys/audit/team/b",
            file("b", json!({"mode": "0640", "hmac_accessor": "false"})),
            "",
        ),
        ("PUT", "sys/audit/alias", with_alias, ""),
        ("PUT", "sys/audit/siem", socket, ""),
        ("PUT", "sys/audit/stdout", stdout, ""),
        (
            "PUT",
            "sys/audit/file",
            file("c", json!({})),
            "path already in use",
        ),
        (
            "PUT",
            "sys/audit/file/below",
            file("c", json!({})),
            "path already in use",
        ),
        (
            "PUT",
            "sys/audit/team",
            file("c", json!({})),
            "path already in use",
        ),
        (
            "PUT",
            "sys/audit/new",
            file("a", json!({})),
            "file_path already in use",
        ),
        (
            "PUT",
            "sys/audit/new",
            file("c", json!({"format": "xml"})),
            "format",
        ),
        ("PUT", "sys/audit/new", file("c", json!({"mode": "abc"})), "mode"),
        (
            "PUT",
            "sys/audit/new",
            file("c", json!({"mode": "0755"})),
            "executable",
        ),
        (
            "PUT",
            "sys/audit/new",
            file("c", json!({"prefix": "a"})),
            "prefix",
        ),
        (
            "PUT",
            "sys/audit/new",
            file("c", json!({"hmac_accessor": "maybe"})),
            "hmac_accessor",
        ),
        ("PUT", "sys/audit/new", json!({"type": "file"}), "file_path"),
        ("PUT", "sys/audit/new", json!({"type": "socket"}), "address"),
        ("PUT", "sys/audit/new", json!({"type": "other"}), "type"),
        ("PUT", "sys/audit/new", json!({}), "type"),
        ("GET", "sys/audit/file", Value::Null, "unsupported operation"),
        (
            "POST",
            "sys/audit-hash/team/b",
            json!({"input": "a"}),
            "hmac-sha256:",
        ),
        ("DELETE", "sys/audit/file", Value::Null, ""),
        ("DELETE", "sys/audit/file", Value::Null, ""),
        (
            "POST",
            "sys/audit-hash/file",
            json!({"input": "a"}),
            "unknown audit backend",
        ),
    ]
}

#[tokio::test]
#[ignore = "it needs a real Vault server: make references"]
async fn a_file_has_lines_in_the_shape_of_vaults() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let real = RealServer::start().await;
    let allowed = json!([directory.path()]).to_string();
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder
        .setting("audit_devices.directories", &allowed)
        .start()
        .await;
    let root = Vault::root(&cluster);

    let files = ["vault", "conclave"].map(|name| directory.path().join(name));
    let expected = record(&files[0], ROOT_TOKEN, |method, path| {
        real.without_token(method, path)
    })
    .await;
    let actual = record(&files[1], root.token(), |method, path| {
        root.without_token(method, path)
    })
    .await;
    assert_eq!(expected.len(), actual.len(), "{actual:?}");
    let mut failures = Vec::new();
    for (expected, actual) in expected.iter().zip(&actual) {
        let mut pointers: Vec<String> = EQUAL_MEMBERS.map(str::to_owned).into();
        pointers.retain(|pointer| expected.pointer(pointer) != actual.pointer(pointer));
        // A request line has OpenBao's text, which Vault wraps in "1 error occurred".
        let [expected_error, error] = [expected, actual].map(|line| line["error"].as_str());
        if expected_error != error && (actual["type"] != "request" || error != Some("permission denied")) {
            pointers.push("/error".to_owned());
        }
        collect_other_types(expected, actual, "", &mut pointers);
        if !pointers.is_empty() {
            failures.push(format!("{pointers:?}\n  Vault {expected}\n  Conclave {actual}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    let expected = record_writes(&files[0], ROOT_TOKEN, |method, path| {
        real.without_token(method, path)
    })
    .await;
    let actual = record_writes(&files[1], root.token(), |method, path| {
        root.without_token(method, path)
    })
    .await;
    for (expected, actual) in expected.iter().zip(&actual) {
        assert_eq!(expected, actual);
    }
    assert_eq!(expected.len(), actual.len());
}

/// Enables a device, and returns its test line and the lines of a read and of a denied read.
async fn record(file: &Path, root_token: &str, request: impl Fn(&str, &str) -> RequestBuilder) -> Vec<Value> {
    let write = async |path: &str, body: Value| send_as(request("POST", path), root_token, &body).await;
    write("secret/data/a", json!({"data": {"key": "value"}}))
        .await
        .expect(200);
    let mut readers = Vec::new();
    for (policy, status) in [("root", 200), ("default", 403)] {
        let created = write("auth/token/create", json!({"policies": [policy]}))
            .await
            .json();
        let token = created["auth"]["client_token"].as_str().expect("a token");
        readers.push((token.to_owned(), status));
    }
    write(
        "sys/audit/file",
        json!({"type": "file", "options": {"file_path": file}}),
    )
    .await
    .expect(204);
    for (token, status) in readers {
        send_as(request("GET", "secret/data/a"), &token, &Value::Null)
            .await
            .expect(status);
    }
    eventually("the device has written the reads", TIMEOUT, async || {
        let text = fs::read_to_string(file).unwrap_or_default();
        let lines = text
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let is_compared = |line: &Value| {
            matches!(
                line["request"]["path"].as_str(),
                Some("sys/audit/test" | "secret/data/a")
            )
        };
        let lines: Vec<Value> = lines.filter(is_compared).collect();
        (lines.len() >= 5).then_some(lines).ok_or(text)
    })
    .await
}

/// Sends requests that have several audit entries or create something. Returns what detection rules look at in each line.
async fn record_writes(
    file: &Path,
    root_token: &str,
    request: impl Fn(&str, &str) -> RequestBuilder,
) -> Vec<Value> {
    const MEMBERS: [&str; 5] = [
        "/type",
        "/request/operation",
        "/request/path",
        "/auth/policies",
        "/response/auth/policies",
    ];
    let write =
        async |token: &str, path: &str, body: &Value| send_as(request("POST", path), token, body).await;
    for (path, kind) in [
        ("auth/userpass", "userpass"),
        ("auth/approle", "approle"),
        ("mounts/transit", "transit"),
    ] {
        write(root_token, &format!("sys/{path}"), &json!({"type": kind}))
            .await
            .expect(204);
    }
    let (data, password, empty) = (
        json!({"data": {"a": "b"}}),
        json!({"password": "hunter2"}),
        json!({}),
    );
    for (token, path, body) in [
        (root_token, "secret/data/b", &data),
        (root_token, "secret/metadata/c", &json!({"max_versions": 3})),
        (
            root_token,
            "sys/policies/acl/p",
            &json!({"policy": "path \"a\" { capabilities = [\"read\"] }"}),
        ),
        (root_token, "auth/approle/role/r", &empty),
        (root_token, "auth/userpass/users/ada", &password),
        (root_token, "transit/keys/a", &empty),
        (root_token, "auth/token/create", &json!({"policies": ["root"]})),
        ("", "auth/userpass/login/ada", &password),
        ("", "auth/userpass/login/ada", &json!({"password": "wrong"})),
    ] {
        for _ in 0..2 {
            write(token, path, body).await;
        }
    }
    write(root_token, "transit/encrypt/b", &json!({"plaintext": "eA=="}))
        .await
        .expect(200);
    send_as(request("DELETE", "secret/metadata/b"), root_token, &Value::Null)
        .await
        .expect(204);
    for policy in ["p", "root"] {
        let created = write(
            root_token,
            "auth/token/create",
            &json!({"policies": [policy], "num_uses": 5}),
        )
        .await
        .json();
        let token = created["auth"]["client_token"].as_str().expect("a token");
        write(token, "secret/data/b", &data).await;
        write(token, "auth/token/revoke-self", &empty).await.expect(204);
    }
    write(root_token, "secret/data/last", &data).await.expect(200);
    eventually("the device has written the last request", TIMEOUT, async || {
        let text = fs::read_to_string(file).unwrap_or_default();
        let lines = text
            .lines()
            .skip_while(|line| !line.contains("sys/auth/userpass"));
        let summaries: Vec<Value> = lines
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            // A node's own work has no port.
            .filter(|line| line["request"]["remote_port"].as_u64() > Some(0))
            .map(|line| {
                json!([
                    MEMBERS.map(|pointer| line.pointer(pointer)),
                    line["error"].is_string()
                ])
            })
            .collect();
        (text.ends_with('\n') && text.matches("\"secret/data/last\"").count() == 2)
            .then_some(summaries)
            .ok_or(text)
    })
    .await
}

/// Collects the pointers at which `actual` has a member that `expected` lacks, or has with another type.
fn collect_other_types(expected: &Value, actual: &Value, pointer: &str, pointers: &mut Vec<String>) {
    if discriminant(expected) != discriminant(actual) {
        return pointers.push(pointer.to_owned());
    }
    for (key, member) in actual.as_object().into_iter().flatten() {
        collect_other_types(&expected[key], member, &format!("{pointer}/{key}"), pointers);
    }
}
