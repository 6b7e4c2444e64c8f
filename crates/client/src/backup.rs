//! Downloads a backup.

use super::{
    Client, ClientError,
    follow::{STREAM_READ_TIMEOUT, connect},
};
use bytes::Bytes;
use conclave_outbound as outbound;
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
