//! Measures what a scheduled backup costs clients, and the node's memory.

use super::{ACCESS_KEY, SECRET_KEY, fill, node_with_s3, seaweedfs::SeaweedFs, wait_for, write_credentials};
use conclave_client::Client;
use conclave_testkit::TestCluster;
use futures::future::join_all;
use std::{
    fs,
    time::{Duration, Instant},
};

const CLIENTS: usize = 4;
const PAUSE: Duration = Duration::from_millis(2);

/// Compares slices of one second with and without a running backup, over two backups of about 100 MiB at the default rate.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement that takes three minutes"]
async fn client_latency_during_a_backup() {
    let Some(s3) = SeaweedFs::start().await else {
        return;
    };
    let credentials = s3.directory.path().join("credentials");
    write_credentials(&credentials, ACCESS_KEY, "wrong");
    let cluster = node_with_s3(&s3.endpoint, &credentials)
        .setting("backup.to", "s3://bucket/backups")
        .setting("backup.every", "60s")
        .setting("backup.keep", "1")
        .start()
        .await;
    fill(&cluster, 12_800, 8 << 10).await;
    write_credentials(&credentials, ACCESS_KEY, SECRET_KEY);
    wait_for(&cluster, 0, "a backup starts", |status| status.running.clone()).await;

    let client = cluster.client();
    let is_running = async || client.backup_status().await.expect("a status").running.is_some();
    // Without a backup, and with one.
    let (mut latencies, mut resident_kib) = ([Vec::new(), Vec::new()], [0, 0]);
    for _ in 0..100 {
        let was_running = is_running().await;
        let slice = join_all((0..CLIENTS).map(|number| requests_for_a_second(&client, number))).await;
        if is_running().await == was_running {
            let kind = usize::from(was_running);
            latencies[kind].extend(slice.concat());
            resident_kib[kind] = resident_kib[kind].max(anonymous_memory_kib(&cluster));
        }
    }
    let last = wait_for(&cluster, 0, "a backup has succeeded", |status| {
        status.last_success.clone()
    })
    .await;
    println!("backup of {} MiB in {} ms", last.bytes >> 20, last.duration_ms);
    for (kind, label) in ["without a backup", "during a backup"].into_iter().enumerate() {
        let sorted = &mut latencies[kind];
        sorted.sort_unstable();
        let [p50, p99] = [50, 99].map(|percent| sorted[sorted.len() * percent / 100]);
        let (requests, mib) = (sorted.len(), resident_kib[kind] >> 10);
        println!("{label}: {requests} requests, p50 {p50:?}, p99 {p99:?}, at most {mib} MiB of memory");
    }
}

/// Nine gets for each put.
async fn requests_for_a_second(client: &Client, number: usize) -> Vec<Duration> {
    let (started, name) = (Instant::now(), format!("client/{number}"));
    let mut latencies = Vec::new();
    while started.elapsed() < Duration::from_secs(1) {
        let sent = Instant::now();
        if latencies.len().is_multiple_of(10) {
            client
                .put(&name, format!("{sent:?}").as_bytes())
                .await
                .expect("a put");
        } else {
            client.get(&name, None).await.expect("a get");
        }
        latencies.push(sent.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    latencies
}

fn anonymous_memory_kib(cluster: &TestCluster) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", cluster.pid(0))).expect("the node's status");
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok())
        .expect("RssAnon")
}
