//! The examples in Tailscale's published API documentation, with requests as curl sends them. Responses also
//! have the fields that newer clients read.

use conclave_testkit::{
    setec::{TestResponse, send},
    tailscale::{Tailnet, assert_error, id, secret},
};
use jiff::Timestamp;
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

/// The tailnet in the examples, which the cluster is configured with.
pub(super) const TAILNET: &str = "example.com";
/// From 2021-12-09T23:22:39Z to 2022-03-09T23:22:39Z.
const NINETY_DAYS_S: i64 = 90 * 24 * 60 * 60;

#[tokio::test]
async fn the_documented_examples_work() {
    super::run(1, async |_, tailnet| check_documented_examples(tailnet).await).await;
}

async fn check_documented_examples(tailnet: &Tailnet) {
    let keys = format!("tailnet/{TAILNET}/keys");
    let key = create_documented_key(tailnet, &keys).await;
    let one = format!("{keys}/{}", id(&key));

    let got = tailnet.get(&one).await.expect(200).json();
    for field in ["id", "created", "expires", "capabilities"] {
        assert_eq!(got[field], key[field], "{field}");
    }
    assert_eq!(got.get("key"), None, "{got}");
    for (field, expected) in [
        ("keyType", json!("auth")),
        ("description", json!("")),
        ("expirySeconds", json!(NINETY_DAYS_S)),
    ] {
        assert_eq!((&got[field], &key[field]), (&expected, &expected), "{field}");
    }
    assert!(!got["invalid"].as_bool().unwrap_or_default());

    // "The IDs of all active keys … both API keys and also machine authentication keys."
    let listed = listed_ids(&tailnet.get(&keys).await);
    assert!(listed.contains(&id(&key).to_owned()), "{listed:?}");
    assert!(
        listed.iter().any(|id| tailnet.key().contains(id.as_str())),
        "{listed:?}"
    );

    tailnet.delete(&one).await.expect(200);
    let gone = tailnet.get(&one).await.expect(200).json();
    assert_eq!(gone["invalid"], true, "{gone}");
    assert!(seconds(&gone["revoked"]) >= seconds(&gone["created"]), "{gone}");
    for all in ["", "?all=true"] {
        let listed = self::listed_ids(&tailnet.get(&format!("{keys}{all}")).await);
        assert!(!listed.contains(&id(&key).to_owned()), "{all}: {listed:?}");
    }
    assert_error(&tailnet.delete(&format!("{keys}/k123456CNTRL")).await, 404, "");
}

/// Sends the documented request to create a key, and checks the response.
async fn create_documented_key(tailnet: &Tailnet, keys: &str) -> Value {
    let body = r#"{
"capabilities": {
"devices": {
"create": {
"reusable": false,
"ephemeral": false
}
}
}
}"#;
    let response = tailnet.send_body("POST", keys, body).await.expect(200);
    assert_eq!(response.header("cache-control"), "no-store");
    assert_eq!(response.header("content-type"), "application/json");
    let key = response.json();
    let create = &key["capabilities"]["devices"]["create"];
    assert_eq!(
        (&create["reusable"], &create["ephemeral"]),
        (&json!(false), &json!(false))
    );
    assert_eq!(seconds(&key["expires"]) - seconds(&key["created"]), NINETY_DAYS_S);
    // "The identity of the key is embedded in the key itself."
    let random = secret(&key).strip_prefix(&format!("tskey-auth-{}-", id(&key)));
    let random = random.unwrap_or_else(|| panic!("{key}"));
    assert!(random.len() >= 27 && random.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    assert!(id(&key).bytes().all(|byte| byte.is_ascii_alphanumeric()), "{key}");

    // The minimal body of newer documentation, with curl's default form content type.
    let request = tailnet
        .request("POST", keys)
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let least = send(request.body(r#"{"capabilities":{"devices":{}},"unknown":[1]}"#)).await;
    let least = least.expect(200).json();
    assert_eq!(least["capabilities"], key["capabilities"]);
    tailnet.issued_secrets().add(secret(&least));
    key
}

#[tokio::test]
async fn the_fields_of_newer_clients_work() {
    super::run(1, async |_, tailnet| check_newer_fields(tailnet).await).await;
}

/// Checks the additions of newer clients and documentation.
async fn check_newer_fields(tailnet: &Tailnet) {
    // `-` means the caller's tailnet, and the key may be a bearer token.
    let request = tailnet
        .bare_request("GET", "tailnet/-/keys")
        .bearer_auth(tailnet.key());
    send(request).await.expect(200);
    let body = json!({
        "capabilities": { "devices": { "create": { "tags": ["tag:ci"], "preauthorized": true, "reusable": true } } },
        "expirySeconds": 3600, "description": "build machines",
    });
    let key = tailnet.post("tailnet/-/keys", body).await.expect(200).json();
    let create = json!({ "reusable": true, "ephemeral": false, "preauthorized": true, "tags": ["tag:ci"] });
    assert_eq!(key["capabilities"]["devices"]["create"], create);
    assert_eq!(
        (&key["expirySeconds"], &key["description"]),
        (&json!(3600), &json!("build machines"))
    );

    // Go sends zero values for unset fields.
    let body = json!({
        "capabilities": { "devices": { "create": { "tags": null } } }, "expirySeconds": 0, "description": "",
    });
    let least = tailnet.post("tailnet/-/keys", body).await.expect(200).json();
    assert_eq!(least["expirySeconds"], NINETY_DAYS_S);
    // Every field at its limit.
    let tags: Vec<String> = (10..42)
        .map(|number| format!("tag:{}{number}", "t".repeat(61)))
        .collect();
    let (description, create) = ("ü".repeat(50), json!({ "tags": tags }));
    let body = json!({
        "capabilities": { "devices": { "create": create } },
        "expirySeconds": NINETY_DAYS_S, "description": description,
    });
    let most = tailnet.post("tailnet/-/keys", body).await.expect(200).json();
    assert_eq!(
        (
            &most["capabilities"]["devices"]["create"]["tags"],
            &most["description"]
        ),
        (&create["tags"], &json!(description))
    );

    // A key belongs to the owner of the key that created it. `all` also lists other owners' keys.
    let listed_of = async |all: &str| listed_ids(&tailnet.get(&format!("tailnet/-/keys{all}")).await);
    assert!(listed_of("").await.contains(&id(&key).to_owned()));
    let client = client(tailnet, json!(["auth_keys"]), json!(["tag:ci"])).await;
    let nobodys = tailnet
        .token(&client)
        .await
        .auth_key(json!({ "tags": ["tag:ci"] }))
        .await;
    assert_eq!(nobodys["userId"].as_str().unwrap_or_default(), "", "{nobodys}");
    for others in [&nobodys, &client] {
        assert!(!listed_of("").await.contains(&id(others).to_owned()));
        assert!(listed_of("?all=true").await.contains(&id(others).to_owned()));
    }
}

/// Creates an OAuth client with these scopes and tags.
pub(super) async fn client(tailnet: &Tailnet, scopes: Value, tags: Value) -> Value {
    let body = json!({ "keyType": "client", "scopes": scopes, "tags": tags });
    tailnet.post("tailnet/-/keys", body).await.expect(200).json()
}

/// The IDs in a list response.
pub(super) fn listed_ids(response: &TestResponse) -> Vec<String> {
    assert_eq!(response.status, 200, "{}", response.text());
    assert!(!response.text().contains("tskey-"), "{}", response.text());
    let listed = response.json();
    let keys = listed["keys"].as_array().expect("a list");
    keys.iter().map(|key| id(key).to_owned()).collect()
}

fn seconds(time: &Value) -> i64 {
    let text = time.as_str().unwrap_or_else(|| panic!("no time: {time}"));
    // Times have no fractional seconds, as in the documentation.
    assert!(
        text.len() == "2021-12-09T23:22:39Z".len() && text.ends_with('Z'),
        "{text}"
    );
    text.parse::<Timestamp>().expect("RFC 3339").as_second()
}
