//! The URLs of IAM and STS, and the regions that sign their requests.

use conclave_object_storage::service_url;
use conclave_outbound::is_loopback;
use reqwest::Url;

const DEFAULT_REGION: &str = "us-east-1";

/// IAM has one endpoint in each partition. This is its region, by the prefix of the partition's regions.
const IAM_REGIONS: [(&str, &str); 7] = [
    ("cn-", "cn-north-1"),
    ("us-gov-", "us-gov-west-1"),
    ("eusc-", "eusc-de-east-1"),
    ("us-iso-", "us-iso-east-1"),
    ("us-isob-", "us-isob-east-1"),
    ("eu-isoe-", "eu-isoe-west-1"),
    ("us-isof-", "us-isof-south-1"),
];

pub struct Endpoint {
    pub url: Url,
    pub(crate) region: String,
    pub(crate) service: &'static str,
    pub(crate) api_version: &'static str,
}

impl Endpoint {
    /// IAM in the partition of `region`. Empty arguments select the defaults.
    pub fn iam(custom_url: &str, region: &str) -> Result<Self, &'static str> {
        let partition = IAM_REGIONS.iter().find(|(prefix, _)| region.starts_with(prefix));
        let region = partition.map_or(DEFAULT_REGION, |(_, region)| region);
        let url = match (custom_url, region) {
            ("", DEFAULT_REGION) => "https://iam.amazonaws.com".to_owned(),
            ("", "us-gov-west-1") => "https://iam.us-gov.amazonaws.com".to_owned(),
            ("", _) => service_url("iam", region),
            _ => custom_url.to_owned(),
        };
        Ok(Self {
            url: parse_url(&url)?,
            region: region.to_owned(),
            service: "iam",
            api_version: "2010-05-08",
        })
    }

    /// STS in a region. Empty arguments select the defaults.
    pub fn sts(custom_url: &str, region: &str) -> Result<Self, &'static str> {
        let region = if region.is_empty() { DEFAULT_REGION } else { region };
        let url = match custom_url {
            "" if is_aws_region(region) => service_url("sts", region),
            "" => return Err("it is required unless the region is one of AWS's, such as eu-west-1"),
            _ => custom_url.to_owned(),
        };
        Ok(Self {
            url: parse_url(&url)?,
            region: region.to_owned(),
            service: "sts",
            api_version: "2011-06-15",
        })
    }
}

/// Whether a name has the form of AWS's regions. With another, such as `s3`, the default URL could be someone's bucket.
pub fn is_aws_region(region: &str) -> bool {
    let is_word = |part: &&str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_lowercase());
    match region.split('-').collect::<Vec<_>>().as_slice() {
        [words @ .., number] => {
            words.len() >= 2
                && words[0].len() <= 4
                && words.iter().all(is_word)
                && number.parse::<u8>().is_ok()
        }
        [] => false,
    }
}

/// The error does not quote the URL, because it may contain a password.
fn parse_url(text: &str) -> Result<Url, &'static str> {
    // AWS's SDKs accept a bare host name.
    let scheme = if text.contains("://") { "" } else { "https://" };
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
            && url.query().is_none()
            && url.fragment().is_none()
    };
    let url = Url::parse(&format!("{scheme}{text}")).ok().filter(is_plain);
    let url = url.ok_or("it must be an https:// URL without a user, query or fragment")?;
    if url.scheme() == "http" && !is_loopback(&url) {
        return Err(
            "it must be an https:// URL unless it is on loopback, because its responses contain secret keys",
        );
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_are_in_the_partition_of_the_region() {
        for (region, iam_host, iam_region, sts_host) in [
            (
                "",
                "iam.amazonaws.com",
                "us-east-1",
                "sts.us-east-1.amazonaws.com",
            ),
            (
                "eu-west-1",
                "iam.amazonaws.com",
                "us-east-1",
                "sts.eu-west-1.amazonaws.com",
            ),
            (
                "us-gov-east-1",
                "iam.us-gov.amazonaws.com",
                "us-gov-west-1",
                "sts.us-gov-east-1.amazonaws.com",
            ),
            (
                "cn-northwest-1",
                "iam.cn-north-1.amazonaws.com.cn",
                "cn-north-1",
                "sts.cn-northwest-1.amazonaws.com.cn",
            ),
        ] {
            let (iam, sts) = (
                Endpoint::iam("", region).unwrap(),
                Endpoint::sts("", region).unwrap(),
            );
            assert_eq!(
                (iam.url.host_str(), iam.region.as_str()),
                (Some(iam_host), iam_region)
            );
            assert_eq!(sts.url.host_str(), Some(sts_host));
        }
    }

    #[test]
    fn a_region_cannot_select_another_host() {
        for region in ["s3", "s3-us-west-2", "example.com/", "a.example-b-1", "us--1"] {
            assert!(Endpoint::sts("", region).is_err(), "{region}");
        }
    }

    #[test]
    fn only_loopback_may_be_unencrypted() {
        assert!(parse_url("http://127.0.0.1:5000").is_ok());
        assert_eq!(parse_url("sts.example").unwrap().as_str(), "https://sts.example/");
        for url in [
            "http://sts.example",
            "file:///etc/passwd",
            "https://a:b@sts.example",
        ] {
            assert!(parse_url(url).is_err(), "{url}");
        }
    }
}
