//! A Tailscale API key with the scope `secrets` works in every API, as one principal with the grants of its
//! tags. Once its deletion is acknowledged, every node rejects it in every API.

use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_proto::messages::AuditEntry;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, requests,
    setec::{Setec, TestResponse, send},
    tailscale::Tailnet,
};
use reqwest::{Method, RequestBuilder, header::CONTENT_TYPE};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// The actions that the test cluster grants to [`TAG`].
pub(super) const GRANTED: &[&str] = &["get", "info", "put", "activate"];
pub(super) const TAG: &str = "tag:reader";
pub(super) const NAMES: &str = "app/*";
const VALUE: &str = r#"{"a":"b"}"#;

/// A request for a secret's value in one API.
struct ApiRequest {
    api: &'static str,
    ask: fn(&Setec, &str, &str) -> RequestBuilder,
    /// The status for an unknown key.
    unknown: u16,
}

const API_REQUESTS: [ApiRequest; 5] = [
    ApiRequest {
        api: "setec",
        ask: |http, key, name| {
            let body = json!({ "Name": name }).to_string();
            http.request("get").bearer_auth(key).body(body)
        },
        unknown: 403,
    },
    ApiRequest {
        api: "vault",
        ask: |http, key, name| {
            let request = http.bare_request(Method::GET, &format!("/v1/secret/data/{name}"));
            request.header("X-Vault-Token", key)
        },
        unknown: 403,
    },
    ApiRequest {
        api: "scaleway",
        ask: |http, key, name| {
            let (folder, name) = name.split_once('/').expect("a directory");
            let path = "/secret-manager/v1beta1/regions/fr-par/secrets-by-path/versions/latest/access";
            let path = format!("{path}?secret_path=/{folder}&secret_name={name}");
            http.bare_request(Method::GET, &path).header("X-Auth-Token", key)
        },
        unknown: 401,
    },
    ApiRequest {
        api: "crud",
        ask: |http, key, name| {
            let path = format!("/api/secrets/value?uri=openbao%2Bkv2%3A%2F%2Fsecret%2F{name}");
            http.bare_request(Method::GET, &path).bearer_auth(key)
        },
        unknown: 401,
    },
    ApiRequest {
        api: "conclave",
        ask: |http, key, name| {
            let body = json!({ "name": name, "version": 900, "value": "eA==" }).to_string();
            let request = http.bare_request(Method::POST, "/conclave/v1/secrets/create-version");
            request
                .bearer_auth(key)
                .header(CONTENT_TYPE, "application/json")
                .body(body)
        },
        unknown: 403,
    },
];

#[tokio::test]
async fn a_key_works_in_every_api_until_it_is_deleted() {
    super::run(3, a_key_calls_every_api).await;
}

async fn a_key_calls_every_api(cluster: &TestCluster, tailnet: &Tailnet) {
    let client = cluster.client();
    for name in ["app/a", "other/a"] {
        client.put(name, VALUE.as_bytes()).await.expect("a put");
    }
    let options = ["--scope", "secrets", "--tag", TAG];
    let reader = tailnet.with_new_key(cluster, &options).await;
    let principal = format!("key:{}", reader.key_id());
    for way in API_REQUESTS.iter().filter(|way| way.api != "conclave") {
        let ask = async |name| send((way.ask)(&reader.http, reader.key(), name)).await;
        let response = ask("app/a").await.expect(200);
        assert!(has_value(&response), "{}: {}", way.api, response.text());
        let refused = ask("other/a").await;
        assert_eq!(refused.status, 403, "{}: {}", way.api, refused.text());
    }
    assert_other_routes_denied(&reader).await;
    assert_audited(cluster, &principal).await;

    // The scope `all` covers only the Tailscale API.
    for way in &API_REQUESTS {
        let response = send((way.ask)(&tailnet.http, tailnet.key(), "app/a")).await;
        assert_eq!(response.status, 403, "{}: {}", way.api, response.text());
        assert!(!response.text().contains("tskey-"), "{}", response.text());
    }
    check_deleted_key(cluster, tailnet, &reader).await;
}

/// Checks that the key cannot use routes that grants do not cover.
async fn assert_other_routes_denied(reader: &Tailnet) {
    let vault = async |method: &str, path: &str, body: Value| {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        let request = reader.http.bare_request(method, &format!("/v1/{path}"));
        send(
            request
                .header("X-Vault-Token", reader.key())
                .body(body.to_string()),
        )
        .await
    };
    for (method, path) in [
        ("GET", "auth/token/lookup-self"),
        ("POST", "auth/token/create"),
        ("POST", "sys/policies/acl/mine"),
        ("GET", "sys/mounts"),
        ("POST", "sys/mounts/mine"),
        ("POST", "cubbyhole/a"),
        ("POST", "sys/wrapping/wrap"),
        ("GET", "sys/internal/ui/mounts"),
        ("GET", "secret/data/app/a?help=1"),
    ] {
        let response = vault(method, path, json!({ "type": "kv", "policy": "" })).await;
        assert_eq!(response.status, 403, "{method} {path}: {}", response.text());
    }
    // `vault kv` uses this route to find the mount's version.
    vault("GET", "sys/internal/ui/mounts/secret/app/a", Value::Null)
        .await
        .expect(200);
    let written = vault("POST", "secret/data/app/b", json!({ "data": { "a": 1 } })).await;
    written.expect(200);
    let listed = vault("LIST", "secret/metadata/", Value::Null)
        .await
        .expect(200)
        .json();
    assert_eq!(listed["data"]["keys"], json!(["app/"]));
    let request = reader.http.bare_request(Method::GET, "/v1/secret/data/app/a");
    let wrapped = request
        .header("X-Vault-Token", reader.key())
        .header("X-Vault-Wrap-TTL", "60s");
    let response = send(wrapped).await.expect(403);
    assert!(response.text().contains("outlive"), "{}", response.text());
    let status = reader
        .http
        .bare_request(Method::GET, "/conclave/v1/status")
        .bearer_auth(reader.key());
    send(status).await.expect(403);
}

async fn assert_audited(cluster: &TestCluster, principal: &str) {
    let records = requests::audit(cluster).await;
    for api in ["setec", "vault", "scaleway", "crud"] {
        let is_its = |record: &&AuditEntry| {
            record.principal.as_deref() == Some(principal) && record.api.as_deref() == Some(api)
        };
        let of = records.iter().filter(is_its).count();
        assert!(of > 0, "no audit entry of {principal} through {api}");
    }
}

/// Checks that a deleted key is rejected immediately by every node and API, and for polls after the staleness
/// bound.
async fn check_deleted_key(cluster: &TestCluster, tailnet: &Tailnet, reader: &Tailnet) {
    let poll = |node: usize| {
        let body = json!({ "Name": "app/a", "Version": 1, "UpdateIfChanged": true }).to_string();
        send(
            reader
                .http
                .at(node)
                .request("get")
                .bearer_auth(reader.key())
                .body(body),
        )
    };
    for node in 0..cluster.len() {
        poll(node).await.expect(304);
    }
    let path = format!("tailnet/-/keys/{}", reader.key_id());
    tailnet.delete(&path).await.expect(200);
    let deleted = Instant::now();
    for node in 0..cluster.len() {
        for way in &API_REQUESTS {
            let response = send((way.ask)(&reader.http.at(node), reader.key(), "app/a")).await;
            let expected = [way.unknown, 403];
            assert!(
                expected.contains(&response.status),
                "{} {node}: {}",
                way.api,
                response.text()
            );
            assert!(!has_value(&response), "{}", response.text());
        }
    }
    for node in 0..cluster.len() {
        eventually("a poll is rejected", TIMEOUT, async || {
            // Use the time at which the poll is sent, so that a slow response cannot fail the test.
            let sent_after = deleted.elapsed();
            match poll(node).await.status {
                403 => Ok(()),
                304 if sent_after >= STALENESS_BOUND => {
                    panic!("a poll was served {sent_after:?} after the deletion")
                }
                status => Err(status.to_string()),
            }
        })
        .await;
    }
}

/// `cluster.staleness_bound_ms`'s default, with a margin.
const STALENESS_BOUND: Duration = Duration::from_secs(4);

fn has_value(response: &TestResponse) -> bool {
    let text = response.text();
    text.contains(VALUE) || text.contains(&STANDARD.encode(VALUE)) || text.contains(r#""a":"b""#)
}
