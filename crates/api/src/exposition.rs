//! Renders the Prometheus metrics. Gauges are computed at scrape time and only events are counted as they
//! happen, so metrics add almost no cost to requests.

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

/// How often recorded durations are folded into histogram buckets. Until then each one takes memory.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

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

    /// The names in the API certificate, which the metrics listener also accepts as `Host`.
    pub fn names(&self) -> Vec<String> {
        self.tls.in_use().names.clone()
    }

    /// Keeps the histograms' memory bounded even without scrapes, until `stop` is cancelled.
    pub async fn keep_small(&self, stop: CancellationToken) {
        let mut ticks = interval(UPKEEP_INTERVAL);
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
        // Read errors are ignored here, because the node detects and reports corruption itself.
        if let Ok(room) = AuditRoom::of(&cluster.view()) {
            metrics::show_audit(&room);
        }
        cluster.show_metrics();
        self.process.collect();
        self.prometheus.render()
    }
}
