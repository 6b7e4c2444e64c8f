//! Renewal information (RFC 9773): when a client should replace a certificate.

use crate::{Problem, decode, format_time};
use serde_json::{Value, json};
use std::time::Duration;

const ID_LIMIT_BYTES: usize = 256;
const HOUR_MS: u64 = 60 * 60 * 1_000;

/// How a client names a certificate.
pub struct CertificateId {
    pub authority_key_id: Vec<u8>,
    /// The content of its DER integer.
    pub serial_number: Vec<u8>,
}

/// The period in which to renew.
pub struct RenewalWindow {
    start_ms: u64,
    end_ms: u64,
    /// When to ask again, in case the certificate is revoked.
    pub retry_after: Duration,
}

impl CertificateId {
    pub fn parse(text: &str) -> Result<Self, Problem> {
        let parts = text.split_once('.').filter(|_| text.len() <= ID_LIMIT_BYTES);
        let (key_id, serial_number) = parts.ok_or_else(|| {
            Problem::malformed("a certificate's ID is its authority key ID, a dot and its serial number")
        })?;
        Ok(Self {
            authority_key_id: decode("the authority key ID", key_id)?,
            serial_number: decode("the serial number", serial_number)?,
        })
    }
}

impl RenewalWindow {
    /// From 60% to 70% of the lifetime. If the certificate is revoked, the window is over, which means "now".
    pub fn new(not_before_ms: u64, not_after_ms: u64, is_revoked: bool, now_ms: u64) -> Self {
        let tenth_ms = (not_after_ms.saturating_sub(not_before_ms) / 10).max(1_000);
        let (start_ms, end_ms) = match is_revoked {
            true => (now_ms.saturating_sub(2 * HOUR_MS), now_ms.saturating_sub(HOUR_MS)),
            false => (not_before_ms + 6 * tenth_ms, not_before_ms + 7 * tenth_ms),
        };
        Self {
            start_ms,
            end_ms,
            retry_after: Duration::from_millis(tenth_ms.clamp(60_000, 6 * HOUR_MS)),
        }
    }

    pub fn to_json(&self) -> Value {
        json!({"suggestedWindow": {"start": format_time(self.start_ms), "end": format_time(self.end_ms)}})
    }
}
