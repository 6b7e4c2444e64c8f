//! The URLs of a bucket and of AWS's services. Nothing here uses the network.

use super::{
    AwsError,
    credentials::{Environment, region_in},
    http_client::parse_endpoint,
};
use conclave_config::{AwsSection, S3Addressing, S3Section};
use reqwest::Url;

/// The domain of each AWS partition that does not use `amazonaws.com`, by the prefix of its regions.
const PARTITION_DOMAINS: [(&str, &str); 6] = [
    ("cn-", "amazonaws.com.cn"),
    ("eusc-", "amazonaws.eu"),
    ("us-iso-", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov"),
    ("eu-isoe-", "cloud.adc-e.uk"),
    ("us-isof-", "csp.hci.ic.gov"),
];

/// The default URL of an AWS service in a region.
pub fn service_url(service: &str, region: &str) -> String {
    let mut partitions = PARTITION_DOMAINS.iter();
    let partition = partitions.find(|(prefix, _)| region.starts_with(prefix));
    let domain = partition.map_or("amazonaws.com", |(_, domain)| domain);
    format!("https://{service}.{region}.{domain}")
}

/// The URL to which a bucket's requests go, and the region that signs them. With virtual-hosted addressing, the URL's
/// host includes the bucket.
pub(super) fn endpoint_and_region(
    bucket: &str,
    aws: &AwsSection,
    s3: &S3Section,
    variable: Environment<'_>,
) -> Result<(Url, String), AwsError> {
    let read_variable = |name: &'static str| Some((name, variable(name)?));
    let endpoint_setting = s3.endpoint.clone().map(|endpoint| ("s3.endpoint", endpoint));
    let endpoint_setting = endpoint_setting
        .or_else(|| read_variable("AWS_ENDPOINT_URL_S3"))
        .or_else(|| read_variable("AWS_ENDPOINT_URL"));
    let (name, endpoint, region) = match (endpoint_setting, region_in(aws, variable)?) {
        // Most other services accept any region.
        (Some((name, endpoint)), region) => {
            (name, endpoint, region.unwrap_or_else(|| "us-east-1".to_owned()))
        }
        (None, Some(region)) => ("aws.region", service_url("s3", &region), region),
        (None, None) => {
            return Err(AwsError::Setting(
                "aws.region: is required for S3; for a service other than AWS, set s3.endpoint".to_owned(),
            ));
        }
    };
    let mut endpoint = parse_endpoint(name, &endpoint)?;
    if s3.addressing == S3Addressing::VirtualHosted {
        prepend_bucket(&mut endpoint, bucket)?;
    }
    if endpoint.scheme() == "http" && !s3.allow_http && !conclave_outbound::is_loopback(&endpoint) {
        return Err(AwsError::Setting(format!(
            "{name}: is not encrypted; use https://, or set s3.allow_http"
        )));
    }
    Ok((endpoint, region))
}

fn prepend_bucket(endpoint: &mut Url, bucket: &str) -> Result<(), AwsError> {
    let invalid =
        |reason: &str| AwsError::Setting(format!("s3.addressing: \"virtual-hosted\" needs {reason}"));
    let domain = endpoint.domain();
    let domain = domain.ok_or_else(|| invalid("an endpoint with a host name, not an IP address"))?;
    let host = format!("{bucket}.{domain}");
    // A host name is converted to lowercase, and would then name another bucket.
    if endpoint.set_host(Some(&host)).is_err() || endpoint.host_str() != Some(host.as_str()) {
        return Err(invalid("a bucket whose name is a valid lowercase host name"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(bucket: &str, region: &str, s3: &S3Section) -> Result<String, String> {
        let aws = AwsSection {
            region: Some(region.to_owned()),
            ..AwsSection::default()
        };
        let endpoint = endpoint_and_region(bucket, &aws, s3, &|_| None);
        endpoint
            .map(|(url, _)| url.into())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_default_host_is_in_the_partition_of_the_region() {
        for (region, expected) in [
            ("eu-west-1", "https://s3.eu-west-1.amazonaws.com/"),
            ("us-gov-west-1", "https://s3.us-gov-west-1.amazonaws.com/"),
            ("cn-north-1", "https://s3.cn-north-1.amazonaws.com.cn/"),
            ("eusc-de-east-1", "https://s3.eusc-de-east-1.amazonaws.eu/"),
            ("us-isob-east-1", "https://s3.us-isob-east-1.sc2s.sgov.gov/"),
        ] {
            assert_eq!(url("acme", region, &S3Section::default()).unwrap(), expected);
        }
    }

    #[test]
    fn virtual_hosted_addressing_puts_the_bucket_into_the_host() {
        let mut s3 = S3Section {
            addressing: S3Addressing::VirtualHosted,
            ..S3Section::default()
        };
        assert_eq!(
            url("acme", "r-1", &s3).unwrap(),
            "https://acme.s3.r-1.amazonaws.com/"
        );
        s3.endpoint = Some("https://s3.example:9000".to_owned());
        assert_eq!(url("acme", "r-1", &s3).unwrap(), "https://acme.s3.example:9000/");
        assert!(url("Acme", "r-1", &s3).unwrap_err().contains("lowercase"));
        s3.endpoint = Some("https://127.0.0.1".to_owned());
        assert!(url("acme", "r-1", &s3).unwrap_err().contains("not an IP address"));
    }

    #[test]
    fn plain_http_to_another_host_needs_a_setting() {
        let mut s3 = S3Section {
            endpoint: Some("http://s3.example".to_owned()),
            ..S3Section::default()
        };
        let error = url("acme", "r-1", &s3).unwrap_err();
        assert!(error.contains("s3.allow_http"), "{error}");
        s3.allow_http = true;
        assert!(url("acme", "r-1", &s3).is_ok());
    }
}
