//! A seal key in AWS KMS.
//!
//! A call is `Encrypt` or `Decrypt`, with the context as the encryption context. `Decrypt` names the key, so a ciphertext
//! that was made with another key is rejected even if the credentials may use that key.

use super::{
    WRAPPED_BYTES_MAX,
    http::{self, Reply},
    printable,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use conclave_backoff::Backoff;
use conclave_config::{AwsKmsSeal, AwsSection};
use conclave_object_storage::AwsCredentials;
use conclave_outbound::{ServerTrust, describe, jittered, server_client_builder};
use conclave_seal::{Key, ProviderError, SealProvider};
use futures::future::{BoxFuture, FutureExt};
use reqwest::{StatusCode, Url, header::CONTENT_TYPE};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, path::PathBuf, time::Duration};

/// The one name in the encryption context. Key policies can require it, so it must not change.
const CONTEXT_NAME: &str = "conclave";

/// The variable that overrides the endpoint. `AWS_ENDPOINT_URL` is not used: it often names another vendor's S3, which
/// would then receive the key.
const ENDPOINT_VARIABLE: &str = "AWS_ENDPOINT_URL_KMS";

/// How often a throttled or failed request is repeated, and the first pause. All of it fits into a call's timeout.
const RETRIES_MAX: usize = 3;
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(200);

/// A KMS key, and the credentials that may use it.
pub(super) struct AwsKmsKey {
    arn: String,
    id: String,
    region: String,
    endpoint: Url,
    ca_file: Option<PathBuf>,
    credentials: AwsCredentials,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct KmsRequest<'a> {
    key_id: &'a str,
    encryption_context: BTreeMap<&'a str, String>,
    #[serde(flatten)]
    input: BTreeMap<&'a str, &'a str>,
}

/// The fields that are used of any of the responses.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KmsResponse {
    ciphertext_blob: Option<String>,
    plaintext: Option<String>,
    #[serde(rename = "__type")]
    error_type: Option<String>,
    message: Option<String>,
    /// Not an alias, because a response can have both spellings.
    #[serde(rename = "message")]
    lowercase_message: Option<String>,
}

impl AwsKmsKey {
    pub(super) fn new(settings: &AwsKmsSeal, aws: &AwsSection) -> Result<Self, String> {
        let (partition, region) = settings.partition_and_region()?;
        let variable = std::env::var(ENDPOINT_VARIABLE).ok();
        Ok(Self {
            arn: settings.key.clone(),
            id: format!("awskms:{}", settings.key),
            region: region.to_owned(),
            endpoint: endpoint(
                settings.endpoint.as_deref(),
                partition,
                region,
                variable.as_deref(),
            )?,
            ca_file: aws.authority.clone(),
            credentials: AwsCredentials::new(aws).map_err(|error| error.to_string())?,
        })
    }

    /// Calls `Encrypt` or `Decrypt` with one input field.
    async fn call(
        &self,
        action: &str,
        input: (&str, &str),
        context: &[u8],
    ) -> Result<KmsResponse, ProviderError> {
        let body = KmsRequest {
            key_id: &self.arn,
            encryption_context: BTreeMap::from([(CONTEXT_NAME, hex::encode(context))]),
            input: BTreeMap::from([input]),
        };
        let reply = http::call(&self.server(), self.send_with_retries(action, &body)).await?;
        if reply.status.is_success() {
            return Ok(reply.json().unwrap_or_default());
        }
        let (code, message) = error_details(&reply);
        if matches!(
            code.as_str(),
            "InvalidCiphertextException" | "IncorrectKeyException"
        ) {
            return Err(ProviderError::CannotUnwrap { id: self.id.clone() });
        }
        // After its first line, the message about a wrong signature quotes the request, with the session token.
        let message = message.lines().next().unwrap_or_default();
        let details = printable(&format!("{} {code} {message}", reply.status.as_u16()));
        Err(self.unavailable(&format!("{action} returned {details}")))
    }

    async fn send_with_retries(&self, action: &str, body: &KmsRequest<'_>) -> Result<Reply, String> {
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, http::CALL_TIMEOUT);
        for _ in 0..RETRIES_MAX {
            let reply = self.send(action, body).await?;
            if !is_transient(&reply) {
                return Ok(reply);
            }
            tokio::time::sleep(jittered(backoff.pause())).await;
        }
        self.send(action, body).await
    }

    async fn send(&self, action: &str, body: &KmsRequest<'_>) -> Result<Reply, String> {
        let trust = ServerTrust::from_file(self.ca_file.as_deref()).map_err(|error| error.to_string())?;
        let client = server_client_builder(&self.endpoint, trust)
            .build()
            .map_err(describe)?;
        let mut request = client
            .post(self.endpoint.clone())
            .header(CONTENT_TYPE, "application/x-amz-json-1.1")
            .header("X-Amz-Target", format!("TrentService.{action}"))
            .body(http::json_body(body))
            .build()
            .map_err(describe)?;
        let sign_result = self.credentials.sign(&mut request, "kms", &self.region).await;
        sign_result.map_err(|error| error.to_string())?;
        http::send(&client, request).await
    }

    fn server(&self) -> String {
        format!("KMS at {}", self.endpoint.origin().ascii_serialization())
    }

    fn unavailable(&self, reason: &str) -> ProviderError {
        ProviderError::Unavailable(format!("{}: {reason}", self.server()))
    }
}

impl SealProvider for AwsKmsKey {
    fn id(&self) -> &str {
        &self.id
    }

    fn is_same_key(&self, id: &str) -> bool {
        id == self.id || multi_region_key(id).is_some_and(|key| Some(key) == multi_region_key(&self.id))
    }

    fn wrap<'a>(&'a self, key: &'a Key, context: &'a [u8]) -> BoxFuture<'a, Result<Vec<u8>, ProviderError>> {
        async move {
            let plaintext = http::encode_key(key);
            let response = self
                .call("Encrypt", ("Plaintext", plaintext.as_str()), context)
                .await?;
            let wrapped_key = response
                .ciphertext_blob
                .and_then(|text| STANDARD.decode(text).ok());
            let wrapped_key =
                wrapped_key.filter(|wrapped_key| (1..=WRAPPED_BYTES_MAX).contains(&wrapped_key.len()));
            wrapped_key.ok_or_else(|| self.unavailable("the response has no ciphertext"))
        }
        .boxed()
    }

    fn unwrap<'a>(
        &'a self,
        wrapped_key: &'a [u8],
        context: &'a [u8],
    ) -> BoxFuture<'a, Result<Key, ProviderError>> {
        async move {
            let ciphertext = STANDARD.encode(wrapped_key);
            let response = self
                .call("Decrypt", ("CiphertextBlob", ciphertext.as_str()), context)
                .await?;
            let key = response.plaintext.and_then(http::decode_key);
            key.ok_or_else(|| self.unavailable("the response has no key"))
        }
        .boxed()
    }
}

/// The partition, account and key ID of a multi-region key, which its replicas share. They also share the key material.
fn multi_region_key(id: &str) -> Option<[&str; 3]> {
    match id.split(':').collect::<Vec<_>>()[..] {
        ["awskms", "arn", partition, "kms", _region, account, key] if key.starts_with("key/mrk-") => {
            Some([partition, account, key])
        }
        _ => None,
    }
}

/// The URL of KMS: from the setting, from the environment, or that of the key's region.
fn endpoint(
    setting: Option<&str>,
    partition: &str,
    region: &str,
    variable: Option<&str>,
) -> Result<Url, String> {
    if let Some(url) = setting {
        return http::parse_address("endpoint", url);
    }
    if let Some(url) = variable.filter(|url| !url.trim().is_empty()) {
        return http::parse_address(ENDPOINT_VARIABLE, url);
    }
    let domain = match partition {
        "aws" | "aws-us-gov" => "amazonaws.com",
        "aws-cn" => "amazonaws.com.cn",
        "aws-eusc" => "amazonaws.eu",
        _ => {
            return Err(format!(
                "endpoint: is required for a key in the partition {partition}"
            ));
        }
    };
    http::parse_address("key", &format!("https://kms.{region}.{domain}"))
}

/// Whether KMS is overloaded or has failed internally. It reports throttling with status 400.
fn is_transient(reply: &Reply) -> bool {
    match reply.status {
        StatusCode::BAD_REQUEST => error_details(reply).0 == "ThrottlingException",
        status => status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error(),
    }
}

/// The code and message of an error. KMS sends JSON, but some compatible servers report failed authentication in XML.
fn error_details(reply: &Reply) -> (String, String) {
    let response: KmsResponse = reply.json().unwrap_or_default();
    let header = || Some(reply.headers.get("x-amzn-errortype")?.to_str().ok()?.to_owned());
    let element = |name: &str| {
        let (_, rest) = std::str::from_utf8(&reply.body)
            .ok()?
            .split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0.to_owned())
    };
    let code = response
        .error_type
        .or_else(header)
        .or_else(|| element("Code"))
        .unwrap_or_default();
    // The type can have a namespace and a suffix: `com.amazon.coral.service#UnrecognizedClientException:http://…`.
    let code = code.split(':').next().unwrap_or_default();
    let code = code.rsplit('#').next().unwrap_or_default().to_owned();
    (
        code,
        response
            .message
            .or(response.lowercase_message)
            .or_else(|| element("Message"))
            .unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock_server::MockServer;
    use conclave_config::AwsCredentialSource;

    const ARN: &str = "arn:aws:kms:eu-west-1:111122223333:key/12ab";

    /// Only computes URLs, and sends nothing.
    #[test]
    fn the_endpoint_is_the_setting_or_a_variable_or_the_region() {
        let url =
            |setting, partition, variable| endpoint(setting, partition, "r-1", variable).map(String::from);
        let (a, b) = ("https://a.example/", "https://b.example/");
        assert_eq!(url(Some(a), "aws", Some(b)).unwrap(), a);
        assert_eq!(url(None, "aws", Some(b)).unwrap(), b);
        assert_eq!(
            url(None, "aws", Some("")).unwrap(),
            "https://kms.r-1.amazonaws.com/"
        );
        assert_eq!(
            url(None, "aws-cn", None).unwrap(),
            "https://kms.r-1.amazonaws.com.cn/"
        );
        assert_eq!(
            url(None, "aws-eusc", None).unwrap(),
            "https://kms.r-1.amazonaws.eu/"
        );
        assert!(url(None, "aws-iso", None).is_err());
        assert!(url(None, "aws", Some("http://b.example")).is_err());
    }

    #[test]
    fn the_error_type_can_be_in_a_header() {
        let mut reply = Reply {
            status: StatusCode::BAD_REQUEST,
            headers: reqwest::header::HeaderMap::new(),
            body: br#"{"message": "slow down"}"#.to_vec().into(),
        };
        let value = "ThrottlingException:http://internal.example/#a".parse().unwrap();
        reply.headers.insert("x-amzn-errortype", value);
        assert_eq!(
            error_details(&reply),
            ("ThrottlingException".to_owned(), "slow down".to_owned())
        );
        assert!(is_transient(&reply));
    }

    #[test]
    fn there_is_no_default_source_of_credentials() {
        let settings = AwsKmsSeal {
            key: ARN.to_owned(),
            endpoint: Some("http://127.0.0.1:1".to_owned()),
        };
        let error = AwsKmsKey::new(&settings, &AwsSection::default()).err().unwrap();
        assert!(error.starts_with("aws.credentials: is required"), "{error}");
    }

    /// One mock on loopback is both the metadata service and KMS.
    #[tokio::test]
    async fn instance_credentials_sign_the_request_and_stay_out_of_errors() {
        let credentials = r#"{"AccessKeyId": "ASIA1", "SecretAccessKey": "s", "Token": "hidden-session",
            "Expiration": "2099-01-01T00:00:00Z"}"#;
        let wrong_signature = r#"{"__type": "com.amazon.coral.service#InvalidSignatureException",
            "message": "The signature does not match.\n\nx-amz-security-token:hidden-session"}"#;
        let server = MockServer::start(&[
            (200, "metadata-token"),
            (200, "role"),
            (200, credentials),
            (200, r#"{"CiphertextBlob": "\/w=="}"#),
            (400, wrong_signature),
            (400, r#"{"__type": "IncorrectKeyException"}"#),
        ])
        .await;
        let settings = AwsKmsSeal {
            key: ARN.to_owned(),
            endpoint: Some(server.url.clone()),
        };
        let aws = AwsSection {
            credentials: Some(AwsCredentialSource::Instance),
            metadata_endpoint: Some(server.url.clone()),
            ..AwsSection::default()
        };
        let provider = AwsKmsKey::new(&settings, &aws).unwrap();
        assert_eq!(provider.wrap(&Key::random(), b"a").await.unwrap(), [255]);
        let error = provider.unwrap(&[255], b"a").await.err().unwrap().to_string();
        assert!(
            error.ends_with("Decrypt returned 400 InvalidSignatureException The signature does not match."),
            "{error}"
        );
        let error = provider.unwrap(&[255], b"a").await.err();
        assert!(
            matches!(error, Some(ProviderError::CannotUnwrap { .. })),
            "{error:?}"
        );
        let decrypt = &server.requests()[4];
        for part in [
            "Credential=ASIA1/",
            "/eu-west-1/kms/aws4_request",
            "x-amz-security-token: hidden-session",
            r#""EncryptionContext":{"conclave":"61"}"#,
            ARN,
        ] {
            assert!(decrypt.contains(part), "{part} is not in {decrypt}");
        }
    }
}
