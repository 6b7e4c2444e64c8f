//! The messages of browser sessions, and of the unauthenticated description of a node.

use crate::messages::HealthState;
use serde::{Deserialize, Serialize};

/// The request header with a session's secret. It is valid only together with the session's cookie.
pub const SESSION_HEADER: &str = "x-conclave-session";

/// The request header that names the node for which a request is meant. Another node rejects an unseal key that has it.
pub const NODE_HEADER: &str = "x-conclave-node";

/// The response of `session/create`, `GET session` and `session/renew`. Times are in the cluster's clock.
#[derive(Clone, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct SessionDescription {
    /// The value of [`SESSION_HEADER`]. Only `session/create` returns it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The time of this response.
    pub now_ms: u64,
    /// When the session ends unless it is renewed.
    pub expires_ms: u64,
    /// When it ends at the latest: at its maximum age, or when its token expires unless that is renewed.
    pub max_expires_ms: u64,
    /// How long it lasts after a renewal.
    pub idle_timeout_ms: u64,
}

/// The response of `GET node`.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, Serialize)]
#[non_exhaustive]
pub struct NodeDescription {
    pub node_name: String,
    pub cluster_name: String,
    pub state: HealthState,
    /// Whether this is a development cluster.
    pub dev: bool,
}

impl NodeDescription {
    pub fn new(node_name: String, cluster_name: String, state: HealthState, dev: bool) -> Self {
        Self {
            node_name,
            cluster_name,
            state,
            dev,
        }
    }
}
