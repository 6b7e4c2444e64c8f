//! The limits of a listener and its connections.

use conclave_config::LimitsSection;
use std::time::Duration;

/// Limits of connections.
#[derive(Clone, Copy, Debug)]
pub struct ListenerLimits {
    pub(super) connections: usize,
    pub(super) connections_per_source: usize,
    pub(super) header_bytes: usize,
    pub(super) handshake_timeout: Duration,
    pub(super) header_timeout: Duration,
    pub(super) send_timeout: Duration,
    pub(super) shutdown_grace: Duration,
}

impl From<&LimitsSection> for ListenerLimits {
    fn from(limits: &LimitsSection) -> Self {
        Self {
            connections: limits.connections,
            connections_per_source: limits.connections_per_source,
            header_bytes: limits.header_bytes,
            handshake_timeout: Duration::from_millis(limits.handshake_timeout_ms),
            header_timeout: Duration::from_millis(limits.header_timeout_ms),
            send_timeout: Duration::from_millis(limits.send_timeout_ms),
            shutdown_grace: Duration::from_millis(limits.shutdown_grace_ms),
        }
    }
}
