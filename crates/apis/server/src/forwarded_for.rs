//! Reads the client's address from `X-Forwarded-For`, as Vault does: several headers form one list, and the address
//! is counted from its end, because the client controls its start.

use super::{proxies::reported_address, request_guard::RequestGuardError};
use hyper::{HeaderMap, header::HeaderName};
use std::net::{IpAddr, SocketAddr};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Headers that proxies add, and that clients have no reason to send.
const FORWARDING_HEADERS: [&str; 6] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

/// How the requests of one connection treat `X-Forwarded-For`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ForwardedFor {
    Ignored,
    Rejected,
    /// Rejected, as is every other header that reveals a proxy.
    RejectedWithAllForwarding,
    Trusted {
        hop_skips: usize,
        is_required: bool,
    },
}

impl ForwardedFor {
    /// The client of a request from `sender`. `None`: the connection's address applies.
    pub(super) fn client(
        self,
        headers: &HeaderMap,
        sender: SocketAddr,
    ) -> Result<Option<SocketAddr>, RequestGuardError> {
        match self {
            Self::Rejected if headers.contains_key(FORWARDED_FOR) => {
                Err(RequestGuardError::ForwardedForNotAuthorized)
            }
            Self::RejectedWithAllForwarding
                if FORWARDING_HEADERS.iter().any(|name| headers.contains_key(*name)) =>
            {
                Err(RequestGuardError::ForwardedForNotAuthorized)
            }
            Self::Trusted { hop_skips, .. } if headers.contains_key(FORWARDED_FOR) => {
                let lines = headers.get_all(FORWARDED_FOR).iter().rev();
                let mut hops = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
                let client = hops.nth(hop_skips).and_then(parse_hop);
                let client = client.ok_or(RequestGuardError::ForwardedForInvalid)?;
                Ok(Some(reported_address(client, sender)))
            }
            Self::Trusted {
                is_required: true, ..
            } => Err(RequestGuardError::ForwardedForMissing),
            _ => Ok(None),
        }
    }
}

/// Parses an address. Some load balancers add the client's port; otherwise it is 0.
fn parse_hop(hop: &[u8]) -> Option<SocketAddr> {
    let text = str::from_utf8(hop.trim_ascii()).ok()?;
    let in_brackets = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match in_brackets.unwrap_or(text).parse::<IpAddr>() {
        Ok(address) => Some(SocketAddr::new(address, 0)),
        Err(_) => text.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    fn client(rule: ForwardedFor, lines: &[&str]) -> Result<Option<String>, RequestGuardError> {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(FORWARDED_FOR, HeaderValue::from_bytes(line.as_bytes()).unwrap());
        }
        let client = rule.client(&headers, "10.0.0.5:999".parse().unwrap())?;
        Ok(client.map(|client| client.to_string()))
    }

    fn trusted(hop_skips: usize) -> ForwardedFor {
        ForwardedFor::Trusted {
            hop_skips,
            is_required: true,
        }
    }

    #[test]
    fn the_client_is_counted_from_the_end() {
        for (hop_skips, lines, expected) in [
            (0, &["192.0.2.1"][..], "192.0.2.1:0"),
            (0, &["\u{e9} garbage,192.0.2.1 ,\t192.0.2.2"], "192.0.2.2:0"),
            (0, &["192.0.2.1", "192.0.2.2"], "192.0.2.2:0"),
            (
                2,
                &["192.0.2.1, 192.0.2.2", "192.0.2.3, 192.0.2.4"],
                "192.0.2.2:0",
            ),
            (0, &["192.0.2.1:4711"], "192.0.2.1:4711"),
            (0, &["::ffff:192.0.2.1"], "192.0.2.1:0"),
            (0, &["2001:db8::1"], "[2001:db8::1]:0"),
            (0, &["[2001:db8::1]"], "[2001:db8::1]:0"),
            (0, &["[2001:db8::1]:4711"], "[2001:db8::1]:4711"),
            (0, &["::ffff:127.0.0.1"], "10.0.0.5:0"),
        ] {
            assert_eq!(client(trusted(hop_skips), lines), Ok(Some(expected.to_owned())));
        }
    }

    #[test]
    fn an_unusable_hop_is_never_replaced_by_an_earlier_one() {
        for (hop_skips, line) in [
            (0, ""),
            (0, "192.0.2.1,"),
            (0, "192.0.2.1, unknown"),
            (0, "192.0.2.1 192.0.2.2"),
            (0, "192.0.2.0/24"),
            (1, "192.0.2.1"),
            (usize::MAX, "192.0.2.1"),
        ] {
            let result = client(trusted(hop_skips), &[line]);
            assert_eq!(result, Err(RequestGuardError::ForwardedForInvalid), "{line}");
        }
    }

    #[test]
    fn the_header_is_required_optional_rejected_or_ignored() {
        let optional = ForwardedFor::Trusted {
            hop_skips: 0,
            is_required: false,
        };
        assert_eq!(
            client(trusted(0), &[]),
            Err(RequestGuardError::ForwardedForMissing)
        );
        assert_eq!(client(optional, &[]), Ok(None));
        assert_eq!(client(ForwardedFor::Rejected, &[]), Ok(None));
        assert_eq!(
            client(ForwardedFor::Rejected, &["192.0.2.1"]),
            Err(RequestGuardError::ForwardedForNotAuthorized)
        );
        assert_eq!(client(ForwardedFor::Ignored, &["192.0.2.1"]), Ok(None));
    }
}
