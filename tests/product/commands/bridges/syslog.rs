//! Delivery to a real rsyslog, which reads every entry from the file that `conclave audit follow` appends to.

use super::{kill, put, start};
use conclave_testkit::{TIMEOUT, TestCluster, eventually, skip};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::{
    fs::{self, OpenOptions},
    path::Path,
    process::Stdio,
};
use tokio::{process::Command, time::timeout};

const RSYSLOGD: &str = "/usr/sbin/rsyslogd";
/// The shipped rsyslog configuration. The test replaces only the file name.
const INPUT: &str = include_str!("../../../../deployment/rsyslog/conclave.conf");

#[tokio::test]
async fn rsyslog_receives_every_entry_in_order() {
    if !Path::new(RSYSLOGD).exists() {
        return skip("rsyslog is missing (scripts/install-bridge-deps)");
    }
    let cluster = TestCluster::builder().nodes(1).start().await;
    let path = |name: &str| cluster.path().join(name).to_str().expect("UTF-8").to_owned();
    let (file, place, received) = (path("audit.jsonl"), path("place"), path("received"));
    let config = format!(
        "global(workDirectory=\"{}\" net.enableDNS=\"off\" processInternalMessages=\"on\")\n{}\n\
         template(name=\"line\" type=\"string\" string=\"%msg%\\n\")\n\
         action(type=\"omfile\" file=\"{received}\" template=\"line\")\n",
        cluster.path().display(),
        INPUT.replace("/var/log/conclave/audit.jsonl", &file),
    );
    fs::write(path("rsyslog.conf"), config).expect("its configuration is written");

    for versions in [1..=20, 21..=40] {
        let mut rsyslogd = Command::new(RSYSLOGD)
            .args(["-n", "-f", &path("rsyslog.conf"), "-i", &path("rsyslog.pid")])
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("rsyslog starts");
        let appended = OpenOptions::new().create(true).append(true).open(&file);
        let arguments = ["--json", "audit", "follow", "--after=0", "--state", &place];
        let follower = start(&cluster, &arguments, appended.expect("a file"));
        let last = *versions.end();
        put(&cluster, "a", versions).await;
        eventually("rsyslog has the last entry", TIMEOUT, async || {
            let records = received_entries(&received);
            let has_last = records.iter().any(|record| record["data"]["version"] == last);
            has_last.then_some(()).ok_or(format!("it has {}", records.len()))
        })
        .await;
        kill(follower).await;
        let pid = rsyslogd.id().and_then(|pid| Pid::from_raw(pid as i32));
        kill_process(pid.expect("it runs"), Signal::TERM).expect("the stop signal is sent");
        let stopped = timeout(TIMEOUT, rsyslogd.wait()).await;
        assert!(stopped.expect("it stops").expect("it ran").success());
    }

    let mut numbers: Vec<u64> = received_entries(&received)
        .iter()
        .map(|record| {
            record["id"]
                .as_str()
                .and_then(|id| id.parse().ok())
                .expect("a number")
        })
        .collect();
    // The last entry before the kill may be delivered twice.
    numbers.dedup();
    assert!(numbers.len() > 40);
    assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>());
}

/// The entries that rsyslog has written so far.
fn received_entries(received: &str) -> Vec<Value> {
    let text = fs::read_to_string(received).unwrap_or_default();
    let lines = text.lines();
    lines.filter_map(|line| serde_json::from_str(line).ok()).collect()
}
