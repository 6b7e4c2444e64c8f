//! Makes `object_store` send its requests with Conclave's HTTP client, which follows no redirect.

use super::{AwsError, unusable_keys::MarkingClient};
use conclave_outbound::{ServerTrust, server_client_builder};
use object_store::{
    ClientOptions,
    client::{HttpClient, HttpConnector},
};
use reqwest::{Client, ClientBuilder, Url};
use std::path::Path;

/// Hands one prepared client to `object_store`.
#[derive(Clone, Debug)]
pub(super) struct PreparedClient(Client);

impl PreparedClient {
    /// Builds a client for `endpoint`. `ca_path` is the CA file with the name of its setting. `adjust` sets the timeouts.
    pub(super) fn new(
        endpoint: &Url,
        (setting, ca_path): (&str, Option<&Path>),
        adjust: impl FnOnce(ClientBuilder) -> ClientBuilder,
    ) -> Result<Self, AwsError> {
        let trust = ServerTrust::from_file(ca_path);
        let trust = trust.map_err(|error| AwsError::File(format!("{setting}: {error}")))?;
        let client = adjust(server_client_builder(endpoint, trust)).build();
        client
            .map(Self)
            .map_err(|error| AwsError::Setting(conclave_outbound::describe(error)))
    }
}

impl HttpConnector for PreparedClient {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(MarkingClient(self.0.clone())))
    }
}

/// Parses the URL in the setting `name`. The error does not quote it, because it may contain a password.
pub(super) fn parse_endpoint(name: &str, text: &str) -> Result<Url, AwsError> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
            && url.fragment().is_none()
    };
    Url::parse(text).ok().filter(is_plain).ok_or_else(|| {
        AwsError::Setting(format!(
            "{name}: must be an http:// or https:// URL without a user, query or fragment"
        ))
    })
}
