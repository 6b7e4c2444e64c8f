//! A flood of unauthenticated requests does not cause a leader election.

use super::unauthenticated_routes::{AUTH_METHODS, ROUTES, wrong_credentials};
use bytes::Bytes;
use conclave_testkit::{TIMEOUT, TestCluster, eventually, setec::Setec, vault::Vault};
use futures::future::join_all;
use reqwest::Method;
use serde_json::json;

const CLIENTS: usize = 16;

async fn term(cluster: &TestCluster, node: usize) -> u64 {
    let status = async || cluster.status(node).await.ok_or_else(|| "no response".to_owned());
    eventually("a status", TIMEOUT, status).await.term
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_flood_of_each_unauthenticated_route_causes_no_election() {
    let cluster = TestCluster::builder()
        .nodes(3)
        .production()
        // Other tests share the host, and must not cause an election either.
        .setting("cluster.election_timeout_ms", "1000")
        // One request thread is quickly saturated, however many cores there are.
        .environment("TOKIO_WORKER_THREADS", "1")
        .start()
        .await;
    let root = Vault::with_token(&cluster, cluster.succeed(&["vault", "root-token"]).trim());
    for method in AUTH_METHODS {
        root.post(&format!("sys/auth/{method}"), json!({"type": method}))
            .await
            .expect(204);
    }
    root.put("a", json!({"key": "value"})).await;
    let leader = cluster.leader().await;
    let first_term = term(&cluster, leader).await;

    let anonymous = Setec::new(&cluster, None).at(leader);
    // 1.9 MB, 50 kB, and an ordinary login.
    let bodies = [200_000, 6_000, 0].map(|fields| Bytes::from(wrong_credentials(fields)));
    for (method, path) in ROUTES {
        let method: Method = method.parse().expect("a method");
        let client = async || {
            let mut responses = 0;
            for body in &bodies {
                let mut request = anonymous.bare_request(method.clone(), path);
                if method == Method::POST {
                    request = request
                        .header("Content-Type", "application/json")
                        .body(body.clone());
                }
                // The node may reset a request whose body it does not want.
                responses += usize::from(request.send().await.is_ok());
            }
            responses
        };
        let responses: usize = join_all((0..CLIENTS).map(|_| client())).await.into_iter().sum();
        assert!(responses > 0, "{path} never responded");
        assert_eq!(
            root.at(leader).fields("a").await.0,
            json!({"key": "value"}),
            "after {path}"
        );
        for node in 0..cluster.len() {
            assert_eq!(
                term(&cluster, node).await,
                first_term,
                "{path} caused an election"
            );
        }
    }
}
