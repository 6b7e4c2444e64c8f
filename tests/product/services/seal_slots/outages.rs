//! A slot's key fails while a node runs or starts.

use super::{ScriptKey, expect, start_with_only_a_script_key, wait_until_sealed};
use conclave_testkit::{
    TIMEOUT, TestCluster, eventually,
    requests::{metrics, wait_for_log},
};
use rustix::process::Signal;

async fn wait_for_metric(cluster: &TestCluster, line: &str) {
    eventually(line, TIMEOUT, async || {
        let metrics = metrics(cluster, 0).await;
        let seal: Vec<&str> = metrics
            .lines()
            .filter(|line| line.starts_with("conclave_seal"))
            .collect();
        seal.contains(&line).then_some(()).ok_or(format!("{seal:?}"))
    })
    .await;
}

#[tokio::test]
async fn an_outage_seals_no_running_node_and_a_starting_one_keeps_trying() {
    let (mut cluster, key) = start_with_only_a_script_key();
    wait_until_sealed(&cluster, 0, "conclave seal init").await;
    expect(
        &cluster,
        &["seal", "init", "--no-recovery-keys"],
        0,
        "there are no recovery keys",
    );
    cluster.wait_until_serving().await;
    wait_for_metric(&cluster, r#"conclave_seal_slot_usable{slot="kms"} 1"#).await;
    expect(&cluster, &["status"], 0, "kms is the only seal slot");

    key.set_mode("denied");
    wait_for_metric(&cluster, r#"conclave_seal_slot_usable{slot="kms"} 0"#).await;
    wait_for_metric(&cluster, "conclave_seal_warning 1").await;
    wait_for_log(&cluster, 0, "cannot open a seal slot").await;
    expect(&cluster, &["doctor"], 0, "node-1 cannot open the seal slot kms");
    expect(&cluster, &["seal", "test"], 6, "access denied");
    cluster.signal(0, Signal::HUP);
    cluster.succeed(&["seal", "rotate"]);
    cluster.client().put("app", b"one").await.expect("a put");

    cluster.stop(0).await;
    cluster.spawn(0);
    wait_until_sealed(&cluster, 0, "access denied").await;
    wait_for_metric(&cluster, r#"conclave_seal_slot_usable{slot="kms"} 0"#).await;
    key.set_mode("ok");
    cluster.wait_until_serving().await;
    let secret = cluster.client().get("app", None).await.expect("the secret");
    assert_eq!(*secret.value, b"one");
    wait_for_metric(&cluster, r#"conclave_seal_slot_usable{slot="kms"} 1"#).await;
    wait_for_metric(&cluster, "conclave_seal_warning 0").await;

    // The series of a removed slot must not keep an alert firing.
    ScriptKey::install(&mut cluster, "next", 10_000).await;
    cluster.succeed(&["seal", "add", "next"]);
    key.set_mode("garbage");
    cluster.succeed(&["seal", "remove", "kms", "--yes"]);
    wait_for_metric(&cluster, r#"conclave_seal_slot_usable{slot="kms"} NaN"#).await;
}

#[tokio::test]
async fn a_node_that_was_sealed_on_purpose_stays_sealed() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    ScriptKey::install(&mut cluster, "kms", 10_000).await;
    cluster.succeed(&["seal", "add", "kms"]);
    cluster.succeed(&["seal", "seal", "--yes"]);
    cluster.signal(0, Signal::HUP);
    wait_for_log(&cluster, 0, "reloading").await;
    wait_until_sealed(&cluster, 0, "an operator sealed it").await;
    cluster.kill(0).await;
    cluster.spawn(0);
    wait_until_sealed(&cluster, 0, "an operator sealed it").await;
    cluster.succeed(&["seal", "retry"]);
    cluster.stop(0).await;
    cluster.restart(0).await;
}

#[tokio::test]
async fn a_manual_seal_lasts_if_the_cluster_gains_slots_afterwards() {
    let mut cluster = TestCluster::builder().nodes(2).start().await;
    ScriptKey::install(&mut cluster, "kms", 10_000).await;
    cluster
        .client_of(1)
        .seal_node()
        .await
        .expect("the node is sealed");
    cluster.succeed(&["seal", "add", "kms"]);
    wait_until_sealed(&cluster, 1, "a restart does not unseal it").await;
    cluster.kill(1).await;
    cluster.spawn(1);
    wait_until_sealed(&cluster, 1, "a restart does not unseal it").await;
}
