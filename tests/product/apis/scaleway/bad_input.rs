//! Invalid Scaleway API requests. Each error names the argument, the reason and the fix, and nothing changes.

use super::quickstart::assert_argument_error;
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually, raw,
    scaleway::{Scaleway, id},
    setec::{TestResponse, send},
};
use reqwest::header::CONTENT_TYPE;
use serde_json::{Value, json};

#[tokio::test]
async fn fields_of_the_wrong_type_are_rejected() {
    assert_changes_nothing(async |_, scaleway, secret| check_types(scaleway, secret).await).await;
}

#[tokio::test]
async fn invalid_names_are_rejected() {
    assert_changes_nothing(async |_, scaleway, secret| check_names(scaleway, secret).await).await;
}

#[tokio::test]
async fn invalid_bodies_are_rejected() {
    assert_changes_nothing(async |_, scaleway, secret| check_bodies(scaleway, secret).await).await;
}

#[tokio::test]
async fn an_incomplete_body_is_rejected() {
    assert_changes_nothing(async |cluster, scaleway, _| check_incomplete_body(cluster, scaleway).await).await;
}

#[tokio::test]
async fn invalid_addresses_are_rejected() {
    assert_changes_nothing(async |_, scaleway, secret| check_addresses(scaleway, secret).await).await;
}

#[tokio::test]
async fn unknown_callers_are_rejected() {
    assert_changes_nothing(async |_, scaleway, secret| check_callers(scaleway, secret).await).await;
}

#[tokio::test]
async fn a_read_only_key_changes_nothing() {
    assert_changes_nothing(async |cluster, _, secret| check_read_only_key(cluster, secret).await).await;
}

/// Runs a scenario on a node with one secret, and checks that the secret is unchanged and still the only one.
async fn assert_changes_nothing(scenario: impl AsyncFnOnce(&TestCluster, &Scaleway, &Value)) {
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("limits.value_bytes", "65536")
        .setting("limits.body_bytes", "131072")
        .setting("limits.body_timeout_ms", "1000")
        .start()
        .await;
    let scaleway = Scaleway::full(&cluster).await;
    let secret = scaleway
        .create("there", json!({ "tags": ["a"], "description": "b" }))
        .await;

    scenario(&cluster, &scaleway, &secret).await;

    let there = scaleway
        .get(&format!("secrets/{}", id(&secret)))
        .await
        .expect(200)
        .json();
    assert_eq!(there, secret);
    let project = &scaleway.project_id;
    let all = scaleway
        .get(&format!("secrets?project_id={project}"))
        .await
        .expect(200)
        .json();
    assert_eq!(all, json!({ "secrets": [secret], "total_count": 1 }));
}

async fn check_types(scaleway: &Scaleway, secret: &Value) {
    let project = scaleway.project_id.as_str();
    let change = format!("secrets/{}", id(secret));
    for (field, wrong, reason) in [
        ("name", json!(1), "format"),
        ("path", json!(["/"]), "format"),
        ("description", json!({}), "format"),
        ("tags", json!("a"), "format"),
        ("tags", json!([1]), "format"),
        ("tags", json!([""]), "constraint"),
        ("ephemeral_policy", json!("1h"), "format"),
        (
            "key_id",
            json!("11111111-1111-4111-8111-111111111111"),
            "constraint",
        ),
    ] {
        let mut body = json!({ "name": "new", "project_id": project });
        body[field] = wrong.clone();
        assert_argument_error(&scaleway.post("secrets", body).await, field, reason, "");
        assert_argument_error(
            &scaleway.patch(&change, json!({ field: wrong })).await,
            field,
            reason,
            "",
        );
    }
    for (field, wrong, reason, words) in [
        ("name", Value::Null, "required", "a name"),
        ("type", json!("password"), "unknown", "basic_credentials"),
        ("type", json!(1), "format", "a string"),
        ("protected", json!("yes"), "format", "true or false"),
        ("project_id", Value::Null, "required", project),
        ("project_id", json!("default"), "format", project),
    ] {
        let mut body = json!({ "name": "new", "project_id": project });
        body[field] = wrong;
        assert_argument_error(&scaleway.post("secrets", body).await, field, reason, words);
    }
    let many: Vec<String> = (0..1_000).map(|number| format!("{number:0100}")).collect();
    let body = json!({ "name": "new", "project_id": project, "tags": many });
    for response in [
        scaleway.post("secrets", body).await,
        scaleway.patch(&change, json!({ "tags": many })).await,
    ] {
        assert_argument_error(&response, "description", "constraint", "tags included");
    }
    let other = json!({ "name": "new", "project_id": "11111111-1111-4111-8111-111111111111" });
    let response = scaleway.post("secrets", other).await.expect(403).json();
    assert_eq!(
        (&response["type"], &response["details"][0]["resource"]),
        (&json!("permissions_denied"), &json!("project"))
    );
}

async fn check_names(scaleway: &Scaleway, secret: &Value) {
    let change = format!("secrets/{}", id(secret));
    let long = "n".repeat(1_025);
    for (field, wrong) in [
        ("name", ""),
        ("name", "a/b"),
        ("name", ".."),
        ("name", "a\nb"),
        ("name", "a\u{0}"),
        ("name", "a\u{202e}b"),
        ("name", &long),
        ("path", "a"),
        ("path", "/a//b"),
        ("path", "/../a"),
        ("path", "/a\tb"),
        ("path", "/a\u{202e}b"),
    ] {
        let mut body = json!({ "name": "new", "project_id": scaleway.project_id });
        body[field] = wrong.into();
        assert_argument_error(&scaleway.post("secrets", body).await, field, "format", "");
        assert_argument_error(
            &scaleway.patch(&change, json!({ field: wrong })).await,
            field,
            "format",
            "",
        );
    }
}

async fn check_bodies(scaleway: &Scaleway, secret: &Value) {
    let change = format!("secrets/{}", id(secret));
    let large = format!("{{\"description\":\"{}\"}}", "x".repeat(200_000));
    for (body, reason, words) in [
        (&b"{"[..], "format", "malformed JSON"),
        (b"[]", "format", "not an object"),
        (b"name=hidden", "format", "malformed JSON"),
        (b"{\"name\":\"hidden}", "format", "malformed JSON"),
        (b"{\"name\":\"hidden\"} {}", "format", "malformed JSON"),
        (
            b"{\"name\":\"hidden\",\"name\":\"b\"}",
            "format",
            "same key twice",
        ),
        (b"{\"name\":\"hidden\xff\"}", "format", "not UTF-8"),
        (large.as_bytes(), "constraint", "131072 bytes"),
    ] {
        for (method, path) in [("POST", "secrets"), ("PATCH", change.as_str())] {
            let response = send(scaleway.request(method, path).body(body.to_vec())).await;
            assert_argument_error(&response, "body", reason, words);
            assert!(!response.text().contains("hidden"), "{}", response.text());
        }
    }
}

/// Sends only part of a request body.
async fn check_incomplete_body(cluster: &TestCluster, scaleway: &Scaleway) {
    let request = scaleway
        .request("POST", "secrets")
        .build()
        .expect("a valid request");
    let key = request.headers()["x-auth-token"].to_str().expect("a text");
    let begun = format!(
        "POST {} HTTP/1.1\r\nhost: 127.0.0.1\r\nx-auth-token: {key}\r\ncontent-length: 99\r\nconnection: close\r\n\r\n\
         {{\"name\":\"new\"",
        request.url().path()
    );
    let response = raw::send(cluster, 0, &begun).await;
    assert!(response.starts_with("HTTP/1.1 400 "), "{response}");
    assert!(response.contains(r#""argument_name":"body""#), "{response}");
}

async fn check_addresses(scaleway: &Scaleway, secret: &Value) {
    let path = format!("secrets/{}", id(secret));
    for wrong in ["there", "%3CSECRET_ID%3E", "1", "%ff", "..%2F.."] {
        assert_argument_error(
            &scaleway.get(&format!("secrets/{wrong}")).await,
            "secret_id",
            "format",
            "UUID",
        );
    }
    let elsewhere = scaleway.in_region("us-east");
    assert_argument_error(&elsewhere.get(&path).await, "region", "unknown", "fr-par");
    // A secret in one region does not exist in another.
    scaleway.in_region("nl-ams").get(&path).await.expect(404);

    let is_typed = |response: &TestResponse, status: u16, name: &str| {
        assert_eq!(
            (response.status, response.header("content-type")),
            (status, "application/json"),
            "{}",
            response.text()
        );
        assert_eq!(response.json()["type"], name);
        assert!(response.json()["message"].is_string());
    };
    for nowhere in ["", "secret", "secrets/", "secrets/a/b/c/d/e/f"] {
        is_typed(&scaleway.get(nowhere).await, 404, "not_found");
    }
    for nowhere in [
        "/secret-manager",
        "/secret-manager/",
        "/secret-manager/v1alpha1/regions/fr-par/secrets",
    ] {
        is_typed(
            &send(scaleway.bare_request("GET", nowhere)).await,
            404,
            "not_found",
        );
    }
    for method in ["PUT", "DELETE", "OPTIONS"] {
        let response = send(scaleway.request(method, "secrets")).await;
        is_typed(&response, 405, "method_not_allowed");
        assert!(
            response.header("allow").contains("POST"),
            "{}",
            response.header("allow")
        );
    }
    // HEAD is rejected, because it would be audited as a read although no value is sent.
    assert_eq!(send(scaleway.request("HEAD", &path)).await.status, 405);

    let metadata = send(scaleway.bare_request("GET", "/metadata")).await.expect(200);
    assert_eq!(metadata.header("content-type"), "application/json");
    assert!(metadata.json()["domain"].is_string());
    is_typed(
        &send(scaleway.bare_request("POST", "/metadata")).await,
        405,
        "method_not_allowed",
    );
}

async fn check_callers(scaleway: &Scaleway, secret: &Value) {
    let path = format!("/secret-manager/v1beta1/regions/fr-par/secrets/{}", id(secret));
    for (key, method, reason) in [
        (None, "api_key", "invalid_argument"),
        (Some(""), "api_key", "invalid_argument"),
        (Some("not-a-key"), "api_key", "invalid_argument"),
        (Some("eyJhbGciOiJIUzI1NiJ9.e30.x"), "jwt", "invalid_argument"),
        (
            Some("11111111-1111-4111-8111-111111111111"),
            "api_key",
            "not_found",
        ),
    ] {
        let mut request = scaleway.bare_request("GET", &path);
        if let Some(key) = key {
            request = request.header("X-Auth-Token", key);
        }
        let response = send(request).await.expect(401).json();
        assert_eq!(response["type"], "denied_authentication");
        assert_eq!(
            (&response["method"], &response["reason"]),
            (&json!(method), &json!(reason)),
            "{key:?}"
        );
    }
    // An unsupported method is rejected before authentication and before the body is parsed.
    let request = scaleway
        .bare_request("POST", &path)
        .header(CONTENT_TYPE, "application/json");
    assert_eq!(send(request.body("{")).await.status, 405);
}

async fn check_read_only_key(cluster: &TestCluster, secret: &Value) {
    let reader = Scaleway::read_only(cluster).await;
    let path = format!("secrets/{}", id(secret));
    reader.get(&path).await.expect(200);
    let refused = [
        reader
            .post(
                "secrets",
                json!({ "name": "new", "project_id": reader.project_id }),
            )
            .await,
        reader.patch(&path, json!({ "description": "x" })).await,
        reader.delete(&path).await,
        reader.post(&format!("{path}/protect"), json!({})).await,
        reader.post(&format!("{path}/add-owner"), json!({})).await,
        reader
            .post(&format!("{path}/versions"), json!({ "data": "aGk=" }))
            .await,
    ];
    for response in refused {
        let response = response.expect(403).json();
        assert_eq!(
            (&response["type"], &response["details"][0]["resource"]),
            (&json!("permissions_denied"), &json!("secret"))
        );
    }
}

/// A sealed node cannot authenticate keys. It must not respond with 401, which clients treat as permanent.
#[tokio::test]
async fn a_sealed_node_responds_503_to_every_key() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let scaleway = &Scaleway::full(&cluster).await;

    let nowhere = cluster.path().join("nowhere.key");
    cluster.stop(0).await;
    cluster.set_environment(0, "CONCLAVE_SEAL__KEY_FILE", &nowhere);
    cluster.spawn(0);
    let nobody = scaleway.with("11111111-1111-4111-8111-111111111111");
    for caller in [scaleway, &nobody] {
        let path = format!("secrets?project_id={}", caller.project_id);
        eventually("the node responds", TIMEOUT, async || {
            let request = caller.request("GET", &path);
            let response = request.send().await.map_err(|error| error.to_string())?;
            assert_eq!(response.status().as_u16(), 503);
            assert!(response.headers().contains_key("retry-after"));
            let error: Value = response.json().await.map_err(|error| error.to_string())?;
            assert_eq!(error["type"], "transient_state");
            match error["current_state"].as_str() {
                Some(state) if state.contains("sealed") => Ok(()),
                state => Err(format!("{state:?}")),
            }
        })
        .await;
    }
}
