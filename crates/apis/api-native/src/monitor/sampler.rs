//! The background task that samples this node's metrics, and publishes its report for the other nodes.

use super::PublishedReport;
use crate::health;
use conclave_api::AppState;
use conclave_monitor::{SAMPLE_INTERVAL, Scrape, node_problems};
use conclave_proto::{messages::HealthState, monitor::NodeReport};
use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};
use tokio::time::{Instant, sleep_until};

/// How soon a change of the node's health is published, if that is before the next sample.
const HEALTH_INTERVAL: Duration = Duration::from_millis(500);

/// Samples and publishes until the node stops.
pub async fn run_sampler(app: Arc<AppState>) {
    let (mut sampled_at, mut last_state) = (Instant::now(), None);
    loop {
        let (now, state) = (Instant::now(), health::state(&app));
        let elapsed = Some(now - sampled_at).filter(|elapsed| *elapsed >= SAMPLE_INTERVAL);
        if elapsed.is_some() {
            sampled_at = now;
        }
        if elapsed.is_some() || last_state != Some(state) {
            publish(&app, state, elapsed).await;
            last_state = Some(state);
        }
        tokio::select! {
            () = app.stopping.cancelled() => return,
            () = sleep_until((now + HEALTH_INTERVAL).min(sampled_at + SAMPLE_INTERVAL)) => {}
        }
    }
}

/// Publishes the report and wakes the streams. With `elapsed`, it first records a sample for that interval.
async fn publish(app: &Arc<AppState>, state: HealthState, elapsed: Option<Duration>) {
    let Some(metrics) = app.metrics().await else {
        return;
    };
    let (scrape, status) = (Scrape::parse(&metrics), app.cluster.current_status());
    let now_ms = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_millis() as u64;
    let mut node = NodeReport::default();
    (node.state, node.sealed) = (Some(state), state == HealthState::Sealed);
    (node.free_bytes, node.out_of_space) = (status.free_bytes, status.raft.out_of_space);
    node.version = env!("CARGO_PKG_VERSION").to_owned();
    node.grants_digest = app.grants.status().digest;
    app.traffic.send_modify(|history| {
        if let Some(elapsed) = elapsed {
            history.record(&scrape, now_ms, elapsed);
        }
        node.traffic = history.latest();
        let problems = node_problems(&app.node_name, &scrape, history, now_ms);
        let report = serde_json::to_vec(&PublishedReport { node, problems });
        app.cluster
            .publish_report(report.expect("a report is serializable").into());
    });
}
