//! Revokes all tokens that an auth mount issued. They share one parent lease, so a single revocation is
//! enough.

use super::{LocatedMount, Mount, Mounts, change::put, drafts::mount_table};
use conclave_catalog::registry::Draft;
use conclave_operations::operations::{Caller, OperationError};
use tokio::time::Instant;

impl Mounts {
    /// Revokes the tokens of all logins at a mount. The mount keeps its data and accepts new logins.
    pub async fn log_out(
        &self,
        caller: &Caller,
        located_mount: &LocatedMount,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let (namespace, path) = (&located_mount.namespace, located_mount.path.as_str());
        let change = |draft: &mut Draft<'_>| {
            let table = mount_table(draft, namespace)?;
            // If the mount is gone, its tokens are already revoked.
            let Some(current_mount) = table.mount(path) else {
                return Ok(());
            };
            self.revoke(draft, current_mount.mount.logins)?;
            let mount = Mount {
                logins: Some(self.grant_anchor(draft, namespace, current_mount.mount.anchor)?),
                ..Mount::clone(&current_mount.mount)
            };
            put(draft, namespace, path, &mount)
        };
        let subject = format!("all who logged in at {path}");
        self.operations
            .change_records(caller, &subject, change, deadline)
            .await
    }
}
