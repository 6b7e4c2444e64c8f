//! Measures searches and reports on a large audit log:
//! `make test TEST="--test product audit_search::benchmark -- --ignored --nocapture"`. `CONCLAVE_AUDIT_ENTRIES` sets its size.

use super::request;
use conclave_client::Client;
use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;
use std::{
    env, fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};
use tokio::task::JoinSet;

/// The number of entries per secret. As many entries as there are secrets belong to one user, and to one secret.
const ENTRIES_PER_SECRET: u64 = 40;
/// Below the limit on one caller's concurrent requests.
const WORKERS: usize = 120;

/// Writes the secrets, then reads them until the log has `entries` entries.
async fn fill(client: &Client, user: &Vault, entries: u64) {
    let (secrets, next) = (entries / ENTRIES_PER_SECRET, Arc::new(AtomicU64::new(0)));
    for end in [secrets, entries] {
        let mut workers = JoinSet::new();
        for _ in 0..WORKERS {
            let (client, user, next) = (client.clone(), user.with(user.token()), next.clone());
            workers.spawn(async move {
                let take = |number: u64| (number < end).then_some(number + 1);
                while let Ok(number) = next.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take) {
                    if number < secrets {
                        client
                            .put(&format!("app/{number}"), br#"{"a":"1"}"#)
                            .await
                            .expect("a put");
                        continue;
                    }
                    let name = match number % ENTRIES_PER_SECRET {
                        0 => {
                            let path = format!("secret/data/app/{}", number / ENTRIES_PER_SECRET);
                            user.get(&path).await.expect(200);
                            continue;
                        }
                        1 => "app/0".to_owned(),
                        _ => format!("app/{}", number % secrets),
                    };
                    client.get(&name, None).await.expect("a get");
                }
            });
        }
        workers.join_all().await;
    }
}

/// The node's anonymous resident memory, as the kernel prints it.
fn memory(cluster: &TestCluster) -> String {
    let status = fs::read_to_string(format!("/proc/{}/status", cluster.pid(0))).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"));
    line.unwrap_or("unknown").trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement, which needs an idle host"]
async fn measure_searches_and_reports() {
    let entries =
        env::var("CONCLAVE_AUDIT_ENTRIES").map_or(4_000_000, |text| text.parse().expect("a number"));
    let builder = TestCluster::builder()
        .nodes(1)
        .setting("audit.limit_bytes", "17179869184")
        .setting("limits.requests_per_s_per_principal", "1000000");
    let cluster = builder
        .setting("limits.audit_records_per_day_per_principal", "0")
        .start()
        .await;
    let (client, root) = (cluster.client(), Vault::root(&cluster));
    root.write_policy("read", r#"path "secret/*" { capabilities = ["read"] }"#)
        .await;
    root.post("sys/auth/people", json!({"type": "userpass"}))
        .await
        .expect(204);
    let account = json!({"password": "right-password", "policies": "read"});
    root.post("auth/people/users/ada", account).await.expect(204);
    let login = root
        .post("auth/people/login/ada", json!({"password": "right-password"}))
        .await;
    let auth = login.expect(200).json()["auth"].clone();
    let ada = root.with(auth["client_token"].as_str().expect("a token"));

    let started = Instant::now();
    fill(&client, &ada, entries).await;
    println!(
        "{entries} entries in {:.0?}; memory {}",
        started.elapsed(),
        memory(&cluster)
    );

    for selection in [
        json!({"secret": "app/7"}),
        json!({"secret": "app/0"}),
        json!({"secret": "app/7", "all_mounts": true}),
        json!({"secret": "app/*"}),
        json!({"identity": "user:ada"}),
        json!({"identity": auth["accessor"]}),
        // The user reads each secret once, except the first few.
        json!({"identity": "user:ada", "secret": format!("app/{}", entries / ENTRIES_PER_SECRET - 1)}),
    ] {
        for newest_first in [false, true] {
            let mut request = request(selection.clone());
            request.newest_first = newest_first;
            let started = Instant::now();
            let count = client.audit_search(&request).await.expect("a page").records.len();
            println!(
                "{selection}, newest first {newest_first}: {count} entries in {:.1?}",
                started.elapsed()
            );
            assert!(count > 0);
        }
    }
    for report in [
        ["exposure", "user:ada"],
        ["consumers", "app/0"],
        ["stale", "--all-mounts"],
    ] {
        let started = Instant::now();
        let lines = cluster
            .succeed(&[&["--json", "report"], &report[..]].concat())
            .lines()
            .count();
        println!(
            "{report:?}: {lines} lines in {:.2?}; memory {}",
            started.elapsed(),
            memory(&cluster)
        );
    }
}
