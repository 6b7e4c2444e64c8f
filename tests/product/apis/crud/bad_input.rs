//! Invalid CRUD API requests. Each gets an error that names the problem, and changes nothing.

use super::caller::{Crud, assert_error};
use conclave_testkit::{
    TestCluster,
    setec::{TestResponse, send},
};
use reqwest::Method;
use serde_json::{Value, json};

const URI: &str = "openbao+kv2://secret/there";

#[tokio::test]
async fn invalid_bodies_are_rejected() {
    assert_changes_nothing(check_bodies).await;
}

#[tokio::test]
async fn invalid_fields_are_rejected() {
    assert_changes_nothing(check_fields).await;
}

#[tokio::test]
async fn invalid_queries_are_rejected() {
    assert_changes_nothing(check_queries).await;
}

#[tokio::test]
async fn invalid_uris_are_rejected() {
    assert_changes_nothing(check_uris).await;
}

#[tokio::test]
async fn invalid_versions_are_rejected() {
    assert_changes_nothing(check_versions).await;
}

#[tokio::test]
async fn invalid_bulk_requests_are_rejected() {
    assert_changes_nothing(check_bulk).await;
}

#[tokio::test]
async fn invalid_addresses_are_rejected() {
    assert_changes_nothing(check_addresses).await;
}

/// Runs a scenario on a node with one secret, and checks that the secret is unchanged and still the only one.
async fn assert_changes_nothing(scenario: impl AsyncFnOnce(&Crud)) {
    let cluster = TestCluster::builder()
        .nodes(1)
        .setting("limits.value_bytes", "65536")
        .setting("limits.body_bytes", "131072")
        .start()
        .await;
    let crud = Crud::anonymous(&cluster);
    crud.write(URI, json!({ "a": 1 })).await.expect(200);

    scenario(&crud).await;

    let listed = crud.get("/metadata", &[]).await.expect(200).json();
    assert_eq!(listed["uris"], json!([URI]));
    let there = crud.read(URI).await.expect(200).json();
    assert_eq!(there, json!({ "value": { "a": 1 }, "version": 1 }));
}

/// Asserts an `INVALID_REQUEST` error that mentions `what`.
#[track_caller]
fn assert_invalid_request(response: &TestResponse, what: &str) {
    assert_error(response, 400, "INVALID_REQUEST");
    let body = response.text();
    assert!(body.contains(what) && !body.contains("hidden"), "{what}: {body}");
}

async fn check_bodies(crud: &Crud) {
    for (body, what) in [
        (&b""[..], "it is empty"),
        (b"{", "malformed JSON"),
        (b"[]", "not an object"),
        (b"uri=hidden", "malformed JSON"),
        (b"{\"uri\":\"hidden\"} {}", "malformed JSON"),
        (b"{\"uri\":\"hidden\",\"uri\":\"b\"}", "same key twice"),
        (b"{\"uri\":\"hidden\xff\"}", "not UTF-8"),
    ] {
        for path in ["", "/rotate", "/undelete", "/bulk", "/copy", "/metadata/owner"] {
            let request = crud.request(Method::POST, path, &[]).body(body.to_vec());
            assert_invalid_request(&send(request).await, what);
        }
    }
    let large = json!({ "a": "x".repeat(70_000) });
    assert_error(&crud.write(URI, large).await, 413, "SECRET_TOO_LARGE");
    let large = json!({ "a": "x".repeat(200_000) });
    let response = crud.write(URI, large).await;
    assert_eq!(response.status, 413, "{}", response.text());
}

async fn check_fields(crud: &Crud) {
    let missing = json!({});
    for (path, body, what) in [
        ("", missing.clone(), "uri"),
        ("", json!({ "uri": 1, "value": "hidden" }), "uri"),
        ("", json!({ "uri": URI }), "value"),
        ("", json!({ "uri": URI, "value": null }), "value"),
        ("", json!({ "uri": URI, "value": ["hidden"] }), "value"),
        (
            "",
            json!({ "uri": format!("{URI}?version=1"), "value": "hidden" }),
            "uri",
        ),
        ("/metadata/owner", json!({ "uri": URI }), "owner"),
        ("/metadata/owner", json!({ "uri": URI, "owner": " " }), "owner"),
        (
            "/metadata/owner",
            json!({ "uri": URI, "owner": ["hidden"] }),
            "owner",
        ),
        (
            "/metadata/owner",
            json!({ "uri": format!("{URI}#a"), "owner": "x" }),
            "uri",
        ),
        ("/copy", json!({ "source": URI }), "destination"),
        ("/copy", json!({ "destination": URI }), "source"),
        (
            "/move",
            json!({ "source": format!("{URI}#a"), "destination": URI }),
            "source",
        ),
    ] {
        assert_invalid_request(&crud.post(path, body).await, what);
    }
}

async fn check_queries(crud: &Crud) {
    for (path, query, what) in [
        ("/value", &[][..], "uri"),
        ("/value", &[("uri", URI), ("uri", URI)], "uri"),
        ("/value", &[("uri", URI), ("version", "0")], "version"),
        ("/value", &[("uri", URI), ("version", "-1")], "version"),
        ("/value", &[("uri", URI), ("version", "latest")], "version"),
        ("/value", &[("uri", URI), ("version", "4294967296")], "version"),
        ("/search", &[], "q"),
        ("/search", &[("q", "")], "q"),
        ("/search", &[("q", "a"), ("limit", "0")], "limit"),
        ("/search", &[("q", "a"), ("limit", "101")], "limit"),
        ("/metadata", &[("prefix", "openbao://secret/a#b")], "prefix"),
        ("/versions", &[("uri", "openbao://secret/there#a")], "uri"),
    ] {
        assert_invalid_request(&crud.get(path, query).await, what);
    }
    assert_invalid_request(
        &crud.delete(&[("uri", URI), ("destroy", "perhaps")]).await,
        "destroy",
    );
    let field = format!("{URI}#a");
    assert_invalid_request(
        &crud.delete(&[("uri", &field), ("destroy", "true")]).await,
        "destroy",
    );
    // Path traversal in a prefix is rejected.
    for climbing in ["../", "a/../..", "%2e%2e/", "a%2fb", "openbao://secret/../a"] {
        let response = crud.get("/metadata", &[("prefix", climbing)]).await;
        assert_error(&response, 400, "ILLEGAL_SEGMENT");
    }
}

async fn check_uris(crud: &Crud) {
    for (uri, status, code) in [
        ("there", 400, "ILLEGAL_SEGMENT"),
        ("openbao+kv2://secret/a/../there", 400, "ILLEGAL_SEGMENT"),
        ("openbao+kv2://secret/a%2Fb", 400, "ILLEGAL_SEGMENT"),
        ("openbao+kv2://secret//there", 400, "ILLEGAL_SEGMENT"),
        ("openbao+kv2://secret/there#a#b", 400, "ILLEGAL_SEGMENT"),
        ("openbao+kv2://secret", 400, "ILLEGAL_SEGMENT"),
        ("openbao+kv2://secret/*", 400, "INVALID_WILDCARD"),
        ("vault://secret/there", 400, "UNSUPPORTED_ENGINE"),
        ("openbao+kv1://secret/there", 400, "UNSUPPORTED_ENGINE"),
        ("openbao+kv2://secret/there?a=1", 400, "AMBIGUOUS_QUERY"),
        (
            "openbao+kv2://secret/there?mount=other",
            400,
            "DOUBLE_MOUNT_SOURCE",
        ),
        ("openbao+kv2://other/there", 400, "TENANT_MOUNT_MISMATCH"),
        ("db+cred://secret/there", 501, "NOT_IMPLEMENTED"),
    ] {
        assert_error(&crud.write(uri, json!({ "a": 2 })).await, status, code);
        assert_error(&crud.read(uri).await, status, code);
        assert_error(&crud.delete(&[("uri", uri)]).await, status, code);
        let body = json!({ "source": URI, "destination": uri });
        assert_error(&crud.post("/move", body).await, status, code);
    }
    assert_error(&crud.read(&format!("{URI}#none")).await, 404, "SECRET_NOT_FOUND");
    let none = format!("{URI}#none");
    assert_error(&crud.delete(&[("uri", &none)]).await, 404, "SECRET_NOT_FOUND");
    assert_error(
        &crud.delete(&[("uri", "openbao://secret/none")]).await,
        404,
        "SECRET_NOT_FOUND",
    );
}

async fn check_versions(crud: &Crud) {
    for path in ["/undelete", "/destroy-versions"] {
        let named = async |uri: &str, versions: Value| {
            crud.post(path, json!({ "uri": uri, "versions": versions })).await
        };
        for wrong in [
            json!([]),
            json!(null),
            json!([0]),
            json!([-1]),
            json!(["1"]),
            json!(1),
            json!([4_294_967_296_u64]),
        ] {
            assert_invalid_request(&named(URI, wrong).await, "versions");
        }
        assert_invalid_request(&named(&format!("{URI}#a"), json!([1])).await, "uri");
        assert_error(&named(URI, json!([7])).await, 404, "SECRET_VERSION_NOT_FOUND");
        // If one of the versions does not exist, none is changed.
        assert_error(&named(URI, json!([1, 7])).await, 404, "SECRET_VERSION_NOT_FOUND");
        assert_error(
            &named("openbao://secret/none", json!([1])).await,
            404,
            "SECRET_NOT_FOUND",
        );
    }
    let pinned = [("uri", URI), ("version", "7")];
    assert_error(
        &crud.get("/value", &pinned).await,
        404,
        "SECRET_VERSION_NOT_FOUND",
    );
}

async fn check_bulk(crud: &Crud) {
    let set = json!({ "op": "set", "uri": "openbao://secret/bulk", "value": 1 });
    for wrong in [
        json!(null),
        json!([]),
        json!({}),
        json!([1]),
        json!(vec![set; 101]),
    ] {
        assert_invalid_request(
            &crud.post("/bulk", json!({ "operations": wrong })).await,
            "operations",
        );
    }
}

async fn check_addresses(crud: &Crud) {
    assert_error(&crud.get("/nowhere", &[]).await, 404, "NOT_FOUND");
    let response = send(crud.request(Method::PUT, "/value", &[])).await;
    assert_error(&response, 405, "METHOD_NOT_ALLOWED");
    assert_eq!(response.header("allow"), "GET");
}
