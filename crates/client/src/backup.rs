//! A backup as a node sends it.

use super::{
    Client, ClientError,
    follow::{SILENCE, connect},
};
use bytes::Bytes;
use conclave_outbound as outbound;
use reqwest::Response;
use tokio::time::timeout;

/// A backup that is being taken.
pub struct Download(Response);

impl Client {
    /// Begins to take a backup, of the first node that gives one. Needs `operate`.
    pub async fn backup(&self) -> Result<Download, ClientError> {
        connect(self, "backup", false).await.map(Download)
    }
}

impl Download {
    /// The next bytes; `None` after the last. Whether it is whole, the backup itself says.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        let chunk = timeout(SILENCE, self.0.chunk()).await;
        let chunk =
            chunk.map_err(|_| ClientError::Unavailable("the node sends nothing any more".to_owned()))?;
        chunk.map_err(|error| ClientError::Unavailable(outbound::describe(error)))
    }
}
