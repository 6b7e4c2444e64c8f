//! Checked connections to addresses that callers choose through the API.
//!
//! A name is resolved once, each of its addresses is checked, and the connection goes to a checked address. So a name that
//! resolves differently the next time gains nothing. Only the node's `[outbound]` section widens what is allowed.
//!
//! | module | purpose |
//! |---|---|
//! | `policy` | which addresses are allowed |
//! | `resolver` | the addresses and TXT records of a name |
//! | `dns` | one query to a DNS server |
//! | `http` | HTTP requests over checked connections |
//!
//! May depend on `conclave-config`, `conclave-outbound` and the crates below them.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod dns;
mod http;
mod policy;
#[cfg(test)]
mod proxy_tests;
mod resolver;

pub use dns::DnsError;
pub use http::{HttpClient, HttpError, HttpResponse};
pub use policy::{AddressDenial, AddressPolicy, is_link_local_or_metadata};
pub use resolver::Resolver;

use conclave_config::OutboundSection;
use conclave_outbound::{HttpsProxy, ProxyVariables};
use futures::{FutureExt, future::BoxFuture};
use reqwest::Url;
use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};
use tokio::{net::TcpStream, time::timeout};

/// Short, because a name can have other addresses to try.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The number of a name's allowed addresses that are tried.
const ADDRESSES_MAX: usize = 4;

/// Opens TCP connections to allowed addresses.
#[derive(Clone)]
pub struct Connector {
    policy: AddressPolicy,
    resolver: Resolver,
    proxy: Option<HttpsProxy>,
    /// Tests replace it, because a proxy never applies to loopback, where their servers are.
    proxy_applies_to: fn(&HttpsProxy, &Url) -> bool,
}

/// Why there is no connection. No message has a resolved address or anything that a peer sent.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error(transparent)]
    Denied(#[from] AddressDenial),
    #[error(transparent)]
    Dns(#[from] DnsError),
    #[error("the connection failed: {0}")]
    Failed(io::ErrorKind),
    #[error("outbound.use_proxy is set, but {0}")]
    Proxy(String),
}

impl Connector {
    /// # Errors
    /// The node is configured to use a proxy, and its environment names no usable one.
    pub fn new(policy: AddressPolicy, resolver: Resolver) -> Result<Self, ConnectError> {
        let proxy = policy.uses_proxy().then(|| {
            let variables = ProxyVariables::read().ok_or_else(|| "HTTPS_PROXY is not".to_owned());
            variables.and_then(ProxyVariables::parse)
        });
        Ok(Self {
            proxy: proxy.transpose().map_err(ConnectError::Proxy)?,
            proxy_applies_to: HttpsProxy::applies_to,
            policy,
            resolver,
        })
    }

    /// The connector of a mount in `namespace`, with the system's resolver.
    pub fn for_namespace(
        section: &OutboundSection,
        namespace: &str,
        is_for_development: bool,
    ) -> Result<Self, ConnectError> {
        Self::new(
            AddressPolicy::new(section, namespace, is_for_development),
            Resolver::system(),
        )
    }

    /// Whether [`Self::connect`] may tunnel through a proxy, which a library that opens its own connections would bypass.
    pub fn uses_proxy(&self) -> bool {
        self.proxy.is_some()
    }

    pub fn resolver(&self) -> &Resolver {
        &self.resolver
    }

    /// The allowed addresses of a name or an IP address; at least one. A library that opens its own connections must get
    /// these instead of the name.
    pub async fn resolve(&self, host: &str) -> Result<Vec<IpAddr>, ConnectError> {
        let addresses = match host.trim_matches(['[', ']']).parse::<IpAddr>() {
            Ok(address) => vec![address],
            Err(_) => self.resolver.addresses(host).await?,
        };
        let (mut allowed, mut error) = (Vec::new(), DnsError::NoRecord.into());
        for address in addresses {
            match self.policy.check(address) {
                Ok(()) => allowed.push(address.to_canonical()),
                Err(denial) => error = denial.into(),
            }
        }
        allowed.truncate(ADDRESSES_MAX);
        if allowed.is_empty() {
            Err(error)
        } else {
            Ok(allowed)
        }
    }

    /// Connects to the first allowed address of `host` that accepts.
    pub fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, Result<TcpStream, ConnectError>> {
        async move {
            let mut failure = io::ErrorKind::TimedOut;
            for address in self.resolve(host).await? {
                let connection = self.open(host, SocketAddr::new(address, port));
                failure = match timeout(CONNECT_TIMEOUT, connection).await {
                    Ok(Ok(stream)) => return Ok(stream),
                    Ok(Err(error)) => error.kind(),
                    Err(_) => io::ErrorKind::TimedOut,
                };
            }
            Err(ConnectError::Failed(failure))
        }
        .boxed()
    }

    async fn open(&self, host: &str, address: SocketAddr) -> io::Result<TcpStream> {
        if let Some(proxy) = &self.proxy
            && let Some(target) = tunnel_target(host, address, |url| (self.proxy_applies_to)(proxy, url))
        {
            return proxy.tunnel(&target).await;
        }
        TcpStream::connect(address).await
    }
}

/// What the proxy is asked for: the checked address, because the proxy could resolve the name to another one. `None` if the
/// name or the address is exempt from the proxy.
fn tunnel_target(host: &str, address: SocketAddr, applies_to: impl Fn(&Url) -> bool) -> Option<Url> {
    let named_url = Url::parse(&format!("https://{host}:{}", address.port()));
    let target = Url::parse(&format!("https://{address}")).ok()?;
    let is_exempt = !applies_to(&target) || named_url.is_ok_and(|url| !applies_to(&url));
    (!is_exempt).then_some(target)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[tokio::test]
    async fn a_denied_address_gets_no_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let port = listener.local_addr().unwrap().port();
        let connector = |is_for_development| {
            let policy = AddressPolicy::new(&OutboundSection::default(), "", is_for_development);
            Connector::new(policy, Resolver::system()).unwrap()
        };
        for host in ["127.0.0.1", "::ffff:127.0.0.1", "[::ffff:7f00:1]"] {
            let result = connector(false).connect(host, port).await;
            assert!(matches!(result, Err(ConnectError::Denied(_))), "{host}");
        }
        assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        connector(true).connect("127.0.0.1", port).await.unwrap();
        listener.accept().unwrap();
    }

    #[test]
    fn a_proxy_is_asked_for_the_checked_address() {
        let target = |exempt_host: &str| {
            let applies_to = |url: &Url| url.host_str() != Some(exempt_host);
            tunnel_target("app.test", "192.0.2.1:80".parse().unwrap(), applies_to).map(String::from)
        };
        assert_eq!(target("other.test").as_deref(), Some("https://192.0.2.1:80/"));
        assert_eq!((target("app.test"), target("192.0.2.1")), (None, None));
    }
}
