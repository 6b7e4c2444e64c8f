//! Tells an outage from a slow cluster, with concurrent health checks of all nodes.
//!
//! A request's own error cannot: it comes only after the whole timeout, and is the same for sealed and untrusted nodes.

use crate::{Client, connector::CaDownloadError, native::ROOT, transport::is_native_error};
use conclave_outbound as outbound;
use conclave_proto::messages::{Health, HealthState};
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use reqwest::Url;
use rustls::Error as TlsError;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The pause before each health check. A read that is quicker causes none.
const CHECK_PAUSE: Duration = Duration::from_millis(200);
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// What the nodes' health checks show. If they differ, the later variant wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ClusterState {
    /// Nothing responds, or only a proxy.
    Unreachable,
    /// A proxy rejects the check with this 4xx status.
    Blocked(u16),
    /// A node has no quorum, has halted or is out of space.
    NotReady,
    Sealed,
    /// A node's certificate cannot be verified.
    Untrusted,
    /// A node rejects the caller.
    Denying,
    Ready,
}

/// Returns when no node has been ready for `duration`.
pub(super) async fn wait(client: &Client, duration: Duration) -> ClusterState {
    loop {
        let state = probe(client, duration).await;
        if state != ClusterState::Ready {
            return state;
        }
    }
}

/// Checks the nodes until one is ready or `duration` has passed.
pub(super) async fn probe(client: &Client, duration: Duration) -> ClusterState {
    let check_later = |position: usize| {
        async move {
            sleep(CHECK_PAUSE).await;
            (
                position,
                check(client, &client.addresses[position], duration).await,
            )
        }
        .boxed()
    };
    let mut checks = FuturesUnordered::new();
    for position in 0..client.addresses.len() {
        checks.push(check_later(position));
    }
    let mut state = ClusterState::Unreachable;
    let until_ready = async {
        while let Some((position, node_state)) = checks.next().await {
            state = state.max(node_state);
            if state == ClusterState::Ready {
                break;
            }
            checks.push(check_later(position));
        }
    };
    let _ = timeout(duration, until_ready).await;
    state
}

async fn check(client: &Client, address: &Url, duration: Duration) -> ClusterState {
    if let Some(connector) = &client.connector {
        match connector.download_ca(address, duration).await {
            Ok(()) => {}
            Err(CaDownloadError::Response(failure)) if failure.is_permanent => {
                return ClusterState::Untrusted;
            }
            Err(CaDownloadError::Response(_)) => return ClusterState::Unreachable,
            Err(CaDownloadError::Request(error)) => return state_after(client, address, error).await,
        }
    }
    let url = address.join(&format!("{ROOT}/health"));
    let url = url.expect("an origin and an absolute path are a URL");
    let response = match client.http.get(url).send().await {
        Ok(response) => response,
        Err(error) => return state_after(client, address, error).await,
    };
    let status = response.status();
    let Ok(Some(body)) = outbound::read_body(response, RESPONSE_BYTES_MAX).await else {
        return ClusterState::Unreachable;
    };
    match serde_json::from_slice::<Health>(&body).map(|health| health.state) {
        Ok(HealthState::Sealed) => ClusterState::Sealed,
        Ok(_) if status.is_success() => ClusterState::Ready,
        Ok(_) => ClusterState::NotReady,
        // A node that rejects the check, for example for its host name, is no sign of an outage.
        Err(_) if status.is_client_error() && is_native_error(&body) => ClusterState::Ready,
        Err(_) if status.is_client_error() => ClusterState::Blocked(status.as_u16()),
        Err(_) => ClusterState::Unreachable,
    }
}

async fn state_after(client: &Client, address: &Url, error: reqwest::Error) -> ClusterState {
    if matches!(outbound::tls_error(&error), Some(TlsError::InvalidCertificate(_))) {
        return ClusterState::Untrusted;
    }
    match client.certificate_rejection(address, &error).await {
        Some(_) => ClusterState::Denying,
        None => ClusterState::Unreachable,
    }
}
