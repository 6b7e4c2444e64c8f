//! `conclave health`: whether nodes serve, for whatever watches over their processes.

use super::{Failure, connection::Connection, output::Format};
use clap::Args;
use conclave_client::ClientError;
use serde_json::json;
use std::time::Duration;

/// Shows each known node's state, as load balancers see it. Needs no right and leaves no record. Exit
/// code 6 when a node does not serve, 4 when nothing is wrong but that the client certificate is refused.
#[derive(Args, Debug)]
pub struct Health {
    #[command(flatten)]
    connection: Connection,
}

impl Health {
    pub async fn run(self, format: Format) -> Result<(), Failure> {
        let client = self.connection.client()?;
        let timeout = self.connection.timeout().min(NODE_TIMEOUT);
        let asked = (0..client.addresses().len()).map(|position| {
            let node = client.at(position).with_timeout(timeout);
            async move { node.health().await }
        });
        let answers = futures::future::join_all(asked).await;
        let addresses = client.addresses().map(|url| url.as_str().trim_end_matches('/'));
        let mut complaints = Vec::new();
        let mut is_only_refused = true;
        for (address, answer) in addresses.zip(answers) {
            match answer {
                Ok(health) => {
                    let line = json!({"address": address, "state": health.state});
                    let state = line["state"].as_str().unwrap_or_default();
                    format.print(&line, || format!("{address} {state}"))?;
                    if !health.state.serves() {
                        is_only_refused = false;
                        complaints.push(format!("{address} does not serve: {state}"));
                    }
                }
                Err(error) => {
                    let line = json!({"address": address, "error": error.to_string()});
                    // Nothing else is denied here.
                    let is_refused = matches!(error, ClientError::Denied(_));
                    is_only_refused &= is_refused;
                    let state = if is_refused {
                        "refuses the client certificate"
                    } else {
                        "no answer"
                    };
                    format.print(&line, || format!("{address} {state}"))?;
                    complaints.push(match error {
                        // These name the node themselves.
                        ClientError::Denied(reason)
                        | ClientError::Unavailable(reason)
                        | ClientError::OutcomeUnknown(reason) => reason,
                        other => format!("{address}: {other}"),
                    });
                }
            }
        }
        let complaint = complaints.join("; ");
        match (complaints.is_empty(), is_only_refused) {
            (true, _) => Ok(()),
            (false, true) => Err(ClientError::Denied(complaint).into()),
            (false, false) => Err(ClientError::Unavailable(complaint).into()),
        }
    }
}

/// Whoever watches asks again soon, and wants to know by then.
const NODE_TIMEOUT: Duration = Duration::from_secs(5);
