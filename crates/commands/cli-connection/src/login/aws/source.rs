//! Chooses the source of AWS keys, in the order of AWS's SDKs. Choosing sends nothing.
//!
//! Invariant: a source that is incomplete or not supported is an error. Continuing with the next would log in as someone else.

use super::{
    AccessKey, Environment,
    profile::Profile,
    sts_host,
    temporary::{Container, Instance, WebIdentity},
};
use crate::CliError;
use conclave_outbound::is_loopback;
use reqwest::Url;
use std::time::Duration;
use zeroize::Zeroizing;

const ECS_ENDPOINT: &str = "http://169.254.170.2";
/// The addresses of ECS and of EKS Pod Identity, which use plain HTTP.
const CONTAINER_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];
const INSTANCE_ENDPOINT: &str = "http://169.254.169.254";
const INSTANCE_ENDPOINT_IPV6: &str = "http://[fd00:ec2::254]";
/// The settings of a profile whose keys only AWS's own tools can get.
const UNSUPPORTED_SETTINGS: [&str; 5] = [
    "role_arn",
    "sso_session",
    "sso_start_url",
    "login_session",
    "credential_process",
];

pub(super) enum KeySource {
    Fixed(AccessKey),
    WebIdentity(WebIdentity),
    Container(Container),
    Instance(Instance),
}

impl KeySource {
    /// `profile_option` overrides the variables. `region` is that of the login.
    pub(super) fn choose(
        profile_option: Option<&str>,
        region: Option<&str>,
        variable: Environment<'_>,
    ) -> Result<Self, CliError> {
        if profile_option.is_none()
            && let Some(source) = from_variables(region, variable)?
        {
            return Ok(source);
        }
        let given_name = profile_option
            .map(str::to_owned)
            .or(variable("AWS_PROFILE"))
            .or(variable("AWS_DEFAULT_PROFILE"));
        let name = given_name.as_deref().unwrap_or("default");
        match Profile::read(name, variable)? {
            Some(profile) => {
                if let Some(source) = from_profile(name, &profile, region, variable)? {
                    return Ok(source);
                }
            }
            None if given_name.is_some() => {
                return Err(CliError::Usage(format!(
                    "the AWS profile {name:?} is in neither the credentials file nor the config file"
                )));
            }
            None => {}
        }
        if profile_option.is_some() {
            return Err(CliError::Usage(format!("the AWS profile {name:?} has no keys")));
        }
        match container(variable)? {
            Some(container) => Ok(Self::Container(container)),
            None => instance(variable).map(Self::Instance),
        }
    }

    pub(super) async fn access_key(self, timeout: Duration) -> Result<AccessKey, CliError> {
        match self {
            Self::Fixed(key) => Ok(key),
            Self::WebIdentity(source) => source.access_key(timeout).await,
            Self::Container(source) => source.access_key(timeout).await,
            Self::Instance(source) => source.access_key(timeout).await,
        }
    }
}

fn from_variables(region: Option<&str>, variable: Environment<'_>) -> Result<Option<KeySource>, CliError> {
    let secret = |name: &str| variable(name).map(Zeroizing::new);
    let needs =
        |present: &str, missing: &str| CliError::Usage(format!("{present} is set, but {missing} is not"));
    match (variable("AWS_ACCESS_KEY_ID"), secret("AWS_SECRET_ACCESS_KEY")) {
        (Some(id), Some(secret_key)) => {
            let token = secret("AWS_SESSION_TOKEN").or_else(|| secret("AWS_SECURITY_TOKEN"));
            let token = token.as_ref().map(|token| token.as_str());
            let key = AccessKey::new("the environment", &id, &secret_key, token)?;
            return Ok(Some(KeySource::Fixed(key)));
        }
        (Some(_), None) => return Err(needs("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")),
        (None, Some(_)) => return Err(needs("AWS_SECRET_ACCESS_KEY", "AWS_ACCESS_KEY_ID")),
        (None, None) => {}
    }
    let Some(token_file) = variable("AWS_WEB_IDENTITY_TOKEN_FILE") else {
        return Ok(None);
    };
    let role_arn =
        variable("AWS_ROLE_ARN").ok_or_else(|| needs("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"))?;
    let session_name = variable("AWS_ROLE_SESSION_NAME");
    web_identity(&token_file, &role_arn, session_name.as_deref(), region, variable).map(Some)
}

/// `None` if the profile has only settings such as a region.
fn from_profile(
    name: &str,
    profile: &Profile,
    region: Option<&str>,
    variable: Environment<'_>,
) -> Result<Option<KeySource>, CliError> {
    if let (Some(file), Some(role_arn)) = (profile.get("web_identity_token_file"), profile.get("role_arn")) {
        let (session_name, region) = (profile.get("role_session_name"), region.or(profile.get("region")));
        return web_identity(file, role_arn, session_name, region, variable).map(Some);
    }
    let origin = format!("the profile {name:?}");
    let mut unsupported_settings = UNSUPPORTED_SETTINGS.into_iter();
    if let Some(setting) = unsupported_settings.find(|setting| profile.get(setting).is_some()) {
        return Err(CliError::Usage(format!(
            "the AWS profile {name:?} uses {setting}, which is not supported. Have the AWS CLI put its keys into variables: \
             eval \"$(aws configure export-credentials --format env)\""
        )));
    }
    match [
        "aws_access_key_id",
        "aws_secret_access_key",
        "web_identity_token_file",
    ]
    .map(|name| profile.get(name))
    {
        [None, None, None] => Ok(None),
        [Some(id), Some(secret), None] => {
            let token = profile
                .get("aws_session_token")
                .or(profile.get("aws_security_token"));
            let key = AccessKey::new(&origin, id, secret, token)?;
            Ok(Some(KeySource::Fixed(key)))
        }
        _ => Err(CliError::Usage(format!(
            "the AWS profile {name:?} needs aws_access_key_id with aws_secret_access_key, or web_identity_token_file with \
             role_arn"
        ))),
    }
}

fn web_identity(
    token_file: &str,
    role_arn: &str,
    session_name: Option<&str>,
    region: Option<&str>,
    variable: Environment<'_>,
) -> Result<KeySource, CliError> {
    let overrides = ["AWS_ENDPOINT_URL_STS", "AWS_ENDPOINT_URL"].into_iter();
    let endpoint = match overrides.filter_map(|name| Some((name, variable(name)?))).next() {
        Some((name, text)) => parse_url(name, &text, &[])?,
        None => {
            let own_region = variable("AWS_REGION").or(variable("AWS_DEFAULT_REGION"));
            let host = sts_host(own_region.as_deref().or(region))?;
            parse_url("the address of STS", &format!("https://{host}"), &[])?
        }
    };
    Ok(KeySource::WebIdentity(WebIdentity {
        endpoint,
        ca_path: variable("AWS_CA_BUNDLE").map(Into::into),
        token_file: token_file.into(),
        role_arn: role_arn.to_owned(),
        session_name: session_name.unwrap_or("conclave").to_owned(),
    }))
}

fn container(variable: Environment<'_>) -> Result<Option<Container>, CliError> {
    const RELATIVE: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
    const FULL: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
    let url = match (variable(RELATIVE), variable(FULL)) {
        (Some(path), _) if path.starts_with('/') => {
            parse_url(RELATIVE, &format!("{ECS_ENDPOINT}{path}"), &CONTAINER_HOSTS)?
        }
        (Some(_), _) => return Err(CliError::Usage(format!("{RELATIVE} must begin with a slash"))),
        (None, Some(text)) => parse_url(FULL, &text, &CONTAINER_HOSTS)?,
        (None, None) => return Ok(None),
    };
    Ok(Some(Container {
        url,
        ca_path: variable("AWS_CA_BUNDLE").map(Into::into),
        token_file: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").map(Into::into),
        token: variable("AWS_CONTAINER_AUTHORIZATION_TOKEN").map(Zeroizing::new),
    }))
}

fn instance(variable: Environment<'_>) -> Result<Instance, CliError> {
    const ENDPOINT: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
    let has_value =
        |name: &str, value: &str| variable(name).is_some_and(|text| text.eq_ignore_ascii_case(value));
    if has_value("AWS_EC2_METADATA_DISABLED", "true") {
        return Err(CliError::Usage(
            "no AWS keys were found in variables, a profile or a container role, and AWS_EC2_METADATA_DISABLED rules out an \
             instance role"
                .into(),
        ));
    }
    let default_endpoint = match has_value("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "ipv6") {
        true => INSTANCE_ENDPOINT_IPV6,
        false => INSTANCE_ENDPOINT,
    };
    let endpoint = Url::parse(variable(ENDPOINT).as_deref().unwrap_or(default_endpoint)).ok();
    let endpoint = endpoint.filter(|url| matches!(url.scheme(), "http" | "https"));
    let endpoint =
        endpoint.ok_or_else(|| CliError::Usage(format!("{ENDPOINT} must be an http:// or https:// URL")))?;
    Ok(Instance { endpoint })
}

/// Parses a URL that receives a credential. The error does not quote it, because it may contain one.
fn parse_url(name: &str, text: &str, http_hosts: &[&str]) -> Result<Url, CliError> {
    let is_protected = |url: &Url| match url.scheme() {
        "https" => true,
        "http" => is_loopback(url) || url.host_str().is_some_and(|host| http_hosts.contains(&host)),
        _ => false,
    };
    let url = Url::parse(text).ok().filter(is_protected);
    url.ok_or_else(|| {
        CliError::Usage(format!(
            "{name} must be an https:// URL, or an http:// URL on this host"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const CONFIG: &str = "[default]\nregion = eu-west-1\n[profile admin]\nrole_arn = arn:admin\nsource_profile = ci\n\
                          [profile web]\nrole_arn=arn:web\nweb_identity_token_file=t\nregion=cn-north-1\n\
                          [profile portal]\nsso_session = company\n[stray]\naws_access_key_id = STRAY\n\
                          [profile empty]\n";
    const CREDENTIALS: &str = "[ci]\r\n#aws_access_key_id = OLD\r\nAWS_ACCESS_KEY_ID = CI\r\naws_secret_access_key=a/b=\r\n\
                               [admin]\naws_access_key_id = BASE\naws_secret_access_key = b\n[half]\naws_access_key_id = H\n\
                               [colons]\naws_access_key_id: COLON\naws_secret_access_key: c=\naws_security_token: t\n\
                               [nested]\n  s3 =\n    a = b\n  aws_access_key_id = \"QUOTED\"\n  aws_secret_access_key = 'd'\n\
                               sts =\n  aws_access_key_id = INNER\n";

    /// Describes the choice, without using the source.
    fn choice(profile: Option<&str>, assignments: &str) -> String {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join(".aws")).unwrap();
        fs::write(home.path().join(".aws/config"), CONFIG).unwrap();
        fs::write(home.path().join(".aws/credentials"), CREDENTIALS).unwrap();
        let variable = |name: &str| {
            let mut pairs = assignments.split(' ').filter_map(|text| text.split_once('='));
            let value = pairs.find(|(key, _)| name.strip_prefix("AWS_") == Some(key));
            let home = (name == "HOME").then(|| home.path().display().to_string());
            value.map(|(_, value)| value.to_owned()).or(home)
        };
        match KeySource::choose(profile, None, &variable) {
            Ok(KeySource::Fixed(key)) if key.session_token.is_some() => format!("session {}", key.id),
            Ok(KeySource::Fixed(key)) => format!("key {}", key.id),
            Ok(KeySource::WebIdentity(source)) => format!("web {}", source.endpoint),
            Ok(KeySource::Container(source)) => format!("container {}", source.url),
            Ok(KeySource::Instance(source)) => format!("instance {}", source.endpoint),
            Err(error) => format!("error {error}"),
        }
    }

    #[test]
    fn sources_have_the_order_of_the_sdks() {
        let keys = "ACCESS_KEY_ID=ENV SECRET_ACCESS_KEY=s PROFILE=ci";
        let web = "WEB_IDENTITY_TOKEN_FILE=t ROLE_ARN=a REGION=eu-west-1";
        for (profile, assignments, expected) in [
            (None, keys, "key ENV"),
            (Some("ci"), keys, "key CI"),
            (None, "DEFAULT_PROFILE=ci", "key CI"),
            (None, "PROFILE=colons DEFAULT_PROFILE=ci", "session COLON"),
            (None, "PROFILE=nested", "key QUOTED"),
            (
                None,
                "ACCESS_KEY_ID=ENV SECRET_ACCESS_KEY=s SECURITY_TOKEN=t",
                "session ENV",
            ),
            (None, "PROFILE=ci CONTAINER_CREDENTIALS_RELATIVE_URI=/a", "key CI"),
            (None, web, "web https://sts.eu-west-1.amazonaws.com/"),
            (
                None,
                "PROFILE=web",
                "web https://sts.cn-north-1.amazonaws.com.cn/",
            ),
            (
                None,
                "CONTAINER_CREDENTIALS_RELATIVE_URI=/a",
                "container http://169.254.170.2/a",
            ),
            (
                None,
                "CONTAINER_CREDENTIALS_FULL_URI=http://[fd00:ec2::23]/a",
                "container http://[fd00:ec2::23]/a",
            ),
            (None, "", "instance http://169.254.169.254/"),
            (
                None,
                "EC2_METADATA_SERVICE_ENDPOINT_MODE=IPv6",
                "instance http://[fd00:ec2::254]/",
            ),
        ] {
            assert_eq!(choice(profile, assignments), expected);
        }
    }

    #[test]
    fn an_unusable_source_never_falls_back() {
        for (profile, assignments, part) in [
            (None, "ACCESS_KEY_ID=A", "AWS_SECRET_ACCESS_KEY is not"),
            (None, "WEB_IDENTITY_TOKEN_FILE=t", "AWS_ROLE_ARN is not"),
            (None, "PROFILE=admin", "uses role_arn"),
            (None, "PROFILE=portal", "uses sso_session"),
            (None, "PROFILE=half", "needs aws_access_key_id with"),
            (None, "PROFILE=stray", "in neither"),
            (Some("empty"), "", "has no keys"),
            (
                None,
                "PROFILE=web REGION=evil.example/",
                "not the name of an AWS region",
            ),
            (
                None,
                "PROFILE=web ENDPOINT_URL_STS=http://sts.example",
                "must be an https:// URL",
            ),
            (
                None,
                "CONTAINER_CREDENTIALS_RELATIVE_URI=@host.example/a",
                "begin with a slash",
            ),
            (
                None,
                "CONTAINER_CREDENTIALS_FULL_URI=http://host.example/a",
                "must be an https:// URL",
            ),
            (None, "EC2_METADATA_DISABLED=TRUE", "no AWS keys were found"),
        ] {
            let choice = choice(profile, assignments);
            assert!(choice.starts_with("error") && choice.contains(part), "{choice}");
        }
    }
}
