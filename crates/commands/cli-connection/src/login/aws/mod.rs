//! The AWS login: a signed `GetCallerIdentity` request, which the server forwards to STS. The keys never leave this host.
//!
//! Anyone who has the signed request can use it for 15 minutes. So what is signed comes only from the user, and never from
//! the server.
//!
//! | module | purpose |
//! |---|---|
//! | `signature` | the signed request |
//! | `source` | chooses the source of the keys |
//! | `profile` | the shared credentials and config files |
//! | `temporary` | the keys of a web identity, container or instance role |

mod profile;
mod signature;
mod source;
mod temporary;

use super::api::{AuthMount, IssuedToken};
use crate::CliError;
use conclave_types::{credential, plaintext};
use serde::Serialize;
use signature::SignedRequest;
use source::KeySource;
use std::{env, time::Duration};
use zeroize::Zeroizing;

/// The domain of each AWS partition that does not use `amazonaws.com`, by the prefix of its regions.
const PARTITION_DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// The options of an AWS login.
#[derive(Clone, Copy)]
pub(super) struct AwsLogin<'a> {
    /// Empty for the role that has the principal's name.
    pub role: &'a str,
    /// `None` for the global endpoint.
    pub region: Option<&'a str>,
    pub server_id: Option<&'a str>,
    pub profile: Option<&'a str>,
}

#[derive(Serialize)]
struct LoginRequest {
    #[serde(skip_serializing_if = "String::is_empty")]
    role: String,
    #[serde(flatten)]
    signed_request: SignedRequest,
}

/// An access key. Each part is one word of printable ASCII.
struct AccessKey {
    id: String,
    secret: Zeroizing<String>,
    session_token: Option<Zeroizing<String>>,
}

/// Looks up an environment variable.
type Environment<'a> = &'a (dyn Fn(&str) -> Option<String> + Sync);

impl AwsLogin<'_> {
    /// Checks the options, which become part of a host name and a header.
    pub(super) fn check(self) -> Result<(), CliError> {
        sts_host(self.region)?;
        let is_header_value = |text: &str| {
            !text.is_empty() && text.trim() == text && text.bytes().all(|byte| matches!(byte, b' '..=b'~'))
        };
        if !self.server_id.is_none_or(is_header_value) {
            return Err(CliError::Usage(
                "--aws-server-id must be printable ASCII, without spaces around it".into(),
            ));
        }
        Ok(())
    }

    pub(super) async fn log_in(self, mount: &AuthMount, timeout: Duration) -> Result<IssuedToken, CliError> {
        mount
            .log_in_at_provider("login", &self.sign(timeout).await?)
            .await
    }

    /// Gets the keys again, because temporary ones expire, and signs a new request.
    async fn sign(self, timeout: Duration) -> Result<LoginRequest, CliError> {
        self.check()?;
        let source = KeySource::choose(self.profile, self.region, &process_variable)?;
        let key = source.access_key(timeout).await?;
        Ok(LoginRequest {
            role: self.role.to_owned(),
            signed_request: SignedRequest::new(&key, self.region, self.server_id, jiff::Timestamp::now())?,
        })
    }
}

/// The JSON body of a login with this host's AWS keys. It is a credential.
pub async fn sign_aws_login(
    role: &str,
    server_id: Option<&str>,
    region: Option<&str>,
    timeout: Duration,
) -> Result<Zeroizing<String>, CliError> {
    let login = AwsLogin {
        role,
        region,
        server_id,
        profile: None,
    };
    let json = plaintext::json(&login.sign(timeout).await?);
    Ok(Zeroizing::new(String::from_utf8_lossy(&json).into_owned()))
}

impl AccessKey {
    /// `origin` names the source in an error.
    fn new(origin: &str, id: &str, secret: &str, session_token: Option<&str>) -> Result<Self, CliError> {
        let word = |noun: &str, text: &str| match credential::parse(text) {
            Some(word) => Ok(Zeroizing::new(word.to_owned())),
            None => Err(CliError::Invalid(format!(
                "the AWS {noun} from {origin} is not one word of printable ASCII; nothing was sent"
            ))),
        };
        Ok(Self {
            id: word("access key ID", id)?.as_str().to_owned(),
            secret: word("secret access key", secret)?,
            session_token: session_token
                .map(|token| word("session token", token))
                .transpose()?,
        })
    }
}

/// The host of STS in a region, or the global one.
fn sts_host(region: Option<&str>) -> Result<String, CliError> {
    let Some(region) = region else {
        return Ok("sts.amazonaws.com".to_owned());
    };
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !region.contains('-') || !region.bytes().all(is_allowed) {
        return Err(CliError::Usage(format!(
            "{region:?} is not the name of an AWS region, such as eu-west-1"
        )));
    }
    let mut partitions = PARTITION_DOMAINS.iter();
    let partition = partitions.find(|(prefix, _)| region.starts_with(prefix));
    let domain = partition.map_or("amazonaws.com", |(_, domain)| domain);
    Ok(format!("sts.{region}.{domain}"))
}

/// An empty variable counts as unset, as in AWS's SDKs.
fn process_variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.trim().is_empty())
}
