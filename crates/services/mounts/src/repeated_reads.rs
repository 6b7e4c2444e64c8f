//! The setting that lets repeated reads of a mount's secrets share audit entries (rule 20).

use super::{Mount, MountSettings, Mounts, drafts::invalid};
use conclave_cluster::apply::KEY_USES;
use conclave_operations::operations::OperationError;

impl Mounts {
    /// Checks a mount's `repeated_read_window` before it is stored.
    ///
    /// # Errors
    /// `Invalid` if it is too long or the mount is no KV mount. `NeedsUpgrade` while a node could ignore or drop it.
    pub fn check_repeated_read_window(&self, mount: &Mount) -> Result<(), OperationError> {
        const MAX_S: u32 = MountSettings::REPEATED_READ_WINDOW_MAX_S;
        match mount.config.repeated_read_window {
            0 => Ok(()),
            _ if !mount.engine.is_readable() => {
                Err(invalid("repeated_read_window applies only to KV mounts"))
            }
            window_s if window_s > MAX_S => Err(invalid(format!(
                "repeated_read_window cannot be longer than {MAX_S} seconds"
            ))),
            _ if self.cluster.state_machine_version() < KEY_USES => Err(OperationError::NeedsUpgrade),
            _ => Ok(()),
        }
    }
}
