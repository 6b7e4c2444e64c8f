//! Sends a login's request to STS, and reads who signed it. The login never chooses the server, only one of AWS's regions.

use crate::{
    arn::IamArn,
    config::{Config, Settings},
    signed_request::SignedRequest,
};
use conclave_aws_client::{AwsError, CallerIdentity, Endpoint, PrincipalKind, is_aws_region, target_error};
use conclave_outbound::is_loopback;
use conclave_vault::errors::{VaultError, invalid};
use tokio::time::Instant;

const GLOBAL_HOST: &str = "sts.amazonaws.com";
/// AWS's limit.
const UNIQUE_ID_BYTES_MAX: usize = 128;

/// The user, or the session of a role, that signed a request.
pub(crate) struct Principal {
    /// As STS reports it.
    pub(crate) client_arn: String,
    pub(crate) arn: IamArn,
    /// That of the user or role.
    pub(crate) unique_id: String,
    /// Its name, and that of the session.
    pub(crate) display_name: String,
}

impl Principal {
    /// `None` for anything else, such as an account's root user or a federated user.
    pub(crate) fn new(client_arn: &str, unique_id: &str) -> Option<Self> {
        let (arn, display_name) = match IamArn::parse_session(client_arn) {
            Some((role, session)) => (role.clone(), format!("{}/{session}", role.name)),
            None => {
                let user = IamArn::parse(client_arn).filter(|arn| arn.kind == PrincipalKind::User)?;
                (user.clone(), user.name)
            }
        };
        Some(Self {
            client_arn: client_arn.to_owned(),
            arn,
            unique_id: unique_id.to_owned(),
            display_name,
        })
    }
}

/// Returns who signed a request.
pub(crate) async fn verify(
    config: &Config<'_>,
    request: SignedRequest,
    deadline: Instant,
) -> Result<Principal, VaultError> {
    let endpoint = endpoint(&config.settings, &request.region)?;
    // A proxy or load balancer in front of STS could route by this header.
    if !is_sts_host(&request.host) && !is_host_of(&endpoint, &request.host) {
        return Err(invalid(
            "the request must be signed for a host of STS, or for that of sts_endpoint",
        ));
    }
    let request = request.into_http(endpoint.url.as_str());
    let request = request.map_err(|_| invalid("iam_request_url is not a valid URL"))?;
    let identity =
        match CallerIdentity::from_signed_request(&config.http_client()?, &endpoint, request, deadline).await
        {
            Err(error @ AwsError::Rejected { .. }) => return Err(invalid(error.to_string())),
            identity => identity?,
        };
    let unique_id = identity.user_id.split(':').next().unwrap_or_default();
    let is_id = (1..=UNIQUE_ID_BYTES_MAX).contains(&unique_id.len())
        && unique_id.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_id || identity.arn.split(':').nth(4) != Some(&identity.account) {
        return Err(target_error(
            "STS's response has an invalid UserId, or an Arn of another Account".to_owned(),
        ));
    }
    Principal::new(&identity.arn, unique_id).ok_or_else(|| {
        invalid("only IAM users and assumed roles can log in, not an account's root user or a federated user")
    })
}

/// Whether `sts_endpoint` stands in for AWS on this host. Then no login may go to AWS itself.
pub(crate) fn has_local_endpoint(settings: &Settings) -> Result<bool, VaultError> {
    Ok(is_loopback(&settings.client.sts()?.url))
}

fn endpoint(settings: &Settings, region: &str) -> Result<Endpoint, VaultError> {
    if settings.uses_client_region {
        if !is_aws_region(region) {
            return Err(invalid("the request is not signed for one of AWS's regions"));
        }
        if !has_local_endpoint(settings)? {
            return Endpoint::sts("", region).map_err(invalid);
        }
    }
    match settings.client.sts_endpoint.as_str() {
        "" => Endpoint::sts(GLOBAL_HOST, "").map_err(invalid),
        _ => settings.client.sts(),
    }
}

fn is_host_of(endpoint: &Endpoint, host: &str) -> bool {
    let url = &endpoint.url;
    let port = url.port_or_known_default().unwrap_or_default();
    host == url.authority() || host == format!("{}:{port}", url.host_str().unwrap_or_default())
}

/// Whether AWS serves STS under this name: the global one, or a region's, also for FIPS, IPv6 or a VPC endpoint.
fn is_sts_host(host: &str) -> bool {
    let host = host.strip_suffix(":443").unwrap_or(host);
    let regional_host = match host.split_once('.') {
        Some((vpc_endpoint, rest)) if vpc_endpoint.starts_with("vpce-") => rest,
        _ => host,
    };
    let labels: Vec<&str> = regional_host.splitn(3, '.').collect();
    let is_regional = match labels[..] {
        ["sts" | "sts-fips", region, domain] if is_aws_region(region) => {
            matches!(domain, "api.aws" | "vpce.amazonaws.com")
                || Endpoint::sts("", region)
                    .is_ok_and(|endpoint| endpoint.url.authority() == format!("sts.{region}.{domain}"))
        }
        _ => false,
    };
    host == GLOBAL_HOST || is_regional
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(sts_endpoint: &str, uses_client_region: bool, region: &str) -> Option<String> {
        let mut settings = Settings::default();
        settings.client.sts_endpoint = sts_endpoint.to_owned();
        settings.uses_client_region = uses_client_region;
        endpoint(&settings, region)
            .ok()
            .map(|endpoint| endpoint.url.into())
    }

    #[test]
    fn a_login_selects_the_region_only_if_the_mount_lets_it() {
        let (custom, local) = ("https://sts.example/", "http://127.0.0.1:1/");
        for (sts_endpoint, uses_client_region, region, expected) in [
            ("", false, "eu-west-1", Some("https://sts.amazonaws.com/")),
            (custom, false, "eu-west-1", Some(custom)),
            (
                "",
                true,
                "eu-west-1",
                Some("https://sts.eu-west-1.amazonaws.com/"),
            ),
            (
                custom,
                true,
                "cn-north-1",
                Some("https://sts.cn-north-1.amazonaws.com.cn/"),
            ),
            (local, true, "eu-west-1", Some(local)),
            ("", true, "s3", None),
            ("", true, "example.com", None),
        ] {
            assert_eq!(url(sts_endpoint, uses_client_region, region).as_deref(), expected);
        }
    }

    #[test]
    fn only_the_hosts_of_sts_are_recognized() {
        for host in [
            "sts.amazonaws.com",
            "sts.eu-west-1.amazonaws.com:443",
            "sts-fips.us-east-2.amazonaws.com",
            "sts.cn-north-1.amazonaws.com.cn",
            "sts.eu-west-1.api.aws",
            "vpce-01-ab.sts.eu-west-1.vpce.amazonaws.com",
        ] {
            assert!(is_sts_host(host), "{host}");
        }
        for host in [
            "",
            "sts.s3.amazonaws.com",
            "sts.s3-us-west-2.amazonaws.com",
            "sts.eu-west-1.example.com",
            "sts.amazonaws.com.example",
            "iam.amazonaws.com",
        ] {
            assert!(!is_sts_host(host), "{host}");
        }
    }
}
