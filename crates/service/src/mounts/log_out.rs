//! Ending the tokens of all who logged in at a mount, however many they are: they hang on one lease, and end with it.

use super::{Mount, Mounted, Mounts, change::put, drafts::lying};
use crate::operations::{Caller, OperationError};
use conclave_catalog::registry::Draft;
use tokio::time::Instant;

impl Mounts {
    /// Logs out whoever logged in at a mount until now. All else that it has stays, and whoever comes again is let in.
    pub async fn log_out(
        &self,
        caller: &Caller,
        mounted: &Mounted,
        deadline: Instant,
    ) -> Result<(), OperationError> {
        let (namespace, path) = (&mounted.namespace, mounted.path.as_str());
        let change = |draft: &mut Draft<'_>| {
            let table = lying(draft, namespace)?;
            // Where it is gone, so are they.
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
