//! What a scrape gets. How something stands is looked up when it is asked for; only what happens is counted
//! as it happens, so that metrics cost requests next to nothing.

use conclave_audit::AuditRoom;
use conclave_cluster::node::Cluster;
use conclave_process::telemetry;
use conclave_seal::Sealer;
use conclave_server::Tls;
use conclave_service::{metric_definitions as metrics, stream::Streams};
use metrics_exporter_prometheus::PrometheusHandle;
use std::{sync::Arc, time::Duration};
use tokio::time::interval;
use tokio_util::sync::CancellationToken;

/// How often durations that were noted are counted into their buckets: until then each takes memory.
const COUNT_EVERY: Duration = Duration::from_secs(5);

/// The metrics of this process.
pub struct Exposition {
    prometheus: PrometheusHandle,
    process: metrics_process::Collector,
    tls: Arc<Tls>,
}

impl Exposition {
    pub fn new(prometheus: PrometheusHandle, tls: Arc<Tls>) -> Self {
        let process = metrics_process::Collector::default();
        process.describe();
        Self {
            prometheus,
            process,
            tls,
        }
    }

    /// The names in the API's certificate: scrapers ask this node by them as well.
    pub fn names(&self) -> Vec<String> {
        self.tls.in_use().names.clone()
    }

    /// Keeps memory bounded though nobody scrapes, until `stop` is cancelled.
    pub async fn keep_small(&self, stop: CancellationToken) {
        let mut ticks = interval(COUNT_EVERY);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = ticks.tick() => self.prometheus.run_upkeep(),
            }
        }
    }

    /// Updates the gauges and renders all metrics. It blocks.
    pub(super) fn render(&self, cluster: &Cluster, sealer: &Sealer, streams: &Streams) -> String {
        metrics::show_node(&cluster.status().borrow());
        let data_key_made_ms = sealer.data_key_made_ms();
        metrics::show_seal(&sealer.status().borrow(), data_key_made_ms);
        metrics::show_certificate(self.tls.in_use().expires);
        metrics::show_log(telemetry::dropped_lines());
        metrics::show_streams(streams.count(), streams.lag_records());
        // Damage is found, and told, by the node itself.
        if let Ok(room) = AuditRoom::of(&cluster.view()) {
            metrics::show_audit(&room);
        }
        cluster.show_metrics();
        self.process.collect();
        self.prometheus.render()
    }
}
