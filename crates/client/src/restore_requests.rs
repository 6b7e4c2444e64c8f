//! Restores deleted namespaces and mounts, and reads the names in a backup.

use super::{
    Client, ClientError, Repetition,
    store_client::{explain_unknown_field, explain_unknown_route},
};
use conclave_proto::{
    messages::RemovedMount,
    restore::{
        BackupNames, NamespaceRestored, ReadBackupNames, RemovedNamespaces, RestoreMountTo, RestoreNamespace,
    },
};

impl Client {
    /// Lists the deleted namespaces that can still be restored. Requires `operate`.
    pub async fn removed_namespaces(&self) -> Result<RemovedNamespaces, ClientError> {
        let response = self.get_json("namespaces/removed").await;
        response.map_err(explain_unknown_route)
    }

    /// Restores a namespace that [`Self::removed_namespaces`] lists. Requires `operate`. **Not idempotent.**
    pub async fn restore_namespace(&self, namespace: &str) -> Result<NamespaceRestored, ClientError> {
        let namespace = namespace.to_owned();
        self.post_new_route(
            "namespaces/restore",
            &RestoreNamespace { namespace },
            Repetition::Harmful,
        )
        .await
    }

    /// Like [`Self::restore_mount`], optionally at another path in the mount's namespace.
    pub async fn restore_mount_to(&self, request: &RestoreMountTo) -> Result<RemovedMount, ClientError> {
        let response = self.post_new_route("mounts/restore", request, Repetition::Harmful);
        response.await.map_err(explain_unknown_field)
    }

    /// Decrypts the names of secrets in a backup. Requires an administrator.
    pub async fn backup_names(&self, request: &ReadBackupNames) -> Result<BackupNames, ClientError> {
        self.read_new_route("backup/names", request).await
    }
}
