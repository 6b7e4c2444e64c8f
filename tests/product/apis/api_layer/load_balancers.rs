//! The default health checks of load balancers and orchestrators work, whichever Host they send.

use conclave_testkit::{TIMEOUT, TestCluster, eventually, raw};

/// Each product's request, from its documentation or source, with only the path configured.
const CHECKS: [(&str, &str); 11] = [
    ("HAProxy, `option httpchk`", "OPTIONS / HTTP/1.0\r\n\r\n"),
    ("HAProxy, with a path", "GET /conclave/v1/health HTTP/1.0\r\n\r\n"),
    (
        "HAProxy, with HTTP/1.1 and no host",
        "HEAD /conclave/v1/health HTTP/1.1\r\nconnection: close\r\n\r\n",
    ),
    (
        "HAProxy, as it is set up before Vault",
        "GET /v1/sys/health HTTP/1.0\r\n\r\n",
    ),
    (
        "Consul, by a name of its own",
        "HEAD /v1/sys/health?standbyok=true HTTP/1.1\r\nHost: vault.service.consul\r\nConnection: close\r\n\r\n",
    ),
    (
        "Apache, `hcmethod=OPTIONS`",
        "OPTIONS * HTTP/1.0\r\nHost: nodes:8200\r\n\r\n",
    ),
    (
        "nginx, by its group's name",
        "GET /conclave/v1/health HTTP/1.0\r\nHost: conclave_nodes\r\nConnection: close\r\n\r\n",
    ),
    (
        "Kubernetes, by the pod's address",
        "GET /conclave/v1/health?voter=true HTTP/1.1\r\nHost: 10.1.2.3:8200\r\nUser-Agent: kube-probe/1.34\r\n\
         Accept: */*\r\nConnection: close\r\n\r\n",
    ),
    (
        "Go, by a name of its own",
        "GET /conclave/v1/health?from=proxy HTTP/1.1\r\nHost: secrets.internal\r\n\
         User-Agent: Go-http-client/1.1\r\nConnection: close\r\n\r\n",
    ),
    (
        "AWS, without a path",
        "GET / HTTP/1.1\r\nHost: 10.0.0.7:8200\r\nConnection: close\r\n\
         User-Agent: ELB-HealthChecker/2.0\r\nAccept-Encoding: gzip, compressed\r\n\r\n",
    ),
    (
        "with two hosts",
        "GET /conclave/v1/health HTTP/1.1\r\nHost: a\r\nHost: b\r\nConnection: close\r\n\r\n",
    ),
];

#[tokio::test]
async fn the_default_check_of_every_load_balancer_works() {
    let mut cluster = TestCluster::builder().production().start().await;
    let leader = cluster.leader().await;
    for node in [leader, (leader + 1) % cluster.len()] {
        for (who, check) in CHECKS {
            let response = raw::send(&cluster, node, check).await;
            // Checks without a path treat only 200 as healthy.
            let has_path = check.contains("/conclave/v1/health");
            let status = if has_path && node != leader { "202" } else { "200" };
            assert_eq!(response.split(' ').nth(1), Some(status), "{who}: {response}");
            let (_, body) = response.split_once("\r\n\r\n").expect("a complete response");
            assert_eq!(body.is_empty(), check.starts_with("HEAD"), "{who}: {response}");
        }
        // All other routes require a valid Host.
        for path in [
            "/conclave/v1/status",
            "/api/list",
            "/conclave",
            "/health",
            "/v1/sys/seal-status",
            "/v1/sys/health/",
            "/v1/sys/health?help=1",
        ] {
            let stranger = format!("GET {path} HTTP/1.0\r\n\r\n");
            let response = raw::send(&cluster, node, &stranger).await;
            assert_eq!(response.split(' ').nth(1), Some("421"), "{path}: {response}");
        }
    }

    // A node without a quorum is unhealthy, even if the check accepts standbys.
    for node in [(leader + 1) % cluster.len(), (leader + 2) % cluster.len()] {
        cluster.kill(node).await;
    }
    eventually("the node is reported as unhealthy", TIMEOUT, async || {
        let check = "GET /v1/sys/health?standbyok=true&standbycode=200 HTTP/1.0\r\n\r\n";
        let response = raw::send(&cluster, leader, check).await;
        let is_taken_out = response.split(' ').nth(1) == Some("474");
        is_taken_out.then_some(()).ok_or(response)
    })
    .await;
}
