//! Tests that a node keeps serving and can shut down while nothing reads its standard error, and reports the
//! dropped lines afterwards.

use conclave_testkit::{BINARY, TIMEOUT, TestCluster, eventually, requests::metric};
use rustix::process::{Pid, Signal, kill_process};
use std::process::Stdio;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    time::timeout,
};

const DROPPED: &str = "conclave_log_dropped_lines_total";

#[tokio::test]
async fn a_node_serves_and_stops_while_its_log_is_blocked() {
    let cluster = TestCluster::builder()
        .nodes(1)
        // Log enough to fill every buffer quickly.
        .setting("log.level", "trace")
        .start_only(&[])
        .launch();
    let mut node = Command::new(*BINARY)
        .args(["server", "--config"])
        .arg(&cluster.node(0).config)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("the node starts");
    cluster.wait_until_serving().await;
    let client = cluster.client();
    let more_is_dropped = async |than: f64| {
        eventually("log lines are dropped", 2 * TIMEOUT, async || {
            for _ in 0..50 {
                client
                    .put("name", b"value")
                    .await
                    .map_err(|error| error.to_string())?;
            }
            match metric(&cluster, 0, DROPPED).await {
                dropped if dropped > than => Ok(dropped),
                dropped => Err(format!("{dropped} lines")),
            }
        })
        .await
    };
    let dropped = more_is_dropped(0.0).await;

    let mut lines = BufReader::new(node.stderr.take().expect("piped")).lines();
    let drop_report = async {
        while let Some(line) = lines.next_line().await.expect("text") {
            let line: serde_json::Value = serde_json::from_str(&line).expect("whole lines of JSON");
            if let Some(reported_count) = line["dropped_lines"].as_f64() {
                return reported_count;
            }
        }
        panic!("it exited");
    };
    let reported_count = timeout(TIMEOUT, drop_report)
        .await
        .expect("the node reports the dropped lines");
    assert!(reported_count >= dropped, "{reported_count}, not {dropped}");

    more_is_dropped(reported_count).await;
    let pid = i32::try_from(node.id().expect("it runs"))
        .ok()
        .and_then(Pid::from_raw);
    kill_process(pid.expect("a process id"), Signal::TERM).expect("it runs");
    let ended = timeout(TIMEOUT, node.wait()).await.expect("it stops");
    assert!(ended.expect("it was started").success());
}
