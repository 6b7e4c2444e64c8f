//! Device approval, granted and withdrawn through the Tailscale API.

use conclave_testkit::{
    TestCluster,
    tailscale::{Tailnet, TestDevice, assert_error, secret},
};
use serde_json::{Value, json};

/// Requires a cluster with `tailnet.device_approval` in which `tag:ci` may read `app/a`.
pub(super) async fn approval_is_granted_and_withdrawn(cluster: &TestCluster, tailnet: &Tailnet) {
    let key = tailnet.auth_key(json!({ "tags": ["tag:ci"] })).await;
    let machine = TestDevice::new("waits");
    let waiting = tailnet.join(secret(&key), &machine).await.expect(202).json();
    let device = format!("device/{}", waiting["device"].as_str().expect("an id"));
    let device_view = tailnet.get(&device).await.expect(200).json();
    // The Go client reads an empty string as no time.
    assert_eq!(
        (&device_view["authorized"], &device_view["expires"]),
        (&json!(false), &json!(""))
    );
    assert_eq!(devices_awaiting_approval(tailnet).await, [device_view]);
    // A pending device has already used up the key.
    tailnet
        .join(secret(&key), &TestDevice::new("second"))
        .await
        .expect(409);

    let authorize = async |is_authorized: bool| {
        let body = json!({ "authorized": is_authorized });
        tailnet.post(&format!("{device}/authorized"), body).await
    };
    authorize(true).await.expect(200);
    let joined = tailnet.join(secret(&key), &machine).await.expect(200);
    let client = cluster.client_as(Some(&machine.identity(cluster, &joined)));
    client.get("app/a", None).await.expect("a value");
    authorize(false).await.expect(200);
    assert!(client.get("app/a", None).await.is_err());
    authorize(true).await.expect(200);
    client.get("app/a", None).await.expect("a value");
    tailnet.delete(&device).await.expect(200);
    assert_error(&authorize(true).await, 404, "");
    assert!(client.get("app/a", None).await.is_err());
}

async fn devices_awaiting_approval(tailnet: &Tailnet) -> Vec<Value> {
    let listed = tailnet.get("tailnet/-/devices?authorized=false").await;
    let listed = listed.expect(200).json();
    listed["devices"].as_array().expect("a list").clone()
}
