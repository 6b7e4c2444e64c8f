//! Ephemeral versions, which expire at a time or after one access through any API.

use super::versions_of;
use conclave_testkit::{
    TestCluster,
    scaleway::{Scaleway, id},
    setec::{Setec, TestResponse},
    vault::Vault,
};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::sync::Notify;

#[tokio::test]
async fn a_read_through_any_api_uses_up_a_single_access_version() {
    let cluster = TestCluster::builder().nodes(3).start().await;
    let scaleway = &Scaleway::full(&cluster).await;
    let setec = Setec::administrator(&cluster);
    let vault = Vault::root(&cluster);

    let once =
        |action: &str| json!({ "ephemeral_policy": { "expires_once_accessed": true, "action": action } });
    let secret = scaleway.create("once", once("disable")).await;
    let versions = versions_of(&secret);
    let version = scaleway.add(id(&secret), br#"{"n":1}"#).await;
    let properties = json!({ "expires_at": null, "expires_once_accessed": true, "action": "disable" });
    assert_eq!(version["ephemeral_properties"], properties);
    let used_up = async || {
        let refused = scaleway
            .get(&format!("{versions}/1/access"))
            .await
            .expect(412)
            .json();
        assert_eq!(refused["precondition"], "version_already_accessed");
        let version_view = scaleway.get(&format!("{versions}/1")).await.expect(200).json();
        assert_eq!(
            (&version_view["status"], &version_view["ephemeral_properties"]),
            (&json!("disabled"), &properties)
        );
    };
    let again = async || {
        scaleway
            .post(&format!("{versions}/1/enable"), json!({}))
            .await
            .expect(200)
    };

    // Reading metadata is not an access. A read through any API uses the version up.
    scaleway.get(&format!("{versions}/1")).await.expect(200);
    scaleway.data(id(&secret), "1").await;
    used_up().await;
    again().await;
    setec.json("get", json!({ "Name": "once" })).await.expect(200);
    used_up().await;
    again().await;
    assert_eq!(vault.fields("once").await.0, json!({ "n": 1 }));
    used_up().await;

    // A re-enabled version follows the current policy.
    let policy = json!({ "ephemeral_policy": { "time_to_live": "3600s", "action": "delete" } });
    scaleway
        .patch(&format!("secrets/{}", id(&secret)), policy)
        .await
        .expect(200);
    let enabled = again().await.json();
    let properties = &enabled["ephemeral_properties"];
    assert!(properties["expires_at"].is_string(), "{enabled}");
    assert_eq!(
        (&properties["expires_once_accessed"], &properties["action"]),
        (&json!(false), &json!("delete"))
    );
    scaleway.data(id(&secret), "1").await;
    scaleway.data(id(&secret), "1").await;

    let secret = scaleway.create("burnt", once("delete")).await;
    scaleway.add(id(&secret), b"x").await;
    scaleway.data(id(&secret), "latest").await;
    let version_view = scaleway
        .get(&format!("{}/latest", versions_of(&secret)))
        .await
        .expect(200)
        .json();
    assert_eq!(version_view["status"], "scheduled_for_deletion");

    // Exactly one of a hundred concurrent readers gets the value.
    let secret = scaleway.create("contended", once("delete")).await;
    scaleway.add(id(&secret), b"x").await;
    let responses = race(scaleway, id(&secret), &[0, 1, 2], &Notify::new()).await;
    let won = responses
        .iter()
        .flatten()
        .filter(|response| response.status == 200);
    assert_eq!(won.count(), 1);
    for response in responses
        .into_iter()
        .flatten()
        .filter(|response| response.status != 200)
    {
        response.expect(412);
    }
}

#[tokio::test]
async fn a_version_expires_after_its_time_to_live() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    for (action, status) in [("disable", "disabled"), ("delete", "scheduled_for_deletion")] {
        assert_expires(&mut cluster, scaleway, action, status).await;
    }
}

async fn assert_expires(cluster: &mut TestCluster, scaleway: &Scaleway, action: &str, status: &str) {
    let policy = json!({ "time_to_live": "600s", "action": action });
    let secret = scaleway
        .create(action, json!({ "ephemeral_policy": policy, "path": "/brief" }))
        .await;
    let version = scaleway.add(id(&secret), b"x").await;
    let expires_at = &version["ephemeral_properties"]["expires_at"];
    let path = format!("{}/1", versions_of(&secret));
    cluster.advance_clock_s(600).await;
    let refused = scaleway.get(&format!("{path}/access")).await.expect(410).json();
    assert_eq!(
        (&refused["type"], &refused["resource"]),
        (&json!("resource_expired"), &json!("secret_version"))
    );
    assert_eq!(&refused["expired_since"], expires_at);
    assert_eq!(scaleway.get(&path).await.expect(200).json()["status"], status);
}

#[tokio::test]
async fn a_version_can_have_its_own_expiry() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let secret = scaleway.create("own", json!({})).await;
    let version = scaleway.add(id(&secret), b"x").await;
    assert_eq!(version["ephemeral_properties"], Value::Null);
    let path = format!("{}/1", versions_of(&secret));
    let changed = async |properties: Value| {
        let body = json!({ "ephemeral_properties": properties });
        scaleway.patch(&path, body).await.expect(200).json()["ephemeral_properties"].clone()
    };
    for (sent, expected) in [
        ("2040-01-31T13:00:00.250+01:00", "2040-01-31T13:00:00.250+01:00"),
        ("2040-01-31T12:00:00.123456", "2040-01-31T12:00:00.123456Z"),
        ("2040-01-31T12:00:00.123456789Z", "2040-01-31T12:00:00.123456789Z"),
    ] {
        let properties = changed(json!({ "expires_at": sent, "action": "disable" })).await;
        assert_eq!(
            properties,
            json!({ "expires_at": expected, "expires_once_accessed": false, "action": "disable" })
        );
        assert_eq!(
            scaleway.get(&path).await.expect(200).json()["ephemeral_properties"],
            properties
        );
    }
    let nothing = json!({ "expires_at": null, "expires_once_accessed": null, "action": "unknown_action" });
    assert_eq!(changed(nothing).await, Value::Null);
    changed(json!({ "expires_once_accessed": true, "action": "delete" })).await;
    scaleway.data(id(&secret), "1").await;
    scaleway.get(&format!("{path}/access")).await.expect(412);
}

/// The leader is killed during the race. No version is returned twice, and a version that was not returned is
/// still readable.
#[tokio::test]
async fn a_single_access_version_is_returned_once_during_a_failover() {
    const SECRETS: usize = 8;
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let scaleway = Scaleway::full(&cluster).await;
    let policy = json!({ "ephemeral_policy": { "expires_once_accessed": true, "action": "delete" } });
    let mut secrets = Vec::new();
    for number in 0..SECRETS {
        let secret = scaleway.create(&format!("once-{number}"), policy.clone()).await;
        scaleway.add(id(&secret), b"x").await;
        secrets.push(id(&secret).to_owned());
    }
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let first_response = Notify::new();
    let races = secrets
        .iter()
        .map(|secret| race(&scaleway, secret, &others, &first_response));
    let dying = async {
        first_response.notified().await;
        cluster.kill(leader).await;
    };
    let ((), responses) = futures::join!(dying, join_all(races));
    cluster.wait_for_new_leader(leader).await;

    for (secret, responses) in secrets.iter().zip(responses) {
        let won = responses
            .iter()
            .flatten()
            .filter(|response| response.status == 200)
            .count();
        for response in responses.iter().flatten() {
            assert!([200, 412, 503].contains(&response.status), "{}", response.text());
        }
        let path = format!("secrets/{secret}/versions/latest/access");
        let late = scaleway.at(others[0]).get(&path).await;
        match won {
            0 => assert!([200, 412].contains(&late.status), "{}", late.text()),
            1 => assert_eq!(late.status, 412, "{}", late.text()),
            won => panic!("{won} readers got the value"),
        }
        scaleway.at(others[1]).get(&path).await.expect(412);
    }
}

/// Sends a hundred concurrent reads of a secret's latest version. `None` means that no response arrived.
async fn race(
    scaleway: &Scaleway,
    secret: &str,
    nodes: &[usize],
    first_response: &Notify,
) -> Vec<Option<TestResponse>> {
    let racing = (0..100).map(|racer| {
        let at = scaleway.at(nodes[racer % nodes.len()]);
        let request = at.request("GET", &format!("secrets/{secret}/versions/latest/access"));
        async move {
            let response = request.send().await.ok()?;
            first_response.notify_one();
            let (status, headers) = (response.status().as_u16(), response.headers().clone());
            let body = response.bytes().await.ok()?.to_vec();
            Some(TestResponse {
                status,
                headers,
                body,
            })
        }
    });
    join_all(racing).await
}
