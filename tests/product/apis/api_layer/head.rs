//! HEAD requests get no response body, over HTTP/1.1 and HTTP/2, whatever the route returns.

use conclave_testkit::{Identity, TestCluster, raw};
use hyper::Version;
use reqwest::Method;

const PATHS: [&str; 11] = [
    "/",
    "/conclave/v1/health",
    "/conclave/v1/status",
    "/conclave/v1/audit/list",
    "/conclave/v1/audit/stream",
    "/conclave/v1/events/stream",
    "/conclave/v1/backup",
    "/conclave/v1/nothing",
    "/api/get",
    "/v1/x",
    "/nothing",
];

#[tokio::test]
async fn a_response_to_head_has_no_body() {
    let cluster = TestCluster::builder().nodes(1).production().start().await;
    let administrator = cluster.administrator();
    for path in PATHS {
        let mut by_second = Vec::new();
        for identity in [Some(&administrator), None] {
            by_second.push(head(&cluster, identity, path, "127.0.0.1").await);
        }
        // This request is rejected before routing.
        head(&cluster, None, path, "elsewhere.example").await;
        let request = format!("HEAD {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        let response = raw::send(&cluster, 0, &request).await;
        assert!(response.ends_with("\r\n\r\n"), "{path}: {response}");
        let status = by_second[1].to_string();
        assert_eq!(response.split(' ').nth(1), Some(&*status), "{path}: {response}");
    }
}

/// Sends HEAD over HTTP/2 and returns the status.
async fn head(cluster: &TestCluster, identity: Option<&Identity>, path: &str, host: &str) -> u16 {
    let request = cluster
        .http(identity)
        .request(Method::HEAD, format!("{}{path}", cluster.api(0)))
        .header("host", host);
    let response = request.send().await.expect("a response");
    assert_eq!(response.version(), Version::HTTP_2);
    let status = response.status().as_u16();
    // A body would violate the protocol and reset the stream.
    let body = response.bytes().await.expect("a complete response");
    assert!(body.is_empty(), "{path}: {body:?}");
    status
}
