//! `conclave audit follow --format vault`. Its output parses with OpenBao's audit structures, and its hashed
//! accessors match `sys/audit-hash`.

use super::Vault;
use conclave_testkit::{TIMEOUT, TestCluster, setec::Setec};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, process::Stdio};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    time::timeout,
};

/// The union of `AuditRequestEntry` and `AuditResponseEntry` in OpenBao 2.6.2 (`audit/format.go`). Unknown
/// fields and other types fail to parse.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
#[allow(dead_code)]
struct Entry {
    time: String,
    r#type: String,
    #[serde(default)]
    auth: Auth,
    #[serde(default)]
    request: Request,
    response: Option<Response>,
    #[serde(default)]
    error: String,
    #[serde(default)]
    forwarded_from: String,
    #[serde(default)]
    forwarded: bool,
}

#[derive(Deserialize, Default, Debug)]
#[serde(deny_unknown_fields, default)]
#[allow(dead_code)]
struct Auth {
    client_token: String,
    accessor: String,
    display_name: String,
    policies: Vec<String>,
    token_policies: Vec<String>,
    identity_policies: Vec<String>,
    external_namespace_policies: BTreeMap<String, Vec<String>>,
    no_default_policy: bool,
    policy_results: Option<PolicyResults>,
    metadata: BTreeMap<String, String>,
    num_uses: i64,
    remaining_uses: i64,
    entity_id: String,
    entity_created: bool,
    token_type: String,
    token_ttl: i64,
    token_issue_time: String,
}

#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
#[allow(dead_code)]
struct PolicyResults {
    allowed: bool,
    #[serde(default)]
    granting_policies: Vec<BTreeMap<String, String>>,
}

#[derive(Deserialize, Default, Debug)]
#[serde(deny_unknown_fields, default)]
#[allow(dead_code)]
struct Request {
    id: String,
    client_id: String,
    replication_cluster: String,
    operation: String,
    mount_point: String,
    mount_type: String,
    mount_accessor: String,
    mount_running_version: String,
    mount_running_sha256: String,
    mount_class: String,
    mount_is_external_plugin: bool,
    client_token: String,
    client_token_accessor: String,
    namespace: Option<Namespace>,
    path: String,
    data: BTreeMap<String, Value>,
    policy_override: bool,
    remote_address: String,
    remote_port: i64,
    wrap_ttl: i64,
    headers: BTreeMap<String, Vec<String>>,
    client_certificate_serial_number: String,
}

#[derive(Deserialize, Default, Debug)]
#[serde(deny_unknown_fields, default)]
#[allow(dead_code)]
struct Response {
    auth: Option<Auth>,
    mount_point: String,
    mount_type: String,
    mount_accessor: String,
    mount_running_plugin_version: String,
    mount_running_sha256: String,
    mount_class: String,
    mount_is_external_plugin: bool,
    secret: Option<BTreeMap<String, String>>,
    data: BTreeMap<String, Value>,
    warnings: Vec<String>,
    redirect: String,
    wrap_info: Option<BTreeMap<String, Value>>,
    headers: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize, Default, Debug)]
#[serde(deny_unknown_fields, default)]
#[allow(dead_code)]
struct Namespace {
    id: String,
    path: String,
}

#[tokio::test]
async fn the_vault_audit_format_parses_with_openbao_structures() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    root.put("app", json!({"password": "hunter2"})).await;
    root.write_policy("app", "path \"secret/data/app\" { capabilities = [\"read\"] }")
        .await;
    let body = json!({"policies": ["app"], "display_name": "ci"});
    let (app, accessor) = root.create_token(body).await;
    app.get("secret/data/app").await.expect(200);
    app.get("secret/data/other").await.expect(403);
    let userpass = json!({"type": "userpass"});
    root.post("sys/auth/userpass", userpass).await.expect(204);
    let alice = json!({"password": "hunter2"});
    root.post("auth/userpass/users/alice", alice.clone())
        .await
        .expect(204);
    let login = root
        .post("auth/userpass/login/alice", alice)
        .await
        .expect(200)
        .json();
    let wrong = json!({"password": "hunter3"});
    root.post("auth/userpass/login/alice", wrong).await.expect(400);
    Setec::administrator(&cluster).put("last", b"hunter2").await;

    let lines = follow_audit_log(&cluster, "secret/data/last").await;
    let entries: Vec<Entry> = lines
        .iter()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect();
    let text = lines.join("\n");
    let new_accessor = login["auth"]["accessor"].as_str().expect("an accessor");
    for secret in [app.token(), &accessor, new_accessor, "hunter2", "hunter3"] {
        assert!(!text.contains(secret), "{secret} appears in plaintext");
    }

    // A token's requests can be found by its hashed accessor.
    let hashed = async |text: &str| {
        let hash = root
            .post("sys/audit-hash/conclave", json!({ "input": text }))
            .await;
        let hash = hash.expect(200).json()["data"]["hash"].clone();
        hash.as_str().expect("a hash").to_owned()
    };
    let accessor = hashed(&accessor).await;
    assert!(
        accessor.starts_with("hmac-sha256:") && accessor.len() == 12 + 64,
        "{accessor}"
    );
    let of_app = entries.iter().filter(|entry| entry.auth.accessor == accessor);
    let summaries = of_app.map(|entry| {
        let request = &entry.request;
        assert_eq!(request.client_token_accessor, accessor);
        assert_eq!(entry.auth.display_name, "token-ci");
        assert_eq!(entry.auth.policies, ["app", "default"]);
        assert_eq!(request.remote_address, "127.0.0.1");
        assert_eq!(
            request.namespace.as_ref().map(|namespace| &*namespace.id),
            Some("root")
        );
        (&*entry.r#type, &*request.operation, &*request.path, &*entry.error)
    });
    let summaries: Vec<_> = summaries.collect();
    let denied = "1 error occurred:\n\t* permission denied\n\n";
    assert_eq!(
        summaries,
        [
            ("request", "read", "secret/data/app", ""),
            ("response", "read", "secret/data/app", ""),
            ("request", "read", "secret/data/other", "permission denied"),
            ("response", "read", "secret/data/other", denied),
        ]
    );

    // Alerts on root token use look for this.
    let by_root = entries.iter().filter(|entry| entry.auth.policies == ["root"]);
    assert!(by_root.count() > 2);

    // Successful and failed logins can be found too.
    let new_accessor = hashed(new_accessor).await;
    let new_token = hashed(login["auth"]["client_token"].as_str().expect("a token")).await;
    let got = |entry: &&Entry| {
        let auth = entry
            .response
            .as_ref()
            .and_then(|response| response.auth.as_ref());
        auth.is_some_and(|auth| auth.accessor == new_accessor)
    };
    let login = entries.iter().find(got).expect("the login");
    assert_eq!((&*login.request.operation, &*login.error), ("update", ""));
    assert_eq!(login.auth.client_token, new_token);
    assert_eq!(login.auth.metadata["username"], "alice");
    assert!(!login.auth.entity_id.is_empty());
}

/// The command's output, up to the response entry for the path `last`.
async fn follow_audit_log(cluster: &TestCluster, last: &str) -> Vec<String> {
    let mut command = cluster.command();
    command
        .args(["audit", "follow", "--format", "vault", "--after", "0"])
        .stdout(Stdio::piped());
    let command = tokio::process::Command::from(command).kill_on_drop(true).spawn();
    let mut command = command.expect("the command starts");
    let output = command.stdout.take().expect("piped");
    let (mut output, mut lines) = (BufReader::new(output).lines(), Vec::<String>::new());
    let is_last = |line: &String| line.contains(last) && line.contains(r#""type":"response""#);
    while !lines.last().is_some_and(is_last) {
        let line = timeout(TIMEOUT, output.next_line()).await;
        let line = line.expect("it continues").expect("text");
        lines.push(line.expect("it does not exit on its own"));
    }
    lines
}
