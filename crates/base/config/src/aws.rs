//! The `[aws]` and `[s3]` sections.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// `[aws]`: the credentials for S3 and KMS.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct AwsSection {
    /// The source of credentials: `environment` (`AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`), `file`,
    /// `web-identity` (EKS service account roles), `container` (ECS task roles and EKS Pod Identity) or `instance`
    /// (the EC2 instance metadata service). Required for S3 and KMS. No other source is tried.
    pub credentials: Option<AwsCredentialSource>,
    /// With `credentials = "file"`: a file in the format of `~/.aws/credentials` (mode 0600). It is read for each
    /// request, so keys can be replaced without a restart.
    pub credentials_file: Option<PathBuf>,
    /// The profile in `credentials_file`. Default: the profile `default`.
    pub profile: Option<String>,
    /// With `credentials = "instance"`: the URL of the instance metadata service. Default: that of EC2.
    pub metadata_endpoint: Option<String>,
    /// With `credentials = "web-identity"`: the HTTPS URL of STS. Default: that of `region`.
    pub sts_endpoint: Option<String>,
    /// The region, such as `eu-west-1`. Default: `AWS_REGION`, or `AWS_DEFAULT_REGION`.
    pub region: Option<String>,
    /// PEM file of the CA that signs the TLS certificates of KMS and STS, and of S3 unless `s3.authority` is set. It
    /// replaces the system's CAs. Default: the system's trusted CAs.
    pub authority: Option<PathBuf>,
}

/// `aws.credentials`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum AwsCredentialSource {
    Environment,
    File,
    WebIdentity,
    Container,
    Instance,
}

/// `[s3]`: how `s3://` addresses are reached.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct S3Section {
    /// The URL of an S3-compatible service. Plain HTTP is accepted only on loopback, unless `allow_http` is set.
    /// Default: `AWS_ENDPOINT_URL_S3` or `AWS_ENDPOINT_URL`, and otherwise AWS in `aws.region`.
    pub endpoint: Option<String>,
    /// Where requests name the bucket: `path` (`https://HOST/BUCKET/KEY`) or `virtual-hosted`
    /// (`https://BUCKET.HOST/KEY`). Default `path`.
    pub addressing: S3Addressing,
    /// PEM file of the CA that signs the TLS certificate of S3 alone. Default: `aws.authority`.
    pub authority: Option<PathBuf>,
    /// Accept an `http://` endpoint on another host. Audit bundles then cross the network in plaintext. Default false.
    pub allow_http: bool,
    /// A credentials file for S3 alone (profile `default`), if the bucket belongs to another provider or account than
    /// the KMS key. Default: the source in `[aws]`.
    pub credentials_file: Option<PathBuf>,
    /// The server-side encryption that each upload requests: `AES256` (SSE-S3) or `aws:kms` (SSE-KMS). Default: the
    /// bucket's default.
    pub encryption: Option<S3Encryption>,
    /// With `encryption = "aws:kms"`: the KMS key. Do not use a key that a seal slot uses. Default: the key that AWS
    /// manages for S3.
    pub kms_key_id: Option<String>,
    /// Timeout of one request, which usually transfers at most 8 MiB, in milliseconds. From 100 to 3600000. Default
    /// 60000.
    pub timeout_ms: u64,
}

/// `s3.addressing`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum S3Addressing {
    Path,
    VirtualHosted,
}

/// `s3.encryption`, with the values of the header `x-amz-server-side-encryption`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, Serialize)]
pub enum S3Encryption {
    #[serde(rename = "AES256")]
    S3Managed,
    #[serde(rename = "aws:kms")]
    Kms,
}

impl AwsSection {
    /// The keys that the chosen source would ignore or that it lacks, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        use AwsCredentialSource::{File, Instance, WebIdentity};
        let has_source = |source| self.credentials == Some(source);
        let checks = [
            (
                has_source(File) && self.credentials_file.is_none(),
                "aws.credentials_file",
                "is required with aws.credentials = \"file\"",
            ),
            (
                !has_source(File) && self.credentials_file.is_some(),
                "aws.credentials_file",
                "requires aws.credentials = \"file\"",
            ),
            (
                !has_source(File) && self.profile.is_some(),
                "aws.profile",
                "requires aws.credentials = \"file\"",
            ),
            (
                !has_source(Instance) && self.metadata_endpoint.is_some(),
                "aws.metadata_endpoint",
                "requires aws.credentials = \"instance\"",
            ),
            (
                !has_source(WebIdentity) && self.sts_endpoint.is_some(),
                "aws.sts_endpoint",
                "requires aws.credentials = \"web-identity\"",
            ),
        ];
        let failures = checks.into_iter().filter(|(is_wrong, ..)| *is_wrong);
        failures.map(|(_, key, message)| (key, message)).collect()
    }

    pub(super) fn with_every_key() -> Self {
        Self {
            credentials: Some(AwsCredentialSource::File),
            credentials_file: Some(PathBuf::new()),
            profile: Some(String::new()),
            metadata_endpoint: Some(String::new()),
            sts_endpoint: Some(String::new()),
            region: Some(String::new()),
            authority: Some(PathBuf::new()),
        }
    }
}

impl S3Section {
    /// The keys that are out of range or would be ignored, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let checks = [
            (
                self.kms_key_id.is_some() && self.encryption != Some(S3Encryption::Kms),
                "s3.kms_key_id",
                "requires s3.encryption = \"aws:kms\"",
            ),
            (
                !(100..=3_600_000).contains(&self.timeout_ms),
                "s3.timeout_ms",
                "must be 100 to 3600000",
            ),
        ];
        let failures = checks.into_iter().filter(|(is_wrong, ..)| *is_wrong);
        failures.map(|(_, key, message)| (key, message)).collect()
    }

    pub(super) fn with_every_key() -> Self {
        Self {
            endpoint: Some(String::new()),
            authority: Some(PathBuf::new()),
            credentials_file: Some(PathBuf::new()),
            encryption: Some(S3Encryption::Kms),
            kms_key_id: Some(String::new()),
            ..Self::default()
        }
    }
}

impl Default for S3Section {
    fn default() -> Self {
        Self {
            endpoint: None,
            addressing: S3Addressing::Path,
            authority: None,
            allow_http: false,
            credentials_file: None,
            encryption: None,
            kms_key_id: None,
            timeout_ms: 60_000,
        }
    }
}
