//! Version retention in KV version 2: `max_versions` and `delete_version_after`.

use conclave_testkit::{TestCluster, setec::Setec, vault::Vault};
use serde_json::{Value, json};

#[tokio::test]
async fn max_versions_limits_the_retained_versions() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let vault = Vault::root(&cluster);
    let retained_versions = async |name: &str| {
        let response = vault
            .get(&format!("secret/metadata/{name}"))
            .await
            .expect(200)
            .json();
        let versions = response["data"]["versions"].as_object().expect("an object").len();
        (versions, response["data"]["oldest_version"].clone())
    };
    for number in 1..=12 {
        vault.put("ten", json!({ "number": number })).await;
    }
    assert_eq!(retained_versions("ten").await, (10, json!(3)));
    assert_eq!(
        vault.get("secret/data/ten?version=2").await.expect(404).text(),
        r#"{"errors":[]}"#
    );

    // The greater of the secret's and the mount's `max_versions` applies.
    vault
        .post("secret/metadata/ten", json!({"max_versions": 2}))
        .await
        .expect(204);
    vault.put("ten", json!({})).await;
    assert_eq!(retained_versions("ten").await.0, 2);
    vault
        .post("secret/config", json!({"max_versions": 4}))
        .await
        .expect(200);
    for _ in 0..4 {
        vault.put("ten", json!({})).await;
    }
    assert_eq!(retained_versions("ten").await.0, 4);
    vault
        .post("secret/config", json!({"max_versions": 0}))
        .await
        .expect(204);

    // A write through the Vault API does not destroy versions stored through the setec API.
    let setec = Setec::administrator(&cluster);
    for number in 0..12 {
        setec.put("all", format!("{number}").as_bytes()).await;
    }
    vault.put("all", json!({})).await;
    assert_eq!(retained_versions("all").await, (13, json!(0)));
}

#[tokio::test]
async fn delete_version_after_hides_a_version_until_it_is_undeleted() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let vault = Vault::root(&cluster);
    vault
        .post("secret/metadata/brief", json!({"delete_version_after": "10m"}))
        .await
        .expect(204);
    vault.put("brief", json!({"a": "b"})).await;
    cluster.advance_clock_s(600).await;
    let gone = vault.get("secret/data/brief").await.expect(404).json();
    assert_eq!(gone["data"]["data"], Value::Null);
    assert_ne!(gone["data"]["metadata"]["deletion_time"], "");
    vault
        .post("secret/metadata/brief", json!({"delete_version_after": "0s"}))
        .await
        .expect(204);
    vault
        .post("secret/undelete/brief", json!({"versions": [1]}))
        .await
        .expect(204);
    assert_eq!(vault.fields("brief").await, (json!({"a": "b"}), 1));
}
