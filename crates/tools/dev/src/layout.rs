//! The files of a development cluster: CAs, certificates, keys and a directory for each node.
//!
//! ```text
//! DIR/.conclave-dev          the marker file
//! DIR/dev.json               addresses and credentials (see `DevClusterInfo`)
//! DIR/ca.pem                 the node CA, which also signs the API certificates
//! DIR/client-ca.pem          the client CA
//! DIR/client.pem, .key       a client certificate with all permissions
//! DIR/grants.toml            the grants; a node reloads them on SIGHUP
//! DIR/seal.key               the seal key of all nodes, or
//! DIR/unseal-keys.json       the Shamir unseal keys, once the cluster is initialized
//! DIR/root-token             the Vault root token
//! DIR/scaleway-keys.json     the Scaleway API keys, once they are created
//! DIR/api-key                the Tailscale API key, once it is created
//! DIR/node-1/node.toml       the node's configuration
//! DIR/node-1/data/           its data directory
//! DIR/node-1/node.log        its log output
//! ```

use super::{ClusterDirectory, DevError, DevNodeInfo, Ports, ports::NodePorts};
use conclave_config::RootToken;
use conclave_files::durable;
use conclave_pki::{
    CaKind, CertificateAuthority, ClientName, IssuedCertificate, NodeName, Validity, write_private_file,
};
use conclave_types::random::random_bytes;
use std::{
    fs,
    path::{Path, PathBuf},
};
use toml::{Table, Value};
use zeroize::Zeroizing;

/// The options of a new cluster.
#[derive(Clone, Debug)]
pub struct LayoutOptions {
    /// The number of nodes, from 1 to [`Self::MOST_NODES`].
    pub nodes: usize,
    /// Keys to set in every node's configuration, such as (`cluster.snapshot_log_bytes`, `65536`).
    pub settings: Vec<(String, String)>,
    /// Whether callers without a certificate have all permissions.
    pub dev: bool,
    /// How the nodes are unsealed.
    pub seal: Seal,
}

/// How the nodes of a cluster are unsealed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Seal {
    /// A key file that all nodes read
    #[default]
    Keyfile,
    /// Shamir unseal keys
    Shamir,
}

/// A cluster's files.
#[derive(Clone, Debug)]
pub struct Layout {
    directory: PathBuf,
    seal: Seal,
    nodes: Vec<NodeLayout>,
}

/// One node's files and addresses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeLayout {
    pub name: String,
    /// The configuration file.
    pub config: PathBuf,
    pub data_dir: PathBuf,
    /// The file that its standard output and standard error are appended to.
    pub log: PathBuf,
    pub ports: NodePorts,
}

impl LayoutOptions {
    /// The maximum number of nodes; more are not useful on one host.
    pub const MOST_NODES: usize = 15;
}

impl Layout {
    /// Creates a cluster's files in an empty directory.
    pub fn make(
        directory: &ClusterDirectory,
        ports: &Ports,
        options: &LayoutOptions,
    ) -> Result<Self, DevError> {
        if options.nodes == 0
            || options.nodes > LayoutOptions::MOST_NODES
            || options.nodes != ports.nodes().len()
        {
            return Err(DevError(format!(
                "cannot create {} nodes: the number must be 1 to {}",
                options.nodes,
                LayoutOptions::MOST_NODES
            )));
        }
        let layout = Self::from_ports(directory.path(), options.seal, ports.nodes());
        let ca = create_shared_files(&layout)?;
        for node in &layout.nodes {
            create_node_files(&layout, node, &ca, options)?;
        }
        if options.dev {
            layout.set_root_token(None)?;
        }
        Ok(layout)
    }

    /// Finds the files of an existing cluster. Returns `None` if there is none.
    pub fn find(directory: &ClusterDirectory) -> Result<Option<Self>, DevError> {
        let (mut ports, mut seal) = (Vec::new(), Seal::Keyfile);
        loop {
            let config = directory.path().join(node_name(ports.len())).join(CONFIG);
            if !config.exists() {
                break;
            }
            let read = conclave_config::load(&config, &[]).map_err(|error| DevError(error.to_string()))?;
            ports.push(NodePorts {
                api: read.api.listen.port(),
                cluster: read.cluster.listen.port(),
                metrics: read.metrics.listen.port(),
            });
            if read.seal.shares {
                seal = Seal::Shamir;
            }
        }
        Ok((!ports.is_empty()).then(|| Self::from_ports(directory.path(), seal, &ports)))
    }

    /// Changes the nodes' ports. All nodes must be stopped.
    pub fn move_to(&self, ports: &Ports) -> Result<Self, DevError> {
        let new_layout = Self::from_ports(&self.directory, self.seal, ports.nodes());
        assert_eq!(new_layout.nodes.len(), self.nodes.len(), "each node gets ports");
        for node in &new_layout.nodes {
            let config_error = |error: String| DevError::at(&node.config, error);
            let mut config = read_config(&node.config)?;
            let nodes: Vec<Table> = new_layout.nodes.iter().map(address).collect();
            for (section, key, value) in [
                ("api", "listen", listen_address(node.ports.api).into()),
                ("cluster", "listen", listen_address(node.ports.cluster).into()),
                ("cluster", "nodes", nodes.into()),
                ("metrics", "listen", listen_address(node.ports.metrics).into()),
            ] {
                let section = config
                    .entry(section)
                    .or_insert_with(|| Table::new().into())
                    .as_table_mut();
                let section = section.ok_or_else(|| config_error(format!("{key} has no section")))?;
                section.insert(key.to_owned(), value);
            }
            write_config(&node.config, &config)?;
        }
        Ok(new_layout)
    }

    /// Sets the root token. With `None`, an existing token is kept or a new one is generated. All nodes must
    /// be stopped.
    pub fn set_root_token(&self, custom_token: Option<&str>) -> Result<(), DevError> {
        let path = self.root_token_file();
        let write_result = match custom_token {
            Some(token) => RootToken::write(token, &path),
            None if path.exists() => Ok(()),
            None => RootToken::write(&new_token(), &path),
        };
        write_result.map_err(|error| DevError::at(&path, error))?;
        for node in &self.nodes {
            let mut config = read_config(&node.config)?;
            // A cluster that an older version created does not have this key.
            if !config.contains_key(ROOT_TOKEN_FILE) {
                config.insert(
                    ROOT_TOKEN_FILE.to_owned(),
                    path.to_string_lossy().into_owned().into(),
                );
                write_config(&node.config, &config)?;
            }
        }
        Ok(())
    }

    /// Reads the root token.
    pub fn root_token(&self) -> Result<Zeroizing<String>, DevError> {
        RootToken::text_in(&self.root_token_file()).map_err(|error| DevError(error.to_string()))
    }

    /// The path of the root token.
    fn root_token_file(&self) -> PathBuf {
        self.directory.join("root-token")
    }

    /// The path of the Scaleway API keys.
    pub fn scaleway_keys(&self) -> PathBuf {
        self.directory.join("scaleway-keys.json")
    }

    /// The path of the Tailscale API key.
    pub fn api_key(&self) -> PathBuf {
        self.directory.join("api-key")
    }

    /// The nodes, in order.
    pub fn nodes(&self) -> &[NodeLayout] {
        &self.nodes
    }

    /// The cluster's directory.
    pub fn folder(&self) -> &Path {
        &self.directory
    }

    /// The CA that clients trust.
    pub fn ca_certificate(&self) -> PathBuf {
        self.directory.join("ca.pem")
    }

    /// The certificate and key of a client with all permissions.
    pub fn client(&self) -> (PathBuf, PathBuf) {
        (
            self.directory.join("client.pem"),
            self.directory.join("client.key"),
        )
    }

    /// The client CA and its key, for issuing more client certificates.
    pub fn client_authority(&self) -> (PathBuf, PathBuf) {
        (
            self.directory.join("client-ca.pem"),
            self.directory.join("client-ca.key"),
        )
    }

    /// How the nodes are unsealed.
    pub fn seal(&self) -> Seal {
        self.seal
    }

    /// The path of the seal key, if the cluster uses a key file.
    pub fn seal_key(&self) -> PathBuf {
        self.directory.join("seal.key")
    }

    /// The path of the unseal keys, if the cluster uses a Shamir seal.
    pub fn unseal_keys(&self) -> PathBuf {
        self.directory.join("unseal-keys.json")
    }

    /// The path of the grants file.
    pub fn grants(&self) -> PathBuf {
        self.directory.join("grants.toml")
    }

    /// The path of `dev.json`.
    pub fn announcement(&self) -> PathBuf {
        self.directory.join("dev.json")
    }

    fn from_ports(directory: &Path, seal: Seal, ports: &[NodePorts]) -> Self {
        let node = |(position, ports): (usize, &NodePorts)| {
            let name = node_name(position);
            let node_directory = directory.join(&name);
            NodeLayout {
                name,
                config: node_directory.join(CONFIG),
                data_dir: node_directory.join(DATA),
                log: node_directory.join("node.log"),
                ports: *ports,
            }
        };
        Self {
            directory: directory.to_owned(),
            seal,
            nodes: ports.iter().enumerate().map(node).collect(),
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `ca_certificate`")]
    pub fn authority(&self) -> PathBuf {
        self.ca_certificate()
    }
}

impl NodeLayout {
    /// The base URL of its API.
    pub fn api(&self) -> String {
        format!("https://127.0.0.1:{}", self.ports.api)
    }

    /// Its entry in `dev.json`, once it runs as process `pid` with Raft ID `id`.
    pub fn announce(&self, id: u64, pid: u32) -> DevNodeInfo {
        DevNodeInfo {
            id,
            api: self.api(),
            cluster: format!("127.0.0.1:{}", self.ports.cluster),
            metrics: format!("http://127.0.0.1:{}/metrics", self.ports.metrics),
            pid,
            data_dir: self.data_dir.clone(),
            config: self.config.clone(),
        }
    }
}

pub(super) const CONFIG: &str = "node.toml";
pub(super) const DATA: &str = "data";
/// A seal key file holds this many random bytes and nothing else.
const SEAL_KEY_BYTES: usize = 32;
const CLUSTER_NAME: &str = "dev";
const ROOT_TOKEN_FILE: &str = "root_token_file";
const CLIENT: &str = "uri:conclave-dev://client";
const GRANTS: &str = r#"# Principals with their grants, for all nodes. A node reads it again on SIGHUP.
"uri:conclave-dev://client" = [
    { action = ["get", "info", "put", "create-version", "activate", "delete"], secret = ["*"] },
    { action = ["audit", "operate"] },
]
"#;
const VALID_DAYS: u32 = 3_650;

/// Generates a root token with 128 random bits.
fn new_token() -> Zeroizing<String> {
    Zeroizing::new(format!("s.{:032x}", u128::from_be_bytes(random_bytes())))
}

pub(super) fn node_name(position: usize) -> String {
    format!("node-{}", position + 1)
}

fn create_shared_files(layout: &Layout) -> Result<CertificateAuthority, DevError> {
    let directory = layout.folder();
    let validity = Validity::days(VALID_DAYS);
    let nodes = CertificateAuthority::generate(CaKind::Nodes, CLUSTER_NAME, validity)?;
    nodes.write(&directory.join("ca.pem"), &directory.join("node-ca.key"))?;
    let clients = CertificateAuthority::generate(CaKind::Clients, CLUSTER_NAME, validity)?;
    clients.write(&directory.join("client-ca.pem"), &directory.join("client-ca.key"))?;
    let client = ClientName::parse(CLIENT).expect("the name is a URI");
    write(&clients.issue_client(&client, validity)?, directory, "client")?;
    if layout.seal == Seal::Keyfile {
        let seal_key = layout.seal_key();
        generate_seal_key(&seal_key).map_err(|error| DevError::at(&seal_key, error))?;
    }
    let grants = directory.join("grants.toml");
    durable::replace(&grants, GRANTS.as_bytes(), 0o666).map_err(|error| DevError::at(&grants, error))?;
    Ok(nodes)
}

fn create_node_files(
    layout: &Layout,
    node: &NodeLayout,
    ca: &CertificateAuthority,
    options: &LayoutOptions,
) -> Result<(), DevError> {
    let node_directory = node
        .config
        .parent()
        .expect("a configuration file has a parent directory");
    durable::create_directories(node_directory, 0o700)
        .map_err(|error| DevError::at(node_directory, error))?;
    let (hosts, validity) = (
        ["127.0.0.1".to_owned(), "localhost".to_owned()],
        Validity::days(VALID_DAYS),
    );
    let name = NodeName::new(CLUSTER_NAME, &node.name).map_err(|error| DevError(error.to_string()))?;
    write(&ca.issue_node(&name, validity)?, node_directory, "node")?;
    write(&ca.issue_api_server(&hosts, validity)?, node_directory, "api")?;
    let mut config = config(layout, node, node_directory, options.dev);
    for (key, value) in &options.settings {
        apply_override(&mut config, key, value)?;
    }
    write_config(&node.config, &config)
}

fn read_config(path: &Path) -> Result<Table, DevError> {
    let text = fs::read_to_string(path).map_err(|error| DevError::at(path, error))?;
    text.parse().map_err(|error| DevError::at(path, error))
}

/// Replaces a configuration file atomically.
fn write_config(path: &Path, config: &Table) -> Result<(), DevError> {
    let text = format!(
        "# Made by `conclave dev`. Start this node with: conclave server --config {CONFIG}\n\n{config}"
    );
    durable::replace(path, text.as_bytes(), 0o666).map_err(|error| DevError::at(path, error))
}

fn listen_address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// A node's entry in `cluster.nodes`.
fn address(node: &NodeLayout) -> Table {
    table([
        ("name", node.name.clone().into()),
        ("address", listen_address(node.ports.cluster).into()),
    ])
}

fn config(layout: &Layout, node: &NodeLayout, node_directory: &Path, dev: bool) -> Table {
    let path = |path: PathBuf| path.to_string_lossy().into_owned();
    let nodes: Vec<Table> = layout.nodes.iter().map(address).collect();
    let seal = match layout.seal {
        Seal::Keyfile => ("key_file", path(layout.seal_key()).into()),
        Seal::Shamir => ("shares", true.into()),
    };
    table([
        ("node_name", node.name.clone().into()),
        ("cluster_name", CLUSTER_NAME.into()),
        ("data_dir", path(node.data_dir.clone()).into()),
        ("dev", dev.into()),
        (
            "api",
            table([("listen", listen_address(node.ports.api).into())]).into(),
        ),
        (
            "cluster",
            table([
                ("listen", listen_address(node.ports.cluster).into()),
                ("nodes", nodes.into()),
                // A developer's disk may be nearly full.
                ("reserve_bytes", (64_i64 << 20).into()),
                ("last_reserve_bytes", (16_i64 << 20).into()),
            ])
            .into(),
        ),
        (
            "metrics",
            table([("listen", listen_address(node.ports.metrics).into())]).into(),
        ),
        (
            "tls",
            table([
                ("api_certificate", path(node_directory.join("api.pem")).into()),
                ("api_private_key", path(node_directory.join("api.key")).into()),
                ("client_authority", path(layout.client_authority().0).into()),
                ("node_certificate", path(node_directory.join("node.pem")).into()),
                ("node_private_key", path(node_directory.join("node.key")).into()),
                ("node_authority", path(layout.ca_certificate()).into()),
            ])
            .into(),
        ),
        ("seal", table([seal]).into()),
        ("grants", table([("file", path(layout.grants()).into())]).into()),
    ])
}

fn table<const N: usize>(entries: [(&str, Value); N]) -> Table {
    entries
        .into_iter()
        .map(|(key, value)| (key.to_owned(), value))
        .collect()
}

/// Sets a key: as TOML if the text is valid TOML, otherwise as a string.
fn apply_override(config: &mut Table, key: &str, text: &str) -> Result<(), DevError> {
    let toml_value = toml::from_str::<Table>(&format!("value = {text}"))
        .ok()
        .and_then(|mut table| table.remove("value"));
    let value = toml_value.unwrap_or_else(|| text.into());
    let (sections, last) = key
        .rsplit_once('.')
        .map_or((None, key), |(sections, last)| (Some(sections), last));
    let mut section = config;
    for name in sections.into_iter().flat_map(|sections| sections.split('.')) {
        let entry = section.entry(name).or_insert_with(|| Table::new().into());
        section = entry
            .as_table_mut()
            .ok_or_else(|| DevError(format!("{key}: {name} is not a section")))?;
    }
    section.insert(last.to_owned(), value);
    Ok(())
}

fn write(certificate: &IssuedCertificate, directory: &Path, name: &str) -> Result<(), DevError> {
    Ok(certificate.write(
        &directory.join(format!("{name}.pem")),
        &directory.join(format!("{name}.key")),
    )?)
}

/// Writes a new seal key file with mode 0600. An existing file is never overwritten.
pub fn generate_seal_key(path: &Path) -> std::io::Result<()> {
    write_private_file(path, &*Zeroizing::new(random_bytes::<SEAL_KEY_BYTES>()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PortChoice;
    use conclave_config as config;
    use conclave_config_check as config_check;

    #[test]
    fn every_node_gets_a_configuration_that_can_be_used() {
        let outer = tempfile::tempdir().expect("a temporary folder");
        let folder = ClusterDirectory::open(outer.path()).expect("a new folder");
        assert!(Layout::find(&folder).expect("an empty folder").is_none());
        let ports = Ports::choose(PortChoice::Free, 3).expect("free ports");
        let settings = vec![("cluster.election_timeout_ms".to_owned(), "700".to_owned())];
        let options = LayoutOptions {
            nodes: 3,
            settings,
            dev: true,
            seal: Seal::default(),
        };
        let layout = Layout::make(&folder, &ports, &options).expect("a layout");
        for node in layout.nodes() {
            let (read, findings) = config_check::check(&node.config, &[]);
            let errors: Vec<_> = findings
                .iter()
                .filter(|finding| finding.severity == config_check::Severity::Error)
                .collect();
            assert!(errors.is_empty(), "{errors:?}");
            let read = read.expect("a configuration");
            assert_eq!((read.cluster.election_timeout_ms, read.dev), (Some(700), true));
            let token = RootToken::read(read.root_token_file.as_deref().expect("a root token"));
            let presented = layout.root_token().expect("a root token");
            assert!(token.expect("a root token").is(presented.as_bytes()));
            assert_eq!(
                read.own_node().map(|own| own.name.as_str()),
                Some(node.name.as_str())
            );
        }
        let stored_layout = Layout::find(&folder).expect("a layout").expect("a layout");
        assert_eq!(stored_layout.nodes(), layout.nodes());

        // A chosen token is kept afterwards.
        for chosen in [Some("root"), None] {
            stored_layout.set_root_token(chosen).expect("the file is written");
            assert_eq!(*stored_layout.root_token().expect("a root token"), "root");
        }

        // Moving to other ports changes nothing else.
        let elsewhere = Ports::choose(PortChoice::Free, 3).expect("free ports");
        let moved = stored_layout
            .move_to(&elsewhere)
            .expect("the files are rewritten");
        let stored_layout = Layout::find(&folder).expect("a layout").expect("a layout");
        assert_eq!(stored_layout.nodes(), moved.nodes());
        for (node, ports) in moved.nodes().iter().zip(elsewhere.nodes()) {
            let read = config::load(&node.config, &[]).expect("a configuration");
            assert_eq!(node.ports, *ports);
            assert_eq!(read.cluster.election_timeout_ms, Some(700));
            let own = read.own_node().expect("it is there");
            assert_eq!(own.address, read.cluster.listen.to_string());
            assert_eq!(read.cluster.listen.port(), ports.cluster);
        }
    }
}
