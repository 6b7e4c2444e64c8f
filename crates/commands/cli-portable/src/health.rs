//! `conclave health`: the health check for supervisors and probes.

use super::{CliError, connection::Connection, output::Format};
use clap::Args;
use conclave_client::ClientError;
use serde_json::json;
use std::time::Duration;

/// Check each node's health, as a load balancer would
///
/// Requires no permission and is not audited. Exits with 6 if a node is not ready, and with 4 if the only
/// problem is that the client certificate is rejected.
#[derive(Args, Debug)]
pub struct Health {
    #[command(flatten)]
    connection: Connection,
}

impl Health {
    pub async fn run(self, format: Format) -> Result<(), CliError> {
        let client = self.connection.client()?;
        let timeout = self.connection.timeout().min(NODE_TIMEOUT);
        let requests = (0..client.addresses().len()).map(|position| {
            let node = client.at(position).with_timeout(timeout);
            async move { node.health().await }
        });
        let responses = futures::future::join_all(requests).await;
        let addresses = client.addresses().map(|url| url.as_str().trim_end_matches('/'));
        let mut problems = Vec::new();
        let mut is_only_refused = true;
        for (address, response) in addresses.zip(responses) {
            match response {
                Ok(health) => {
                    let line = json!({"address": address, "state": health.state});
                    let state = line["state"].as_str().unwrap_or_default();
                    format.print(&line, || format!("{address} {state}"))?;
                    if !health.state.is_ready() {
                        is_only_refused = false;
                        problems.push(format!("{address} is not ready: {state}"));
                    }
                }
                Err(error) => {
                    let line = json!({"address": address, "error": error.to_string()});
                    // The health route needs no permission, so a denial means a rejected certificate.
                    let is_refused = matches!(error, ClientError::Denied(_));
                    is_only_refused &= is_refused;
                    let state = if is_refused {
                        "refuses the client certificate"
                    } else {
                        super::status::failure_label(&error)
                    };
                    format.print(&line, || format!("{address} {state}"))?;
                    problems.push(match error {
                        // These errors already name the node.
                        ClientError::Denied(reason)
                        | ClientError::Unavailable(reason)
                        | ClientError::OutcomeUnknown(reason) => reason,
                        other => format!("{address}: {other}"),
                    });
                }
            }
        }
        let message = problems.join("; ");
        match (problems.is_empty(), is_only_refused) {
            (true, _) => Ok(()),
            (false, true) => Err(ClientError::Denied(message).into()),
            (false, false) => Err(ClientError::Unavailable(message).into()),
        }
    }
}

/// Short, because a probe needs its result before the next one starts.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
