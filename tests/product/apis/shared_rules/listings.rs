//! What listings and change events show of secrets that other APIs wrote.

use super::apis::{Apis, Deleter, uri};
use conclave_testkit::setec::send;
use reqwest::Method;
use serde_json::{Value, json};
use std::time::{SystemTime, UNIX_EPOCH};

#[tokio::test]
async fn a_crud_listing_shows_only_the_directory_that_was_authorized() {
    let outside_hr = |request: &Value| request["resource"]["id"] != uri("team/hr");
    let (apis, _point) = Apis::start_with_decision_point(outside_hr).await;
    for name in ["team/handbook", "team/hr/salaries", "team/wiki"] {
        apis.create(name).await;
    }
    apis.crud
        .get("/metadata", &[("prefix", "team/hr/")])
        .await
        .expect(403);
    let listed = apis
        .crud
        .get("/metadata", &[("prefix", "team/"), ("limit", "2")])
        .await;
    let expected = json!({ "uris": [uri("team/handbook"), uri("team/wiki")], "has_more": false });
    assert_eq!(listed.expect(200).json(), expected);
    for prefix in ["", "team"] {
        let response = apis
            .crud
            .get("/search", &[("prefix", prefix), ("q", "salaries")])
            .await;
        assert_eq!(response.expect(200).json()["uris"], json!([]), "{prefix:?}");
    }
}

/// The expected keys are those that Vault 2.0 lists, plus the case of a disabled version.
#[tokio::test]
async fn a_kv_listing_can_exclude_deleted_secrets() {
    let apis = Apis::start().await;
    for name in [
        "d/deleted",
        "d/destroyed",
        "d/live",
        "d/older",
        "d/sub/deleted",
        "disabled",
    ] {
        apis.create(name).await;
    }
    apis.vault.put("d/older", json!({ "n": 2 })).await;
    for name in ["d/deleted", "d/older", "d/sub/deleted"] {
        assert!(apis.delete(Deleter::VaultDelete, name).await);
    }
    assert!(apis.delete(Deleter::VaultDestroy, "d/destroyed").await);
    apis.set_rules("d/empty", json!({ "max_versions": 3 })).await;
    let disable = format!("{}/versions/1/disable", apis.scaleway_path("disabled").await);
    apis.scaleway.post(&disable, json!({})).await.expect(200);

    let list = async |path: &str| send(apis.vault.request("LIST", &format!("secret/metadata/{path}"))).await;
    for (path, keys) in [
        (
            "d/?exclude_deleted=true",
            json!(["destroyed", "empty", "live", "older", "sub/"]),
        ),
        ("d/?exclude_deleted=true&limit=2", json!(["destroyed", "empty"])),
        ("d/sub/?exclude_deleted=false", json!(["deleted"])),
        ("?exclude_deleted=true", json!(["copy-source", "d/"])),
    ] {
        assert_eq!(
            list(path).await.expect(200).json()["data"]["keys"],
            keys,
            "{path}"
        );
    }
    list("d/sub/?exclude_deleted=true").await.expect(404);
    list("d/?exclude_deleted=perhaps").await.expect(400);
}

#[tokio::test]
async fn a_secret_without_a_version_produces_no_put_event() {
    let apis = Apis::start().await;
    apis.scaleway.create("app", json!({})).await;
    apis.vault.put("app", json!({ "n": 1 })).await;
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a time after 1970");
    let until_ms = now.as_millis() + 500;
    let path = format!("/conclave/v1/events/stream?after=0&secret=app&until_ms={until_ms}");
    let stream = send(apis.setec.bare_request(Method::GET, &path))
        .await
        .expect(200)
        .text();
    let events = stream.lines().filter_map(|line| line.strip_prefix("data: "));
    let events = events.map(|event| serde_json::from_str::<Value>(event).expect("JSON"));
    let puts = events.filter(|event| event["type"] == "dev.conclave.secret.put");
    let versions: Vec<Value> = puts.map(|event| event["data"]["version"].clone()).collect();
    assert_eq!(versions, [json!(1)], "{stream}");
}
