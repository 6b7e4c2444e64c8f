//! Who may set, lift or extend a rule.

use super::apis::{Apis, Writer, uri};
use conclave_testkit::scaleway::Scaleway;
use serde_json::{Value, json};

/// A client with a Scaleway key that has the permission `write`.
async fn write_key(apis: &Apis) -> Scaleway {
    let key = apis
        .native("keys/create-scaleway", json!({ "permission": "write" }))
        .await;
    apis.scaleway
        .with(key.expect(200).json()["secret_key"].as_str().expect("a key"))
}

fn expiring_at(time: &str, action: &str) -> Value {
    json!({ "ephemeral_properties": { "expires_at": time, "action": action } })
}

#[tokio::test]
async fn a_write_key_sets_and_lifts_no_rule() {
    let apis = Apis::start().await;
    let (full, write) = (&apis.scaleway, write_key(&apis).await);
    apis.create("app").await;
    let version = format!("{}/versions/1", apis.scaleway_path("app").await);
    let (disable, enable) = (format!("{version}/disable"), format!("{version}/enable"));

    let set = full
        .patch(&version, expiring_at("2099-01-01T00:00:00Z", "disable"))
        .await
        .expect(200)
        .json();
    write.post(&disable, json!({})).await.expect(200);
    let enabled = write.post(&enable, json!({})).await.expect(200).json();
    assert_eq!(enabled["status"], "enabled");
    assert_eq!(enabled["ephemeral_properties"], set["ephemeral_properties"]);

    // Only a full key revives a version that is used up.
    let once = json!({ "expires_once_accessed": true, "action": "disable" });
    full.patch(&version, json!({ "ephemeral_properties": once }))
        .await
        .expect(200);
    assert!(apis.is_readable("app", 1).await);
    write.post(&enable, json!({})).await.expect(403);
    assert!(!apis.is_readable("app", 1).await);
    full.post(&enable, json!({})).await.expect(200);

    for (field, value) in [("protected", json!(true)), ("ephemeral_policy", once)] {
        let mut secret = json!({ "name": field, "project_id": full.project_id });
        secret[field] = value;
        write.post("secrets", secret.clone()).await.expect(403);
        full.post("secrets", secret).await.expect(200);
    }
    write
        .create("plain", json!({ "protected": false, "tags": ["a"] }))
        .await;
}

#[tokio::test]
async fn an_expiry_is_not_lifted_through_another_api() {
    let apis = Apis::start().await;
    for action in ["disable", "delete"] {
        apis.create(action).await;
        let version = format!("{}/versions/1", apis.scaleway_path(action).await);
        let set = apis
            .scaleway
            .patch(&version, expiring_at("2099-01-01T00:00:00Z", action))
            .await
            .expect(200)
            .json();
        for step in ["undelete", "delete", "undelete"] {
            apis.vault
                .post(&format!("secret/{step}/{action}"), json!({ "versions": [1] }))
                .await
                .expect(204);
        }
        apis.crud
            .post("/undelete", json!({ "uri": uri(action), "versions": [1] }))
            .await
            .expect(200);
        let version_view = apis.scaleway.get(&version).await.expect(200).json();
        assert_eq!(version_view["status"], "enabled");
        assert_eq!(version_view["ephemeral_properties"], set["ephemeral_properties"]);
    }

    // A version's own expiry can be earlier than the mount's, but not later.
    let rules = json!({ "delete_version_after": "1h", "apply_to_setec": true });
    apis.vault.post("secret/config", rules).await.expect(204);
    assert!(apis.write(Writer::VaultPut, "limited", 1).await);
    let version = format!("{}/versions/1", apis.scaleway_path("limited").await);
    for lifted in [
        json!({ "ephemeral_properties": {} }),
        expiring_at("2099-01-01T00:00:00Z", "delete"),
    ] {
        apis.scaleway.patch(&version, lifted).await.expect(412);
    }
    apis.scaleway
        .patch(&version, expiring_at("2020-01-01T00:00:00Z", "delete"))
        .await
        .expect(200);
}

#[tokio::test]
async fn a_decision_point_can_tell_an_unowned_secret_from_a_new_one() {
    let creates_only = |request: &Value| request["resource"]["properties"]["exists"] != true;
    let (apis, _point) = Apis::start_with_decision_point(creates_only).await;
    apis.create("unowned").await;
    assert!(!apis.write(Writer::CrudField, "unowned", 2).await);
    assert!(apis.write(Writer::CrudField, "new", 1).await);
}
