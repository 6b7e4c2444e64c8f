//! One secret accessed through the Vault API and the other APIs.

use conclave_testkit::{TestCluster, setec::Setec, vault::Vault};
use serde_json::json;

#[tokio::test]
async fn what_one_api_writes_the_others_read() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (vault, setec) = (Vault::root(&cluster), Setec::administrator(&cluster));

    // Other APIs see an object with several fields as JSON, and a single `value` string as that string.
    vault.put("app/api", json!({"a": "x", "b": {"c": 1}})).await;
    assert_eq!(cluster.succeed(&["get", "app/api"]), r#"{"a":"x","b":{"c":1}}"#);
    vault.put("app/plain", json!({"value": "hunter2"})).await;
    assert_eq!(cluster.succeed(&["get", "app/plain"]), "hunter2");
    setec.put("app/other", b"from setec").await;
    assert_eq!(
        vault.fields("app/other").await,
        (json!({"value": "from setec"}), 1)
    );
    setec.put("app/bytes", b"\xff\x00").await;
    assert_eq!(vault.fields("app/bytes").await.0, json!({"value_base64": "/wA="}));
    setec
        .put("app/json", br#"{ "big": 123456789012345678901234567890 }"#)
        .await;
    let response = vault.get("secret/data/app/json").await.expect(200);
    assert!(
        response
            .text()
            .contains(r#""data":{"big":123456789012345678901234567890}"#)
    );

    // One audit log has all of it, with the API and the token's principal.
    let log = cluster.succeed(&["--json", "audit", "list"]);
    for expected in ["\"vault\"", "\"setec\"", "token:root", "app/api"] {
        assert!(log.contains(expected), "{expected} is not in {log}");
    }
}

#[tokio::test]
async fn the_current_version_is_the_active_one() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let (vault, setec) = (Vault::root(&cluster), Setec::administrator(&cluster));
    setec.put("staged", b"one").await;
    assert_eq!(setec.put("staged", b"two").await, 2);
    // setec's second put is staged until it is activated.
    assert_eq!(vault.fields("staged").await, (json!({"value": "one"}), 1));
    let write = |cas: u64| json!({"data": {"value": "three"}, "options": {"cas": cas}});
    for not_current in [0, 2] {
        let refused = vault.post("secret/data/staged", write(not_current)).await;
        assert!(
            refused
                .expect(400)
                .text()
                .contains("did not match the current version")
        );
    }
    let written = vault.post("secret/data/staged", write(1)).await.expect(200);
    assert_eq!(written.json()["data"]["version"], 3);
    let (value, version) = setec
        .json("get", json!({"Name": "staged"}))
        .await
        .expect(200)
        .value();
    assert_eq!((value.as_slice(), version), (&b"three"[..], 3));

    // setec treats a deleted version as missing, so its next put becomes active.
    vault.delete("secret/data/staged").await.expect(204);
    setec.json("get", json!({"Name": "staged"})).await.expect(404);
    let gone = vault.get("secret/data/staged").await.expect(404).json();
    assert_eq!(gone["data"]["metadata"]["version"], 3);
    // After that, check-and-set still compares with the current version.
    assert!(
        vault
            .post("secret/data/staged", write(0))
            .await
            .expect(400)
            .text()
            .contains("did not match")
    );
    assert_eq!(setec.put("staged", b"four").await, 4);
    assert_eq!(vault.fields("staged").await, (json!({"value": "four"}), 4));

    // Deleting the metadata does not free the version numbers.
    vault.delete("secret/metadata/staged").await.expect(204);
    vault.get("secret/data/staged").await.expect(404);
    assert_eq!(
        vault
            .post("secret/data/staged", write(0))
            .await
            .expect(200)
            .json()["data"]["version"],
        5
    );
}
