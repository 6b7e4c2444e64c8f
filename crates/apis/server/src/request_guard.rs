//! The checks that every request passes before authentication. They reject an unknown `Host` (DNS rebinding),
//! an `Origin` that is not listed, and a browser's cross-site request. Health checks accept any `Host` or
//! none, because load balancers probe by address, by their own name, or with HTTP/1.0.
//!
//! If the node serves the web console, requests from its own origin pass too, but without the connection's identity.

use conclave_proto::session::SESSION_HEADER;
use hyper::{HeaderMap, StatusCode, Uri, header};
use std::net::IpAddr;

/// The allowed hosts and origins.
#[derive(Clone, Debug, Default)]
pub struct RequestGuard {
    /// Host names in lower case. A leading `*.` matches one label.
    pub hosts: Vec<String>,
    /// Values of `Origin`.
    pub origins: Vec<String>,
}

/// Why a request was rejected before authentication.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestGuardError {
    Host,
    Origin,
    CrossSite,
    /// The console called an API that is closed to it.
    ClosedToConsole,
    /// A proxy sent no `X-Forwarded-For`.
    ForwardedForMissing,
    /// A proxy's `X-Forwarded-For` has no address where the client's must be.
    ForwardedForInvalid,
    /// The sender of a forwarding header is not a proxy.
    ForwardedForNotAuthorized,
    /// A header that labels the change or makes it conditional is malformed.
    ChangeHeaderInvalid,
}

/// The results of both checks. The route decides which of them apply.
#[derive(Clone, Copy, Debug)]
pub(super) struct GuardResults {
    /// The result of the checks from which health routes are exempt: `Host` and `X-Forwarded-For`.
    pub(super) host: Result<(), RequestGuardError>,
    /// The result of the `Origin` and cross-site checks.
    pub(super) page: Result<(), RequestGuardError>,
    /// Whether the request is from the web console.
    pub(super) is_from_console: bool,
}

impl GuardResults {
    pub(super) const PASSED: Self = Self {
        host: Ok(()),
        page: Ok(()),
        is_from_console: false,
    };
}

impl RequestGuard {
    /// Runs the checks on a request that arrived at the address `local`. The names in the listener's
    /// `certificate`, in lower case, are allowed hosts too.
    pub(super) fn inspect(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        local: IpAddr,
        certificate: &[String],
    ) -> GuardResults {
        GuardResults {
            host: self.check_host(uri, headers, local, certificate),
            page: self.check_origin(headers),
            is_from_console: false,
        }
    }

    /// Whether a request is from a page of this node's own origin, or presents a session and names no other page.
    pub(super) fn is_from_console(&self, uri: &Uri, headers: &HeaderMap) -> bool {
        let mut is_same_origin = false;
        for site in headers.get_all("sec-fetch-site") {
            if is_foreign_site(site.as_bytes()) {
                return false;
            }
            is_same_origin |= site.as_bytes().eq_ignore_ascii_case(b"same-origin");
        }
        if !headers.contains_key(header::ORIGIN) {
            return is_same_origin || headers.contains_key(SESSION_HEADER);
        }
        let own_authority = request_authority(uri, headers);
        headers.get_all(header::ORIGIN).iter().all(|origin| {
            let origin = origin.to_str().unwrap_or_default();
            let authorities = origin.strip_prefix("https://").zip(own_authority);
            // Behind a proxy that rewrites `Host`, only the browser knows that a listed origin is the node's own.
            authorities.is_some_and(|(origin_authority, own_authority)| {
                origin_authority.eq_ignore_ascii_case(own_authority)
            }) || (is_same_origin && self.origins.iter().any(|allowed_origin| allowed_origin == origin))
        })
    }

    /// Runs the checks and fails if any of them does.
    pub fn check(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        local: IpAddr,
        certificate: &[String],
    ) -> Result<(), RequestGuardError> {
        let guard_results = self.inspect(uri, headers, local, certificate);
        guard_results.host.and(guard_results.page)
    }

    fn check_host(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        local: IpAddr,
        certificate: &[String],
    ) -> Result<(), RequestGuardError> {
        let mut hosts = uri
            .authority()
            .map(|authority| authority.as_str().as_bytes())
            .into_iter()
            .chain(headers.get_all(header::HOST).iter().map(|host| host.as_bytes()))
            .peekable();
        if hosts.peek().is_none() || headers.get_all(header::HOST).iter().count() > 1 {
            return Err(RequestGuardError::Host);
        }
        if !hosts.all(|host| self.is_allowed_host(host, local, certificate)) {
            return Err(RequestGuardError::Host);
        }
        Ok(())
    }

    fn check_origin(&self, headers: &HeaderMap) -> Result<(), RequestGuardError> {
        let mut origins = headers.get_all(header::ORIGIN).iter().peekable();
        let has_origin = origins.peek().is_some();
        let is_listed = |origin: &[u8]| {
            self.origins
                .iter()
                .any(|allowed_origin| allowed_origin.as_bytes() == origin)
        };
        if !origins.all(|origin| is_listed(origin.as_bytes())) {
            return Err(RequestGuardError::Origin);
        }
        let mut sites = headers.get_all("sec-fetch-site").iter();
        if !has_origin && sites.any(|site| is_foreign_site(site.as_bytes())) {
            return Err(RequestGuardError::CrossSite);
        }
        Ok(())
    }

    fn is_allowed_host(&self, host: &[u8], local: IpAddr, certificate: &[String]) -> bool {
        let Some(name) = std::str::from_utf8(host).ok().and_then(normalize_host) else {
            return false;
        };
        let mut host_names = self.hosts.iter().chain(certificate);
        if let Ok(address) = name.parse::<IpAddr>() {
            return address.to_canonical() == local.to_canonical()
                || host_names.any(|host_name| host_name.parse() == Ok(address));
        }
        // DNS rebinding cannot make `localhost` resolve to this node.
        if name == "localhost" && local.is_loopback() {
            return true;
        }
        host_names.any(|host_name| match host_name.strip_prefix("*.") {
            Some(parent) => name
                .split_once('.')
                .is_some_and(|(label, rest)| !label.is_empty() && rest == parent),
            None => *host_name == name,
        })
    }
}

impl RequestGuardError {
    /// The HTTP status of the response.
    pub fn status(self) -> StatusCode {
        match self {
            Self::Host => StatusCode::MISDIRECTED_REQUEST,
            Self::Origin | Self::CrossSite | Self::ClosedToConsole => StatusCode::FORBIDDEN,
            Self::ForwardedForMissing
            | Self::ForwardedForInvalid
            | Self::ForwardedForNotAuthorized
            | Self::ChangeHeaderInvalid => StatusCode::BAD_REQUEST,
        }
    }

    /// The message for the client.
    pub fn message(self) -> &'static str {
        match self {
            Self::Host => "this host name is not served here; to allow it, add it to api.allowed_hosts",
            Self::Origin => "requests from this origin are not allowed (api.allowed_origins)",
            Self::CrossSite => "requests across sites are not allowed",
            Self::ClosedToConsole => "this API is closed to the web console",
            Self::ChangeHeaderInvalid => {
                "X-Conclave-Change must be a key of up to 64 printable ASCII characters, optionally followed by a space and a \
                 title of up to 100; X-Conclave-If-State must be the state of a history event; neither may be repeated"
            }
            Self::ForwardedForMissing => {
                "the request comes from a proxy's address (proxy.addresses), but has no X-Forwarded-For header"
            }
            Self::ForwardedForInvalid => {
                "X-Forwarded-For has no IP address at the position that proxy.x_forwarded_for_hop_skips selects"
            }
            Self::ForwardedForNotAuthorized => {
                "the request has X-Forwarded-For or another forwarding header, but its sender is not a proxy for this \
                 listener (proxy.addresses, proxy.plain_only)"
            }
        }
    }
}

/// The `host[:port]` that a request is addressed to.
pub fn request_authority<'r>(uri: &'r Uri, headers: &'r HeaderMap) -> Option<&'r str> {
    match uri.authority() {
        Some(authority) => Some(authority.as_str()),
        None => headers.get(header::HOST)?.to_str().ok(),
    }
}

/// Whether a `Sec-Fetch-Site` names another origin. A page on a sibling domain or another port is `same-site`.
fn is_foreign_site(site: &[u8]) -> bool {
    site.eq_ignore_ascii_case(b"cross-site") || site.eq_ignore_ascii_case(b"same-site")
}

/// The name in `host[:port]`, in lower case, without the brackets of an IPv6 address and the final
/// dot of a full domain name.
fn normalize_host(host: &str) -> Option<String> {
    let (name, rest) = match host.strip_prefix('[') {
        Some(after_bracket) => after_bracket.split_once(']')?,
        None => host.split_at(host.find(':').unwrap_or(host.len())),
    };
    let port = if rest.is_empty() {
        Some("")
    } else {
        rest.strip_prefix(':')
    };
    if !port?.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    (!name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::{HeaderName, HeaderValue};
    use proptest::prelude::*;

    fn check(headers: &[(&str, &str)]) -> Result<(), RequestGuardError> {
        let entrance = RequestGuard {
            hosts: vec!["vault.example".into(), "*.pods.example".into(), "10.1.1.1".into()],
            origins: vec!["https://ui.example".into()],
        };
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(
                HeaderName::from_bytes(name.as_bytes()).unwrap(),
                HeaderValue::from_str(value).unwrap(),
            );
        }
        let certificate = ["api.example".to_owned(), "10.1.1.2".to_owned()];
        let local = "192.0.2.7".parse().unwrap();
        entrance.check(&"/".parse().unwrap(), &map, local, &certificate)
    }

    #[test]
    fn only_known_hosts_are_accepted() {
        for host in [
            "vault.example",
            "Vault.Example.:8200",
            "a.pods.example",
            "192.0.2.7:8200",
            "[::ffff:192.0.2.7]:1",
            "10.1.1.1",
            "api.example:8200",
            "10.1.1.2",
        ] {
            assert_eq!(check(&[("host", host)]), Ok(()), "{host}");
        }
        for host in [
            "evil.example",
            "vault.example.evil",
            "b.a.pods.example",
            ".pods.example",
            "192.0.2.8",
            "localhost",
            "",
            ":8200",
            "[::1",
            "vault.example:80x",
            "vault.example@evil.example",
        ] {
            assert_eq!(check(&[("host", host)]), Err(RequestGuardError::Host), "{host}");
        }
        assert_eq!(check(&[]), Err(RequestGuardError::Host));
        assert_eq!(
            check(&[("host", "vault.example"), ("host", "vault.example")]),
            Err(RequestGuardError::Host)
        );
    }

    #[test]
    fn localhost_is_served_on_loopback_only() {
        let entrance = RequestGuard::default();
        assert!(entrance.is_allowed_host(b"localhost:8202", "127.0.0.1".parse().unwrap(), &[]));
        assert!(entrance.is_allowed_host(b"LOCALHOST", "::1".parse().unwrap(), &[]));
        assert!(!entrance.is_allowed_host(b"localhost", "192.0.2.7".parse().unwrap(), &[]));
        assert!(!entrance.is_allowed_host(b"localhost.evil.example", "127.0.0.1".parse().unwrap(), &[]));
    }

    #[test]
    fn both_authority_and_host_must_be_known() {
        let entrance = RequestGuard {
            hosts: vec!["a.example".into()],
            origins: Vec::new(),
        };
        let local = "192.0.2.7".parse().unwrap();
        let mut headers = HeaderMap::new();
        assert_eq!(
            entrance.check(&"https://a.example/x".parse().unwrap(), &headers, local, &[]),
            Ok(())
        );
        assert_eq!(
            entrance.check(&"https://b.example/x".parse().unwrap(), &headers, local, &[]),
            Err(RequestGuardError::Host)
        );
        headers.insert("host", HeaderValue::from_static("b.example"));
        assert_eq!(
            entrance.check(&"https://a.example/x".parse().unwrap(), &headers, local, &[]),
            Err(RequestGuardError::Host)
        );
    }

    #[test]
    fn only_listed_origins_are_accepted() {
        let host = ("host", "vault.example");
        assert_eq!(check(&[host, ("origin", "https://ui.example")]), Ok(()));
        assert_eq!(
            check(&[
                host,
                ("origin", "https://ui.example"),
                ("sec-fetch-site", "cross-site")
            ]),
            Ok(())
        );
        for origin in [
            "https://evil.example",
            "null",
            "http://ui.example",
            "https://vault.example",
        ] {
            assert_eq!(
                check(&[host, ("origin", origin)]),
                Err(RequestGuardError::Origin),
                "{origin}"
            );
        }
        assert_eq!(
            check(&[host, ("sec-fetch-site", "Cross-Site")]),
            Err(RequestGuardError::CrossSite)
        );
        assert_eq!(
            check(&[host, ("sec-fetch-site", "same-site")]),
            Err(RequestGuardError::CrossSite)
        );
        for site in ["same-origin", "none"] {
            assert_eq!(check(&[host, ("sec-fetch-site", site)]), Ok(()));
        }
    }

    #[test]
    fn only_the_own_origin_is_the_console() {
        let guard = RequestGuard {
            hosts: Vec::new(),
            origins: vec!["https://proxy.example".into()],
        };
        let (own, site) = (("origin", "https://node.example:8200"), "sec-fetch-site");
        let (session, listed) = ((SESSION_HEADER, "1"), ("origin", "https://proxy.example"));
        for (header_pairs, expected) in [
            (&[own][..], true),
            (&[own, (site, "same-origin")], true),
            (&[(site, "same-origin")], true),
            (&[session], true),
            (&[listed, (site, "same-origin")], true),
            (&[], false),
            (&[(site, "none")], false),
            (&[listed, session], false),
            (&[own, listed], false),
            (&[own, (site, "same-site")], false),
            (&[session, (site, "cross-site")], false),
            (&[session, ("origin", "https://node.example:8210")], false),
            (&[session, ("origin", "https://node.example")], false),
            (&[session, ("origin", "http://node.example:8200")], false),
            (&[(site, "same-origin"), ("origin", "null")], false),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in header_pairs.iter().chain(&[("host", "node.example:8200")]) {
                headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
            }
            let is_from_console = guard.is_from_console(&Uri::from_static("/"), &headers);
            assert_eq!(is_from_console, expected, "{header_pairs:?}");
        }
    }

    proptest! {
        #[test]
        fn garbage_never_panics_and_is_never_accepted(host: Vec<u8>) {
            let entrance = RequestGuard { hosts: vec!["vault.example".into()], origins: Vec::new() };
            let local = "192.0.2.7".parse().unwrap();
            prop_assert!(!entrance.is_allowed_host(&host, local, &[]));
        }
    }
}
