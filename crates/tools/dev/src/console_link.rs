//! The link that logs in to a development cluster's web console.
//!
//! Its fragment, which a browser does not send, has a wrapping token for the root token. Unwrapping works once, so the copy in
//! the terminal or the browser's history is then useless.

use super::{
    DevClusterInfo, DevError,
    token_client::{TokenClient, expect_success, send, text_at},
};
use reqwest::{Method, StatusCode};
use serde_json::json;

const LINK_TTL: &str = "1h";

/// Creates a link to the first node that can issue one. `None` if the console is disabled.
pub async fn console_link(cluster: &DevClusterInfo) -> Result<Option<String>, DevError> {
    let mut result = Ok(None);
    for node in &cluster.nodes {
        result = link_at(&TokenClient::root(cluster, &node.api)?, &cluster.root_token).await;
        if result.is_ok() {
            break;
        }
    }
    result.map_err(|DevError(reason)| DevError(format!("cannot create a link to the console: {reason}")))
}

async fn link_at(client: &TokenClient, root_token: &str) -> Result<Option<String>, DevError> {
    let (status, _) = send(client.request(Method::GET, "conclave/v1/node")).await?;
    if status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let path = "v1/sys/wrapping/wrap";
    let request = client
        .request(Method::POST, path)
        .header("x-vault-wrap-ttl", LINK_TTL);
    let response = expect_success(path, request.json(&json!({ "token": root_token }))).await?;
    let code = text_at(&response, "/wrap_info/token")?;
    Ok(Some(format!("{}/ui/#code={code}", client.address)))
}
