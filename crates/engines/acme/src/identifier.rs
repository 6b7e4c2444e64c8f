//! The names that a certificate can be ordered for, in their canonical form.

use crate::{Problem, ProblemType};
use serde::{Deserialize, Serialize};
use std::{fmt, net::IpAddr};

/// It is stored and served as `{"type": "dns", "value": "example.com"}`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(tag = "type", content = "value", rename_all = "lowercase")]
pub enum Identifier {
    /// In lower case, and with `*.` in front for a wildcard.
    Dns(String),
    Ip(IpAddr),
}

impl Identifier {
    pub(crate) fn parse(kind: &str, value: &str) -> Result<Self, Problem> {
        let rejection = |what| ProblemType::RejectedIdentifier.with(format!("{value:?} is not {what}"));
        match kind {
            "dns" if is_host_name(value.strip_prefix("*.").unwrap_or(value)) && value.len() <= 253 => {
                Ok(Self::Dns(value.to_ascii_lowercase()))
            }
            "dns" => Err(rejection(
                "a DNS name in ASCII, or a wildcard such as *.example.com",
            )),
            "ip" => match value.parse::<IpAddr>() {
                Ok(address) if address == address.to_canonical() => Ok(Self::Ip(address)),
                _ => Err(rejection("an IPv4 or IPv6 address")),
            },
            _ => Err(ProblemType::UnsupportedIdentifier.with("an identifier's type must be dns or ip")),
        }
    }

    /// The identifier that a common name stands for. It is only for comparison with validated ones.
    pub fn of_common_name(name: &str) -> Self {
        name.parse()
            .map_or_else(|_| Self::Dns(name.to_ascii_lowercase()), Self::Ip)
    }

    /// The name that is validated for a wildcard.
    pub(crate) fn wildcard_base(&self) -> Option<Self> {
        match self {
            Self::Dns(name) => name.strip_prefix("*.").map(|base| Self::Dns(base.to_owned())),
            Self::Ip(_) => None,
        }
    }
}

impl fmt::Display for Identifier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns(name) => name.fmt(formatter),
            Self::Ip(address) => address.fmt(formatter),
        }
    }
}

fn is_host_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && label.trim_matches('-') == label
    };
    // URL parsers and resolvers read a name that ends in a number as an IP address, such as `0x7f.1`.
    let last_label = name.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    let is_number = match last_label.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => last_label.bytes().all(|byte| byte.is_ascii_digit()),
    };
    name.split('.').all(is_label) && !is_number
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_names_and_addresses_are_identifiers() {
        for (kind, value, canonical) in [
            ("dns", "*.Example.test", "*.example.test"),
            ("dns", "1.xn--bcher-kva", "1.xn--bcher-kva"),
            ("ip", "2001:DB8:0::1", "2001:db8::1"),
        ] {
            assert_eq!(Identifier::parse(kind, value).unwrap().to_string(), canonical);
        }
        let names =
            ",*,*.,a.*.b,*a.b,*.*.b,a..b,a.b.,-a.b,a_b.c,a/b,a@b,a:80,é.b,192.0.2.1,1.0X7f,2130706433";
        for name in names.split(',') {
            assert!(Identifier::parse("dns", name).is_err(), "{name}");
        }
        for address in ["a.b", "::ffff:192.0.2.1", "192.0.2.01", "fe80::1%eth0"] {
            assert!(Identifier::parse("ip", address).is_err(), "{address}");
        }
    }
}
