//! The `[pki]` and `[acme]` sections: what a node does for PKI mounts.

use super::listen_address;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// `[pki]`
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct PkiSection {
    /// The address of a listener without TLS that serves only the CA certificates, CRLs and OCSP responses of PKI
    /// mounts. With port 0 the node picks a free port. If unset, there is none.
    #[serde(deserialize_with = "listen_address::deserialize_some")]
    pub listen: Option<SocketAddr>,
}

/// `[acme]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct AcmeSection {
    /// The port on which `http-01` challenges are validated. Default 80.
    pub http_port: u16,
    /// The port on which `tls-alpn-01` challenges are validated, and to which `http-01` follows redirects to HTTPS.
    /// Default 443.
    pub tls_port: u16,
    /// Maximum accounts of one mount. The same limit applies separately to its unused binding keys. Default 100000.
    pub accounts_per_mount: usize,
    /// Maximum orders of one mount. An order expires after a day. Default 100000.
    pub orders_per_mount: usize,
    /// How many accounts one address (for IPv6, one /64) may create or change per hour, in each mount on this node.
    /// Default 200.
    pub accounts_per_hour_per_source: u32,
    /// How many orders one address may create per hour, in each mount on this node. Default 1000.
    pub orders_per_hour_per_source: u32,
    /// How many validations one address may start per hour, in each mount on this node. Default 5000.
    pub validations_per_hour_per_source: u32,
    /// Maximum concurrent validations on this node. One address may use a quarter (at least one). Default 256.
    pub validations_in_flight: usize,
    /// How many audited requests the accounts without a binding may together make per day, in each mount on this
    /// node, with a burst of a tenth. Default 50000.
    pub unbound_requests_per_day: u32,
}

impl AcmeSection {
    /// The keys whose values are out of range, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, &'static str)> {
        let checks = [
            ("acme.http_port", self.http_port > 0),
            ("acme.tls_port", self.tls_port > 0),
            ("acme.accounts_per_mount", self.accounts_per_mount > 0),
            ("acme.orders_per_mount", self.orders_per_mount > 0),
            (
                "acme.accounts_per_hour_per_source",
                self.accounts_per_hour_per_source > 0,
            ),
            (
                "acme.orders_per_hour_per_source",
                self.orders_per_hour_per_source > 0,
            ),
            (
                "acme.validations_per_hour_per_source",
                self.validations_per_hour_per_source > 0,
            ),
            ("acme.validations_in_flight", self.validations_in_flight > 0),
            ("acme.unbound_requests_per_day", self.unbound_requests_per_day > 0),
        ];
        let failures = checks.into_iter().filter(|(_, is_valid)| !is_valid);
        failures.map(|(key, _)| (key, "must be greater than 0")).collect()
    }
}

impl Default for AcmeSection {
    fn default() -> Self {
        Self {
            http_port: 80,
            tls_port: 443,
            accounts_per_mount: 100_000,
            orders_per_mount: 100_000,
            accounts_per_hour_per_source: 200,
            orders_per_hour_per_source: 1_000,
            validations_per_hour_per_source: 5_000,
            validations_in_flight: 256,
            unbound_requests_per_day: 50_000,
        }
    }
}
