//! The `[limits]` section: size limits, rate limits and timeouts of the API listener.

use serde::{Deserialize, Serialize};

/// `[limits]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSection {
    /// Maximum size of a secret value, in bytes. Default 1 MiB. A larger one gets 413, or 400 in the setec
    /// and Scaleway APIs.
    pub value_bytes: usize,
    /// Maximum size of a request body, in bytes. Default 2 MiB, because base64 adds a third to a value. A
    /// larger one gets 413, or 400 in the setec and Scaleway APIs.
    pub body_bytes: usize,
    /// Maximum size of a request line and headers, in bytes. Default 16 KiB, at least 8 KiB. Larger requests
    /// get 431.
    pub header_bytes: usize,
    /// Maximum open connections. Default 13312. Further ones wait in the kernel's accept queue. If the file
    /// descriptor limit is too low, the default is reduced to what fits, but not below 4096. If the key is
    /// set, the node does not start instead.
    pub connections: usize,
    /// Maximum open connections from one address. Default 512. Further ones are closed immediately. A
    /// configured proxy is exempt, but the clients that it names in PROXY headers are not.
    pub connections_per_source: usize,
    /// Maximum concurrent requests, counted from reading the body until the response is sent. Default 1024.
    /// Further ones get 503 with `Retry-After`. Callers without grants have a separate pool, a sixteenth of
    /// this size (at least one). Health checks are exempt.
    pub requests_in_flight: usize,
    /// Maximum concurrent requests of one principal. Default 128, an eighth of `requests_in_flight`, so that
    /// a few principals cannot use all slots. Further ones get 429.
    pub requests_in_flight_per_principal: usize,
    /// Memory for unsent responses that are larger than `body_bytes`, such as long listings, in bytes.
    /// Default 256 MiB. One principal may use a quarter and all unauthenticated callers together half, or
    /// one response of any size that fits. Further requests get 503 with `Retry-After`.
    pub large_answer_bytes: usize,
    /// Maximum concurrent audit streams, event streams and backups. Default 10240. One principal may use a
    /// quarter (at least one). Further ones get 503 with `Retry-After`.
    pub streams: usize,
    /// Rate limit for one principal on this node, in requests per second. Default 10000. Further requests get
    /// 429.
    pub requests_per_s_per_principal: u32,
    /// Rate limit for unknown keys and tokens from one address (for IPv6, one /64) on this node, per second.
    /// Default 10, with a burst of ten times as many. Further ones get 429.
    pub unknown_keys_per_s_per_source: u32,
    /// Maximum valid keys of the Tailscale API. Default 10000. The same limit applies separately to OAuth
    /// access tokens, and one OAuth client may obtain a tenth of it per hour on each node.
    pub api_keys: usize,
    /// Maximum enrolled devices, including those that wait for approval. Default 100000.
    pub devices: usize,
    /// How many denials of one principal and action this node logs as individual audit entries. Default 10,
    /// as a burst that refills by one every five minutes. Further denials, and all 429 responses, are
    /// aggregated into entries with a count.
    pub refusal_records_per_10_s: u32,
    /// Audit entries that one principal may cause per day on this node, with a burst of a tenth. Default
    /// 10000000 (115 per second). Further requests get 429. 0 means no limit.
    pub audit_records_per_day_per_principal: u32,
    /// Timeout for the TLS handshake, and for a PROXY header before it, in milliseconds. Default 5000.
    pub handshake_timeout_ms: u64,
    /// Timeout for receiving a request's headers, and for an idle connection between requests, in
    /// milliseconds. Default 30000.
    pub header_timeout_ms: u64,
    /// Timeout for receiving a request's body, in milliseconds. Default 10000. Slower requests get 408.
    pub body_timeout_ms: u64,
    /// Timeout for processing a request, in milliseconds. Default 5000. After it, the response says that the
    /// outcome is unknown.
    pub request_timeout_ms: u64,
    /// Timeout for a client to read a response, in milliseconds. Default 30000. After it, the connection is
    /// closed.
    pub send_timeout_ms: u64,
    /// Grace period for requests in progress at shutdown, in milliseconds. It also applies to a connection
    /// whose certificate expired, and after certificates are reloaded. Default 10000.
    pub shutdown_grace_ms: u64,
}

impl Default for LimitsSection {
    fn default() -> Self {
        Self {
            value_bytes: 1 << 20,
            body_bytes: 2 << 20,
            header_bytes: 16 << 10,
            connections: 13_312,
            connections_per_source: 512,
            requests_in_flight: 1_024,
            requests_in_flight_per_principal: 128,
            large_answer_bytes: 256 << 20,
            streams: 10_240,
            requests_per_s_per_principal: 10_000,
            unknown_keys_per_s_per_source: 10,
            api_keys: 10_000,
            devices: 100_000,
            refusal_records_per_10_s: 10,
            audit_records_per_day_per_principal: 10_000_000,
            handshake_timeout_ms: 5_000,
            header_timeout_ms: 30_000,
            body_timeout_ms: 10_000,
            request_timeout_ms: 5_000,
            send_timeout_ms: 30_000,
            shutdown_grace_ms: 10_000,
        }
    }
}
