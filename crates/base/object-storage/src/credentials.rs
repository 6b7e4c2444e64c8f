//! AWS credentials from the one source that `aws.credentials` names.
//!
//! Invariant: there is no default source and no chain of fallbacks. `object_store` turns to the instance metadata
//! service whenever its settings are incomplete, so each source is checked for completeness here first.

use super::{
    credentials_file::CredentialsFile,
    endpoint::service_url,
    http_client::{PreparedClient, parse_endpoint},
    stored_key::StoredKey,
};
use conclave_config::{AwsCredentialSource, AwsSection};
use conclave_types::credential;
use object_store::{
    RetryConfig, StaticCredentialProvider,
    aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredential, AwsCredentialProvider},
    client::{HttpRequest, HttpRequestBody},
};
use reqwest::{Request, Url};
use sha2::{Digest, Sha256};
use std::{path::Path, sync::Arc, time::Duration};

/// A source of AWS credentials. Temporary credentials are cached until shortly before they expire.
#[derive(Clone, Debug)]
pub struct AwsCredentials {
    pub(super) provider: AwsCredentialProvider,
    file: Option<CredentialsFile>,
}

/// Why AWS cannot be used. No message contains a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AwsError {
    /// A key or environment variable is missing or invalid. The message starts with its name.
    #[error("{0}")]
    Setting(String),
    /// A file that the configuration names is missing or invalid.
    #[error("{0}")]
    File(String),
    /// The source did not return credentials. It may do so later.
    #[error("cannot get AWS credentials: {0}")]
    Unavailable(String),
}

/// Looks up an environment variable.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

const EC2_METADATA_ENDPOINT: &str = "http://169.254.169.254";
const ECS_CREDENTIALS_ENDPOINT: &str = "http://169.254.170.2";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

impl AwsCredentials {
    /// Prepares the configured source. This does not use the network, and needs no async runtime.
    pub fn new(aws: &AwsSection) -> Result<Self, AwsError> {
        Self::in_environment(aws, &process_variable)
    }

    /// Credentials that are this access key. The copy of the secret is wiped when they are dropped.
    pub fn from_key(key_id: &str, secret_key: &str) -> Self {
        Self {
            provider: Arc::new(StoredKey::new(key_id, secret_key, None)),
            file: None,
        }
    }

    /// Like [`Self::from_key`], for temporary credentials. They are not refreshed.
    pub fn from_session(key_id: &str, secret_key: &str, token: &str) -> Self {
        Self {
            provider: Arc::new(StoredKey::new(key_id, secret_key, Some(token))),
            file: None,
        }
    }

    /// Reads the credentials file, if that is the source. For `config check`.
    pub fn check_file(&self) -> Result<(), AwsError> {
        match &self.file {
            Some(file) => file.read().map(drop).map_err(AwsError::File),
            None => Ok(()),
        }
    }

    /// Signs a request with Signature Version 4. Set its body and headers first; the body must not be a stream.
    pub async fn sign(&self, request: &mut Request, service: &str, region: &str) -> Result<(), AwsError> {
        let unavailable_error =
            |error: object_store::Error| AwsError::Unavailable(conclave_outbound::chain(&error));
        let credential = self.provider.get_credential().await.map_err(unavailable_error)?;
        // The signer panics on text that a header cannot carry.
        let parts = [Some(&credential.key_id), credential.token.as_ref()];
        let mut parts = parts.into_iter().flatten();
        if !parts.all(|part| is_word(part)) || !is_word(region) {
            return Err(AwsError::Unavailable(
                "the key ID, session token or region is not printable ASCII".to_owned(),
            ));
        }
        // The signer gets only the body's hash, because the body may hold a key and a copy would not be wiped.
        let body = request.body().and_then(|body| body.as_bytes());
        let sha256: [u8; 32] = Sha256::digest(body.unwrap_or_default()).into();
        let mut signed_request = HttpRequest::new(HttpRequestBody::empty());
        *signed_request.method_mut() = request.method().clone();
        *signed_request.headers_mut() = request.headers().clone();
        let uri = request.url().as_str().parse();
        *signed_request.uri_mut() =
            uri.map_err(|_| AwsError::Setting("the endpoint is not a valid URL".to_owned()))?;
        let authorizer = AwsAuthorizer::new(&credential, service, region);
        authorizer
            .try_authorize(&mut signed_request, Some(&sha256[..]))
            .map_err(unavailable_error)?;
        *request.headers_mut() = signed_request.into_parts().0.headers;
        Ok(())
    }

    pub(super) fn in_environment(aws: &AwsSection, variable: Environment<'_>) -> Result<Self, AwsError> {
        if let Some((key, message)) = aws.problems().first() {
            return Err(AwsError::Setting(format!("{key}: {message}")));
        }
        let require = |name: &str| {
            variable(name).ok_or_else(|| {
                AwsError::Setting(format!(
                    "aws.credentials: this source needs the environment variable {name}"
                ))
            })
        };
        let builder = AmazonS3Builder::new();
        let (builder, endpoint) = match (aws.credentials, &aws.credentials_file) {
            (None, _) | (Some(AwsCredentialSource::File), None) => {
                return Err(AwsError::Setting(
                    "aws.credentials: is required, and has no default: choose \"environment\", \"file\", \
                     \"web-identity\", \"container\" or \"instance\""
                        .to_owned(),
                ));
            }
            (Some(AwsCredentialSource::File), Some(path)) => {
                return Ok(Self::from_file(path, aws.profile.as_deref()));
            }
            (Some(AwsCredentialSource::Environment), _) => {
                let word = |name: &str| {
                    let word = credential::parse(&require(name)?).map(str::to_owned);
                    word.ok_or_else(|| {
                        AwsError::Setting(format!("{name}: is not one word of printable ASCII"))
                    })
                };
                let token = variable("AWS_SESSION_TOKEN").map(|_| word("AWS_SESSION_TOKEN"));
                let provider = Arc::new(StaticCredentialProvider::new(AwsCredential {
                    key_id: word("AWS_ACCESS_KEY_ID")?,
                    secret_key: word("AWS_SECRET_ACCESS_KEY")?,
                    token: token.transpose()?,
                }));
                return Ok(Self { provider, file: None });
            }
            (Some(AwsCredentialSource::WebIdentity), _) => {
                let endpoint = sts_endpoint(aws, variable)?;
                let session = variable("AWS_ROLE_SESSION_NAME").unwrap_or_else(|| "conclave".to_owned());
                let builder = builder
                    .with_config(
                        AmazonS3ConfigKey::WebIdentityTokenFile,
                        require("AWS_WEB_IDENTITY_TOKEN_FILE")?,
                    )
                    .with_config(AmazonS3ConfigKey::RoleArn, require("AWS_ROLE_ARN")?)
                    .with_config(AmazonS3ConfigKey::RoleSessionName, session)
                    .with_config(AmazonS3ConfigKey::StsEndpoint, endpoint.as_str());
                (builder, endpoint)
            }
            (Some(AwsCredentialSource::Container), _) => {
                const RELATIVE: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
                const FULL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
                if let Some(path) = variable(RELATIVE).filter(|path| path.starts_with('/')) {
                    let endpoint = parse_endpoint(RELATIVE, ECS_CREDENTIALS_ENDPOINT)?;
                    let key = AmazonS3ConfigKey::ContainerCredentialsRelativeUri;
                    (builder.with_config(key, path), endpoint)
                } else {
                    let endpoint = parse_endpoint(FULL, &require(FULL)?)?;
                    let token_file = require("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")?;
                    let builder = builder
                        .with_config(AmazonS3ConfigKey::ContainerCredentialsFullUri, endpoint.as_str())
                        .with_config(AmazonS3ConfigKey::ContainerAuthorizationTokenFile, token_file);
                    (builder, endpoint)
                }
            }
            (Some(AwsCredentialSource::Instance), _) => {
                let endpoint = aws.metadata_endpoint.as_deref().unwrap_or(EC2_METADATA_ENDPOINT);
                let endpoint = parse_endpoint("aws.metadata_endpoint", endpoint)?;
                let base = endpoint.as_str().trim_end_matches('/');
                (builder.with_metadata_endpoint(base), endpoint)
            }
        };
        Self::temporary(aws, builder, &endpoint)
    }

    pub(super) fn from_file(path: &Path, profile: Option<&str>) -> Self {
        let file = CredentialsFile {
            path: path.to_owned(),
            profile: profile.unwrap_or("default").to_owned(),
        };
        Self {
            provider: Arc::new(file.clone()),
            file: Some(file),
        }
    }

    /// A source that requests temporary credentials from `endpoint`. `object_store` exposes these sources only as part
    /// of a bucket's client, so this builds one that is never used.
    fn temporary(aws: &AwsSection, builder: AmazonS3Builder, endpoint: &Url) -> Result<Self, AwsError> {
        let is_local = aws.credentials != Some(AwsCredentialSource::WebIdentity);
        let client = PreparedClient::new(endpoint, ("aws.authority", aws.authority.as_deref()), |client| {
            // A proxy would see the credentials, or return those of its own host.
            let client = if is_local { client.no_proxy() } else { client };
            client.timeout(REQUEST_TIMEOUT)
        })?;
        let retry = RetryConfig {
            max_retries: 2,
            retry_timeout: REQUEST_TIMEOUT,
            ..RetryConfig::default()
        };
        let builder = builder.with_bucket_name("unused").with_retry(retry);
        let bucket = builder.with_http_connector(client).build();
        let bucket = bucket.map_err(|error| AwsError::Setting(format!("aws.credentials: {error}")))?;
        Ok(Self {
            provider: bucket.credentials().clone(),
            file: None,
        })
    }
}

/// The region from `aws.region`, `AWS_REGION` or `AWS_DEFAULT_REGION`.
pub fn configured_region(aws: &AwsSection) -> Result<Option<String>, AwsError> {
    region_in(aws, &process_variable)
}

pub(super) fn region_in(aws: &AwsSection, variable: Environment<'_>) -> Result<Option<String>, AwsError> {
    let region = aws.region.clone().or_else(|| variable("AWS_REGION"));
    let region = region.or_else(|| variable("AWS_DEFAULT_REGION"));
    // The region becomes part of a host name.
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    match region {
        Some(name) if !is_name(&name) => Err(AwsError::Setting(format!(
            "aws.region: {name:?} is not the name of a region, such as \"eu-west-1\""
        ))),
        region => Ok(region),
    }
}

/// An environment variable of this process. An empty one counts as unset.
pub(super) fn process_variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.trim().is_empty())
}

fn sts_endpoint(aws: &AwsSection, variable: Environment<'_>) -> Result<Url, AwsError> {
    let text = match (&aws.sts_endpoint, region_in(aws, variable)?) {
        (Some(endpoint), _) => endpoint.clone(),
        (None, Some(region)) => service_url("sts", &region),
        (None, None) => {
            return Err(AwsError::Setting(
                "aws.region: is required with aws.credentials = \"web-identity\"".to_owned(),
            ));
        }
    };
    let endpoint = parse_endpoint("aws.sts_endpoint", &text)?;
    if endpoint.scheme() != "https" {
        return Err(AwsError::Setting(
            "aws.sts_endpoint: must be an https:// URL".to_owned(),
        ));
    }
    Ok(endpoint)
}

fn is_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(aws: &AwsSection, variables: &[(&str, &str)]) -> String {
        let variable = |name: &str| {
            let variable = variables.iter().find(|(key, _)| *key == name);
            variable.map(|(_, value)| (*value).to_owned())
        };
        AwsCredentials::in_environment(aws, &variable)
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn the_default_sts_host_is_in_the_partition_of_the_region() {
        let region = |name: &str| (name == "AWS_REGION").then(|| "cn-north-1".to_owned());
        let url = sts_endpoint(&AwsSection::default(), &region).unwrap();
        assert_eq!(url.as_str(), "https://sts.cn-north-1.amazonaws.com.cn/");
    }

    /// Constructing a source sends nothing, so this test could not reach a metadata service even if it failed.
    #[test]
    fn an_incomplete_source_is_an_error_and_never_falls_back() {
        use AwsCredentialSource::{Container, Environment, File, WebIdentity};
        let keys = [("AWS_ACCESS_KEY_ID", "A"), ("AWS_SECRET_ACCESS_KEY", "a")];
        let full_uri = [("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1/keys")];
        let token_file = [("AWS_WEB_IDENTITY_TOKEN_FILE", "token")];
        for (credentials, variables, missing) in [
            (None, &keys[..], "has no default"),
            (Some(Environment), &keys[..1], "AWS_SECRET_ACCESS_KEY"),
            (Some(File), &keys[..], "aws.credentials_file"),
            (Some(WebIdentity), &keys[..], "AWS_WEB_IDENTITY_TOKEN_FILE"),
            (Some(WebIdentity), &token_file[..], "AWS_ROLE_ARN"),
            (Some(Container), &keys[..], "AWS_CONTAINER_CREDENTIALS_FULL_URI"),
            (
                Some(Container),
                &full_uri[..],
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ),
        ] {
            let aws = AwsSection {
                credentials,
                region: Some("eu-west-1".to_owned()),
                ..AwsSection::default()
            };
            let message = error(&aws, variables);
            assert!(message.contains(missing), "{credentials:?}: {message}");
        }
    }
}
