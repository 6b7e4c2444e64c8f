//! Devices in the Tailscale API: reading, filtering, auditing, and deletion together with their auth key.

use super::callers::TAG;
use conclave_client::Client;
use conclave_testkit::{
    TestCluster, requests,
    tailscale::{Tailnet, TestDevice, assert_error, id, secret},
};
use serde_json::{Value, json};

/// An enrolled device.
struct EnrolledDevice {
    id: String,
    /// A client that keeps its connections open.
    client: Client,
}

#[tokio::test]
async fn devices_are_deleted_with_their_key_on_request() {
    super::run(3, check_deletion_with_key).await;
}

async fn check_deletion_with_key(cluster: &TestCluster, tailnet: &Tailnet) {
    cluster.client().put("app/a", b"value").await.expect("a put");
    let key = json!({ "reusable": true, "tags": [TAG] });
    let (first, second) = (tailnet.auth_key(key.clone()).await, tailnet.auth_key(key).await);
    let [one, two, other] = [
        join(cluster, tailnet, &first, "goes-1").await,
        join(cluster, tailnet, &first, "goes-2").await,
        join(cluster, tailnet, &second, "goes-3").await,
    ];
    check_fields_and_filters(tailnet, &one, &first).await;

    let deleted = delete(cluster, &first, &[]);
    assert_eq!(deleted["devices"], 0, "{deleted}");
    for joined in [&one, &two, &other] {
        assert_eq!(serving_node_count(cluster, joined).await, cluster.len());
    }
    // This also works for a key that is already deleted.
    let deleted = delete(cluster, &first, &["--with-devices"]);
    assert_eq!(deleted["devices"], 2, "{deleted}");
    for joined in [&one, &two] {
        assert_eq!(serving_node_count(cluster, joined).await, 0);
        assert_error(&tailnet.get(&format!("device/{}", joined.id)).await, 404, "");
    }
    assert_eq!(serving_node_count(cluster, &other).await, cluster.len());
    // Delete a key and its device together. The key cannot be used to rejoin.
    let deleted = delete(cluster, &second, &["--with-devices"]);
    assert_eq!(deleted["devices"], 1, "{deleted}");
    assert_eq!(serving_node_count(cluster, &other).await, 0);
    let again = tailnet.join(secret(&second), &TestDevice::new("goes-4")).await;
    assert_eq!(again.status, 401, "{}", again.text());
    let unknown = cluster.run(&["keys", "delete", "k0", "--with-devices"]);
    assert_eq!(unknown.status.code(), Some(3), "{unknown:?}");
    assert_audited(cluster, &second, &other).await;
}

/// Checks the device's fields and the list filters that Tailscale's client uses.
async fn check_fields_and_filters(tailnet: &Tailnet, joined: &EnrolledDevice, key: &Value) {
    let path = format!("device/{}", joined.id);
    let device_view = tailnet.get(&path).await.expect(200).json();
    for (field, expected) in [
        ("id", json!(joined.id)),
        ("nodeId", json!(joined.id)),
        ("hostname", json!("goes-1")),
        ("os", json!("linux")),
        ("tags", json!([TAG])),
        ("authorized", json!(true)),
        ("isEphemeral", json!(false)),
        ("addresses", json!([])),
        // The key's owner.
        ("user", key["userId"].clone()),
    ] {
        assert_eq!(device_view[field], expected, "{field}: {device_view}");
    }
    for (query, is_among) in [
        ("hostname=GOES-1", true),
        ("hostname=goes-2&hostname=goes-1", true),
        ("hostname=goes-2", false),
        ("tags=tag%3Areader&authorized=true&isEphemeral=false", true),
        ("tags=tag%3Aother", false),
        ("authorized=false", false),
        ("os=linux&fields=all", true),
        ("os=windows", false),
    ] {
        let response = tailnet.get(&format!("tailnet/-/devices?{query}")).await;
        let listed = response.expect(200).json();
        let mut devices = listed["devices"].as_array().expect("a list").iter();
        assert_eq!(devices.any(|device| *device == device_view), is_among, "{query}");
    }
    // An unknown filter is rejected, because ignoring it would return all devices.
    assert_error(&tailnet.get("tailnet/-/devices?color=red").await, 400, "query");
}

/// Checks that the audit entries have the IDs of the key and the device.
async fn assert_audited(cluster: &TestCluster, key: &Value, joined: &EnrolledDevice) {
    let records = requests::audit(cluster).await;
    let (key, device) = (id(key), joined.id.as_str());
    for (action, outcome, ids) in [
        ("grant", "done", &[key][..]),
        ("redeem", "done", &[key, device]),
        ("put", "done", &[device]),
        ("revoke", "done", &[key]),
        ("delete", "done", &[device]),
        // A join with the deleted key.
        ("login", "denied", &[key]),
    ] {
        let is_it = records.iter().any(|record| {
            let detail = record.detail.as_deref().unwrap_or_default();
            record.action == action && record.outcome == outcome && ids.iter().all(|id| detail.contains(id))
        });
        assert!(is_it, "no {action} of {ids:?} is {outcome}");
    }
}

async fn join(cluster: &TestCluster, tailnet: &Tailnet, key: &Value, name: &str) -> EnrolledDevice {
    let machine = TestDevice::new(name);
    let joined = tailnet.join(secret(key), &machine).await.expect(200);
    EnrolledDevice {
        client: cluster.client_as(Some(&machine.identity(cluster, &joined))),
        id: joined.json()["device"].as_str().expect("an id").to_owned(),
    }
}

/// The number of nodes that serve the device.
async fn serving_node_count(cluster: &TestCluster, joined: &EnrolledDevice) -> usize {
    let mut serving = 0;
    for node in 0..cluster.len() {
        serving += usize::from(joined.client.at(node).get("app/a", None).await.is_ok());
    }
    serving
}

fn delete(cluster: &TestCluster, key: &Value, options: &[&str]) -> Value {
    let command = [&["--json", "keys", "delete", id(key)], options].concat();
    serde_json::from_str(&cluster.succeed(&command)).expect("JSON")
}
