//! The sections and keys of the configuration file, with their defaults.

use super::{
    AcmeSection, AuditDevicesSection, AwsKmsSeal, AwsSection, BackupSection, CommandSeal, ConsoleSection,
    CrudSection, LimitsSection, OutboundSection, PkiSection, ProxySection, S3Section, ScalewaySection,
    TailnetName, TailnetSection, TransitSeal, UsageSection, is_url, listen_address,
};
use conclave_audit_retention::AuditLimitAction;
use conclave_files::{FileContentError, FileError, text};
use conclave_types::grants::GrantsTable;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

/// A node's complete configuration.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// This node's name, as listed in `cluster.nodes` and in its certificate. 1 to 63 characters from `a-z`,
    /// `0-9` and `-`.
    pub node_name: String,
    /// The cluster's name, as in the node certificates' URI `conclave://CLUSTER/NODE`. Same characters as
    /// `node_name`. Default `conclave`.
    pub cluster_name: String,
    /// The directory for the Raft log, the database and snapshots.
    pub data_dir: PathBuf,
    /// Bootstrap a development cluster, in which callers without a certificate are the principal `dev` and
    /// have all permissions, as long as every listener is on loopback. It has no effect on a cluster that was
    /// bootstrapped without it. Default false.
    pub dev: bool,
    /// File with a fixed Vault root token for a development cluster. Only the node's user may be able to read
    /// it. Other clusters use `conclave vault root-token`.
    pub root_token_file: Option<PathBuf>,
    /// The listener for clients.
    pub api: ApiSection,
    /// Reverse proxies and load balancers in front of the node.
    pub proxy: ProxySection,
    /// The listener for other nodes, and replication settings.
    pub cluster: ClusterSection,
    /// The listener for Prometheus.
    pub metrics: MetricsSection,
    /// Certificates and keys.
    pub tls: TlsSection,
    /// How this node is unsealed.
    pub seal: SealSection,
    /// Permissions of client certificates and other principals without Vault policies.
    pub grants: GrantsSection,
    /// Authentication by tailnet address.
    pub tailscale: TailscaleSection,
    /// Settings of the Tailscale API.
    pub tailnet: TailnetSection,
    /// Settings of the Scaleway API.
    pub scaleway: ScalewaySection,
    /// Size limits, rate limits and timeouts.
    pub limits: LimitsSection,
    /// Audit log retention, archiving and checkpoints.
    pub audit: AuditSection,
    /// Where audit devices may write. Reloaded on SIGHUP.
    pub audit_devices: AuditDevicesSection,
    /// Scheduled backups.
    pub backup: BackupSection,
    /// Credentials for S3 and KMS.
    pub aws: AwsSection,
    /// How `s3://` addresses are reached.
    pub s3: S3Section,
    /// Tracking of which caller uses which secret.
    pub usage: UsageSection,
    /// The web console and its sessions.
    pub console: ConsoleSection,
    /// Settings of the CRUD API.
    pub crud: CrudSection,
    /// The plain HTTP listener of PKI mounts.
    pub pki: PkiSection,
    /// Validation ports and limits of ACME.
    pub acme: AcmeSection,
    /// Where mounts may connect to addresses that callers choose.
    pub outbound: OutboundSection,
    /// Logging.
    pub log: LogSection,
}

/// `[api]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ApiSection {
    /// The address of the HTTPS API. With port 0 the node picks a free port, logs it and writes it to
    /// `runtime.json` in the data directory. Default `0.0.0.0:8200`.
    #[serde(deserialize_with = "listen_address::deserialize")]
    pub listen: SocketAddr,
    /// Host names (without port) that clients may use, in addition to the listening addresses and the DNS
    /// names in the API certificate. Requests for any other host are rejected before authentication.
    pub allowed_hosts: Vec<String>,
    /// Browser origins (`https://host:port`) whose pages may read streams with their user's certificate. They
    /// can call no other route.
    pub allowed_origins: Vec<String>,
}

/// `[cluster]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct ClusterSection {
    /// The address on which other nodes connect, with mutual TLS. The port must not be 0. Default
    /// `0.0.0.0:8201`.
    #[serde(deserialize_with = "listen_address::deserialize")]
    pub listen: SocketAddr,
    /// The `host:port` at which other nodes reach this one. Default: this node's address in `nodes`.
    pub advertise: Option<String>,
    /// The cluster's nodes, including this one. The first one bootstraps the cluster.
    pub nodes: Vec<NodeAddress>,
    /// What this node does if its data directory is empty and the cluster already exists: `automatic`
    /// (default) replaces the old member of the same name; `manual` waits for `conclave cluster replace`.
    pub rejoin: RejoinMode,
    /// Maximum age of the state from which a node answers a poll with "unchanged", in milliseconds. Default
    /// 2000.
    pub staleness_bound_ms: u64,
    /// Maximum difference between the leader's clock and the median of the voters' clocks, in milliseconds.
    /// Default 5000.
    pub clock_skew_bound_ms: u64,
    /// Minimum election timeout in milliseconds; the maximum is twice as long. Failover takes three to four
    /// times this value. Default: derived from the round-trip time between nodes, at least 150.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_timeout_ms: Option<u64>,
    /// Size of this node's queue of proposals, in bytes. Requests are rejected while it is full. Default 64
    /// MiB.
    pub proposal_queue_bytes: usize,
    /// Maximum size of the batch of commands in one Raft entry, in bytes. Default 4 MiB.
    pub batch_bytes: usize,
    /// Take a snapshot after this many bytes of Raft log. Default 64 MiB.
    pub snapshot_log_bytes: u64,
    /// Bytes of Raft log retained after a snapshot, so that a lagging node can catch up without one. While a
    /// follower lags, the leader retains up to four times the sum of this and `snapshot_log_bytes`, or more
    /// for a large snapshot. Default 256 MiB.
    pub snapshot_keep_log_bytes: u64,
    /// If fewer bytes are free on the data directory's file system, the node accepts only operations that
    /// free space, revocations and membership changes. The node adds the space that the audit log's next files
    /// may need. Default 512 MiB.
    pub reserve_bytes: u64,
    /// If fewer bytes are free, the node accepts only votes. Must be less than `reserve_bytes`. Default 128
    /// MiB.
    pub last_reserve_bytes: u64,
    /// Rate of the background scan for corruption, in bytes per second. Default 4 MiB.
    pub scrub_bytes_per_s: u64,
    /// Sync the Raft log to disk. False loses acknowledged writes on power failure; it is for tests, and
    /// requires `dev = true`. Default true.
    pub sync: bool,
}

/// An entry of `cluster.nodes`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct NodeAddress {
    /// The node's name.
    pub name: String,
    /// `host:port` of its cluster listener.
    pub address: String,
}

/// `cluster.rejoin`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RejoinMode {
    /// Replaces the old member automatically, subject to a rate limit.
    #[default]
    Automatic,
    /// Waits for `conclave cluster replace`.
    Manual,
}

/// `[metrics]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct MetricsSection {
    /// The address that serves `GET /metrics` over plain HTTP. With port 0 the node picks a free port.
    /// Default `127.0.0.1:8202`.
    #[serde(deserialize_with = "listen_address::deserialize")]
    pub listen: SocketAddr,
}

/// `[tls]`: PEM files and TLS options. The certificates, their keys and the node CA are required.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct TlsSection {
    /// The certificate chain that the API presents to clients.
    pub api_certificate: PathBuf,
    /// The private key of `api_certificate` (mode 0600).
    pub api_private_key: PathBuf,
    /// The client CA, or a bundle of CAs. If unset, no client certificate is accepted.
    pub client_authority: Option<PathBuf>,
    /// This node's certificate chain, with the URI name `conclave://CLUSTER/NODE`.
    pub node_certificate: PathBuf,
    /// The private key of `node_certificate` (mode 0600).
    pub node_private_key: PathBuf,
    /// The node CA, or a bundle of CAs. If it shares a public key with the client CA, the node does not start
    /// and does not reload certificates.
    pub node_authority: PathBuf,
    /// Certificate revocation lists (CRLs) of the client CA: one or more in PEM, or one in DER. Reloaded on
    /// SIGHUP.
    pub client_revocations: Option<PathBuf>,
    /// CRLs of the node CA, in the same format. Reloaded on SIGHUP.
    pub node_revocations: Option<PathBuf>,
    /// Reject TLS 1.2 on the API, because it sends the client's certificate unencrypted. Nodes always use TLS
    /// 1.3 with each other. Default false.
    pub api_requires_tls_1_3: bool,
    /// Ask clients for any certificate, instead of naming the accepted CAs in the handshake. Default false.
    pub api_asks_for_any_certificate: bool,
}

/// `[seal]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct SealSection {
    /// The seal key: a file of 32 bytes with mode 0600, created by `conclave seal generate-key`. Keep it on a
    /// different file system from the data. The node is sealed while the file is missing.
    pub key_file: Option<PathBuf>,
    /// Use Shamir unseal keys. Operators initialize the cluster once and, unless another key is configured, unseal
    /// each node after every start. Default false.
    pub shares: bool,
    /// Keys in the transit engine of Vault or OpenBao, each as `[seal.transit.NAME]`. `NAME` names its seal slot.
    /// Reloaded on SIGHUP.
    pub transit: BTreeMap<String, TransitSeal>,
    /// Keys in AWS KMS, each as `[seal.awskms.NAME]`. Reloaded on SIGHUP.
    pub awskms: BTreeMap<String, AwsKmsSeal>,
    /// Programs that wrap and unwrap a key, each as `[seal.command.NAME]`. Reloaded on SIGHUP.
    pub command: BTreeMap<String, CommandSeal>,
    /// Interval at which the node checks that it can still open its seal slots, in milliseconds. After a failure it
    /// checks at least once a minute. Default 600000 (ten minutes).
    pub check_every_ms: u64,
    /// Rate at which stored data is re-encrypted after a key rotation, in bytes per second. Default 4 MiB.
    pub reseal_bytes_per_s: u64,
}

/// `[grants]`: each principal's grants, either inline or in a separate file.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct GrantsSection {
    /// A file that maps principals to grants: TOML, or JSON if its name ends in `.json`. Reloaded on SIGHUP;
    /// if it is invalid, the previous grants stay in effect.
    pub file: Option<PathBuf>,
    /// Also reload the file automatically when it changes. Default false.
    pub follow: bool,
    /// Inline grants, in place of `file`: `"uri:spiffe://prod/app" = [{ action = ["get"], secret = ["app/*"]
    /// }]`.
    pub principals: GrantsTable,
}

/// `[tailscale]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct TailscaleSection {
    /// Authenticate callers on the tailnet through the local `tailscaled`. Default false.
    pub enabled: bool,
    /// The socket of `tailscaled`. Default `/var/run/tailscale/tailscaled.sock`.
    pub socket: PathBuf,
}

/// `[audit]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct AuditSection {
    /// Size limit of the audit log in bytes, including its database keys. Applies at bootstrap. Default 4
    /// GiB.
    pub limit_bytes: u64,
    /// What happens at the limit: `prune-oldest` (default) deletes the oldest entries and logs the gap;
    /// `refuse-disclosures` rejects secret reads; `prune-archived` deletes only archived entries, and
    /// otherwise rejects secret reads. Applies at bootstrap.
    pub at_limit: AuditLimitAction,
    /// Prune entries after this many days. Applies at bootstrap. Default 0, which means no age limit.
    pub keep_days: u32,
    /// A directory shared by all nodes, or `s3://BUCKET/PREFIX`. One node at a time archives every audit entry
    /// there, with its proofs. The archive holds names and identities in plaintext.
    pub archive: Option<PathBuf>,
    /// Interval between signed checkpoints while there are new entries, in milliseconds. The leader's setting
    /// applies. Default 600000 (ten minutes).
    pub checkpoint_every_ms: u64,
}

/// `[log]`
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogSection {
    /// The log filter, in the syntax of `tracing`'s `EnvFilter`. openraft logs only errors unless the filter
    /// names it. Default `info`.
    pub level: String,
    /// `human`, `json`, or `auto` (default), which is `human` on a terminal and `json` otherwise.
    pub format: LogFormat,
}

/// `log.format`
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    #[default]
    Auto,
    Human,
    Json,
}

/// Converts `keep_days` to milliseconds. `None` for 0, which means no age limit.
pub fn keep_ms(days: u32) -> Option<u64> {
    (days > 0).then(|| u64::from(days) * DAY_MS)
}

/// The inverse of [`keep_ms`].
pub fn keep_days(keep_ms: Option<u64>) -> u32 {
    keep_ms.map_or(0, |keep_ms| u32::try_from(keep_ms / DAY_MS).unwrap_or(u32::MAX))
}

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl Config {
    /// This node's entry in `cluster.nodes`.
    pub fn own_node(&self) -> Option<&NodeAddress> {
        self.cluster.nodes.iter().find(|node| node.name == self.node_name)
    }

    /// The cluster's name in the Tailscale API.
    pub fn tailnet_name(&self) -> &str {
        let name = self.tailnet.name.as_ref();
        name.map_or(&self.cluster_name, TailnetName::as_str)
    }

    /// The `host:port` at which other nodes reach this one.
    pub fn advertised_address(&self) -> Option<&str> {
        let node_address = || self.own_node().map(|node| node.address.as_str());
        self.cluster.advertise.as_deref().or_else(node_address)
    }

    /// Resolves every relative path against `directory`.
    pub(super) fn resolve_paths(&mut self, directory: &Path) {
        let paths = [
            Some(&mut self.data_dir),
            self.root_token_file.as_mut(),
            Some(&mut self.tls.api_certificate),
            Some(&mut self.tls.api_private_key),
            self.tls.client_authority.as_mut(),
            Some(&mut self.tls.node_certificate),
            Some(&mut self.tls.node_private_key),
            Some(&mut self.tls.node_authority),
            self.tls.client_revocations.as_mut(),
            self.tls.node_revocations.as_mut(),
            self.seal.key_file.as_mut(),
            self.grants.file.as_mut(),
            self.audit.archive.as_mut().filter(|address| !is_url(address)),
            self.backup.to.as_mut().filter(|address| !is_url(address)),
            self.aws.credentials_file.as_mut(),
            self.aws.authority.as_mut(),
            self.s3.authority.as_mut(),
            self.s3.credentials_file.as_mut(),
            Some(&mut self.tailscale.socket),
        ];
        self.seal
            .transit
            .values_mut()
            .for_each(|key| key.resolve_paths(directory));
        self.seal
            .command
            .values_mut()
            .for_each(|key| key.resolve_paths(directory));
        let paths = paths.into_iter().chain(self.crud.paths());
        for path in paths.flatten() {
            // An empty path represents a missing key, which `conclave-config-check` reports.
            if !path.as_os_str().is_empty() {
                *path = directory.join(&path);
            }
        }
    }
}

impl GrantsSection {
    /// Returns the inline grants, or reads them from the file. An error names the file and line.
    pub fn read_table(&self) -> Result<GrantsTable, String> {
        let Some(path) = &self.file else {
            return Ok(self.principals.clone());
        };
        let text = read_grants(path).map_err(|error| error.to_string())?;
        let is_json = path
            .extension()
            .is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
        let table = if is_json {
            GrantsTable::from_json(&text)
        } else {
            GrantsTable::from_toml(&text)
        };
        table.map_err(|error| error.of(path).to_string())
    }

    /// Warnings about likely mistakes in grants that are otherwise valid.
    pub fn warnings(&self) -> Vec<String> {
        let table = self.read_table().unwrap_or_default();
        let text = self.file.as_deref().and_then(|path| read_grants(path).ok());
        let describe = |warning: FileContentError| match &self.file {
            Some(path) => warning.of(path).to_string(),
            None => warning.to_string(),
        };
        let warnings = table.misleading_names(&text.unwrap_or_default());
        warnings.into_iter().map(describe).collect()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `warnings`")]
    pub fn remarks(&self) -> Vec<String> {
        self.warnings()
    }
}

fn read_grants(path: &Path) -> Result<String, FileError> {
    text::read(path, GrantsTable::FILE_LIMIT_BYTES as u64)
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            cluster_name: "conclave".to_owned(),
            data_dir: PathBuf::new(),
            dev: false,
            root_token_file: None,
            api: ApiSection::default(),
            proxy: ProxySection::default(),
            cluster: ClusterSection::default(),
            metrics: MetricsSection::default(),
            tls: TlsSection::default(),
            seal: SealSection::default(),
            grants: GrantsSection::default(),
            tailscale: TailscaleSection::default(),
            tailnet: TailnetSection::default(),
            scaleway: ScalewaySection::default(),
            limits: LimitsSection::default(),
            audit: AuditSection::default(),
            audit_devices: AuditDevicesSection::default(),
            backup: BackupSection::default(),
            aws: AwsSection::default(),
            s3: S3Section::default(),
            usage: UsageSection::default(),
            console: ConsoleSection::default(),
            crud: CrudSection::default(),
            pki: PkiSection::default(),
            acme: AcmeSection::default(),
            outbound: OutboundSection::default(),
            log: LogSection::default(),
        }
    }
}

impl Default for ApiSection {
    fn default() -> Self {
        Self {
            listen: (Ipv4Addr::UNSPECIFIED, 8200).into(),
            allowed_hosts: Vec::new(),
            allowed_origins: Vec::new(),
        }
    }
}

impl Default for ClusterSection {
    fn default() -> Self {
        Self {
            listen: (Ipv4Addr::UNSPECIFIED, 8201).into(),
            advertise: None,
            nodes: Vec::new(),
            rejoin: RejoinMode::Automatic,
            staleness_bound_ms: 2_000,
            clock_skew_bound_ms: 5_000,
            election_timeout_ms: None,
            proposal_queue_bytes: 64 << 20,
            batch_bytes: 4 << 20,
            snapshot_log_bytes: 64 << 20,
            snapshot_keep_log_bytes: 256 << 20,
            reserve_bytes: 512 << 20,
            last_reserve_bytes: 128 << 20,
            scrub_bytes_per_s: 4 << 20,
            sync: true,
        }
    }
}

impl Default for MetricsSection {
    fn default() -> Self {
        Self {
            listen: (Ipv4Addr::LOCALHOST, 8202).into(),
        }
    }
}

impl Default for SealSection {
    fn default() -> Self {
        Self {
            key_file: None,
            shares: false,
            transit: BTreeMap::new(),
            awskms: BTreeMap::new(),
            command: BTreeMap::new(),
            check_every_ms: 600_000,
            reseal_bytes_per_s: 4 << 20,
        }
    }
}

impl Default for TailscaleSection {
    fn default() -> Self {
        Self {
            enabled: false,
            socket: "/var/run/tailscale/tailscaled.sock".into(),
        }
    }
}

impl Default for AuditSection {
    fn default() -> Self {
        Self {
            limit_bytes: 4 << 30,
            at_limit: AuditLimitAction::PruneOldest,
            keep_days: 0,
            archive: None,
            checkpoint_every_ms: 600_000,
        }
    }
}

impl Default for LogSection {
    fn default() -> Self {
        Self {
            level: "info".to_owned(),
            format: LogFormat::Auto,
        }
    }
}
