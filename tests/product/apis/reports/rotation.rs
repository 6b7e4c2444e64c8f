//! When a value counts as replaced: in `exposure`, which compares fields, and in `stale`.

use super::{about_identity, about_secret, report, rows};
use conclave_proto::reports::{
    ConsumerRow, ExposureKind, ExposureRow, ReportRequest, ReportRow, StaleFinding, StaleRow, StatusReason,
};
use conclave_testkit::{
    TestCluster,
    requests::audit,
    setec::{Setec, send},
    vault::Vault,
};
use serde_json::{Value, json};

/// One node, and a leaked token that may read every secret.
struct Leak {
    cluster: TestCluster,
    root: Vault,
    token: Vault,
    accessor: String,
}

impl Leak {
    async fn start() -> Self {
        let builder = TestCluster::builder()
            .nodes(1)
            .grant("cn:auditor", &["audit"], &[]);
        let cluster = builder.start().await;
        let root = Vault::root(&cluster);
        root.write_policy("app", r#"path "*" { capabilities = ["read"] }"#)
            .await;
        let (token, accessor) = root.create_token(json!({ "policies": ["app"] })).await;
        Self {
            cluster,
            root,
            token,
            accessor,
        }
    }

    /// Writes the first version of a secret in `secret/`, and reads it with the leaked token.
    async fn expose(&self, name: &str) {
        self.root.put(name, database("hunter2", "a")).await;
        self.token.fields(name).await;
    }

    async fn patch(&self, name: &str, fields: Value) {
        let path = format!("secret/data/{name}");
        self.root
            .patch(&path, json!({ "data": fields }))
            .await
            .expect(200);
    }

    async fn reads(&self) -> Vec<String> {
        describe(&rows(&self.cluster, &about_identity(&self.accessor)).await)
    }

    /// The reads in the report that a token runs.
    async fn reads_as(&self, token: &Vault) -> Vec<String> {
        let url = format!("{}/conclave/v1/reports/exposure", self.cluster.api(0));
        let request = self
            .cluster
            .http(None)
            .post(url)
            .header("X-Vault-Token", token.token());
        let body = json!({ "selection": { "identity": self.accessor } }).to_string();
        let request = request.header("content-type", "application/json").body(body);
        let response = send(request).await.expect(200).text();
        assert!(
            response.contains(r#"{"summary""#) && !response.contains("hunter2"),
            "{response}"
        );
        let lines = response
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let rows = lines.filter_map(|line| serde_json::from_value(line.get("row")?.clone()).ok());
        describe(&rows.collect::<Vec<_>>())
    }
}

fn database(password: &str, host: &str) -> Value {
    json!({ "password": password, "host": host })
}

/// The cells `SECRET`, `STATUS`, `ROTATE` and `DETAIL` of each read.
fn describe(rows: &[ExposureRow]) -> Vec<String> {
    let reads = rows.iter().filter(|row| row.kind == ExposureKind::Read);
    let cells = reads.map(ExposureRow::cells);
    let lines = cells.map(|cells| [2, 4, 5, 9].map(|column| cells[column].as_str()).join(" "));
    lines.map(|line| line.trim_end().to_owned()).collect()
}

#[tokio::test]
async fn a_kv_v2_version_is_replaced_only_when_none_of_its_fields_is_in_use() {
    let leak = Leak::start().await;
    let root = &leak.root;
    for name in [
        "destroyed",
        "gone",
        "patched",
        "recreated",
        "rewritten",
        "rolled-back",
        "rotated",
    ] {
        leak.expose(name).await;
    }
    for name in ["destroyed", "patched", "rolled-back"] {
        leak.patch(name, json!({ "host": "b" })).await;
    }
    let first = json!({ "versions": [1] });
    root.post("secret/destroy/destroyed", first).await.expect(204);
    for name in ["gone", "recreated"] {
        root.delete(&format!("secret/metadata/{name}")).await.expect(204);
    }
    for name in ["recreated", "rewritten"] {
        root.put(name, database("hunter2", "a")).await;
    }
    for name in ["rolled-back", "rotated"] {
        root.put(name, database("new", "c")).await;
    }
    let setec = Setec::administrator(&leak.cluster);
    let activation = json!({ "Name": "rolled-back", "Version": 2 });
    setec.json("activate", activation).await.expect(200);

    let expected = [
        "secret/destroyed unknown yes not compared: the version is destroyed",
        "secret/gone destroyed no",
        "secret/patched unknown yes unchanged: password",
        "secret/recreated unknown yes not compared: the version is destroyed",
        "secret/rewritten same-value yes",
        "secret/rolled-back unknown yes unchanged: password",
        "secret/rotated inactive no",
    ];
    assert_eq!(leak.reads().await, expected);
    let patched = &rows::<ExposureRow>(&leak.cluster, &about_identity(&leak.accessor)).await[2];
    assert_eq!(patched.reason, Some(StatusReason::UnchangedFields));
    assert_eq!(patched.exposed_fields, ["password"]);
}

#[tokio::test]
async fn a_staged_version_counts_as_in_use() {
    let leak = Leak::start().await;
    let setec = Setec::administrator(&leak.cluster);
    let stage = async |name: &str, fields: Value| setec.put(name, fields.to_string().as_bytes()).await;
    leak.root.put("read-early", database("old", "old")).await;
    let staged = stage("read-early", database("hunter2", "a")).await;
    let path = format!("secret/data/read-early?version={staged}");
    leak.token.get(&path).await.expect(200);
    leak.expose("returning").await;
    leak.root.put("returning", database("new", "b")).await;
    stage("returning", database("hunter2", "c")).await;
    leak.expose("waiting").await;
    stage("waiting", database("new", "b")).await;

    let expected = [
        "secret/read-early unknown yes a staged version has this value",
        "secret/returning unknown yes unchanged in a staged version: password",
        "secret/waiting active yes",
    ];
    assert_eq!(leak.reads().await, expected);
}

#[tokio::test]
async fn a_kv_v1_value_is_never_taken_for_replaced_while_the_secret_exists() {
    let leak = Leak::start().await;
    let root = &leak.root;
    root.post("sys/mounts/old", json!({ "type": "kv" }))
        .await
        .expect(204);
    let writes = [
        ("deleted", vec![None]),
        ("patched", vec![Some(database("hunter2", "b"))]),
        ("recreated", vec![None, Some(database("hunter2", "a"))]),
        ("rewritten", vec![Some(database("hunter2", "a"))]),
        (
            "rolled-back",
            vec![Some(database("new", "b")), Some(database("hunter2", "a"))],
        ),
    ];
    for (name, values) in writes {
        let path = format!("old/{name}");
        root.post(&path, database("hunter2", "a")).await.expect(204);
        leak.token.get(&path).await.expect(200);
        for value in values {
            match value {
                Some(value) => root.post(&path, value).await.expect(204),
                None => root.delete(&path).await.expect(204),
            };
        }
    }
    let unknown = ["patched", "recreated", "rewritten", "rolled-back"];
    let unknown =
        unknown.map(|name| format!("old/{name} unknown yes not compared: the version is destroyed"));
    let reads = leak.reads().await;
    assert_eq!(
        (reads[0].as_str(), &reads[1..]),
        ("old/deleted destroyed no", &unknown[..])
    );
}

#[tokio::test]
async fn fields_that_are_marked_not_secret_need_no_rotation_and_are_named() {
    let leak = Leak::start().await;
    leak.expose("db").await;
    leak.patch("db", json!({ "password": "new" })).await;
    assert_eq!(leak.reads().await, ["secret/db unknown yes unchanged: host"]);

    let metadata = json!({ "custom_metadata": { "non_secret_fields": "port, host" } });
    leak.root.post("secret/metadata/db", metadata).await.expect(204);
    let marked = "unchanged, marked not secret: host";
    assert_eq!(leak.reads().await, [format!("secret/db inactive no {marked}")]);
    let output = leak.cluster.run(&["report", "exposure", &leak.accessor]);
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(marked),
        "{output:?}"
    );
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("marked not secret: 1."),
        "{output:?}"
    );

    leak.patch("db", json!({ "previous": "hunter2" })).await;
    assert_eq!(
        leak.reads().await,
        [format!("secret/db unknown yes unchanged: previous; {marked}")]
    );
}

#[tokio::test]
async fn only_a_caller_who_may_read_a_secret_gets_the_comparison() {
    let leak = Leak::start().await;
    for name in ["hidden", "latest-only", "readable"] {
        leak.expose(name).await;
        leak.root.put(name, database("new", "b")).await;
    }
    let policy = r#"
        path "sys/conclave/audit" { capabilities = ["read"] }
        path "secret/data/readable" { capabilities = ["read"] }
        path "secret/data/latest-only" {
            capabilities = ["read"]
            denied_parameters = { "version" = [] }
        }"#;
    leak.root.write_policy("auditor", policy).await;
    let unknown = ["hidden", "latest-only", "readable"];
    let unknown = unknown.map(|name| {
        format!("secret/{name} unknown yes not compared: needs permission to read it, without a use limit")
    });

    let auditor = leak.cluster.client_as(Some(&leak.cluster.identity("cn:auditor")));
    let (rows, _) = report(&auditor, &about_identity(&leak.accessor)).await;
    assert_eq!(describe(&rows), unknown);
    let (limited, _) = leak
        .root
        .create_token(json!({ "policies": ["auditor"], "num_uses": 5 }))
        .await;
    assert_eq!(leak.reads_as(&limited).await, unknown);
    let (token, accessor) = leak.root.create_token(json!({ "policies": ["auditor"] })).await;
    let expected = [unknown[0].as_str(), &unknown[1], "secret/readable inactive no"];
    assert_eq!(leak.reads_as(&token).await, expected);

    let mut entries = audit(&leak.cluster).await;
    assert!(
        entries.iter().all(|entry| entry.outcome != "denied"),
        "{entries:?}"
    );
    entries.retain(|entry| entry.action == "audit-read" && entry.secret.is_some());
    assert_eq!(entries.len(), 1, "{entries:?}");
    assert_eq!(entries[0].secret.as_deref(), Some("readable"));
    assert!(
        entries[0]
            .principal
            .as_ref()
            .is_some_and(|principal| principal.ends_with(&accessor))
    );
}

#[tokio::test]
async fn a_comparison_is_audited_once_and_is_no_read_of_the_secret() {
    let leak = Leak::start().await;
    for _ in 0..3 {
        leak.expose("db").await;
    }
    leak.patch("db", json!({ "host": "b" })).await;
    assert_eq!(
        leak.reads().await,
        ["secret/db unknown yes unchanged: password"; 3]
    );

    let own = rows::<ExposureRow>(&leak.cluster, &about_identity("uri:conclave-dev://client")).await;
    let about_db = own.iter().filter(|row| row.path.as_deref() == Some("secret/db"));
    let about_db: Vec<_> = about_db
        .map(|row| (row.kind, row.count, row.detail.as_deref()))
        .collect();
    let detail = "report exposure compared the fields of its versions";
    assert_eq!(about_db, [(ExposureKind::AuditRead, 1, Some(detail))]);
    let consumers = rows::<ConsumerRow>(&leak.cluster, &about_secret("db")).await;
    assert!(
        consumers.iter().all(|row| row.principal.starts_with("token:")),
        "{consumers:?}"
    );
}

#[tokio::test]
async fn writing_the_same_value_again_is_no_rotation() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    for (name, max_versions) in [("kept", 10), ("trimmed", 1)] {
        let metadata = json!({ "max_versions": max_versions, "custom_metadata": { "rotate_every": "1h" } });
        root.post(&format!("secret/metadata/{name}"), metadata)
            .await
            .expect(204);
        root.put(name, database("hunter2", "a")).await;
    }
    cluster.advance_clock_s(3_600).await;
    let rotations = async || {
        let rows = rows::<StaleRow>(&cluster, &ReportRequest::default()).await;
        Vec::from_iter(rows.into_iter().map(|row| (row.path, row.finding, row.due_ms)))
    };
    let overdue = rotations().await;
    assert_eq!(overdue.len(), 2, "{overdue:?}");
    for name in ["kept", "trimmed"] {
        root.put(name, database("hunter2", "a")).await;
    }
    let findings = rotations().await;
    assert_eq!(findings.first(), overdue.first());
    assert_eq!(findings[1].1, StaleFinding::RotationUnknown, "{findings:?}");

    root.put("kept", database("new", "a")).await;
    assert!(!rotations().await.contains(&overdue[0]));
}
