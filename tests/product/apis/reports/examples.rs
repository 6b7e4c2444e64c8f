//! The `exposure` and `consumers` reports and the CLI, case by case.

use super::{about_identity, about_secret, create_ada, log_in, rows};
use conclave_proto::reports::{ConsumerRow, ExposureKind, ExposureRow, ValueStatus};
use conclave_testkit::{
    TestCluster,
    programs::json_lines,
    requests::audit,
    scaleway::{Scaleway, id},
    setec::{Setec, send},
    vault::Vault,
};
use serde_json::json;

/// The path, version and status of each read.
fn reads(rows: &[ExposureRow]) -> Vec<(&str, Option<u32>, Option<ValueStatus>)> {
    let reads = rows.iter().filter(|row| row.kind == ExposureKind::Read);
    let reads = reads.map(|row| (row.path.as_deref().unwrap_or_default(), row.version, row.status));
    reads.collect()
}

#[tokio::test]
async fn exposure_follows_revoked_tokens_that_are_older_than_the_period() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let root = Vault::root(&cluster);
    create_ada(&root).await;
    for name in ["early", "kept", "rewritten", "rotated", "sibling"] {
        root.put(name, json!({ "password": "hunter2" })).await;
    }
    let ((leaked, accessor), (sibling, _)) = (log_in(&root).await, log_in(&root).await);
    let (child, _) = leaked.create_token(json!({})).await;
    let (grandchild, _) = child.create_token(json!({})).await;
    leaked.fields("early").await;
    // A login takes long enough to separate the reads in time.
    log_in(&root).await;
    leaked.fields("rotated").await;
    child.fields("rewritten").await;
    grandchild.fields("kept").await;
    sibling.fields("sibling").await;
    root.put("rotated", json!({ "password": "new" })).await;
    root.put("rewritten", json!({ "password": "hunter2" })).await;
    root.post("auth/token/revoke-accessor", json!({ "accessor": accessor }))
        .await
        .expect(204);

    let mut request = about_identity(&accessor);
    let all = rows::<ExposureRow>(&cluster, &request).await;
    let expected = [
        ("secret/early", Some(1), Some(ValueStatus::Active)),
        ("secret/kept", Some(1), Some(ValueStatus::Active)),
        ("secret/rewritten", Some(1), Some(ValueStatus::SameValue)),
        ("secret/rotated", Some(1), Some(ValueStatus::Inactive)),
    ];
    assert_eq!(reads(&all), expected);
    let created = all.iter().filter(|row| row.kind == ExposureKind::Credential);
    assert_eq!(created.count(), 2, "{all:?}");

    request.selection.since_ms = Some(all[0].last_ms + 1);
    assert_eq!(reads(&rows(&cluster, &request).await), expected[1..]);

    let output = cluster.run(&["report", "exposure", &accessor]);
    let (table, notices) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(table.starts_with("KIND") && !table.contains("hunter2"), "{table}");
    assert!(
        notices.contains("must be rotated: 3") && notices.contains("Covers "),
        "{notices}"
    );
}

#[tokio::test]
async fn exposure_lists_unwrapped_values_backups_and_exports() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder
        .grant("cn:thief", &["audit", "operate"], &[])
        .start()
        .await;
    let thief = cluster.client_as(Some(&cluster.identity("cn:thief")));
    let mut backup = thief.backup().await.expect("a backup");
    while backup.next().await.expect("a chunk").is_some() {}
    thief.audit_list(&Default::default()).await.expect("a page");
    let exposures = rows::<ExposureRow>(&cluster, &about_identity("cn:thief")).await;
    let kinds: Vec<_> = exposures.iter().map(|row| row.kind).collect();
    assert_eq!(kinds, [ExposureKind::Backup, ExposureKind::AuditRead]);
    let bundle = cluster.path().join("all.bundle");
    cluster.succeed(&["audit", "export", "-o", bundle.to_str().expect("a UTF-8 path")]);
    let exposures = rows::<ExposureRow>(&cluster, &about_identity("uri:conclave-dev://client")).await;
    assert!(
        exposures.iter().any(|row| row.kind == ExposureKind::Export),
        "{exposures:?}"
    );

    let root = Vault::root(&cluster);
    root.put("wrapped", json!({ "n": 1 })).await;
    let wrapping = root
        .request("GET", "secret/data/wrapped")
        .header("X-Vault-Wrap-TTL", "60");
    let wrapped = send(wrapping).await.expect(200).json();
    let (receiver, accessor) = root.create_token(json!({ "policies": ["default"] })).await;
    let body = json!({ "token": wrapped["wrap_info"]["token"] });
    receiver.post("sys/wrapping/unwrap", body).await.expect(200);
    for status in [ValueStatus::Unknown, ValueStatus::Inactive] {
        let unwrapped = rows(&cluster, &about_identity(&accessor)).await;
        assert_eq!(reads(&unwrapped), [("secret/wrapped", None, Some(status))]);
        root.put("wrapped", json!({ "n": 2 })).await;
    }
}

#[tokio::test]
async fn reports_follow_a_renamed_secret_and_outlive_a_deleted_one() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.grant("cn:app", &["get"], &["*"]).start().await;
    let (scaleway, app) = (
        Scaleway::full(&cluster).await,
        Setec::principal(&cluster, "cn:app"),
    );
    let secret = scaleway.create("before", json!({})).await;
    scaleway.add(id(&secret), b"value").await;
    cluster.client().put("gone", b"value").await.expect("a put");
    for name in ["before", "gone"] {
        app.json("get", json!({ "Name": name })).await.expect(200);
    }
    let path = format!("secrets/{}", id(&secret));
    scaleway
        .patch(&path, json!({ "name": "after" }))
        .await
        .expect(200);
    let administrator = Setec::administrator(&cluster);
    administrator
        .json("delete", json!({ "Name": "gone" }))
        .await
        .expect(200);

    let exposed = rows::<ExposureRow>(&cluster, &about_identity("cn:app")).await;
    let expected = [
        ("secret/before", Some(1), Some(ValueStatus::Active)),
        ("secret/gone", Some(1), Some(ValueStatus::Destroyed)),
    ];
    assert_eq!(reads(&exposed), expected);
    assert_eq!(exposed[0].current_path.as_deref(), Some("secret/after"));
    for (name, path, active) in [
        ("before", "secret/after", Some(1)),
        ("after", "secret/after", Some(1)),
        ("gone", "secret/gone", None),
    ] {
        let consumers = rows::<ConsumerRow>(&cluster, &about_secret(name)).await;
        let summaries = consumers
            .iter()
            .map(|row| (&*row.path, &*row.consumer, row.active_version));
        assert_eq!(
            summaries.collect::<Vec<_>>(),
            [(path, "cn:app", active)],
            "{name}"
        );
    }
}

#[tokio::test]
async fn the_cli_prints_csv_and_json_and_rejects_bad_input() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.grant("cn:app", &["get"], &["*"]).start().await;
    let root = Vault::root(&cluster);
    let mount = json!({ "type": "kv", "options": { "version": "2" } });
    root.post("sys/mounts/=team", mount).await.expect(204);
    root.post("=team/data/db", json!({ "data": { "n": 1 } }))
        .await
        .expect(200);
    root.get("=team/data/db").await.expect(200);

    let csv = cluster.succeed(&["report", "consumers", "db", "--mount", "=team", "--format", "csv"]);
    let lines: Vec<_> = csv.lines().collect();
    assert_eq!(lines.len(), 2, "{csv}");
    assert!(
        lines[0].starts_with("SECRET,CONSUMER,") && lines[1].starts_with("'=team/db,token:"),
        "{csv}"
    );
    let printed = json_lines(&cluster.run(&["--json", "report", "consumers", "d*", "--all-mounts"]));
    assert_eq!((printed.len(), &printed[0]["path"]), (1, &json!("=team/db")));

    for (arguments, code) in [
        (&["consumers", "db"][..], 3),
        (&["consumers", "db", "--mount", "missing"], 5),
        (&["consumers", "db", "--action", "put"], 5),
        (&["exposure", "nonsense:x"], 5),
        (&["exposure", "cn:app", "--since", "1h", "--until", "2h"], 5),
        (&["stale", "--older-than", "never"], 2),
    ] {
        let output = cluster.run(&[&["report"], arguments].concat());
        assert_eq!(output.status.code(), Some(code), "{arguments:?}: {output:?}");
        assert!(output.stdout.is_empty(), "{arguments:?}: {output:?}");
    }

    let app = cluster.identity("cn:app");
    for arguments in [
        &["exposure", "cn:app"][..],
        &["consumers", "*"],
        &["access", "db"],
        &["stale"],
    ] {
        let denied = cluster
            .command_as(Some(&app))
            .arg("report")
            .args(arguments)
            .output();
        assert_eq!(denied.expect("it runs").status.code(), Some(4), "{arguments:?}");
        cluster.succeed(&[&["report"], arguments].concat());
        let detail = format!("report {}", arguments[0]);
        let mut entries = audit(&cluster).await;
        entries.retain(|entry| entry.detail.as_ref() == Some(&detail));
        let outcomes: Vec<_> = entries
            .iter()
            .rev()
            .take(2)
            .map(|entry| &*entry.outcome)
            .collect();
        assert_eq!(outcomes, ["done", "denied"], "{detail}");
    }
}

#[tokio::test]
async fn after_pruning_exposure_warns_and_consumers_are_still_known() {
    let builder = TestCluster::builder().nodes(1);
    let cluster = builder.grant("cn:app", &["get"], &["*"]).start().await;
    let (client, app) = (cluster.client(), Setec::principal(&cluster, "cn:app"));
    for name in ["old", "filler"] {
        client.put(name, b"value").await.expect("a put");
    }
    app.json("get", json!({ "Name": "old" })).await.expect(200);
    cluster.succeed(&["audit", "limit", "--bytes", "65536", "--yes"]);
    for _ in 0..300 {
        client.get("filler", None).await.expect("a get");
    }

    let output = cluster.run(&["report", "exposure", "cn:app"]);
    let notices = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && notices.contains("WARNING: INCOMPLETE"),
        "{output:?}"
    );
    let consumers = rows::<ConsumerRow>(&cluster, &about_secret("old")).await;
    let summaries = consumers
        .iter()
        .map(|row| (&*row.consumer, row.version, row.reads));
    assert_eq!(summaries.collect::<Vec<_>>(), [("cn:app", 1, 0)]);
}
