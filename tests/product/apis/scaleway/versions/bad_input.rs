//! Tests of invalid requests about versions.

use super::versions_of;
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_testkit::{
    scaleway::{Scaleway, id},
    setec::{TestResponse, send},
};
use serde_json::{Value, json};

/// Checks that each error names the problem and that nothing changes.
pub(super) async fn check_invalid_requests(scaleway: &Scaleway) {
    let secret = scaleway.create("wrong", json!({})).await;
    let versions = versions_of(&secret);
    scaleway.add(id(&secret), b"kept").await;
    for revision in ["0", "-1", "4294967296", "LATEST", "1.0", "one", "%20", "%FF"] {
        for response in [
            scaleway.get(&format!("{versions}/{revision}")).await,
            scaleway.get(&format!("{versions}/{revision}/access")).await,
            scaleway
                .post(&format!("{versions}/{revision}/disable"), json!({}))
                .await,
            scaleway.delete(&format!("{versions}/{revision}")).await,
        ] {
            assert_argument_error(&response, "revision", revision);
        }
    }
    for (method, path) in [
        ("GET", "/2"),
        ("GET", "/4294967295/access"),
        ("DELETE", "/2"),
        ("POST", "/2/disable"),
    ] {
        let response = send(scaleway.request(method, &format!("{versions}{path}")))
            .await
            .expect(404)
            .json();
        assert_eq!(response["resource"], "secret_version", "{method} {path}");
    }

    let too_large = STANDARD.encode(vec![0; 65_537]);
    for (body, argument) in [
        (json!({}), "data"),
        (json!({ "data": null }), "data"),
        (json!({ "data": "" }), "data"),
        (json!({ "data": "?" }), "data"),
        (json!({ "data": "aGk" }), "data"),
        (json!({ "data": 1 }), "data"),
        (json!({ "data": too_large }), "data"),
        (json!({ "data": "aGk=", "data_crc32": 1 }), "data_crc32"),
        (json!({ "data": "aGk=", "data_crc32": -1 }), "data_crc32"),
        (
            json!({ "data": "aGk=", "data_crc32": 4_294_967_296_u64 }),
            "data_crc32",
        ),
        (json!({ "data": "aGk=", "description": 1 }), "description"),
        (
            json!({ "data": "aGk=", "disable_previous": "yes" }),
            "disable_previous",
        ),
    ] {
        let response = scaleway.post(&versions, body).await;
        assert_argument_error(&response, argument, argument);
    }
    // The field name from Scaleway's own quickstart.
    let copied = scaleway.post(&versions, json!({ "your-data": "aGk=" })).await;
    assert_argument_error(&copied, "data", "your-data");
    assert!(
        copied.text().contains("rename `your-data` to `data`"),
        "{}",
        copied.text()
    );
    for body in [&b"[]"[..], b"{\"data\":", b"data=aGk%3D", b"{\"data\":\"\xff\"}"] {
        let response = send(scaleway.request("POST", &versions).body(body)).await;
        assert_argument_error(&response, "body", &String::from_utf8_lossy(body));
    }
    let largest = STANDARD.encode(vec![0; 65_536]);
    let version = scaleway
        .post(&versions, json!({ "data": largest }))
        .await
        .expect(200)
        .json();
    assert_eq!(version["revision"], 2, "nothing else was stored");

    for (properties, argument) in [
        (json!([]), "ephemeral_properties"),
        (
            json!({ "expires_at": "soon", "action": "delete" }),
            "ephemeral_properties.expires_at",
        ),
        (
            json!({ "expires_once_accessed": true }),
            "ephemeral_properties.action",
        ),
        (
            json!({ "expires_once_accessed": true, "action": "burn" }),
            "ephemeral_properties.action",
        ),
    ] {
        let body = json!({ "description": "half", "ephemeral_properties": properties });
        let response = scaleway.patch(&format!("{versions}/1"), body).await;
        assert_argument_error(&response, argument, argument);
    }
    for ttl in ["0s", "0.5s", "31708800s", "-1s", "1h"] {
        let policy = json!({ "time_to_live": ttl, "action": "delete" });
        let response = scaleway
            .patch(
                &format!("secrets/{}", id(&secret)),
                json!({ "ephemeral_policy": policy }),
            )
            .await;
        assert_argument_error(&response, "ephemeral_policy.time_to_live", ttl);
    }
    let first = scaleway.get(&format!("{versions}/1")).await.expect(200).json();
    assert_eq!(
        (&first["description"], &first["ephemeral_properties"]),
        (&json!(""), &Value::Null)
    );
    for (query, argument) in [
        ("status=gone", "status"),
        ("page=0", "page"),
        ("page_size=101", "page_size"),
    ] {
        let listed = scaleway.get(&format!("{versions}?{query}")).await;
        assert_argument_error(&listed, argument, query);
    }
}

/// Asserts an error about this argument.
#[track_caller]
pub(super) fn assert_argument_error(response: &TestResponse, argument: &str, of: &str) {
    assert_eq!(response.status, 400, "{of}: {}", response.text());
    let json = response.json();
    let detail = &json["details"][0];
    assert_eq!(
        (&json["type"], &detail["argument_name"]),
        (&json!("invalid_arguments"), &json!(argument)),
        "{of}: {json}"
    );
    assert!(
        detail["reason"].is_string() && detail["help_message"].is_string(),
        "{json}"
    );
}
