//! The destinations that this node's configuration allows. The API cannot widen them: a caller who could choose any file
//! or address could overwrite keys or programs, or reach other services as the node.

use crate::options::Destination;
use conclave_config::{AuditDevicesSection, Config};
use std::path::{Path, PathBuf};

/// `[audit_devices]`, and the directories that it cannot allow.
#[derive(Clone)]
pub(crate) struct Allowlist {
    pub(crate) section: AuditDevicesSection,
    /// Each with its name for messages.
    pub(crate) protected_directories: Vec<(&'static str, PathBuf)>,
}

impl Allowlist {
    pub(crate) fn new(config: &Config, config_file: &Path) -> Self {
        let mut protected_directories = vec![("data", config.data_dir.clone())];
        // The file may be a symbolic link into another directory.
        let files = [std::path::absolute(config_file), config_file.canonicalize()];
        let directories = files.iter().flatten().filter_map(|file| file.parent());
        // Everything is below the root, which cannot be allowed itself.
        let directories = directories.filter(|directory| directory.parent().is_some());
        protected_directories.extend(directories.map(|directory| ("configuration", directory.to_owned())));
        Self {
            section: config.audit_devices.clone(),
            protected_directories,
        }
    }

    /// Checks a destination by its name alone. An error names the setting.
    pub(crate) fn check(&self, destination: &Destination) -> Result<(), String> {
        match destination {
            Destination::Discard => Ok(()),
            Destination::StandardOutput if self.section.stdout => Ok(()),
            Destination::StandardOutput => Err(not_allowed("set audit_devices.stdout to true")),
            Destination::File { path, .. } => self.locate(path).map(drop),
            Destination::Socket { .. } if self.section.addresses.contains(&destination.to_string()) => Ok(()),
            Destination::Socket { .. } => Err(not_allowed(&format!(
                "add {:?} to audit_devices.addresses",
                destination.to_string()
            ))),
            Destination::Syslog { .. } => self.syslog_socket().map(drop),
        }
    }

    /// The innermost allowed directory that contains a file, and the file's path within it.
    pub(crate) fn locate<'a>(&'a self, file: &'a Path) -> Result<(&'a Path, &'a Path), String> {
        let directories = self.section.directories.iter();
        directories
            .filter_map(|directory| Some((directory.as_path(), file.strip_prefix(directory).ok()?)))
            .filter(|(_, rest)| rest.file_name().is_some())
            .min_by_key(|(_, rest)| rest.components().count())
            .ok_or_else(|| {
                not_allowed(&format!(
                    "add its directory to audit_devices.directories, which is {:?}",
                    self.section.directories
                ))
            })
    }

    pub(crate) fn syslog_socket(&self) -> Result<&Path, String> {
        let socket = self.section.syslog_socket.as_deref();
        socket.ok_or_else(|| not_allowed("set audit_devices.syslog_socket, usually to \"/dev/log\""))
    }
}

fn not_allowed(remedy: &str) -> String {
    format!("the node's configuration does not allow it; on every node, {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nothing is opened.
    #[test]
    fn the_defaults_allow_only_standard_output_and_the_log_directory() {
        let allowlist = Allowlist::new(&Config::default(), Path::new("node.toml"));
        let file = |path: &str| {
            let (path, mode) = (path.into(), None);
            allowlist.check(&Destination::File { path, mode })
        };
        assert_eq!(allowlist.check(&Destination::StandardOutput), Ok(()));
        assert_eq!(file("/var/log/conclave/audit.log"), Ok(()));
        for path in [
            "/var/log/conclave",
            "/var/log/conclave-2/audit.log",
            "/var/log/audit.log",
        ] {
            assert!(
                file(path).unwrap_err().contains("audit_devices.directories"),
                "{path}"
            );
        }
        let (facility, tag) = (4, "vault".to_owned());
        let error = allowlist
            .check(&Destination::Syslog { facility, tag })
            .unwrap_err();
        assert!(error.contains("audit_devices.syslog_socket"), "{error}");
    }
}
