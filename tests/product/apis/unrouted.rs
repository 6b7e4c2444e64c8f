//! Requests that match no route. The error is plain text, except below `/v1/`, `/secret-manager/`,
//! `/api/secrets/` and `/api/v2/`, where it has the format of the Vault, Scaleway, CRUD or Tailscale API.

use conclave_testkit::{
    TestCluster,
    setec::{Setec, send},
};
use reqwest::{Method, header::ALLOW};
use serde_json::json;

#[tokio::test]
async fn unknown_paths_get_an_error_in_the_format_of_their_api() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let caller = Setec::administrator(&cluster);
    for path in [
        "/api",
        "/api/",
        "/api/nothing",
        "/api/v20/tailnet",
        "/conclave/v1/nothing",
        "/conclave/v1/seal/",
        "/v2/secret",
        "/nothing",
    ] {
        for method in [Method::GET, Method::POST] {
            let response = send(caller.bare_request(method, path)).await;
            let actual = (response.status, response.text());
            assert_eq!(actual, (404, "not found\n".to_owned()), "{path}");
        }
    }
    for path in ["/v1", "/v1/", "/v1/nothing/at/all"] {
        let response = send(caller.bare_request(Method::GET, path)).await;
        // Without a token, the response does not reveal which paths exist.
        assert_eq!(response.status, 403, "{path}");
        assert!(
            response.json()["errors"].is_array(),
            "{path}: {}",
            response.text()
        );
    }
    for path in [
        "/secret-manager",
        "/secret-manager/",
        "/secret-manager/v1beta1/regions/fr-par/nothing",
    ] {
        let response = send(caller.bare_request(Method::GET, path)).await.expect(404);
        assert_eq!(response.json()["type"], json!("not_found"), "{path}");
    }
    for path in ["/api/secrets/", "/api/secrets/nothing/at/all"] {
        let response = send(caller.bare_request(Method::GET, path)).await.expect(404);
        assert_eq!(response.json()["error"]["code"], json!("NOT_FOUND"), "{path}");
    }
    for path in ["/api/v2", "/api/v2/", "/api/v2/tailnet", "/api/v2/tailnet/-/acl"] {
        let response = send(caller.bare_request(Method::GET, path)).await.expect(404);
        assert!(
            response.json()["message"].is_string(),
            "{path}: {}",
            response.text()
        );
    }
}

#[tokio::test]
async fn a_wrong_method_is_rejected_with_the_allowed_ones() {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let caller = Setec::administrator(&cluster);
    for (method, path, allowed_methods) in [
        (Method::POST, "/conclave/v1/status", "GET"),
        (Method::HEAD, "/conclave/v1/backup", "GET"),
        (Method::GET, "/conclave/v1/audit/list", "POST"),
        (Method::PUT, "/conclave/v1/audit/checkpoint", "GET, POST"),
        (Method::DELETE, "/conclave/v1/health", "GET, HEAD, OPTIONS"),
        (Method::POST, "/conclave/v1/events/stream", "GET"),
        (
            Method::PUT,
            "/secret-manager/v1beta1/regions/fr-par/secrets",
            "GET, POST",
        ),
        (Method::HEAD, "/metadata", "GET"),
    ] {
        let response = send(caller.bare_request(method.clone(), path)).await;
        assert_eq!(response.status, 405, "{path}");
        if method != Method::HEAD {
            assert!(
                response.text().contains("method_not_allowed"),
                "{}",
                response.text()
            );
        }
        assert_eq!(response.headers[ALLOW], allowed_methods, "{path}");
    }
}
