//! The forward proxy in `HTTPS_PROXY`, for connections to the nodes. TLS runs inside a CONNECT tunnel, so the proxy sees only
//! ciphertext.
//!
//! The variable may contain a password. No type here implements `Debug`, and no message quotes the value.

use super::{builder, is_loopback};
use hyper_util::client::{
    legacy::connect::{HttpConnector, proxy::Tunnel},
    proxy::matcher::Matcher,
};
use ipnet::IpNet;
use reqwest::{ClientBuilder, Proxy, Url};
use rustls::ClientConfig;
use std::{env, fmt, io, net::IpAddr, time::Duration};
use tokio::net::TcpStream;
use tower::Service;

/// Covers both hops and the TLS handshake, and leaves the client time to try other nodes.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);

/// The unparsed content of `HTTPS_PROXY` and `NO_PROXY`, or of their lower-case forms.
#[derive(Clone)]
pub struct ProxyVariables {
    name: &'static str,
    value: String,
    exclusions: String,
}

/// A proxy that can be used. It is displayed without its credentials.
#[derive(Clone)]
pub struct HttpsProxy {
    variables: ProxyVariables,
    url: Url,
}

impl ProxyVariables {
    /// Returns `None` if no proxy is set.
    pub fn read() -> Option<Self> {
        let first_set = |names: [&'static str; 2]| {
            names.into_iter().find_map(|name| {
                let value = env::var_os(name)?.to_string_lossy().trim().to_owned();
                (!value.is_empty()).then_some((name, value))
            })
        };
        let (name, value) = first_set(["HTTPS_PROXY", "https_proxy"])?;
        let (_, exclusions) = first_set(["NO_PROXY", "no_proxy"]).unwrap_or_default();
        Some(Self {
            name,
            value,
            exclusions,
        })
    }

    /// The variable that names the proxy.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Whether the proxy is for this address, which is neither a loopback address nor listed in `NO_PROXY`.
    pub fn applies_to(&self, address: &Url) -> bool {
        let mut entries = self.exclusions.split([',', ' ']);
        !is_loopback(address) && !entries.any(|entry| excludes(entry, address))
    }

    /// Parses the proxy's URL. `https://` is rejected, because the HTTP client would verify the proxy with the nodes' CA and
    /// offer it the client certificate.
    pub fn parse(self) -> Result<HttpsProxy, String> {
        let url = match self.value.contains("://") {
            true => Url::parse(&self.value),
            false => Url::parse(&format!("http://{}", self.value)),
        };
        // With an unescaped `/`, `?` or `#` in the password, the credentials would be taken for the host and be printed.
        let is_origin = |url: &Url| url.path() == "/" && url.query().is_none() && url.fragment().is_none();
        match url {
            Ok(url) if url.scheme() == "http" && is_origin(&url) => Ok(HttpsProxy { variables: self, url }),
            _ => Err(format!(
                "{} must have the form http://[USER:PASSWORD@]HOST:PORT, with special characters percent-encoded; https:// \
                 and SOCKS proxies are not supported",
                self.name
            )),
        }
    }
}

impl HttpsProxy {
    /// See [`ProxyVariables::applies_to`].
    pub fn applies_to(&self, address: &Url) -> bool {
        self.variables.applies_to(address)
    }

    /// Like [`node_client_builder`](super::node_client_builder), but through this proxy where it applies.
    pub fn node_client_builder(&self, tls: ClientConfig) -> ClientBuilder {
        let proxy = self.clone();
        let select = move |address: &Url| proxy.applies_to(address).then(|| proxy.url.clone());
        builder(tls, CONNECT_TIMEOUT)
            .https_only(true)
            .proxy(Proxy::custom(select))
    }

    /// Opens a tunnel to an `https://` address.
    pub async fn tunnel(&self, address: &Url) -> io::Result<TcpStream> {
        let destination: http::Uri = address.as_str().parse().map_err(io::Error::other)?;
        let matcher = Matcher::builder().https(self.url.to_string()).build();
        let proxy = matcher.intercept(&destination);
        let proxy = proxy.ok_or(io::ErrorKind::InvalidInput)?;
        let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        let stream = tunnel.call(destination).await.map_err(io::Error::other)?;
        Ok(stream.into_inner())
    }
}

impl fmt::Display for HttpsProxy {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let origin = self.url.origin().ascii_serialization();
        write!(formatter, "the proxy {origin} ({})", self.variables.name)
    }
}

/// Whether an entry of `NO_PROXY` covers an address. The HTTP client's own matcher ignores ports, `*.DOMAIN`, and `*` for IP
/// addresses.
fn excludes(entry: &str, address: &Url) -> bool {
    let port = format!(":{}", address.port_or_known_default().unwrap_or_default());
    let entry = entry.strip_suffix(&port).unwrap_or(entry);
    let entry = entry.trim_matches(['[', ']']).to_ascii_lowercase();
    let host = address.host_str().unwrap_or_default().trim_matches(['[', ']']);
    match host.parse::<IpAddr>() {
        _ if entry == "*" => true,
        Ok(ip) => {
            entry.parse::<IpAddr>() == Ok(ip)
                || entry.parse::<IpNet>().is_ok_and(|network| network.contains(&ip))
        }
        Err(_) => {
            let domain = entry.trim_start_matches('*').trim_matches('.');
            let host = host.trim_end_matches('.');
            host == domain || host.ends_with(&format!(".{domain}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(value: &str, exclusions: &str) -> ProxyVariables {
        ProxyVariables {
            name: "HTTPS_PROXY",
            value: value.to_owned(),
            exclusions: exclusions.to_owned(),
        }
    }

    #[test]
    fn loopback_and_excluded_addresses_are_direct() {
        for (exclusions, address, applies) in [
            ("", "a.example.org", true),
            ("", "localhost", false),
            ("", "127.0.0.2", false),
            ("", "[::1]", false),
            ("*", "10.0.0.1", false),
            ("other, Example.org", "a.example.org", false),
            (".example.org", "example.org", false),
            ("*.example.org", "a.example.org", false),
            ("ample.org,,", "example.org", true),
            ("example.org:8200", "example.org", false),
            ("example.org:443", "example.org", true),
            ("10.0.0.0/8", "10.1.2.3", false),
            ("0.0.1", "10.0.0.1", true),
            ("[fd00::1]:8200", "[fd00::1]", false),
        ] {
            let url = format!("https://{address}:8200").parse().unwrap();
            let variables = variables("proxy:3128", exclusions);
            assert_eq!(variables.applies_to(&url), applies, "{exclusions} {address}");
        }
    }

    #[test]
    fn credentials_are_never_shown() {
        for value in ["http://ada:1234@proxy:3128/", "ada:12@34@proxy:3128"] {
            let proxy = variables(value, "").parse().unwrap();
            assert_eq!(proxy.to_string(), "the proxy http://proxy:3128 (HTTPS_PROXY)");
        }
        for value in [
            "http://ada:1234/x@proxy:3128",
            "http://ada:1234#x@proxy:3128",
            "https://ada:1234@proxy",
            "socks5://ada:1234@proxy",
        ] {
            let error = variables(value, "").parse().err().unwrap();
            assert!(!error.contains("ada") && !error.contains("1234"), "{error}");
        }
    }
}
