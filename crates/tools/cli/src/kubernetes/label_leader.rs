//! `conclave kubernetes label-leader`: the sidecar that labels a pod with its node's role.

use super::api::{ApiClient, ApiOptions};
use crate::{CliError, connection::Connection};
use clap::Args;
use conclave_client::Client;
use reqwest::Method;
use serde_json::json;
use std::time::Duration;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, MissedTickBehavior, interval},
};

/// Keep a pod's `conclave/role` label up to date
///
/// The label is the node's role, such as `leader` or `follower`, so that a Service can select the leader.
/// Runs until it is stopped.
#[derive(Args, Debug)]
pub(super) struct LabelLeader {
    /// The node's pod
    #[arg(long, env = "POD_NAME", value_name = "NAME")]
    pod: String,
    #[command(flatten)]
    api: ApiOptions,
    #[command(flatten)]
    connection: Connection,
}

/// How often the node is polled.
const INTERVAL: Duration = Duration::from_secs(1);
/// An unchanged label is rewritten at this interval, because something else may have changed it.
const REWRITE_INTERVAL: Duration = Duration::from_secs(60);

impl LabelLeader {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let client = self.connection.client()?.at(0).with_timeout(INTERVAL);
        let api = ApiClient::new(&self.api)?;
        let mut stop = signal(SignalKind::terminate()).map_err(|error| CliError::Other(error.to_string()))?;
        let (mut last_label, mut has_failed) = (None, false);
        let mut ticker = interval(INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                _ = ticker.tick() => {}
                _ = stop.recv() => return Ok(()),
            }
            let role = role(&client).await;
            let is_written = |(last, write_time): &(String, Instant)| {
                *last == role && write_time.elapsed() < REWRITE_INTERVAL
            };
            if last_label.as_ref().is_some_and(is_written) {
                continue;
            }
            match self.label(&api, &role).await {
                Ok(()) => {
                    crate::output::print_stderr(&format!("conclave: {} is labelled {role}", self.pod));
                    (last_label, has_failed) = (Some((role, Instant::now())), false);
                }
                // The next tick retries. Report the error only once.
                Err(reason) if !has_failed => {
                    crate::output::print_stderr(&format!(
                        "conclave: {} could not be labelled {role} yet: {reason}",
                        self.pod
                    ));
                    has_failed = true;
                }
                Err(_) => {}
            }
        }
    }

    async fn label(&self, api: &ApiClient, role: &str) -> Result<(), String> {
        // Permission to patch the pod itself would allow changing its image; the status subresource does not.
        let patch = json!({ "metadata": { "labels": { "conclave/role": role } } });
        api.write(Method::PATCH, &format!("pods/{}/status", self.pod), &patch)
            .await
    }
}

/// The node's state, as its health route reports it.
async fn role(client: &Client) -> String {
    let state = client.health().await.ok().map(|health| json!(health.state));
    let state = state.as_ref().and_then(|state| state.as_str());
    state.unwrap_or("unknown").to_owned()
}
