//! Downloads a backup, reports on scheduled backups, and recovers a secret from a backup.

use super::{
    Client, ClientError, Repetition,
    follow::{STREAM_READ_TIMEOUT, connect},
    store_client::explain_unknown_route,
};
use bytes::Bytes;
use conclave_outbound as outbound;
use conclave_proto::{
    backups::{BackupHealth, BackupStatus, LocateSecret, RecoverSecret, SecretLocated},
    store::VersionWritten,
};
use reqwest::Response;
use tokio::time::timeout;

/// A backup that is being downloaded.
pub struct Download(Response);

impl Client {
    /// Starts to download a backup from the first node that provides one. The timeout covers only the start.
    /// The seal key is not part of a backup. Requires `operate`.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = conclave_testkit::TestCluster::builder().nodes(1).start().await;
    /// # let client = cluster.client();
    /// let mut download = client.backup().await?;
    /// let mut backup = Vec::new();
    /// while let Some(chunk) = download.next().await? {
    ///     backup.extend_from_slice(&chunk);
    /// }
    /// assert!(!backup.is_empty());
    /// # Ok(())
    /// # }
    /// ```
    pub async fn backup(&self) -> Result<Download, ClientError> {
        connect(self, "backup", false).await.map(Download)
    }

    /// Returns the last scheduled backup, and one node's schedule and failures. Requires `operate`.
    pub async fn backup_status(&self) -> Result<BackupStatus, ClientError> {
        Ok(self.backup_health().await?.status)
    }

    /// Like [`Self::backup_status`], with what the node knows about an external archiver.
    pub async fn backup_health(&self) -> Result<BackupHealth, ClientError> {
        let response = self.get_json("backup/status").await;
        response
            .map_err(explain_unknown_route)
            .map_err(ClientError::of_reading)
    }

    /// Has one node take the next scheduled backup now, and returns before it starts. A node does that at most once per interval.
    /// Requires `operate`. Choose the node with [`Self::at`].
    pub async fn start_backup(&self) -> Result<BackupStatus, ClientError> {
        self.post_new_route("backup/start", &serde_json::json!({}), Repetition::Harmful)
            .await
    }

    /// The first step of `conclave backup recover`: returns the key under which backups have a secret. Requires `operate`
    /// and `get`.
    pub async fn locate_in_backup(&self, request: &LocateSecret) -> Result<SecretLocated, ClientError> {
        self.read_new_route("backup/locate", request).await
    }

    /// The second step: writes a version from a backup as a new version. Requires `operate`, `get` and `put`.
    pub async fn recover_from_backup(&self, request: &RecoverSecret) -> Result<VersionWritten, ClientError> {
        self.post_new_route("backup/recover", request, Repetition::Harmful)
            .await
    }
}

impl Download {
    /// Returns the next chunk, or `None` after the last. To be sure that the backup is complete, check it
    /// with `conclave backup verify`.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if the connection breaks or is silent for 45 s. A download cannot be
    /// resumed.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let chunk = timeout(STREAM_READ_TIMEOUT, self.0.chunk()).await;
        let chunk = chunk.map_err(|_| {
            ClientError::Unavailable("the backup download timed out: the node stopped sending".to_owned())
        })?;
        chunk.map_err(|error| ClientError::Unavailable(outbound::describe(error)))
    }
}
