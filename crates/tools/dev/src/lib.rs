//! The local cluster of `conclave dev` and of the black-box tests.
//!
//! Each node is a separate process with its own configuration file, as in production. This crate only
//! generates the certificates, keys and ports. All files are in one directory with a marker file, and nothing
//! outside a marked directory is ever deleted.
//!
//! May depend on the client, `conclave-config` and the crates below them. It runs nodes as processes, so
//! black-box tests that use it are not recompiled when the server changes.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod cluster_directory;
mod cluster_info;
mod console_link;
mod demo;
mod layout;
mod orphan_process;
mod ports;
mod process;
mod readiness;
mod scaleway;
mod shares;
mod tailnet;
mod token_client;

pub use cluster_directory::{ClusterDirectory, default_directory};
pub use cluster_info::{DevClusterInfo, DevNodeInfo, Keys};
pub use conclave_shared_errors::DevError;
pub use console_link::console_link;
pub use demo::{DEMO_PASSWORD, DEMO_SETTINGS, DEMO_USERS, fill_with_demo};
pub use layout::{Layout, LayoutOptions, NodeLayout, Seal, generate_seal_key};
pub use orphan_process::{OrphanProcess, find_orphans};
pub use ports::{NodePorts, PortChoice, Ports};
pub use process::{NodeExit, NodeProcess};
pub use readiness::{Readiness, find_leader, wait_until_ready};
pub use scaleway::ScalewayCredentials;
pub use shares::unseal_with_shares;
pub use tailnet::api_key_file;

use conclave_files::durable;
use std::{path::Path, time::Duration};

/// The timeout for creating keys, which may have to wait for a leader election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Atomically replaces a file with mode 0600.
fn write_private(path: &Path, line: &str) -> Result<(), DevError> {
    durable::replace(path, format!("{line}\n").as_bytes(), 0o600).map_err(|error| DevError::at(path, error))
}
