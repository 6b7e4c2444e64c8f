//! The Tailscale part of the workload: devices and keys with markers.

use conclave_testkit::{
    TestCluster,
    tailscale::{Tailnet, TestDevice, id, secret},
};
use serde_json::json;

const DEVICE: &str = "qzx-marked-machine";
const TAG: &str = "tag:qzx-marked-label";
const LATER_TAG: &str = "tag:qzx-marked-badge";
const PURPOSE: &str = "qzx-marked-purpose";

pub(super) const MARKERS: [&str; 4] = [DEVICE, "qzx-marked-label", "qzx-marked-badge", PURPOSE];

/// Creates each kind of key, and enrols, uses, updates and deletes a device. Returns the issued credentials
/// and their IDs.
pub(super) async fn workload(cluster: &TestCluster) -> Vec<String> {
    let tailnet = Tailnet::full(cluster).await.at(0);
    let create = json!({ "tags": [TAG], "ephemeral": true });
    let body = json!({ "capabilities": { "devices": { "create": create } }, "description": PURPOSE });
    let key = tailnet.post("tailnet/-/keys", body).await.expect(200).json();
    let body =
        json!({ "keyType": "client", "scopes": ["devices:core"], "tags": [TAG], "description": PURPOSE });
    let client = tailnet.post("tailnet/-/keys", body).await.expect(200).json();
    tailnet.token(&client).await.devices().await;

    let machine = TestDevice::new(DEVICE);
    let joined = tailnet.join(secret(&key), &machine).await.expect(200);
    let identity = machine.identity(cluster, &joined);
    let calling = cluster.client_as(Some(&identity)).at(0);
    assert!(calling.get(DEVICE, None).await.is_err());
    let device = joined.json()["device"].as_str().expect("an id").to_owned();
    let tags = json!({ "tags": [LATER_TAG] });
    let path = format!("device/{device}");
    tailnet.post(&format!("{path}/tags"), tags).await.expect(200);
    tailnet.delete(&path).await.expect(200);
    let mut given_out = tailnet.issued_secrets().all();
    given_out.extend([device, id(&key).to_owned(), id(&client).to_owned()]);
    given_out
}
