//! `DIR/dev.json`: the addresses and credentials of a running development cluster, for tools and tests.

use super::{DevError, Layout, ScalewayCredentials, write_private};
use serde::{Deserialize, Serialize};
use std::{
    fmt, fs,
    path::{Path, PathBuf},
};

/// The content of `dev.json`. Other programs depend on these fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevClusterInfo {
    pub cluster_id: String,
    pub nodes: Vec<DevNodeInfo>,
    /// PEM file of the CA that signs the nodes' API certificates.
    pub ca: PathBuf,
    /// PEM files of a client certificate with all permissions, and of its key.
    pub client_cert: PathBuf,
    pub client_key: PathBuf,
    /// The Vault root token. Empty if an older version wrote the file.
    #[serde(default)]
    pub root_token: String,
    /// The unseal keys of `conclave dev --seal shamir`. Any three unseal a node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unseal_keys: Vec<String>,
    /// Keys for the Scaleway API. Absent if an older version wrote the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scaleway: Option<ScalewayCredentials>,
    /// A file with a Tailscale API key that has the scope `all`. Absent if an older version wrote the file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_key_file: Option<PathBuf>,
    /// A link that logs in to the web console, once and within an hour of the start. Absent if the console is disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console_link: Option<String>,
}

/// A cluster's unseal keys and API keys.
pub struct Keys {
    pub unseal_keys: Vec<String>,
    pub scaleway: ScalewayCredentials,
    pub api_key_file: PathBuf,
}

/// One node's entry in `dev.json`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DevNodeInfo {
    /// Its Raft ID.
    pub id: u64,
    /// `https://127.0.0.1:…`
    pub api: String,
    /// `127.0.0.1:…` of its cluster listener.
    pub cluster: String,
    /// `http://127.0.0.1:…/metrics`
    pub metrics: String,
    /// Its process ID at startup.
    pub pid: u32,
    pub data_dir: PathBuf,
    /// Its configuration file.
    pub config: PathBuf,
}

impl DevClusterInfo {
    /// Builds the content for a cluster that is ready.
    pub fn new(
        layout: &Layout,
        cluster_id: String,
        nodes: Vec<DevNodeInfo>,
        keys: Keys,
    ) -> Result<Self, DevError> {
        let (client_cert, client_key) = layout.client();
        Ok(Self {
            cluster_id,
            nodes,
            ca: layout.ca_certificate(),
            client_cert,
            client_key,
            root_token: layout.root_token()?.to_string(),
            unseal_keys: keys.unseal_keys,
            scaleway: Some(keys.scaleway),
            api_key_file: Some(keys.api_key_file),
            console_link: None,
        })
    }

    /// Writes the file.
    pub fn write(&self, path: &Path) -> Result<(), DevError> {
        write_private(path, &self.to_json())
    }

    /// Reads the file from a development cluster's directory.
    pub fn read(directory: &Path) -> Result<Self, DevError> {
        let path = directory.join("dev.json");
        let text = fs::read_to_string(&path)
            .map_err(|error| DevError::at(&path, format!("{error} (is `conclave dev` running?)")))?;
        serde_json::from_str(&text).map_err(|error| DevError::at(&path, error))
    }

    /// The content as one line of JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("the paths are UTF-8, and all other fields are serializable")
    }

    /// The environment variables for the CLI, followed by those for Vault's and Scaleway's clients.
    pub fn environment(&self) -> Vec<(&'static str, String)> {
        let addresses: Vec<&str> = self.nodes.iter().map(|node| node.api.as_str()).collect();
        let path = |path: &Path| path.to_string_lossy().into_owned();
        let native_variables = [
            ("CONCLAVE_ADDRESSES", addresses.join(",")),
            ("CONCLAVE_CA", path(&self.ca)),
            ("CONCLAVE_CLIENT_CERT", path(&self.client_cert)),
            ("CONCLAVE_CLIENT_KEY", path(&self.client_key)),
        ];
        let vaults = self.vault_environment();
        let vaults = vaults.into_iter().filter(|_| !self.root_token.is_empty());
        let scaleways = self.scaleway.iter();
        let scaleways = scaleways.flat_map(|access| access.environment(self.first_address()));
        native_variables
            .into_iter()
            .chain(vaults)
            .chain(scaleways)
            .collect()
    }

    fn first_address(&self) -> String {
        let first = self.nodes.first();
        first.map(|node| node.api.clone()).unwrap_or_default()
    }

    /// The environment variables for Vault's clients, which take only one address.
    pub fn vault_environment(&self) -> [(&'static str, String); 3] {
        [
            ("VAULT_ADDR", self.first_address()),
            ("VAULT_CACERT", self.ca.to_string_lossy().into_owned()),
            ("VAULT_TOKEN", self.root_token.clone()),
        ]
    }
}

impl fmt::Debug for DevClusterInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Announcement")
            .field("cluster_id", &self.cluster_id)
            .field("nodes", &self.nodes)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_matches_the_documentation() {
        let node = DevNodeInfo {
            id: 1,
            api: "https://127.0.0.1:1".into(),
            cluster: "127.0.0.1:2".into(),
            metrics: "http://127.0.0.1:3/metrics".into(),
            pid: 4,
            data_dir: "/d/node-1/data".into(),
            config: "/d/node-1/node.toml".into(),
        };
        let announcement = DevClusterInfo {
            cluster_id: "c".into(),
            nodes: vec![node],
            ca: "/d/ca.pem".into(),
            client_cert: "/d/client.pem".into(),
            client_key: "/d/client.key".into(),
            root_token: "s.1".into(),
            unseal_keys: vec!["a".into()],
            scaleway: Some(ScalewayCredentials {
                access_key: "SCW1".into(),
                secret_key: "s".into(),
                read_only_access_key: "SCW2".into(),
                read_only_secret_key: "r".into(),
                project_id: "p".into(),
                region: "fr-par".into(),
            }),
            api_key_file: Some("/d/api-key".into()),
            console_link: None,
        };
        let expected = serde_json::json!({
            "cluster_id": "c",
            "nodes": [{
                "id": 1, "api": "https://127.0.0.1:1", "cluster": "127.0.0.1:2",
                "metrics": "http://127.0.0.1:3/metrics", "pid": 4,
                "data_dir": "/d/node-1/data", "config": "/d/node-1/node.toml"
            }],
            "ca": "/d/ca.pem", "client_cert": "/d/client.pem", "client_key": "/d/client.key",
            "root_token": "s.1",
            "unseal_keys": ["a"],
            "scaleway": {
                "access_key": "SCW1", "secret_key": "s",
                "read_only_access_key": "SCW2", "read_only_secret_key": "r",
                "project_id": "p", "region": "fr-par"
            },
            "api_key_file": "/d/api-key"
        });
        assert_eq!(serde_json::to_value(&announcement).expect("JSON"), expected);
        let environment = announcement.environment();
        for (name, value) in [("SCW_API_URL", "https://127.0.0.1:1"), ("SCW_SECRET_KEY", "s")] {
            assert!(environment.contains(&(name, value.to_owned())), "{name}");
        }
        // The file as older versions write it.
        let mut earlier = expected;
        for later in ["root_token", "unseal_keys", "scaleway", "api_key_file"] {
            earlier.as_object_mut().expect("an object").remove(later);
        }
        let read: DevClusterInfo = serde_json::from_value(earlier).expect("an announcement");
        assert!(
            read.environment()
                .iter()
                .all(|(name, _)| name.starts_with("CONCLAVE_"))
        );
        let folder = tempfile::tempdir().expect("a temporary folder");
        announcement
            .write(&folder.path().join("dev.json"))
            .expect("the file is written");
        assert_eq!(
            DevClusterInfo::read(folder.path()).expect("the file is read"),
            announcement
        );
    }
}
