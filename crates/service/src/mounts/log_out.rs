//! Revokes all tokens that an auth mount issued. They share one parent lease, so a single revocation is
//! enough.

use super::{LocatedMount, Mount, Mounts, change::put, drafts::mount_table};
use crate::operations::{Caller, OperationError};
use conclave_catalog::registry::Draft;
use tokio::time::Instant;

impl Mounts {
    /// Revokes the tokens of all logins at a mount. The mount keeps its data and accepts new logins.
    pub async fn log_out(
        &self,
        caller: &Caller,
        mounted: &LocatedMount,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let (namespace, path) = (&mounted.namespace, mounted.path.as_str());
        let change = |draft: &mut Draft<'_>| {
            let table = mount_table(draft, namespace)?;
            // If the mount is gone, its tokens are already revoked.
            let Some(present) = table.mount(path) else {
                return Ok(());
            };
            self.revoke(draft, present.mount.logins)?;
            let mount = Mount {
                logins: Some(self.grant_anchor(draft, namespace, present.mount.anchor)?),
                ..Mount::clone(&present.mount)
            };
            put(draft, namespace, path, &mount)
        };
        let what = format!("all who logged in at {path}");
        self.operations
            .change_records(caller, &what, change, deadline)
            .await
    }
}
