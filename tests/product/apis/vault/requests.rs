//! Invalid Vault API requests. Each gets Vault's status and error format with a message that names the field,
//! and changes nothing.

use conclave_testkit::{
    TestCluster, raw,
    setec::{TestResponse, send},
    vault::Vault,
};
use futures::future::join_all;
use reqwest::{RequestBuilder, header::CONTENT_TYPE};
use serde_json::{Value, json};

#[tokio::test]
async fn invalid_bodies_are_rejected() {
    assert_changes_nothing(async |_, vault| check_bodies(vault).await).await;
}

#[tokio::test]
async fn oversized_values_and_bodies_are_413() {
    assert_changes_nothing(async |_, vault| check_sizes(vault).await).await;
}

#[tokio::test]
async fn invalid_versions_are_rejected() {
    assert_changes_nothing(async |_, vault| check_versions(vault).await).await;
}

#[tokio::test]
async fn invalid_paths_are_rejected() {
    assert_changes_nothing(async |_, vault| check_paths(vault).await).await;
}

#[tokio::test]
async fn paths_with_dot_segments_are_redirected() {
    assert_changes_nothing(check_dot_segments).await;
}

#[tokio::test]
async fn head_does_not_read_a_secret() {
    assert_changes_nothing(async |_, vault| check_head_requests(vault).await).await;
}

#[tokio::test]
async fn invalid_patches_are_rejected() {
    assert_changes_nothing(async |_, vault| check_patches(vault).await).await;
}

#[tokio::test]
async fn a_patch_of_a_deleted_version_checks_the_version_first() {
    assert_changes_nothing(async |_, vault| check_patches_of_deleted_versions(vault).await).await;
}

#[tokio::test]
async fn requests_without_a_valid_token_are_denied() {
    assert_changes_nothing(async |_, vault| check_tokens(vault).await).await;
}

#[tokio::test]
async fn optional_vault_headers_change_nothing() {
    assert_changes_nothing(async |_, vault| check_headers(vault).await).await;
}

#[tokio::test]
async fn help_describes_the_paths_that_a_token_may_use() {
    assert_changes_nothing(async |_, vault| check_help(vault).await).await;
}

#[tokio::test]
async fn every_response_body_is_json() {
    assert_changes_nothing(async |_, vault| check_content_types(vault).await).await;
}

/// Runs a scenario on a node with one secret, and checks that the secret is unchanged and still the only one.
async fn assert_changes_nothing(scenario: impl AsyncFnOnce(&TestCluster, &Vault)) {
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("limits.value_bytes", "65536")
        .setting("limits.body_bytes", "131072")
        .start()
        .await;
    let vault = Vault::root(&cluster);
    vault.put("there", json!({"a": "b"})).await;

    scenario(&cluster, &vault).await;

    assert_eq!(vault.fields("there").await, (json!({"a": "b"}), 1));
    let keys = vault.get("secret/metadata?list=true").await.expect(200).json();
    assert_eq!(keys["data"]["keys"], json!(["there"]));
}

#[tokio::test]
async fn temporary_errors_have_retry_after() {
    let mut cluster = TestCluster::builder()
        .nodes(3)
        .setting("limits.requests_per_s_per_principal", "20")
        .setting("limits.request_timeout_ms", "2000")
        .start()
        .await;
    let vault = Vault::root(&cluster).at(0);
    vault.put("there", json!({"a": "b"})).await;
    let is_told = |response: &TestResponse| {
        response.header("retry-after") == "1" && response.json()["errors"][0].is_string()
    };

    let (greedy, _) = vault.create_token(json!({"ttl": "1h"})).await;
    let responses = join_all((0..60).map(|_| greedy.get("secret/data/there"))).await;
    let (served, refused): (Vec<_>, Vec<_>) = responses.iter().partition(|response| response.status == 200);
    assert!(served.len() >= 20 && !refused.is_empty());
    for response in refused {
        assert!(response.status == 429 && is_told(response), "{}", response.text());
    }
    // Other callers are unaffected.
    vault.fields("there").await;

    for node in [1, 2] {
        cluster.kill(node).await;
    }
    let response = vault.get("secret/data/there").await.expect(503);
    assert!(is_told(&response), "{}", response.text());
}

#[tokio::test]
async fn the_body_size_limit_matches_vault() {
    const MAX_BYTES: usize = 32 << 20;
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("limits.body_bytes", &MAX_BYTES.to_string())
        .start()
        .await;
    let vault = Vault::root(&cluster);
    let mut body = r#"{"data":{"a":"large"}}"#.to_owned();
    body.extend(std::iter::repeat_n(' ', MAX_BYTES - body.len()));
    let write = vault.request("POST", "secret/data/large").body(body);
    send(write).await.expect(200);
    assert_eq!(vault.fields("large").await, (json!({"a": "large"}), 1));
    // With `Expect: 100-continue`, the client is rejected before it sends the body.
    let (token, bytes) = (vault.token(), MAX_BYTES + 1);
    let request = format!(
        "POST /v1/secret/data/large HTTP/1.1\r\nHost: localhost\r\nX-Vault-Token: {token}\r\n\
         Content-Length: {bytes}\r\nExpect: 100-continue\r\nConnection: close\r\n\r\n"
    );
    let response = raw::send(&cluster, 0, &request).await;
    assert!(
        response.starts_with("HTTP/1.1 413 ") && response.contains("33554432 bytes"),
        "{response}"
    );
}

async fn check_bodies(vault: &Vault) {
    let nested = format!(
        "{{\"data\":{}{}}}",
        "{\"a\":".repeat(1_000),
        "1".to_owned() + &"}".repeat(1_000)
    );
    for (body, named) in [
        ("{", "malformed JSON at byte 1"),
        ("[1]", "not an object"),
        (r#"{"data":{"a":"b"}} {}"#, "malformed JSON at byte 19"),
        (nested.as_str(), "levels deep"),
        (r#"{"data":{"a":"hidden","a":"c"}}"#, "same key twice"),
        (r#"{"data":{"a":"hidden}}"#, "malformed JSON"),
        ("", "no data provided"),
        ("{}", "no data provided"),
        (r#"{"data":null}"#, "no data provided"),
        (r#"{"data":["hidden"]}"#, "data: "),
        (r#"{"data":"hidden"}"#, "data: "),
        (r#"{"data":{},"options":[]}"#, "options: "),
        (
            r#"{"data":{},"options":{"cas":"one"}}"#,
            "options.cas: error parsing check-and-set parameter",
        ),
        (
            r#"{"data":{},"options":{"cas":-1}}"#,
            "check-and-set parameter did not match",
        ),
        (
            r#"{"data":{},"options":{"cas":4294967296}}"#,
            "check-and-set parameter did not match",
        ),
    ] {
        let response = send(vault.request("POST", "secret/data/there").body(body.to_owned())).await;
        assert!(!response.text().contains("hidden"));
        assert_error(&response, 400, named);
    }
}

async fn check_sizes(vault: &Vault) {
    let of = |bytes: usize| json!({"data": {"a": "x".repeat(bytes)}});
    assert_error(
        &vault.post("secret/data/there", of(70_000)).await,
        413,
        "data: the value has",
    );
    assert_error(
        &vault.post("secret/data/there", of(200_000)).await,
        413,
        "131072 bytes; a secret's value must also fit limits.value_bytes",
    );
}

async fn check_versions(vault: &Vault) {
    for current in ["0", "-1", ""] {
        let response = vault.get(&format!("secret/data/there?version={current}")).await;
        assert_eq!(response.expect(200).json()["data"]["metadata"]["version"], 1);
    }
    for never in ["2", "4294967296"] {
        let response = vault.get(&format!("secret/data/there?version={never}")).await;
        assert_eq!(response.expect(404).text(), r#"{"errors":[]}"#);
    }
    assert_error(
        &vault.get("secret/data/there?version=one").await,
        400,
        "version: ",
    );
    for route in ["delete", "undelete", "destroy"] {
        let path = format!("secret/{route}/there");
        assert_error(
            &vault.post(&path, json!({})).await,
            400,
            "No version number provided",
        );
        assert_error(
            &vault.post(&path, json!({"versions": ["one"]})).await,
            400,
            "versions: ",
        );
        // Versions that do not exist.
        let unknown = json!({"versions": [0, -1, 2, 4_294_967_296_u64]});
        vault.post(&path, unknown).await.expect(204);
        vault
            .post(&format!("secret/{route}/nowhere"), json!({"versions": [1]}))
            .await
            .expect(204);
    }
}

async fn check_paths(vault: &Vault) {
    let data = || json!({"data": {"a": "b"}});
    assert_error(&vault.post("secret/data/a%01b", data()).await, 400, "path: ");
    assert_error(&vault.post("secret/data/a%ffb", data()).await, 400, "path: ");
    assert_error(
        &vault.post("secret/data/folder/", data()).await,
        400,
        "cannot write to a path ending in '/'",
    );
    assert_error(
        &vault.post("elsewhere/data/a", data()).await,
        404,
        "no handler for route",
    );
    // Repeated slashes resolve to the same secret, and an encoded slash is a slash.
    vault.put("deep/er", json!({"c": "d"})).await;
    for path in ["deep//er", "deep%2Fer", "/deep%2F/er"] {
        assert_eq!(vault.fields(path).await.0, json!({"c": "d"}), "{path}");
    }
    vault.delete("secret/metadata/deep/er").await.expect(204);
    assert_error(
        &vault.get("secret/metadata/a%01b?list=true").await,
        400,
        "control character",
    );
    // A path without `data/` gets a hint.
    let lost = vault.get("secret/there").await.expect(404).json();
    assert!(
        lost["warnings"][0]
            .as_str()
            .is_some_and(|warning| warning.starts_with("Invalid path for a versioned K/V secrets engine"))
    );
    // Listing a secret finds nothing, with either form of list request.
    vault.get("secret/metadata/there?list=true").await.expect(404);
    let listed = send(vault.request("LIST", "secret/metadata/there")).await;
    assert_eq!(listed.expect(404).text(), r#"{"errors":[]}"#);
    assert_error(
        &send(vault.request("LIST", "secret/data/there")).await,
        405,
        "unsupported operation",
    );
}

/// Sends paths with dot segments as raw bytes, because HTTP clients would normalize them.
async fn check_dot_segments(cluster: &TestCluster, vault: &Vault) {
    for (path, tidy) in [
        ("secret/data/deep/../there", "secret/data/there"),
        (
            "secret/./data/../data/there?version=1",
            "secret/data/there?version=1",
        ),
        // Dot segments cannot leave `/v1/`.
        ("../api/get", "api/get"),
    ] {
        let token = vault.token();
        let request = format!(
            "GET /v1/{path} HTTP/1.1\r\nHost: localhost\r\nX-Vault-Token: {token}\r\nConnection: close\r\n\r\n"
        );
        let response = raw::send(cluster, 0, &request).await;
        let location = format!("location: /v1/{tidy}");
        assert!(response.starts_with("HTTP/1.1 307 "), "{path}: {response}");
        assert!(
            response.lines().any(|line| line == location),
            "{path}: {response}"
        );
    }
}

/// HEAD is rejected, because it would be audited as a read although no value is sent.
async fn check_head_requests(vault: &Vault) {
    for path in ["secret/data/there", "secret/subkeys/there"] {
        send(vault.request("HEAD", path)).await.expect(405);
    }
    send(vault.request("HEAD", "sys/health")).await.expect(200);
}

async fn check_patches(vault: &Vault) {
    let patch = json!({"data": {"a": "c"}});
    assert_eq!(
        vault
            .patch("secret/data/nowhere", patch.clone())
            .await
            .expect(404)
            .text(),
        r#"{"errors":[]}"#
    );
    let with = |content_type: &str| {
        let request = vault
            .request("PATCH", "secret/data/there")
            .body(patch.to_string());
        send(request.header(CONTENT_TYPE, content_type))
    };
    assert_error(
        &with("application/json").await,
        415,
        "application/merge-patch+json",
    );
    let untyped = vault
        .request("PATCH", "secret/data/there")
        .body(patch.to_string());
    assert_error(&send(untyped).await, 400, "Content-Type: ");
    assert_error(
        &vault
            .patch("secret/metadata/nowhere", json!({"max_versions": 1}))
            .await,
        404,
        "",
    );
}

/// A check-and-set mismatch is reported before the deletion.
async fn check_patches_of_deleted_versions(vault: &Vault) {
    vault.put("gone", json!({"a": "b"})).await;
    vault.delete("secret/data/gone").await.expect(204);
    let patch = async |options: Value| {
        let body = json!({"data": {"a": "c"}, "options": options});
        vault.patch("secret/data/gone", body).await
    };
    for wrong in [0, 2] {
        let response = patch(json!({"cas": wrong})).await;
        assert_error(&response, 400, "check-and-set parameter did not match");
    }
    for right in [json!({}), json!({"cas": 1})] {
        let response = patch(right).await.expect(404).json();
        assert_eq!(response["data"]["version"], 1);
    }
    let required = json!({"cas_required": true});
    vault.post("secret/metadata/gone", required).await.expect(204);
    assert_error(&patch(json!({})).await, 400, "check-and-set parameter required");
    vault.delete("secret/metadata/gone").await.expect(204);
}

async fn check_tokens(vault: &Vault) {
    for path in [
        "secret/data/there",
        "secret/metadata/there",
        "auth/token/lookup-self",
        "secret/config",
    ] {
        // In a dev cluster callers without a certificate have all permissions, but the Vault API still
        // requires a token.
        assert_error(
            &send(vault.without_token("GET", path)).await,
            403,
            "permission denied",
        );
        for token in ["", "s.wrong"] {
            let request = vault.without_token("GET", path).header("X-Vault-Token", token);
            assert_error(&send(request).await, 403, "permission denied");
        }
    }
    let write = vault
        .without_token("POST", "secret/data/there")
        .body(r#"{"data":{}}"#);
    assert_error(&send(write).await, 403, "permission denied");
    let elsewhere = vault
        .request("GET", "secret/data/there")
        .header("X-Vault-Namespace", "team");
    assert_error(&send(elsewhere).await, 404, "namespace not found");
    let wrapped = vault
        .request("GET", "secret/data/there")
        .header("X-Vault-Wrap-TTL", "soon");
    assert_error(&send(wrapped).await, 400, "X-Vault-Wrap-TTL");
    let mounts = |token: &str| {
        let request = vault.without_token("GET", "sys/internal/ui/mounts");
        send(request.header("X-Vault-Token", token))
    };
    let listing = mounts("").await.expect(200).json();
    assert_eq!(listing["data"], json!({"auth": {}, "secret": {}}));
    assert_error(&mounts("s.wrong").await, 403, "permission denied");
    for open in ["sys/health", "sys/seal-status", "sys/leader", "sys/init"] {
        send(vault.without_token("GET", open)).await.expect(200);
    }
}

/// Checks that optional client headers have no effect.
async fn check_headers(vault: &Vault) {
    let headers = [
        ("X-Vault-Request", "true"),
        ("X-Vault-Index", "djE6a2V5"),
        ("X-Vault-Inconsistent", "forward-active-node"),
        ("X-Vault-Forward", "active-node"),
        ("X-Vault-No-Request-Forwarding", "1"),
        ("X-Vault-MFA", "method:code"),
        ("X-Vault-Policy-Override", "true"),
        ("X-Vault-Wrap-Format", "jwt"),
        ("X-Vault-Wrap-TTL", "0"),
        ("X-Vault-Namespace", "root/"),
        ("X-Vault-Kv-Client", "v2"),
        ("Content-Type", "text/plain"),
    ];
    let with_all = |request| {
        headers
            .iter()
            .fold(request, |request: RequestBuilder, (name, value)| {
                request.header(*name, *value)
            })
    };
    let read = send(with_all(vault.request("GET", "secret/data/there"))).await;
    assert_eq!(read.expect(200).json()["data"]["data"], json!({"a": "b"}));
    let capabilities = vault
        .request("PUT", "sys/capabilities-self")
        .body(r#"{"paths":["a"]}"#);
    let response = send(with_all(capabilities)).await.expect(200).json();
    assert_eq!(response["data"]["a"], json!(["root"]));
}

/// Checks that every non-empty response body is JSON, with that content type.
async fn check_content_types(vault: &Vault) {
    for (method, path, status) in [
        ("GET", "secret/data/there", 200),
        ("GET", "sys/health", 200),
        ("GET", "sys/internal/specs/openapi", 200),
        ("GET", "secret/data/there?help=1", 200),
        ("GET", "secret/data/nowhere", 404),
        ("GET", "nowhere", 404),
        ("PUT", "secret/data/there", 400),
        ("BREW", "secret/data/there", 405),
    ] {
        let response = send(vault.request(method, path)).await.expect(status);
        assert_eq!(
            response.header("content-type"),
            "application/json",
            "{method} {path}"
        );
        response.json();
    }
    let done = vault.delete("secret/metadata/nowhere").await.expect(204);
    assert_eq!((done.header("content-type"), done.text().as_str()), ("", ""));
}

/// Checks that any capability on a path allows reading its help.
async fn check_help(vault: &Vault) {
    let read_help = async |path: &str| {
        let help = vault.get(path).await.expect(200).json();
        help["help"].as_str().expect("a text").to_owned()
    };
    let data = read_help("secret/data/there?help=1").await;
    assert!(
        data.contains("data/{path}") && data.contains("options (object)"),
        "{data}"
    );
    for mount in ["secret?help=1", "secret/?help=1&list=true"] {
        let mount = read_help(mount).await;
        assert!(
            mount.contains("data/{path}") && mount.contains("config"),
            "{mount}"
        );
    }
    send(vault.request("HELP", "auth/token/create")).await.expect(200);
    assert!(
        read_help("sys/health?help=1")
            .await
            .contains("Whether the node serves")
    );
    assert_error(&vault.get("elsewhere?help=1").await, 404, "no handler for route");

    let (other, _) = vault.create_token(json!({"policies": ["default"]})).await;
    other.get("auth/token/lookup-self?help=1").await.expect(200);
    assert_error(
        &other.get("secret/data/there?help=1").await,
        403,
        "permission denied",
    );
    let document = other.get("sys/internal/specs/openapi").await.expect(200).json();
    let paths = document["paths"].as_object().expect("paths");
    for (path, is_told) in [
        ("/auth/token/create", true),
        ("/sys/health", true),
        ("/secret/data/{path}", false),
    ] {
        assert_eq!(paths.contains_key(path), is_told, "{path}");
    }
    let acl = other
        .get("sys/internal/ui/resultant-acl")
        .await
        .expect(200)
        .json();
    let own = &acl["data"]["exact_paths"]["auth/token/lookup-self"]["capabilities"];
    assert_eq!(own, &json!(["read"]));
}

/// Asserts the status, the error format and the message.
#[track_caller]
fn assert_error(response: &TestResponse, status: u16, words: &str) {
    assert_eq!(response.status, status, "{}", response.text());
    let errors = response.json()["errors"]
        .as_array()
        .cloned()
        .expect("a list of errors");
    let says = |error: &Value| error.as_str().is_some_and(|error| error.contains(words));
    assert!(
        words.is_empty() || errors.iter().any(says),
        "{words:?} is not in {errors:?}"
    );
}
