//! Requests the ID token of a GitHub Actions job, from the address that the runner puts into the environment.

use crate::CliError;
use conclave_client::{ClientError, KeyedClient};
use reqwest::Url;
use serde::Deserialize;
use std::{env, time::Duration};
use zeroize::Zeroizing;

const URL_VARIABLE: &str = "ACTIONS_ID_TOKEN_REQUEST_URL";
const TOKEN_VARIABLE: &str = "ACTIONS_ID_TOKEN_REQUEST_TOKEN";
/// A program that has these variables can request ID tokens for any audience.
pub(super) const VARIABLES: [&str; 2] = [URL_VARIABLE, TOKEN_VARIABLE];

#[derive(Deserialize)]
struct IdTokenResponse {
    value: String,
}

/// Returns a new ID token. Each is valid for only a few minutes.
pub(super) async fn request_id_token(
    audience: &str,
    timeout: Duration,
) -> Result<Zeroizing<String>, CliError> {
    let read = |name: &str| {
        let value = env::var(name).ok().filter(|value| !value.is_empty());
        value.map(Zeroizing::new).ok_or_else(|| {
            CliError::Usage(format!(
                "--github-audience needs {name}, which GitHub Actions sets in a job with `permissions: id-token: write`"
            ))
        })
    };
    let (address, request_token) = (read(URL_VARIABLE)?, read(TOKEN_VARIABLE)?);
    let invalid_url = || CliError::Usage(format!("{URL_VARIABLE} must be an https URL"));
    let mut url = Url::parse(&address).map_err(|_| invalid_url())?;
    url.query_pairs_mut().append_pair("audience", audience);
    let client = KeyedClient::of_server(&url.origin().ascii_serialization(), None, false, timeout);
    let authorization = Zeroizing::new(format!("Bearer {}", request_token.as_str()));
    let client = client
        .map_err(|_| invalid_url())?
        .presenting("authorization", &authorization)
        .ok_or_else(|| CliError::Usage(format!("{TOKEN_VARIABLE} must hold exactly one token")))?;
    // The whole URL is passed, because a path that starts with two slashes would be read as a host.
    let response = client.get(url.as_str()).await;
    match response.and_then(|response| response.expect::<IdTokenResponse>()) {
        Ok(response) => Ok(Zeroizing::new(response.value)),
        Err(ClientError::Unavailable(reason)) => {
            Err(ClientError::Unavailable(format!("GitHub Actions issued no ID token: {reason}")).into())
        }
        Err(error) => Err(CliError::Other(format!(
            "GitHub Actions issued no ID token: {error}"
        ))),
    }
}
