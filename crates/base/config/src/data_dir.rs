//! Creation of the data directory.

use super::Config;
use conclave_files::durable;
use std::{fs, io, os::unix::fs::PermissionsExt};

const LOG_TARGET: &str = "conclave::server::node";

/// Creates the data directory with mode 0700, and warns if other users can access an existing one.
pub fn create_data_dir(config: &Config) -> io::Result<()> {
    let data_dir = &config.data_dir;
    if !data_dir.exists() {
        durable::create_directories(data_dir, 0o700)?;
    }
    let mode = fs::metadata(data_dir)?.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        tracing::warn!(target: LOG_TARGET,
            mode = format!("{mode:o}"),
            "other users can access the data directory; change its mode to 0700"
        );
    }
    Ok(())
}
