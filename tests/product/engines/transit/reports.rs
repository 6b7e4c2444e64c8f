//! Keys in the reports and in offboarding.

use super::{call, read, start, text};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, programs::json_lines, setec::send};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

const POLICY: &str = r#"
path "transit/keys/+" { capabilities = ["update"] }
path "transit/keys/+/rotate" { capabilities = ["update"] }
path "transit/encrypt/*" { capabilities = ["create", "update"] }
path "transit/sign/orders/sha2-256" { capabilities = ["update"] }
path "transit/export/+/legacy" { capabilities = ["read"] }
"#;

/// Runs a command, given as words, with `--json`.
fn rows(cluster: &TestCluster, command: &str) -> Vec<Value> {
    let arguments: Vec<&str> = ["--json"].into_iter().chain(command.split(' ')).collect();
    let output = cluster.run(&arguments);
    assert!(output.status.success(), "{output:?}");
    json_lines(&output)
}

/// The key's name in a row's `transit/NAME/ID`.
fn key_name(row: &Value) -> Option<&str> {
    row["path"].as_str()?.strip_prefix("transit/")?.split('/').next()
}

/// Whether a row of the `stale` report has a use on a day (UTC) that has ended.
fn was_used_before_today(row: &Value) -> bool {
    let day_ms = row["last_used_day_ms"].as_u64();
    day_ms.is_some_and(|day_ms| UNIX_EPOCH + Duration::from_millis(day_ms) + DAY <= SystemTime::now())
}

#[tokio::test]
async fn reports_tell_the_use_of_a_key_from_its_export() {
    let (cluster, root) = start(&[("legacy", json!({"exportable": true})), ("idle", json!({}))]).await;
    root.write_policy("app", POLICY).await;
    root.post("sys/auth/userpass", json!({"type": "userpass"}))
        .await
        .expect(204);
    let user = json!({"password": "correct horse", "token_policies": ["app"]});
    root.post("auth/userpass/users/ada", user).await.expect(204);
    let login = root
        .post("auth/userpass/login/ada", json!({"password": "correct horse"}))
        .await;
    let ada = root.with(text(&login.expect(200).json()["auth"]["client_token"]));
    call(&ada, "keys/orders", json!({})).await;
    for key in ["orders", "legacy", "upserted"] {
        call(&ada, &format!("encrypt/{key}"), json!({"plaintext": "aGk="})).await;
    }
    read(&ada, "export/encryption-key/legacy").await;
    call(&ada, "keys/legacy/rotate", json!({})).await;

    let access = |key: &str| -> Vec<Value> {
        let rows = rows(&cluster, &format!("report access {key} --mount transit")).into_iter();
        let rows = rows.filter(|row| row["who"] == "user:ada" && row["path"] == format!("transit/{key}"));
        rows.map(|row| json!([row["permissions"], row["condition"]]))
            .collect()
    };
    let (encrypt, rotate) = (json!([[], "operations: encrypt"]), json!([["write"], ""]));
    assert_eq!(
        access("orders"),
        [encrypt.clone(), json!([[], "operations: sign"]), rotate.clone()]
    );
    assert_eq!(access("legacy"), [encrypt, json!([["read"], ""]), rotate]);
    let holders = rows(&cluster, "report access orders --mount transit");
    let administrator = holders.iter().find(|row| row["rule"] == "administrator");
    assert_eq!(
        administrator.expect("a row")["condition"],
        "operations: all; after creating a Vault root token"
    );

    let consumers = rows(&cluster, "report consumers legacy --mount transit");
    let consumers: Vec<&str> = consumers.iter().map(|row| text(&row["consumer"])).collect();
    assert_eq!(consumers, ["user:ada (encrypt)", "user:ada (export)"]);

    let exposure = rows(&cluster, "report exposure user:ada");
    let summarize = |row: &Value| {
        Some(format!(
            "{} {} {}",
            text(&row["action"]),
            key_name(row)?,
            row["must_rotate"]
        ))
    };
    let exposure: Vec<String> = exposure.iter().filter_map(summarize).collect();
    // The report tells a generated version from an imported one by its audit detail, so this has each way to generate one.
    assert_eq!(
        exposure,
        [
            "get legacy true",
            "put legacy false",
            "put orders false",
            "put upserted false",
            "use legacy false",
            "use orders false",
            "use upserted false"
        ]
    );

    eventually("the key without a use is stale", TIMEOUT, async || {
        let mut stale = rows(&cluster, "report stale --mount transit --older-than 1s");
        // A use counts until the end of its day, which can come during the test.
        stale.retain(|row| !was_used_before_today(row));
        let names: Vec<&str> = stale.iter().filter_map(key_name).collect();
        (names == ["idle"]).then_some(()).ok_or(format!("{stale:?}"))
    })
    .await;

    let plan = rows(&cluster, "user offboard ada --dry-run");
    let checklist = plan[0]["rotate"].as_array().expect("a list");
    assert_eq!(
        checklist.iter().filter_map(key_name).collect::<Vec<_>>(),
        ["legacy"]
    );
    assert!(
        text(&checklist[0]["reason"]).contains("trim this version"),
        "{checklist:?}"
    );
}

#[tokio::test]
async fn unwrapping_an_export_exposes_the_key() {
    let settings = json!({"type": "ecdsa-p256", "exportable": true, "allow_plaintext_backup": true});
    let keys = ["copied", "exported", "public"].map(|name| (name, settings.clone()));
    let (cluster, root) = start(&keys).await;
    let (recipient, accessor) = root.create_token(json!({"policies": ["default"]})).await;
    for path in [
        "backup/copied",
        "export/signing-key/exported",
        "export/public-key/public",
        "keys/public",
    ] {
        let request = root.request("GET", &format!("transit/{path}"));
        let response = send(request.header("X-Vault-Wrap-TTL", "10m")).await;
        let body = json!({"token": response.expect(200).json()["wrap_info"]["token"]});
        recipient.post("sys/wrapping/unwrap", body).await.expect(200);
    }
    let exposure = rows(&cluster, &format!("report exposure {accessor}"));
    let reads = exposure.iter().filter(|row| row["kind"] == "read");
    let unwrapped = reads.filter(|row| row["reason"] == "version-not-recorded" && row["must_rotate"] == true);
    let names: Vec<&str> = unwrapped.filter_map(key_name).collect();
    assert_eq!(names, ["copied", "exported"], "{exposure:?}");
}
