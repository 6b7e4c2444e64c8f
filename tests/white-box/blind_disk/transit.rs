//! The transit part of the workload: a key with known material, and the inputs of its uses.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;

const KEY_NAME: &str = "qzx-marked-cipher";
/// 32 bytes each.
const KEY: &str = "qzx-marked-key-material-32-bytes";
const HMAC_KEY: &str = "qzx-marked-mac-material-32-bytes";
const INPUT: &str = "qzx-marked-input";
const ASSOCIATED_DATA: &str = "qzx-marked-association";

pub(super) const MARKERS: [&str; 5] = [KEY_NAME, KEY, HMAC_KEY, INPUT, ASSOCIATED_DATA];

/// Restores, uses, exports and deletes a key.
pub(super) async fn workload(cluster: &TestCluster, root: &str) {
    let vault = Vault::with_token(cluster, root).at(0);
    vault
        .post("sys/mounts/transit", json!({"type": "transit"}))
        .await
        .expect(204);
    let version = json!({
        "key": STANDARD.encode(KEY), "hmac_key": STANDARD.encode(HMAC_KEY), "creation_time": 1_767_225_600,
    });
    let backup = json!({
        "policy": {
            "name": KEY_NAME, "type": 0, "keys": {"1": version}, "latest_version": 1, "archive_version": 1,
            "min_decryption_version": 1, "exportable": true, "deletion_allowed": true,
        },
        "archived_keys": {"keys": [{"creation_time": 0}, version]},
    });
    let backup = json!({"backup": STANDARD.encode(backup.to_string())});
    vault.post("transit/restore", backup).await.expect(204);
    let input = STANDARD.encode(INPUT);
    for (route, body) in [
        (
            "encrypt",
            json!({"plaintext": input, "associated_data": STANDARD.encode(ASSOCIATED_DATA)}),
        ),
        ("hmac", json!({"input": input})),
    ] {
        vault
            .post(&format!("transit/{route}/{KEY_NAME}"), body)
            .await
            .expect(200);
    }
    // A control: the material did reach the cluster.
    let export = vault
        .get(&format!("transit/export/encryption-key/{KEY_NAME}"))
        .await;
    assert_eq!(
        export.expect(200).json()["data"]["keys"]["1"],
        STANDARD.encode(KEY)
    );
    let deletion = vault.delete(&format!("transit/keys/{KEY_NAME}")).await;
    assert!(deletion.status < 300, "{}", deletion.text());
}
