//! Reads a Conclave node's metrics, such as the gauges of its audit log.

use crate::BenchmarkError;
use std::{net::Ipv4Addr, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_LIMIT_BYTES: u64 = 16 << 20;

/// The state of an audit log at one time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AuditGauges {
    pub bytes: u64,
    pub limit_bytes: u64,
    /// The number of entries that were ever pruned.
    pub pruned: u64,
    /// The number of entries that were ever written.
    pub written: u64,
}

/// A node's metrics at one time.
pub(crate) struct Metrics(String);

impl Metrics {
    /// Reads the metrics that a node serves on this loopback port.
    ///
    /// # Errors
    /// Fails if the node does not respond.
    pub(super) async fn scrape(port: u16) -> Result<Self, BenchmarkError> {
        Ok(Self(timeout(SCRAPE_TIMEOUT, get_metrics(port)).await??))
    }

    /// Returns the value of a metric that has one series.
    pub(crate) fn value(&self, name: &str) -> Option<u64> {
        Some(self.decimal(name)? as u64)
    }

    /// Like [`Self::value`], with the fraction.
    pub(crate) fn decimal(&self, name: &str) -> Option<f64> {
        let is_named = |line: &&str| line.split([' ', '{']).next() == Some(name);
        let value = self.0.lines().find(is_named)?.rsplit(' ').next()?;
        value.parse().ok()
    }

    /// Returns the state of the audit log.
    ///
    /// # Errors
    /// Fails if a gauge is missing.
    pub(crate) fn audit_gauges(&self) -> Result<AuditGauges, BenchmarkError> {
        let required = |name: &str| {
            self.value(name)
                .ok_or_else(|| format!("the metrics have no {name}"))
        };
        let written = required("conclave_audit_sequence")?;
        Ok(AuditGauges {
            bytes: required("conclave_audit_bytes")?,
            limit_bytes: required("conclave_audit_limit_bytes")?,
            pruned: written.saturating_sub(required("conclave_audit_records")?),
            written,
        })
    }
}

/// Returns the whole response. With HTTP/1.0 it is not chunked, and ends with the connection.
async fn get_metrics(port: u16) -> std::io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    let request = format!("GET /metrics HTTP/1.0\r\nHost: 127.0.0.1:{port}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream
        .take(RESPONSE_LIMIT_BYTES)
        .read_to_string(&mut response)
        .await?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruned_entries_were_written_but_are_not_stored() {
        let metrics = "# TYPE conclave_audit_bytes gauge\nconclave_audit_bytes_other 1\n\
            conclave_audit_bytes 900\nconclave_audit_limit_bytes{node=\"a b\"} 1e3\n\
            conclave_audit_sequence 50\nconclave_audit_records 20\n";
        let expected = AuditGauges {
            bytes: 900,
            limit_bytes: 1_000,
            pruned: 30,
            written: 50,
        };
        assert_eq!(Metrics(metrics.into()).audit_gauges().unwrap(), expected);
        assert!(
            Metrics("conclave_audit_bytes 900\n".into())
                .audit_gauges()
                .is_err()
        );
    }
}
