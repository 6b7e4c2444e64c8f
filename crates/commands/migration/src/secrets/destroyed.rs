//! Finds the versions that are destroyed at the source but still have a value in the cluster. A copy only deletes them, so
//! that emptying the old server does not lose the last copy.

use super::outcome::{ImportResult, Outcome};
use crate::{
    report::api_command,
    server::{Server, encode_path},
};
use conclave_client::ClientError;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

/// Versions of one secret that are destroyed at the source.
pub struct DestroyedVersions {
    pub name: String,
    pub versions: Vec<u32>,
    /// The source has dropped all versions below this one, so its metadata does not list them.
    dropped_below: Option<u32>,
}

impl DestroyedVersions {
    /// `None` if there are none, or if the secret has a conflict: its versions in the cluster may then not be copies.
    pub fn of(result: &ImportResult) -> Option<Self> {
        Self::with_dropped(result, None)
    }

    /// Like [`Self::of`], and includes the versions that `max_versions` dropped at the source.
    pub(crate) fn with_dropped(result: &ImportResult, dropped_below: Option<u32>) -> Option<Self> {
        let is_copy = matches!(result.outcome, Outcome::Copied | Outcome::Alike);
        (is_copy && (dropped_below.is_some() || !result.destroyed_at_source.is_empty())).then(|| Self {
            name: result.name.clone(),
            versions: result.destroyed_at_source.clone(),
            dropped_below,
        })
    }

    pub(crate) fn is_dropped(&self, version: u32) -> bool {
        self.dropped_below.is_some_and(|oldest| version < oldest)
    }

    /// Keeps the versions that have a value in this KV v2 mount of the cluster.
    pub async fn retain_recoverable(&mut self, cluster: &Server, mount: &str) -> Result<(), ClientError> {
        #[derive(Deserialize)]
        struct Metadata {
            versions: Option<BTreeMap<u32, Version>>,
        }
        #[derive(Deserialize)]
        struct Version {
            destroyed: bool,
        }
        let metadata = cluster
            .read::<Metadata>(&self.url_path(mount, "metadata")?)
            .await?;
        let destination_versions = metadata
            .and_then(|metadata| metadata.versions)
            .unwrap_or_default();
        let recoverable = destination_versions.into_iter().filter(|(number, version)| {
            !version.destroyed && (self.is_dropped(*number) || self.versions.contains(number))
        });
        self.versions = recoverable.map(|(number, _)| number).collect();
        Ok(())
    }

    pub(crate) async fn destroy(&self, cluster: &Server, mount: &str) -> Result<(), ClientError> {
        let body = json!({ "versions": self.versions });
        cluster
            .write(&self.url_path(mount, "destroy")?, &body)
            .await
            .map(drop)
    }

    /// The shell command that destroys one of the versions in the cluster.
    pub fn command(&self, namespace: &str, mount: &str, version: u32) -> String {
        let path = format!("{mount}/destroy/{}", self.name);
        format!("{} versions={version}", api_command("write", namespace, &path))
    }

    fn url_path(&self, mount: &str, route: &str) -> Result<String, ClientError> {
        let path = format!("{mount}/{route}/{}", self.name);
        encode_path(&path).ok_or_else(|| ClientError::Invalid(format!("{path:?} is not a valid Vault path")))
    }
}
