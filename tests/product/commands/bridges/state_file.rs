//! A `--state` file is valid only for the audit log that it was written for.

use super::put;
use crate::services::audit_search::gaps::{back_up, restore};
use conclave_testkit::{TestCluster, programs::json_lines};
use std::{fs, path::Path, process::Output};

fn follow(cluster: &TestCluster, stream: &str, state: &Path, pattern: &str) -> Output {
    let state = format!("--state={}", state.display());
    cluster.run(&[
        "--json",
        stream,
        "follow",
        "--after=0",
        "--until=now",
        "--secret",
        pattern,
        &state,
    ])
}

#[tokio::test]
async fn a_position_of_another_cluster_is_rejected() {
    let original = TestCluster::builder().nodes(1).start().await;
    let replacement = TestCluster::builder().nodes(1).start().await;
    put(&original, "a", 1..=2).await;
    put(&replacement, "a", 1..=40).await;

    // The second stream has no event, so only its response names the log.
    for (stream, pattern) in [("audit", "*"), ("events", "unused")] {
        let state = original.path().join(stream);
        for _ in 0..2 {
            let output = follow(&original, stream, &state, pattern);
            assert!(output.status.success(), "{output:?}");
        }
        let position = fs::read_to_string(&state).expect("a position");
        assert!(position.trim().parse::<u64>().expect("a number") > 0);

        let output = follow(&replacement, stream, &state, "*");
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(5), "{stderr}");
        assert!(stderr.contains("belongs to the audit log conclave/"), "{stderr}");
        assert_eq!(output.stdout, b"");
        assert_eq!(fs::read_to_string(&state).expect("a position"), position);

        fs::remove_file(&state).expect("the file exists");
        let events = json_lines(&follow(&replacement, stream, &state, "*"));
        assert_eq!(events.len(), 40, "{events:?}");
        assert!(follow(&replacement, stream, &state, "*").status.success());
    }
}

#[tokio::test]
async fn a_position_stays_valid_after_a_restore() {
    let mut cluster = TestCluster::builder().nodes(1).start().await;
    let state = cluster.path().join("position");
    put(&cluster, "a", 1..=1).await;
    let backup = back_up(&cluster);
    put(&cluster, "a", 2..=3).await;
    assert_eq!(json_lines(&follow(&cluster, "events", &state, "*")).len(), 3);

    restore(&mut cluster, &backup).await;
    cluster.client().put("b", b"x").await.expect("a put");
    let output = follow(&cluster, "events", &state, "*");
    assert!(output.status.success(), "{output:?}");
    let events = json_lines(&output);
    assert_eq!(events.last().expect("an event")["subject"], "b", "{events:?}");
}
