//! The measured programs: three-node clusters of Conclave, etcd, Vault and OpenBao, and a bare HTTP handler.
//!
//! The same code (`cluster_files`) generates the certificates, keys and ports for all of them, so they use the same
//! key types, TLS 1.3 and client certificates. Each client has one connection.
//!
//! | module | purpose |
//! |---|---|
//! | `cluster_files` | the certificates, ports and directories of a program's nodes |
//! | `process` | a child process other than `conclave server` |
//! | `conclave` | a Conclave cluster in production mode |
//! | `metrics` | a Conclave node's metrics |
//! | `pause` | stopping and continuing a cluster's processes |
//! | `import_source` | the Vault that is imported |
//! | `vault_server` | a Vault or OpenBao cluster |
//! | `vault` | clients of Vault's API, which Conclave, Vault and OpenBao serve |
//! | `transit` | clients of the transit engine |
//! | `pki` | clients of the PKI engine |
//! | `database` | clients of the database engine |
//! | `fixed_request` | clients of the SSH engine and of identity tokens |
//! | `scaleway` | clients of Scaleway's API |
//! | `tailnet` | clients of Tailscale's API, and device enrollment |
//! | `etcd` | an etcd cluster |
//! | `grpc` | a minimal gRPC client |
//! | `protobuf` | the subset of Protocol Buffers that etcd's messages need |
//! | `watch` | clients of Conclave's change stream and of etcd's watches |
//! | `bare` | an axum handler that parses setec's get and returns 304 |

mod bare;
mod cluster_files;
mod conclave;
mod database;
mod etcd;
mod fixed_request;
mod grpc;
mod import_source;
mod metrics;
mod pause;
mod pki;
mod process;
mod protobuf;
mod scaleway;
mod tailnet;
mod transit;
mod vault;
mod vault_server;
mod watch;

pub(crate) use self::conclave::Conclave;
pub(crate) use bare::{BareHandler, BareServer};
pub(crate) use database::{DatabaseMount, DatabaseRole, start_postgres};
pub(crate) use etcd::Etcd;
pub(crate) use fixed_request::FixedRequest;
pub(crate) use import_source::ImportSource;
pub(crate) use metrics::{AuditGauges, Metrics};
pub(crate) use pause::{Pausable, pause, resume};
pub(crate) use pki::{CERTIFICATES_PER_REVOCATION, PkiMount, PkiWorkload};
pub(crate) use scaleway::{ScalewayCredentials, ScalewayLister};
pub(crate) use tailnet::{EnrolledDevice, Joiner, TAG as MACHINES_TAG, Tailnet};
pub(crate) use transit::{TRANSIT_KEYS, TransitMount, TransitWorkload};
pub(crate) use vault::{Application, VaultClient, VaultCluster, VaultWorkload};
pub(crate) use vault_server::{VaultFlavor, VaultServer};
pub(crate) use watch::Watcher;

use crate::BenchmarkError;
use conclave_load::{Driver, Secrets, Workload};
use std::{
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// A three-node cluster that can be loaded with data, benchmarked and killed.
pub(crate) trait Cluster {
    /// The load generator's driver for this program.
    type Caller: Driver;

    /// Returns the program's label in tables.
    fn name(&self) -> &str;

    /// Returns a node's PID.
    fn pid(&self, node: usize) -> u32;

    /// Returns a node's data directory.
    fn data_dir(&self, node: usize) -> &Path;

    /// Returns the index of the leader.
    ///
    /// # Errors
    /// Fails if the nodes do not agree on a leader within [`READY_TIMEOUT`].
    async fn leader(&self) -> Result<usize, BenchmarkError>;

    /// Returns a client of one node that creates each secret once.
    fn filling(&self, node: usize, secrets: &Secrets) -> Self::Caller;

    /// Returns a client of one node that sends requests for existing secrets.
    fn working(&self, node: usize, secrets: &Secrets, kind: Workload) -> Self::Caller;

    /// Kills a node with SIGKILL.
    async fn kill(&mut self, node: usize);

    /// Starts a stopped node.
    ///
    /// # Errors
    /// Fails if the process cannot be started.
    fn start_node(&mut self, node: usize) -> Result<(), BenchmarkError>;

    /// Waits until every node is ready and follows the same leader.
    ///
    /// # Errors
    /// Fails after [`READY_TIMEOUT`].
    async fn wait_until_serving(&self) -> Result<(), BenchmarkError>;

    /// Returns the number of nodes.
    fn len(&self) -> usize {
        NODES
    }

    /// Returns all PIDs, with the leader's first.
    ///
    /// # Errors
    /// Fails if there is no leader.
    async fn pids_from_leader(&self) -> Result<Vec<u32>, BenchmarkError> {
        Ok(self.pids_from(self.leader().await?))
    }

    /// Returns all PIDs, starting with this node's.
    fn pids_from(&self, first: usize) -> Vec<u32> {
        let nodes = (0..self.len()).map(|offset| (first + offset) % self.len());
        nodes.map(|node| self.pid(node)).collect()
    }
}

/// The number of nodes in each cluster.
const NODES: usize = 3;
/// How long a cluster may take to form, or a node to come back.
pub(crate) const READY_TIMEOUT: Duration = Duration::from_secs(180);
/// The interval at which a condition is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Assigns clients to nodes round-robin.
pub(crate) fn spread_over(nodes: &[usize], clients: u32) -> impl Iterator<Item = usize> {
    nodes.iter().copied().cycle().take(clients as usize)
}

/// Returns a number that makes this run's values differ from other runs'.
pub(crate) fn run_number() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_nanos() as u64)
}

/// Retries until it succeeds or [`READY_TIMEOUT`] has passed.
async fn eventually<T>(
    what: &str,
    mut ask: impl AsyncFnMut() -> Result<T, BenchmarkError>,
) -> Result<T, BenchmarkError> {
    let deadline = tokio::time::Instant::now() + READY_TIMEOUT;
    loop {
        match ask().await {
            Ok(response) => return Ok(response),
            Err(reason) if tokio::time::Instant::now() >= deadline => {
                return Err(
                    format!("{what}: timed out after {} s: {reason}", READY_TIMEOUT.as_secs()).into(),
                );
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Writes a wrapper script that executes `program` under strace, keeping its PID, and logs each sync as a
/// line in `FOLDER/syncs.PID`. Other system calls are not traced.
///
/// # Errors
/// Fails if the script cannot be written.
pub(crate) fn write_strace_wrapper(program: &Path, folder: &Path) -> Result<PathBuf, BenchmarkError> {
    use std::os::unix::fs::PermissionsExt;
    let script = folder.join("counting-syncs");
    let text = format!(
        "#!/bin/sh\nexec strace -D -f -qq --seccomp-bpf -e trace=fsync,fdatasync,sync_file_range,msync \
         -o '{}'/syncs.$$ '{}' \"$@\"\n",
        folder.display(),
        program.display()
    );
    std::fs::write(&script, text)?;
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o700))?;
    Ok(script)
}

/// Counts the syncs of a process that was started with [`write_strace_wrapper`].
///
/// # Errors
/// Fails if there is no trace of that process.
pub(crate) fn count_syncs(folder: &Path, pid: u32) -> Result<usize, BenchmarkError> {
    let path = folder.join(format!("syncs.{pid}"));
    let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    // A call that another thread interrupts has two lines. Count only the first.
    Ok(text.lines().filter(|line| !line.contains("resumed>")).count())
}
