//! The sockets of a node's listeners. They are bound first, so that an address in use fails the start early.

use super::{RunError, RuntimeFile, open_files, start_error};
use conclave_config::Config;
use conclave_server::{Listener, ListenerLimits, Tls};
use std::sync::Arc;
use tokio::net::TcpListener;

/// The bound sockets, which accept no connection yet.
pub(super) struct Sockets {
    pub(super) api: Listener,
    /// It counts its connections separately, so that strangers cannot use up those of the API.
    pub(super) pki: Option<Listener>,
    pub(super) metrics: TcpListener,
}

impl Sockets {
    /// Binds the sockets, and returns the runtime file with their actual addresses.
    pub(super) async fn bind(config: &Config, tls: Arc<Tls>) -> Result<(Self, RuntimeFile), RunError> {
        let limits = ListenerLimits::from(&open_files::effective_limits(config));
        let api_error = |error| start_error(&format!("api.listen {}", config.api.listen), error);
        let api = Listener::bind(config.api.listen, tls.clone(), limits).await;
        let api = api.map_err(api_error)?;
        let proxy_error = |error| start_error("proxy.listen", error);
        let api = api.with_proxies(&config.proxy).await.map_err(proxy_error)?;
        let pki_error = |error| start_error("pki.listen", error);
        let pki = match config.pki.listen {
            Some(address) => Some(Listener::bind(address, tls, limits).await),
            None => None,
        };
        let pki = pki.transpose().map_err(pki_error)?;
        let metrics_error = |error| start_error(&format!("metrics.listen {}", config.metrics.listen), error);
        let metrics = TcpListener::bind(config.metrics.listen).await;
        let metrics = metrics.map_err(metrics_error)?;
        let runtime_file = RuntimeFile {
            node_name: config.node_name.clone(),
            pid: std::process::id(),
            api: api.local_addr().map_err(api_error)?,
            proxy: api.plain_addr().map_err(proxy_error)?,
            pki: pki
                .as_ref()
                .map(Listener::local_addr)
                .transpose()
                .map_err(pki_error)?,
            cluster: config.cluster.listen,
            metrics: metrics.local_addr().map_err(metrics_error)?,
        };
        Ok((Self { api, pki, metrics }, runtime_file))
    }
}
