//! Requests the temporary keys of a web identity, container or instance role. No error quotes a response with keys.

use super::AccessKey;
use crate::{CliError, login::method::read_secret};
use bytes::Bytes;
use conclave_client::ClientError;
use conclave_outbound::{ServerTrust, describe, read_body, server_client_builder};
use conclave_types::credential;
use reqwest::{
    Client, RequestBuilder, StatusCode, Url,
    header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue},
};
use serde::Deserialize;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use zeroize::{Zeroize, Zeroizing};

const RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Outside EC2 nothing responds, and a person is waiting.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(2);
const INSTANCE_ROLES_PATH: &str = "/latest/meta-data/iam/security-credentials/";

/// A role that is assumed with a JWT, as on EKS.
pub(super) struct WebIdentity {
    pub endpoint: Url,
    pub ca_path: Option<PathBuf>,
    pub token_file: PathBuf,
    pub role_arn: String,
    pub session_name: String,
}

/// The role of an ECS task, or of EKS Pod Identity.
pub(super) struct Container {
    pub url: Url,
    pub ca_path: Option<PathBuf>,
    /// It overrides `token`.
    pub token_file: Option<PathBuf>,
    pub token: Option<Zeroizing<String>>,
}

/// The role of an EC2 instance, through version 2 of the metadata service.
pub(super) struct Instance {
    pub endpoint: Url,
}

/// The keys in a response, in XML or JSON.
#[derive(Deserialize, Zeroize)]
#[serde(rename_all = "PascalCase")]
struct Keys {
    access_key_id: String,
    secret_access_key: String,
    #[serde(alias = "Token")]
    session_token: String,
}

/// A server that issues keys.
struct Issuer {
    client: Client,
    /// Such as `STS`.
    name: &'static str,
}

impl WebIdentity {
    pub(super) async fn access_key(self, timeout: Duration) -> Result<AccessKey, CliError> {
        #[derive(Deserialize)]
        struct Response {
            #[serde(rename = "AssumeRoleWithWebIdentityResult")]
            result: Assumption,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Assumption {
            credentials: Keys,
        }
        let token = read_token_file(&self.token_file)?;
        let body = form_urlencoded::Serializer::new(String::new())
            .append_pair("Action", "AssumeRoleWithWebIdentity")
            .append_pair("Version", "2011-06-15")
            .append_pair("RoleArn", &self.role_arn)
            .append_pair("RoleSessionName", &self.session_name)
            // The shortest that STS allows.
            .append_pair("DurationSeconds", "900")
            .append_pair("WebIdentityToken", credential::trim(&token))
            .finish();
        let issuer = Issuer::new("STS", &self.endpoint, self.ca_path.as_deref(), timeout)?;
        let request = issuer.client.post(self.endpoint);
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let body = Bytes::from_owner(Zeroizing::new(body.into_bytes()));
        let text = issuer.send(request.body(body)).await?;
        let response = quick_xml::de::from_str::<Response>(&text).ok();
        issuer.access_key(response.map(|response| response.result.credentials))
    }
}

impl Container {
    pub(super) async fn access_key(self, timeout: Duration) -> Result<AccessKey, CliError> {
        let name = "the container's credentials endpoint";
        let issuer = Issuer::new(name, &self.url, self.ca_path.as_deref(), timeout)?;
        let mut request = issuer.client.get(self.url);
        let file_token = self.token_file.as_deref().map(read_token_file).transpose()?;
        if let Some(token) = file_token.or(self.token) {
            let invalid =
                || CliError::Invalid("the container's authorization token is not one line of text".into());
            request = request.header(AUTHORIZATION, secret_header(&token).ok_or_else(invalid)?);
        }
        let text = issuer.send(request).await?;
        issuer.access_key(serde_json::from_str(&text).ok())
    }
}

impl Instance {
    pub(super) async fn access_key(self, timeout: Duration) -> Result<AccessKey, CliError> {
        let name = "the instance metadata service";
        let issuer = Issuer::new(name, &self.endpoint, None, timeout.min(INSTANCE_TIMEOUT))?;
        let url = |path: &str| format!("{}{path}", self.endpoint.as_str().trim_end_matches('/'));
        let keys = async {
            let request = issuer.client.put(url("/latest/api/token"));
            let request = request.header("x-aws-ec2-metadata-token-ttl-seconds", "60");
            let token =
                secret_header(&issuer.send(request.body("")).await?).ok_or_else(|| issuer.garbled())?;
            let get = |path: &str| {
                let request = issuer.client.get(url(path));
                issuer.send(request.header("x-aws-ec2-metadata-token", token.clone()))
            };
            let roles = get(INSTANCE_ROLES_PATH).await?;
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"+=,.@_-".contains(&byte);
            let role = roles.lines().next().filter(|role| role.bytes().all(is_allowed));
            let text = get(&format!(
                "{INSTANCE_ROLES_PATH}{}",
                role.ok_or_else(|| issuer.garbled())?
            ))
            .await?;
            issuer.access_key(serde_json::from_str(&text).ok())
        };
        let advice = "No keys are in variables, a profile or a container role either; `conclave login --help` lists the sources";
        keys.await.map_err(|error| match error {
            CliError::Client(ClientError::Unavailable(reason)) => {
                ClientError::Unavailable(format!("{reason}. {advice}")).into()
            }
            error => CliError::Other(format!("{error}. {advice}")),
        })
    }
}

impl Issuer {
    fn new(
        name: &'static str,
        url: &Url,
        ca_path: Option<&Path>,
        timeout: Duration,
    ) -> Result<Self, CliError> {
        let trust = ServerTrust::from_file(ca_path);
        let trust = trust.map_err(|error| CliError::Usage(format!("AWS_CA_BUNDLE: {error}")))?;
        let mut builder = server_client_builder(url, trust).timeout(timeout);
        if url.scheme() == "http" {
            // A proxy would see the keys, or return those of its own host.
            builder = builder.no_proxy();
        }
        let client = builder
            .build()
            .map_err(|error| CliError::Other(describe(error)))?;
        Ok(Self { client, name })
    }

    /// The body of a successful response.
    async fn send(&self, request: RequestBuilder) -> Result<Zeroizing<String>, CliError> {
        let message = |reason: &str| format!("cannot get AWS keys from {}: {reason}", self.name);
        let unavailable =
            |error: reqwest::Error| ClientError::Unavailable(message(&describe(error.without_url())));
        let response = request.send().await.map_err(unavailable)?;
        let status = response.status();
        let body = read_body(response, RESPONSE_BYTES_MAX)
            .await
            .map_err(unavailable)?;
        let text = body.as_ref().and_then(|body| str::from_utf8(body).ok());
        if status.is_success() {
            return Ok(Zeroizing::new(text.ok_or_else(|| self.garbled())?.to_owned()));
        }
        let reason = text.and_then(sts_error).unwrap_or_default();
        let message = message(&format!("it returned {status}{reason}"));
        match status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            true => Err(ClientError::Unavailable(message).into()),
            false => Err(CliError::Other(message)),
        }
    }

    fn access_key(&self, keys: Option<Keys>) -> Result<AccessKey, CliError> {
        let keys = Zeroizing::new(keys.ok_or_else(|| self.garbled())?);
        let token = Some(keys.session_token.as_str()).filter(|token| !token.is_empty());
        AccessKey::new(self.name, &keys.access_key_id, &keys.secret_access_key, token)
    }

    fn garbled(&self) -> CliError {
        CliError::Other(format!(
            "cannot get AWS keys from {}: its response has an unexpected format",
            self.name
        ))
    }
}

/// The code and the message of an error of STS, in parentheses.
fn sts_error(text: &str) -> Option<String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Response {
        error: Detail,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Detail {
        code: String,
        message: String,
    }
    let Detail { code, message } = quick_xml::de::from_str::<Response>(text).ok()?.error;
    Some(format!(" ({code:.64}: {message:.300})"))
}

fn read_token_file(path: &Path) -> Result<Zeroizing<String>, CliError> {
    // With the directory, a file named `-` is not standard input.
    let path = if path == Path::new("-") {
        Path::new("./-")
    } else {
        path
    };
    read_secret(Some(path), "Token")
}

fn secret_header(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(credential::trim(text)).ok()?;
    value.set_sensitive(true);
    Some(value)
}
