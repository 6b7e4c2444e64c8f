//! Fetches and describes a cluster's standbys, for `cluster list`, `status` and `doctor`.

use conclave_client::Client;
use conclave_proto::messages::{Standby, Standbys};
use std::time::Duration;

/// A node waits up to two seconds for the leader.
const TIMEOUT: Duration = Duration::from_secs(4);

/// The threshold of the alert `ConclaveStandbyBehind`.
const LAG_WARNING_MS: u64 = 60_000;

/// The standbys, or none if the request fails: a node that is too old to know the route has none.
pub(crate) async fn fetch(client: &Client) -> Standbys {
    let client = client.with_timeout(client.timeout().min(TIMEOUT));
    client.standbys().await.unwrap_or_default()
}

/// Whether the lag is known, and short enough.
pub(crate) fn is_current(standby: &Standby) -> bool {
    standby.lag_ms.is_some_and(|lag_ms| lag_ms <= LAG_WARNING_MS)
}

/// A sentence about the standby's lag.
pub(crate) fn describe(standby: &Standby) -> String {
    match standby.lag_ms {
        Some(lag_ms) => format!(
            "standby {} is {:.1} s behind",
            standby.name,
            lag_ms as f64 / 1_000.0
        ),
        None => format!(
            "standby {}: its lag is unknown, because no leader responds",
            standby.name
        ),
    }
}
