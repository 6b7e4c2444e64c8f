//! Requests to the Kubernetes API server, authenticated by the pod's service account.

use crate::CliError;
use clap::Args;
use conclave_identity::jwt::{ProviderClients, ProviderResponse, ProviderUrl};
use reqwest::{
    Method, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE},
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{fs, path::PathBuf, time::Duration};
use tokio::time::Instant;
use zeroize::Zeroizing;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub(super) struct ApiOptions {
    /// The address of the Kubernetes API server. Default: the one in the pod's environment.
    #[arg(long, value_name = "URL")]
    kubernetes: Option<String>,
    /// The directory with the service account's token, ca.crt and namespace.
    #[arg(
        long,
        value_name = "DIR",
        default_value = "/var/run/secrets/kubernetes.io/serviceaccount"
    )]
    account_dir: PathBuf,
}

/// A client for the objects in the service account's namespace.
pub(super) struct ApiClient {
    address: String,
    account_dir: PathBuf,
    calls: ProviderClients,
}

/// The API group and version of a resource, as a path.
#[derive(Clone, Copy)]
pub(super) struct ApiGroup(&'static str);

pub(super) const CORE: ApiGroup = ApiGroup("api/v1");
pub(super) const APPS: ApiGroup = ApiGroup("apis/apps/v1");

impl ApiClient {
    pub(super) fn new(options: &ApiOptions) -> Result<Self, CliError> {
        let address = match &options.kubernetes {
            Some(address) => address.trim_end_matches('/').to_owned(),
            None => address_from_environment()?,
        };
        Ok(Self {
            address,
            account_dir: options.account_dir.clone(),
            calls: ProviderClients::default(),
        })
    }

    /// Reads an object. `None`: it does not exist.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        group: ApiGroup,
        path: &str,
    ) -> Result<Option<T>, String> {
        let (site, response) = self.request(Method::GET, group, path, None).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        response
            .read(&site)
            .map(Some)
            .map_err(|error| format!("{path}: {error}"))
    }

    /// Sends a JSON body, as a merge patch if the method is PATCH.
    pub(super) async fn write(&self, method: Method, path: &str, body: &Value) -> Result<(), String> {
        let (site, response) = self.request(method, CORE, path, Some(body)).await?;
        response
            .succeeded(&site)
            .map(drop)
            .map_err(|error| error.to_string())
    }

    async fn request(
        &self,
        method: Method,
        ApiGroup(group): ApiGroup,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(ProviderUrl, ProviderResponse), String> {
        // Read for each request, because Kubernetes rotates the token and the CA.
        let read = |name: &str| {
            let path = self.account_dir.join(name);
            let text = fs::read_to_string(&path).map(Zeroizing::new);
            text.map_err(|error| format!("{}: {error}", path.display()))
        };
        let (namespace, ca, token) = (read("namespace")?, read("ca.crt")?, read("token")?);
        let url = format!("{}/{group}/namespaces/{}/{path}", self.address, namespace.trim());
        let site = ProviderUrl::new(&url, &ca).map_err(|error| error.to_string())?;
        let bearer = Zeroizing::new(format!("Bearer {}", conclave_types::credential::trim(&token)));
        let content_type = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let response = self.calls.ask(
            &site,
            method,
            |request| {
                let request = request.header(AUTHORIZATION, bearer.as_str());
                match body {
                    Some(body) => request.header(CONTENT_TYPE, content_type).body(body.to_string()),
                    None => request,
                }
            },
            Instant::now() + REQUEST_TIMEOUT,
        );
        let response = response.await.map_err(|error| error.to_string())?;
        Ok((site, response))
    }
}

fn address_from_environment() -> Result<String, CliError> {
    let variable = |name: &str| {
        std::env::var(name)
            .map_err(|_| CliError::Usage(format!("{name} is not set: outside a pod, pass --kubernetes")))
    };
    let (host, port) = (
        variable("KUBERNETES_SERVICE_HOST")?,
        variable("KUBERNETES_SERVICE_PORT")?,
    );
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    Ok(format!("https://{host}:{port}"))
}
