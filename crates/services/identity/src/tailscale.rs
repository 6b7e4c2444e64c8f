//! Authentication of tailnet callers. The local Tailscale daemon reports who owns a connection's peer
//! address, through `/localapi/v0/status` and `/localapi/v0/whois`.
//!
//! The daemon is queried only if the connection's local address is one of the daemon's own. Otherwise an
//! attacker on another network could use an address from the tailnet's range and pass as its owner. With
//! userspace networking the daemon forwards connections over loopback and identifies them by source port, so
//! its response is trusted only for its own sockets (`socket_owner`).

use super::{CallerAuthError, Identity, cache_time, cached_if_fresh, socket_owner};
use bytes::Bytes;
use conclave_proto::identity::AuditIdentity;
use conclave_types::grants::{Grants, InvalidRuleError, Principal, PrincipalKind};
use http_body_util::{BodyExt, Empty, Limited};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::{Arc, Mutex as BlockingMutex, PoisonError},
    time::{Duration, Instant},
};
use tokio::{net::UnixStream, sync::Mutex, time::timeout};

const LOG_TARGET: &str = "conclave::identity::tailscale";

/// The client of the local Tailscale daemon.
pub struct Tailscale {
    socket: PathBuf,
    status: Mutex<Option<(Instant, Result<DaemonStatus, CallerAuthError>)>>,
    /// When an invalid rule was last logged.
    warned_at: BlockingMutex<Option<Instant>>,
}

/// The capability whose values are grants, in setec's form.
const CAPABILITY: &str = "tailscale.com/cap/secrets";
/// The capability's older name. As in setec, it is used only if the first has no rules.
const LEGACY_CAPABILITY: &str = "https://tailscale.com/cap/secrets";
/// The timeout of one request to the daemon.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the daemon's status is cached.
const STATUS_TTL: Duration = Duration::from_secs(10);
/// The minimum interval between warnings about invalid rules, which recur with every connection.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum size of a response. A status can list every peer.
const RESPONSE_LIMIT_BYTES: usize = 16 << 20;

#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DaemonStatus {
    #[serde(default)]
    backend_state: String,
    #[serde(rename = "TUN")]
    has_network_device: Option<bool>,
    #[serde(rename = "TailscaleIPs", default)]
    addresses: Option<Vec<IpAddr>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct WhoIs {
    node: Option<WhoIsNode>,
    user_profile: Option<WhoIsUser>,
    cap_map: Option<BTreeMap<String, Option<Vec<Box<RawValue>>>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WhoIsNode {
    #[serde(default)]
    name: String,
    tags: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WhoIsUser {
    #[serde(default)]
    login_name: String,
}

impl Tailscale {
    /// A client of the daemon that listens on this socket.
    pub fn new(socket: PathBuf) -> Self {
        Self {
            socket,
            status: Mutex::new(None),
            warned_at: BlockingMutex::new(None),
        }
    }

    /// Authenticates a connection's peer. Neither address may be IPv4-mapped.
    pub(super) async fn identify(
        &self,
        local: SocketAddr,
        remote: SocketAddr,
    ) -> Result<Identity, CallerAuthError> {
        let status = self.daemon_status().await?;
        if status.backend_state != "Running" {
            return Err(self.daemon_unavailable(format!("its state is {:?}", status.backend_state)));
        }
        let whois = if status.has_network_device == Some(false) {
            self.who_is_proxied(local, remote).await?
        } else {
            let addresses = status.addresses.unwrap_or_default();
            if !addresses
                .iter()
                .any(|address| address.to_canonical() == local.ip())
            {
                return Err(CallerAuthError::NotOnTailnet);
            }
            self.get_json(&format!("/localapi/v0/whois?addr={remote}"))
                .await?
                .0
        };
        let (identity, invalid_rules) = identity(whois)?;
        self.warn_invalid_rules(&invalid_rules);
        Ok(identity)
    }

    /// Looks up the caller of a connection that the daemon forwards with userspace networking.
    async fn who_is_proxied(&self, local: SocketAddr, remote: SocketAddr) -> Result<WhoIs, CallerAuthError> {
        let (SocketAddr::V4(local), SocketAddr::V4(remote)) = (local, remote) else {
            return Err(CallerAuthError::NotOnTailnet);
        };
        if !(local.ip().is_loopback() && remote.ip().is_loopback()) {
            return Err(CallerAuthError::NotOnTailnet);
        }
        let route = format!("/localapi/v0/whois?proto=tcp&addr={remote}");
        let (whois, daemons_user) = self.get_json(&route).await?;
        // The daemon reports who has the port, but another connection may share it. Check the sockets after
        // the response, while the daemon's own is still open.
        let is_proxied =
            tokio::task::spawn_blocking(move || socket_owner::is_sole_socket(local, remote, daemons_user));
        if is_proxied.await.unwrap_or(false) {
            Ok(whois)
        } else {
            Err(CallerAuthError::UserspaceNetworking)
        }
    }

    fn warn_invalid_rules(&self, invalid_rules: &[InvalidRuleError]) {
        let Some(first) = invalid_rules.first() else {
            return;
        };
        let mut warned_at = self.warned_at.lock().unwrap_or_else(PoisonError::into_inner);
        if warned_at.is_none_or(|warned_at| warned_at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(
                target: LOG_TARGET,
                rules = invalid_rules.len(),
                "skipped invalid rules in a tailnet caller's capability {CAPABILITY}; its other rules \
                 apply: {first}"
            );
        }
    }

    async fn daemon_status(&self) -> Result<DaemonStatus, CallerAuthError> {
        let mut cache = self.status.lock().await;
        if let Some(status) = cached_if_fresh(&cache, STATUS_TTL) {
            return status;
        }
        *cache = None;
        let requested_at = Instant::now();
        let status = self
            .get_json("/localapi/v0/status?peers=false")
            .await
            .map(|(status, _)| status);
        *cache = Some((cache_time(requested_at, &status), status.clone()));
        status
    }

    /// The daemon's response to a route, and the UID that it runs as.
    async fn get_json<T: DeserializeOwned>(&self, route: &str) -> Result<(T, u32), CallerAuthError> {
        let response = timeout(REQUEST_TIMEOUT, self.exchange(route)).await;
        let (status, body, user) = response.map_err(|_| self.daemon_unavailable("it does not respond"))??;
        match status {
            StatusCode::OK => serde_json::from_slice(&body)
                .map(|payload| (payload, user))
                .map_err(|error| {
                    // The error's own text may quote the response.
                    let reason = if error.is_data() {
                        "its JSON has missing or unexpected fields"
                    } else {
                        "it is not valid JSON"
                    };
                    CallerAuthError::UnusableAnswer(reason.to_owned())
                }),
            StatusCode::NOT_FOUND => Err(CallerAuthError::UnknownToDaemon),
            status => Err(self.daemon_unavailable(format!("it responded with {status}"))),
        }
    }

    async fn exchange(&self, route: &str) -> Result<(StatusCode, Bytes, u32), CallerAuthError> {
        let stream = UnixStream::connect(&self.socket)
            .await
            .map_err(|error| self.daemon_unavailable(error))?;
        let user = stream
            .peer_cred()
            .map_err(|error| self.daemon_unavailable(error))?
            .uid();
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| self.daemon_unavailable(error))?;
        let request = Request::get(route)
            .header("host", "local-tailscaled.sock")
            .body(Empty::<Bytes>::new())
            .map_err(|error| self.daemon_unavailable(error))?;
        let exchange = async {
            let response = sender
                .send_request(request)
                .await
                .map_err(|error| self.daemon_unavailable(error))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), RESPONSE_LIMIT_BYTES)
                .collect()
                .await;
            Ok((
                status,
                body.map_err(|error| self.daemon_unavailable(error))?.to_bytes(),
                user,
            ))
        };
        tokio::pin!(exchange);
        tokio::select! {
            biased;
            response = &mut exchange => response,
            // The connection may close after the response has already been read from it.
            _ = connection => exchange.await,
        }
    }

    pub(super) fn daemon_unavailable(&self, reason: impl ToString) -> CallerAuthError {
        CallerAuthError::DaemonGone {
            socket: self.socket.display().to_string(),
            reason: reason.to_string(),
        }
    }
}

/// Converts a whois response to an identity. Also returns the capability's invalid rules, which are skipped.
pub(super) fn identity(whois: WhoIs) -> Result<(Identity, Vec<InvalidRuleError>), CallerAuthError> {
    let invalid_response = |reason: &str| CallerAuthError::UnusableAnswer(reason.to_owned());
    let node = whois.node.ok_or_else(|| invalid_response("no node"))?;
    let name = match node.tags.filter(|tags| !tags.is_empty()) {
        // A tagged node has no owner, so the user who registered it is irrelevant.
        Some(mut tags) => {
            tags.sort();
            tags.dedup();
            tags.join(",")
        }
        None => whois.user_profile.map(|user| user.login_name).unwrap_or_default(),
    };
    let principal = Principal::new(PrincipalKind::Tailscale, name)
        .map_err(|error| CallerAuthError::UnusableAnswer(error.to_string()))?;
    let capabilities = whois.cap_map.unwrap_or_default();
    let rules = [CAPABILITY, LEGACY_CAPABILITY]
        .into_iter()
        .filter_map(|spelling| capabilities.get(spelling)?.as_deref())
        .find(|rules| !rules.is_empty());
    let (grants, invalid_rules) =
        Grants::from_capability(rules.unwrap_or_default().iter().map(|rule| rule.get()));
    let node_name = node.name.trim_end_matches('.').to_owned();
    let device = (!node_name.is_empty() && !node_name.chars().any(char::is_control)).then_some(node_name);
    let identity = Identity {
        principal,
        device,
        grants: Arc::new(grants),
    };
    Ok((identity, invalid_rules))
}

/// The user or tags of a tailnet caller, and its node. `None` for any other caller.
pub(super) fn audit_identity(caller: &Identity) -> Option<Arc<AuditIdentity>> {
    if caller.principal.kind() != PrincipalKind::Tailscale {
        return None;
    }
    let mut identity = AuditIdentity::of_method("tailscale");
    identity.device.clone_from(&caller.device);
    match caller.principal.name() {
        tags if tags.starts_with("tag:") => identity.tags = tags.split(',').map(ToOwned::to_owned).collect(),
        user => identity.user = Some(user.to_owned()),
    }
    Some(Arc::new(identity))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Authenticator, ConnectionIdentity, DevelopmentMode};
    use conclave_types::{
        grants::{Action, ConfiguredGrants, GrantsTable},
        name::FullName,
    };
    use http_body_util::Full;
    use hyper::{Response, body::Incoming, service::service_fn};
    use proptest::prelude::*;
    use serde_json::{Value, json};
    use tempfile::TempDir;
    use tokio::{
        net::{TcpListener, TcpStream, UnixListener},
        task::JoinHandle,
    };

    /// A mock daemon with fixed responses, which records its requests.
    struct FakeDaemon {
        folder: TempDir,
        asked: Arc<BlockingMutex<Vec<String>>>,
        task: JoinHandle<()>,
    }

    impl FakeDaemon {
        fn start(status: Value, who: Option<Value>) -> Self {
            let folder = tempfile::tempdir().unwrap();
            let listener = UnixListener::bind(folder.path().join("sock")).unwrap();
            let requests = Arc::new(BlockingMutex::new(Vec::new()));
            let noted = requests.clone();
            let task = tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    let (status, who, noted) = (status.clone(), who.clone(), noted.clone());
                    let service = service_fn(move |request: Request<Incoming>| {
                        assert_eq!(request.headers()["host"], "local-tailscaled.sock");
                        let route = request.uri().to_string();
                        noted.lock().unwrap().push(route.clone());
                        let payload = if route.contains("/status") {
                            Some(status.clone())
                        } else {
                            who.clone()
                        };
                        async move {
                            let body = payload.as_ref().map(Value::to_string).unwrap_or_default();
                            let mut response = Response::new(Full::new(Bytes::from(body)));
                            if payload.is_none() {
                                *response.status_mut() = StatusCode::NOT_FOUND;
                            }
                            Ok::<_, std::convert::Infallible>(response)
                        }
                    });
                    tokio::spawn(
                        hyper::server::conn::http1::Builder::new()
                            .serve_connection(TokioIo::new(stream), service),
                    );
                }
            });
            Self {
                folder,
                asked: requests,
                task,
            }
        }

        fn client(&self) -> Tailscale {
            Tailscale::new(self.folder.path().join("sock"))
        }

        fn requests(&self) -> Vec<String> {
            self.asked.lock().unwrap().clone()
        }
    }

    impl Drop for FakeDaemon {
        fn drop(&mut self) {
            self.task.abort();
        }
    }

    fn running() -> Value {
        json!({"BackendState": "Running", "TUN": true, "TailscaleIPs": ["100.64.0.1", "fd7a::1"], "Extra": 1})
    }

    fn alice() -> Value {
        json!({
            "Node": {"Name": "laptop.tail.ts.net.", "Tags": null},
            "UserProfile": {"LoginName": "alice@example.org"},
            "CapMap": {
                "tailscale.com/cap/secrets": [{"action": ["get"], "secret": ["dev/*"]}],
                "https://tailscale.com/cap/secrets": [{"action": ["put"], "secret": ["*"]}],
            },
        })
    }

    fn local() -> SocketAddr {
        "100.64.0.1:8200".parse().unwrap()
    }

    fn remote() -> SocketAddr {
        "100.64.0.2:5".parse().unwrap()
    }

    #[tokio::test]
    async fn a_user_has_the_grants_of_the_capability() {
        let daemon = FakeDaemon::start(running(), Some(alice()));
        let identity = daemon.client().identify(local(), remote()).await.unwrap();
        assert_eq!(identity.principal.to_string(), "tailscale:alice@example.org");
        assert_eq!(identity.device.as_deref(), Some("laptop.tail.ts.net"));
        let name = FullName::setec("dev/x").unwrap();
        assert!(identity.grants.allows(Action::Get, &name));
        assert!(
            !identity.grants.allows(Action::Put, &name),
            "the older capability name is only a fallback"
        );
        assert_eq!(
            daemon.requests(),
            [
                "/localapi/v0/status?peers=false",
                "/localapi/v0/whois?addr=100.64.0.2:5"
            ]
        );
    }

    #[tokio::test]
    async fn a_tagged_node_is_named_by_its_tags_and_the_older_capability_is_a_fallback() {
        for without_rules in [None, Some(Value::Null), Some(json!([]))] {
            let mut who = alice();
            who["Node"]["Tags"] = json!(["tag:web", "tag:prod"]);
            let capabilities = who["CapMap"].as_object_mut().unwrap();
            capabilities.remove(CAPABILITY);
            capabilities.extend(without_rules.map(|rules| (CAPABILITY.to_owned(), rules)));
            let daemon = FakeDaemon::start(running(), Some(who));
            let identity = daemon.client().identify(local(), remote()).await.unwrap();
            assert_eq!(identity.principal.to_string(), "tailscale:tag:prod,tag:web");
            let name = FullName::setec("x").unwrap();
            assert!(identity.grants.allows(Action::Put, &name));
        }
    }

    #[tokio::test]
    async fn connections_from_other_networks_cause_no_whois() {
        let daemon = FakeDaemon::start(running(), Some(alice()));
        let elsewhere = "192.0.2.1:8200".parse().unwrap();
        let refused = daemon.client().identify(elsewhere, remote()).await;
        assert!(matches!(refused, Err(CallerAuthError::NotOnTailnet)));
        assert_eq!(daemon.requests(), ["/localapi/v0/status?peers=false"]);
    }

    /// This process plays the forwarding daemon, and so owns both ends of the loopback connection.
    #[tokio::test]
    async fn userspace_networking_identifies_callers_by_the_daemons_own_ports() {
        let status = json!({"BackendState": "Running", "TUN": false, "TailscaleIPs": ["100.64.0.1"]});
        let daemon = FakeDaemon::start(status, Some(alice()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let passed_on = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, remote) = listener.accept().await.unwrap();
        let local = accepted.local_addr().unwrap();
        let identity = daemon.client().identify(local, remote).await.unwrap();
        assert_eq!(identity.principal.to_string(), "tailscale:alice@example.org");
        assert_eq!(
            daemon.requests().last(),
            Some(&format!("/localapi/v0/whois?proto=tcp&addr={remote}"))
        );

        // After the daemon's socket is closed, the port no longer identifies the caller.
        drop(passed_on);
        let refused = daemon.client().identify(local, remote).await;
        assert!(matches!(refused, Err(CallerAuthError::UserspaceNetworking)));

        // A connection from another network causes no whois request.
        let requests_before = daemon.requests().len();
        let refused = daemon.client().identify(super::tests::local(), remote).await;
        assert!(matches!(refused, Err(CallerAuthError::NotOnTailnet)));
        assert_eq!(daemon.requests().len(), requests_before + 1);
    }

    #[tokio::test]
    async fn authentication_fails_if_the_daemon_is_down_or_does_not_know_the_caller() {
        let nowhere = Tailscale::new("/nonexistent/sock".into());
        assert!(matches!(
            nowhere.identify(local(), remote()).await,
            Err(CallerAuthError::DaemonGone { .. })
        ));
        let stopped = FakeDaemon::start(json!({"BackendState": "Stopped", "TUN": true}), None);
        assert!(matches!(
            stopped.client().identify(local(), remote()).await,
            Err(CallerAuthError::DaemonGone { .. })
        ));
        let ignorant = FakeDaemon::start(running(), None);
        assert!(matches!(
            ignorant.client().identify(local(), remote()).await,
            Err(CallerAuthError::UnknownToDaemon)
        ));
    }

    #[tokio::test]
    async fn invalid_daemon_responses_fail_authentication() {
        let mut nobody = alice();
        nobody["UserProfile"] = Value::Null;
        let mut control = alice();
        control["UserProfile"]["LoginName"] = json!("a\nb");
        for who in [nobody, control, json!({}), json!([])] {
            let daemon = FakeDaemon::start(running(), Some(who.clone()));
            let refused = daemon.client().identify(local(), remote()).await;
            assert!(
                matches!(refused, Err(CallerAuthError::UnusableAnswer(_))),
                "{who}"
            );
        }
    }

    #[tokio::test]
    async fn one_invalid_rule_does_not_affect_the_others() {
        let mut who = alice();
        let rules = who["CapMap"][CAPABILITY].as_array_mut().unwrap();
        rules.insert(0, json!("get"));
        rules.push(json!({"Action": ["info"], "secret": ["dev/*"], "comment": "web team"}));
        let daemon = FakeDaemon::start(running(), Some(who));
        let identity = daemon.client().identify(local(), remote()).await.unwrap();
        let name = FullName::setec("dev/x").unwrap();
        assert!(identity.grants.allows(Action::Get, &name) && identity.grants.allows(Action::Info, &name));
    }

    #[tokio::test]
    async fn one_whois_with_canonical_addresses_serves_a_connection() {
        let daemon = FakeDaemon::start(running(), Some(alice()));
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let identifier = Authenticator::new(
            configured,
            Arc::default(),
            Some(daemon.client()),
            DevelopmentMode::disabled(),
        );
        let (local, remote) = ("[::ffff:100.64.0.1]:8200", "[::ffff:100.64.0.2]:5");
        let connection = ConnectionIdentity::new(local.parse().unwrap(), remote.parse().unwrap(), None);
        for _ in 0..3 {
            identifier.identify(&connection).await.unwrap();
        }
        assert_eq!(
            daemon.requests(),
            [
                "/localapi/v0/status?peers=false",
                "/localapi/v0/whois?addr=100.64.0.2:5"
            ]
        );
        let certified = ConnectionIdentity::new(
            local.parse().unwrap(),
            remote.parse().unwrap(),
            Some(crate::tests::certificate_valid_for(
                "cn:a",
                Duration::from_secs(60),
            )),
        );
        assert_eq!(
            identifier
                .identify(&certified)
                .await
                .unwrap()
                .principal
                .to_string(),
            "cn:a"
        );
        assert_eq!(daemon.requests().len(), 2, "a certificate outranks the tailnet");
    }

    #[tokio::test]
    async fn callers_share_the_failure_of_a_hung_daemon() {
        let folder = tempfile::tempdir().unwrap();
        let listener = UnixListener::bind(folder.path().join("sock")).unwrap();
        let request_count = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let hanging = {
            let request_count = request_count.clone();
            tokio::spawn(async move {
                let mut open = Vec::new();
                while let Ok((stream, _)) = listener.accept().await {
                    request_count.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                    open.push(stream);
                }
            })
        };
        let configured = Arc::new(ConfiguredGrants::new(Ok(GrantsTable::default())));
        let daemon = Tailscale::new(folder.path().join("sock"));
        let identifier = Authenticator::new(
            configured,
            Arc::default(),
            Some(daemon),
            DevelopmentMode::disabled(),
        );
        let connections: Vec<_> = (1..=2 * super::super::TAILSCALE_WAITERS_MAX)
            .map(|port| {
                let remote = SocketAddr::new(remote().ip(), port as u16);
                ConnectionIdentity::new(local(), remote, None)
            })
            .collect();
        let callers = connections
            .iter()
            .map(|connection| identifier.identify(connection));
        let refused = futures::future::join_all(callers).await;
        hanging.abort();
        let too_many = refused
            .iter()
            .filter(|refused| matches!(refused, Err(CallerAuthError::TooManyWaiting)));
        assert_eq!(too_many.count(), super::super::TAILSCALE_WAITERS_MAX);
        assert!(refused.iter().all(Result::is_err));
        // Without the shared failure, each caller would have sent its own request.
        let request_count = request_count.load(std::sync::atomic::Ordering::SeqCst);
        assert!((1..10).contains(&request_count), "{request_count}");
    }

    proptest! {
        #[test]
        fn garbage_from_the_daemon_never_panics(text: String) {
            if let Ok(who) = serde_json::from_str::<WhoIs>(&text) {
                let _ = identity(who);
            }
        }
    }
}
