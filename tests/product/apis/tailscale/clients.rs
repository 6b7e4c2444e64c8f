//! Tailscale's official client, unmodified: on every node, after a failover, and without a quorum. It only
//! calls the local nodes.

use conclave_testkit::{TestCluster, go::GoModule, programs::run, tailscale::Tailnet};
use futures::future::join_all;
use std::{path::Path, process::Command};

#[tokio::test]
async fn the_unmodified_client_works_at_every_node() {
    let compiled = tokio::task::spawn_blocking(|| {
        let module = GoModule::find("tailscale-go", "Tailscale's client for Go")?;
        Some(module.compile_tests("tailscale-go", &[]))
    });
    let Some(program) = compiled.await.expect("the task finishes") else {
        return;
    };
    let mut cluster = TestCluster::builder().nodes(3).start().await;
    let tailnet = Tailnet::full(&cluster).await;
    let check = async |cluster: &TestCluster, nodes: &[usize], stage: &str| {
        let runs = nodes.iter();
        join_all(runs.map(|node| client(&program, cluster, *node, tailnet.key(), stage))).await;
    };
    check(&cluster, &[0, 1, 2], "all").await;
    let leader = cluster.leader().await;
    cluster.kill(leader).await;
    let next = cluster.wait_for_new_leader(leader).await;
    let last = 3 - leader - next;
    check(&cluster, &[next, last], "on").await;
    cluster.kill(next).await;
    check(&cluster, &[last], "alone").await;
}

async fn client(program: &Path, cluster: &TestCluster, node: usize, key: &str, stage: &str) {
    let mut command = Command::new(program);
    command
        // The client's OAuth requests use Go's default transport, which reads this variable.
        .env("SSL_CERT_FILE", cluster.layout().ca_certificate())
        .env("CONCLAVE_INTEROP_URL", cluster.api(node))
        .env("CONCLAVE_INTEROP_KEY", key)
        .env("CONCLAVE_INTEROP_PREFIX", format!("{stage}-{node}"))
        .env("CONCLAVE_INTEROP_STAGE", stage);
    run(&format!("Tailscale's client at node {node}, {stage}"), command).await;
}
