//! The `[audit_devices]` section: where this node lets audit devices write.

use serde::{Deserialize, Serialize};
use std::path::{Component, Path, PathBuf};

/// `[audit_devices]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditDevicesSection {
    /// The directories in and below which `file` devices may write, as absolute paths. The data directory and the
    /// directory of this file are never allowed. Default `["/var/log/conclave"]`.
    pub directories: Vec<PathBuf>,
    /// Allow a `file` device to write to standard output. Default true.
    pub stdout: bool,
    /// The addresses that `socket` devices may use, spelled as in their options: `tcp://HOST:PORT`,
    /// `udp://HOST:PORT`, `unix:///PATH` or `unixgram:///PATH`.
    pub addresses: Vec<String>,
    /// The socket to which `syslog` devices write, usually `/dev/log`. If unset, they are not allowed.
    pub syslog_socket: Option<PathBuf>,
}

impl AuditDevicesSection {
    /// The keys whose values are invalid, each with a message.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let mut problems = Vec::new();
        for directory in self.directories.iter().filter(|path| !is_plain_path(path)) {
            let message = format!("{directory:?} must be an absolute path other than /, without `..`");
            problems.push(("audit_devices.directories", message));
        }
        for address in self.addresses.iter().filter(|address| !is_address(address)) {
            let message = format!(
                "{address:?} must be tcp://HOST:PORT, udp://HOST:PORT, unix:///PATH or unixgram:///PATH"
            );
            problems.push(("audit_devices.addresses", message));
        }
        if self
            .syslog_socket
            .as_ref()
            .is_some_and(|path| !path.is_absolute())
        {
            problems.push((
                "audit_devices.syslog_socket",
                "must be an absolute path".to_owned(),
            ));
        }
        problems
    }
}

impl Default for AuditDevicesSection {
    fn default() -> Self {
        Self {
            directories: vec!["/var/log/conclave".into()],
            stdout: true,
            addresses: Vec::new(),
            syslog_socket: None,
        }
    }
}

fn is_plain_path(path: &Path) -> bool {
    path.is_absolute()
        && path.parent().is_some()
        && !path.components().any(|part| part == Component::ParentDir)
}

fn is_address(address: &str) -> bool {
    match address.split_once("://") {
        Some(("tcp" | "udp", endpoint)) => endpoint.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && !host.contains(['*', '/']) && port.parse::<u16>().is_ok_and(|port| port > 0)
        }),
        Some(("unix" | "unixgram", path)) => is_plain_path(Path::new(path)),
        _ => false,
    }
}
