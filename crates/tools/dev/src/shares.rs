//! Initializes and unseals a development cluster with a Shamir seal. The unseal keys are stored in its
//! directory, so that every start can unseal it.

use super::{DevError, Layout, NodeLayout, Seal, readiness, write_private};
use conclave_outbound as outbound;
use serde_json::{Value, json};
use std::{
    fs,
    io::ErrorKind,
    path::Path,
    time::{Duration, Instant},
};

/// The defaults of `vault operator init`.
const SHARES: u8 = 5;
const THRESHOLD: u8 = 3;

const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Initializes a new cluster, unseals each sealed node, and returns the unseal keys. Returns no keys for a
/// cluster with a key file.
///
/// # Errors
/// The cluster is not unsealed within `time`. The message says why.
pub async fn unseal_with_shares(layout: &Layout, time: Duration) -> Result<Vec<String>, DevError> {
    if layout.seal() != Seal::Shamir {
        return Ok(Vec::new());
    }
    let (operator, deadline) = (OperatorClient::from_layout(layout)?, Instant::now() + time);
    let path = layout.unseal_keys();
    let keys = match read_stored_keys(&path)? {
        Some(keys) => keys,
        None => {
            let first = &layout.nodes()[0];
            let init_result = retry_until(deadline, async || operator.initialize(first).await).await;
            // If an earlier run was stopped between initializing and storing the keys, they are lost.
            let hint = |DevError(reason)| {
                DevError(format!(
                    "{reason}; if its unseal keys are lost, recreate the cluster with --fresh"
                ))
            };
            let keys = init_result.map_err(hint)?;
            write_private(&path, &json!(keys).to_string())?;
            keys
        }
    };
    for node in layout.nodes() {
        retry_until(deadline, async || operator.unseal(node, &keys).await).await?;
    }
    Ok(keys)
}

fn read_stored_keys(path: &Path) -> Result<Option<Vec<String>>, DevError> {
    match fs::read_to_string(path) {
        Ok(text) => serde_json::from_str(&text).map_err(|error| DevError::at(path, error)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(DevError::at(path, error)),
    }
}

/// Retries until the deadline, because nodes that have just started are not connected yet.
async fn retry_until<T>(
    deadline: Instant,
    mut attempt: impl AsyncFnMut() -> Result<T, String>,
) -> Result<T, DevError> {
    loop {
        match attempt().await {
            Ok(output) => return Ok(output),
            Err(reason) if Instant::now() >= deadline => return Err(DevError(reason)),
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

/// A client of the routes behind `vault operator init` and `vault operator unseal`.
struct OperatorClient(reqwest::Client);

impl OperatorClient {
    fn from_layout(layout: &Layout) -> Result<Self, DevError> {
        let settings = readiness::settings(layout);
        let tls = settings.tls().map_err(|error| DevError(error.to_string()))?;
        let client = outbound::node_client_builder(tls)
            .timeout(super::REQUEST_TIMEOUT)
            .build();
        client.map(Self).map_err(|error| DevError(error.to_string()))
    }

    async fn initialize(&self, node: &NodeLayout) -> Result<Vec<String>, String> {
        let request = json!({ "secret_shares": SHARES, "secret_threshold": THRESHOLD });
        let response = self.send_request(node, "init", request).await?;
        let keys = response["keys_base64"].as_array().into_iter().flatten();
        Ok(keys.filter_map(Value::as_str).map(str::to_owned).collect())
    }

    /// Submits keys until the node is unsealed. Some may have been submitted before.
    async fn unseal(&self, node: &NodeLayout, keys: &[String]) -> Result<(), String> {
        let mut reason = String::new();
        for key in keys {
            match self.send_request(node, "unseal", json!({ "key": key })).await {
                Ok(status) if status["sealed"] == false => return Ok(()),
                Ok(_) => {}
                Err(error) => reason = error,
            }
        }
        Err(format!("{} stays sealed: {reason}", node.name))
    }

    async fn send_request(&self, node: &NodeLayout, path: &str, body: Value) -> Result<Value, String> {
        let url = format!("{}/v1/sys/{path}", node.api());
        let response = self.0.put(url).json(&body).send().await;
        let response = response.map_err(|error| format!("{}: {}", node.name, outbound::describe(error)))?;
        let is_done = response.status().is_success();
        let json: Value = response.json().await.map_err(|error| error.to_string())?;
        if is_done {
            Ok(json)
        } else {
            Err(format!(
                "{}: {}",
                node.name,
                json["errors"][0].as_str().unwrap_or_default()
            ))
        }
    }
}
