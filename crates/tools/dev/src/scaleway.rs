//! The Scaleway API keys of a development cluster. They are created once the cluster is ready, and stored in
//! its directory so that they survive restarts.

use super::{DevError, Layout, REQUEST_TIMEOUT, readiness, write_private};
use conclave_client::{Client, ClientError};
use conclave_config::ScalewaySection;
use conclave_proto::{
    Permission,
    messages::{CreateScalewayKey, ScalewayKey},
};
use serde::{Deserialize, Serialize};
use std::{fs, io::ErrorKind, path::Path};

/// The credentials for Scaleway's clients. Other programs depend on these fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScalewayCredentials {
    /// The access key of a key with full permissions.
    pub access_key: String,
    /// Its secret key.
    pub secret_key: String,
    /// The access key and secret key of a read-only key.
    pub read_only_access_key: String,
    pub read_only_secret_key: String,
    /// The project of both keys.
    pub project_id: String,
    pub region: String,
}

impl ScalewayCredentials {
    /// Returns the keys of a running cluster. Creates them if they do not exist or were deleted.
    pub async fn of(layout: &Layout) -> Result<Self, DevError> {
        let client = readiness::client(layout)?.with_timeout(REQUEST_TIMEOUT);
        let to_error = |error| DevError(format!("cannot create the Scaleway API keys: {error}"));
        let path = layout.scaleway_keys();
        if let Some(stored_keys) = Self::read(&path)? {
            let active_keys = client.api_keys().await.map_err(to_error)?.keys;
            let is_active = |id: &str| active_keys.iter().any(|key| key.id == id);
            if is_active(&stored_keys.access_key) && is_active(&stored_keys.read_only_access_key) {
                return Ok(stored_keys);
            }
        }
        let full = create_key(&client, Permission::Full).await.map_err(to_error)?;
        let read_only = create_key(&client, Permission::Read).await.map_err(to_error)?;
        let new_keys = Self {
            access_key: full.access_key,
            secret_key: full.secret_key.to_string(),
            read_only_access_key: read_only.access_key,
            read_only_secret_key: read_only.secret_key.to_string(),
            project_id: full.project_id,
            region: ScalewaySection::DEFAULT_REGION.to_owned(),
        };
        let json = serde_json::to_string(&new_keys).expect("strings are serializable");
        write_private(&path, &json)?;
        Ok(new_keys)
    }

    fn read(path: &Path) -> Result<Option<Self>, DevError> {
        match fs::read_to_string(path) {
            Ok(text) => serde_json::from_str(&text).map_err(|error| DevError::at(path, error)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(DevError::at(path, error)),
        }
    }

    /// The environment variables for Scaleway's SDKs and CLI, which take only one address.
    pub fn environment(&self, address: String) -> [(&'static str, String); 6] {
        [
            ("SCW_API_URL", address),
            ("SCW_ACCESS_KEY", self.access_key.clone()),
            ("SCW_SECRET_KEY", self.secret_key.clone()),
            ("SCW_DEFAULT_PROJECT_ID", self.project_id.clone()),
            // As at Scaleway, the organization has the ID of its default project.
            ("SCW_DEFAULT_ORGANIZATION_ID", self.project_id.clone()),
            ("SCW_DEFAULT_REGION", self.region.clone()),
        ]
    }
}

async fn create_key(client: &Client, permission: Permission) -> Result<ScalewayKey, ClientError> {
    let request = CreateScalewayKey {
        project_id: None,
        permission,
        path: None,
        ttl_ms: None,
    };
    client.create_scaleway_key(&request).await
}
