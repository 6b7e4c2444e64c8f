//! Checks where audit devices may write.

use super::Checker;
use conclave_config::{AuditDevicesSection, Config};
use std::path::{Path, PathBuf, absolute};

impl Checker<'_> {
    pub(super) fn check_audit_devices(&mut self, config: &Config) {
        for (key, message) in config.audit_devices.problems() {
            self.error(key, message);
        }
        // The file may be a symbolic link into another directory. The root is not protected: everything is below it.
        let files = [absolute(self.path), self.path.canonicalize()];
        let parents = files.iter().flatten().filter_map(|file| file.parent());
        let protected_directories: Vec<(&str, PathBuf)> = [("data", config.data_dir.as_path())]
            .into_iter()
            .chain(
                parents
                    .filter(|parent| parent.parent().is_some())
                    .map(|parent| ("configuration", parent)),
            )
            .filter_map(|(name, directory)| Some((name, resolve(directory)?)))
            .collect();
        // The default must not stop a node that uses no device.
        let defaults = AuditDevicesSection::default().directories;
        let directories = config.audit_devices.directories.iter();
        for directory in
            directories.filter(|directory| directory.is_absolute() && !defaults.contains(directory))
        {
            if let Some(path) = resolve(directory)
                && let Some((name, _)) = protected_directories
                    .iter()
                    .find(|(_, protected)| path.starts_with(protected))
            {
                let message = format!(
                    "{directory:?} is in the node's {name} directory, where no audit device may write"
                );
                self.error("audit_devices.directories", message);
            }
        }
    }
}

/// Follows the symbolic links in the part of a path that exists.
fn resolve(path: &Path) -> Option<PathBuf> {
    let path = absolute(path).ok()?;
    path.ancestors().find_map(|ancestor| {
        Some(
            ancestor
                .canonicalize()
                .ok()?
                .join(path.strip_prefix(ancestor).ok()?),
        )
    })
}
