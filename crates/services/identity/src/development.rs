//! Authentication in development clusters. A caller without a certificate is the principal `dev` and has all
//! permissions, as has a caller that presents the root token.
//!
//! This applies only if the cluster was marked as a development cluster at bootstrap, the configuration says
//! so too, every listener is on loopback, and Tailscale is off. So no configuration mistake can enable it on
//! a production cluster.

use super::Identity;
use conclave_config::{Config, RootToken};
use conclave_types::grants::{Grants, Principal, PrincipalKind};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

const LOG_TARGET: &str = "conclave::identity::development";

/// Whether callers without a certificate are `dev`.
pub struct DevelopmentMode {
    is_allowed: bool,
    is_marked: Arc<AtomicBool>,
    root_token: Option<RootToken>,
}

/// The name of the root token in audit entries.
const ROOT: &str = "root";

impl DevelopmentMode {
    /// Checks the conditions in the configuration. Development mode takes effect only after [`Self::mark`] is
    /// set too.
    pub fn from_config(config: &Config) -> Self {
        let listeners = [config.api.listen, config.cluster.listen, config.metrics.listen];
        let mut listeners = listeners.into_iter().chain(config.proxy.listen);
        let on_loopback = listeners.all(|address| address.ip().is_loopback());
        let is_allowed = config.dev && on_loopback && !config.tailscale.enabled;
        let root_token = config.root_token_file.as_deref().filter(|_| is_allowed);
        let root_token = root_token.and_then(|path| match RootToken::read(path) {
            Ok(token) => Some(token),
            Err(error) => {
                tracing::error!(target: LOG_TARGET, fault = %error, "cannot read the root token file");
                None
            }
        });
        Self {
            is_allowed,
            is_marked: Arc::new(AtomicBool::new(false)),
            root_token,
        }
    }

    /// The flag to set once the cluster is known to be marked as a development cluster.
    pub fn mark(&self) -> Arc<AtomicBool> {
        self.is_marked.clone()
    }

    /// Whether the configuration allows development mode.
    pub fn is_allowed(&self) -> bool {
        self.is_allowed
    }

    pub(super) fn identity(&self, remote: SocketAddr) -> Option<Identity> {
        self.applies_to(remote)
            .then(|| with_all_permissions(Principal::dev()))
    }

    pub(super) fn identity_by_token(&self, remote: SocketAddr, token: &[u8]) -> Option<Identity> {
        let is_root = self.root_token.as_ref().is_some_and(|root| root.is(token));
        (is_root && self.applies_to(remote)).then(|| {
            let principal = Principal::new(PrincipalKind::Token, ROOT);
            with_all_permissions(principal.expect("`root` is a valid principal name"))
        })
    }

    /// Whether the configuration allows development mode and the cluster is marked for it.
    pub(super) fn is_for_development(&self) -> bool {
        self.is_allowed && self.is_marked.load(Ordering::Acquire)
    }

    fn applies_to(&self, remote: SocketAddr) -> bool {
        self.is_for_development() && remote.ip().is_loopback()
    }

    #[cfg(test)]
    pub(super) fn enabled() -> Self {
        Self {
            is_allowed: true,
            is_marked: Arc::new(AtomicBool::new(true)),
            root_token: Some(RootToken::of("root")),
        }
    }

    #[cfg(test)]
    pub(super) fn disabled() -> Self {
        Self {
            is_allowed: false,
            is_marked: Arc::new(AtomicBool::new(true)),
            root_token: Some(RootToken::of("root")),
        }
    }
}

fn with_all_permissions(principal: Principal) -> Identity {
    Identity {
        principal,
        device: None,
        grants: Arc::new(Grants::all()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config() -> Config {
        let mut config = Config {
            dev: true,
            ..Config::default()
        };
        config.api.listen = "127.0.0.1:0".parse().unwrap();
        config.cluster.listen = "127.0.0.1:1".parse().unwrap();
        config
    }

    /// Checks access both without a credential and with the root token, which are always enabled together.
    fn is_dev(config: &Config, marked: bool, remote: &str) -> bool {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("root-token");
        RootToken::write("root", &path).unwrap();
        let config = Config {
            root_token_file: Some(path),
            ..config.clone()
        };
        let development = DevelopmentMode::from_config(&config);
        development.mark().store(marked, Ordering::Release);
        let remote = remote.parse().unwrap();
        let is_dev = development.identity(remote).is_some();
        assert_eq!(development.identity_by_token(remote, b"root").is_some(), is_dev);
        assert!(development.identity_by_token(remote, b"toor").is_none());
        is_dev
    }

    #[test]
    fn every_condition_is_needed() {
        let local = "127.0.0.1:9";
        assert!(is_dev(&config(), true, local));
        assert!(!is_dev(&config(), false, local));
        assert!(!is_dev(&config(), true, "192.0.2.1:9"));
        assert!(!is_dev(
            &Config {
                dev: false,
                ..config()
            },
            true,
            local
        ));
        let mut open = config();
        open.metrics.listen = "0.0.0.0:8202".parse().unwrap();
        assert!(!is_dev(&open, true, local));
        let mut on_tailnet = config();
        on_tailnet.tailscale.enabled = true;
        assert!(!is_dev(&on_tailnet, true, local));
    }
}
