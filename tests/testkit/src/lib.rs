//! Real clusters for tests. Each node is a separate process that serves TLS on free loopback ports.
//!
//! ```ignore
//! let mut cluster = TestCluster::builder().nodes(3).start().await;
//! let leader = cluster.leader().await;
//! cluster.kill(leader).await;
//! cluster.client().put("name", b"value").await.unwrap();
//! cluster.restart(leader).await;
//! ```
//!
//! Tests do not sleep: [`eventually`] polls a condition, and panics if it times out. When a test fails, the
//! end of each node's log is printed. The cluster's directory is deleted afterwards, unless
//! `CONCLAVE_KEEP_TEST_FOLDERS` is set.
//!
//! May depend on the client, `conclave-dev` and their dependencies, but on no server crate.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

mod clock;
pub mod databases;
pub mod disk_search;
pub mod go;
pub mod load;
mod locations;
pub mod node_files;
// The tests of `conclave-raft` and `conclave-cluster`, which cannot depend on this crate, use this file too.
#[path = "../../support/loopback.rs"]
pub mod loopback;
pub mod network;
pub mod preload;
pub mod prerequisites;
pub mod programs;
pub mod providers;
pub mod raw;
pub mod requests;
pub mod scaleway;
pub mod setec;
#[path = "../../../crates/services/identity/src/jwt/signer.rs"]
pub mod signer;
#[path = "../../../crates/services/identity/src/jwt/stand_in.rs"]
pub mod stand_in;
pub mod tailscale;
pub mod terminal;
pub mod vault;
pub mod x509;

pub use locations::{BINARY, build_cache, repository};
pub use prerequisites::skip;

use conclave_client::{Client, Settings};
use conclave_dev::{
    ClusterDirectory, Layout, LayoutOptions, NodeLayout, NodeProcess, PortChoice, Ports, ScalewayCredentials,
    Seal, unseal_with_shares, wait_until_ready,
};
use conclave_fault_layer::{FaultLayer, LostChange};
use conclave_pki::{CaKind, CertificateAuthority, ClientName, Validity};
use conclave_proto::messages::Status;
use network::Network;
use rustix::process::Signal;
use std::{
    ffi::OsString,
    fmt::Write,
    fs::OpenOptions,
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Output},
    time::{Duration, Instant},
};

/// The default timeout for conditions such as a cluster forming. It is generous, so that a busy host fails no
/// test.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A running cluster.
pub struct TestCluster {
    nodes: Vec<TestNode>,
    layout: Layout,
    network: Option<Network>,
    clock_advance_s: u32,
    program: Option<PathBuf>,
    _ports: Ports,
    folder: Option<ClusterDirectory>,
    directory: Option<tempfile::TempDir>,
}

/// The options of a [`TestCluster`].
pub struct Builder {
    options: LayoutOptions,
    grants: String,
    environment: Vec<(Option<usize>, OsString, OsString)>,
    started: Option<Vec<usize>>,
    faults: bool,
    cuttable: bool,
    program: Option<PathBuf>,
}

/// A client certificate and its key.
#[derive(Clone)]
pub struct Identity {
    pub certificate: PathBuf,
    pub key: PathBuf,
}

struct TestNode {
    layout: NodeLayout,
    environment: Vec<(OsString, OsString)>,
    faults: Option<FaultLayer>,
    process: Option<NodeProcess>,
}

impl Builder {
    /// Sets the number of nodes. The default is 3.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.options.nodes = nodes;
        self
    }

    /// Overrides a configuration key on every node, as in `("cluster.election_timeout_ms", "500")`.
    pub fn setting(mut self, key: &str, value: &str) -> Self {
        self.options.settings.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Turns dev mode off, so that callers without a certificate are unauthenticated.
    pub fn production(mut self) -> Self {
        self.options.dev = false;
        self
    }

    /// Uses a Shamir seal. Start the cluster with [`launch`](Self::launch), because it is not ready until it
    /// is initialized and unsealed.
    pub fn with_shamir_seal(mut self) -> Self {
        self.options.seal = Seal::Shamir;
        self
    }

    /// Grants actions on secrets (none for `audit` and `operate`) to a principal such as
    /// `uri:app`. See [`TestCluster::identity`].
    pub fn grant(mut self, principal: &str, actions: &[&str], secrets: &[&str]) -> Self {
        let rule = if secrets.is_empty() {
            format!("{{ action = {actions:?} }}")
        } else {
            format!("{{ action = {actions:?}, secret = {secrets:?} }}")
        };
        writeln!(self.grants, "{principal:?} = [{rule}]").expect("writing to a string never fails");
        self
    }

    /// Sets a variable in the environment of every node.
    pub fn environment(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.environment.push((None, name.into(), value.into()));
        self
    }

    /// Sets a variable in the environment of one node.
    pub fn environment_of(
        mut self,
        node: usize,
        name: impl Into<OsString>,
        value: impl Into<OsString>,
    ) -> Self {
        self.environment.push((Some(node), name.into(), value.into()));
        self
    }

    /// Uses this binary instead of [`BINARY`] for the nodes and the CLI, until [`TestCluster::set_program`] replaces it.
    pub fn program(mut self, program: impl Into<PathBuf>) -> Self {
        self.program = Some(program.into());
        self
    }

    /// Creates the files of all nodes, but starts only these. The test must then wait for readiness itself.
    pub fn start_only(mut self, nodes: &[usize]) -> Self {
        self.started = Some(nodes.to_owned());
        self
    }

    /// Preloads the fault layer into every node, for [`TestCluster::cut_power`] and
    /// [`TestCluster::set_clock_offset_ms`].
    pub fn with_faults(mut self) -> Self {
        self.faults = true;
        self
    }

    /// Routes traffic between nodes through proxies that can be partitioned: see [`TestCluster::network`].
    pub fn with_network(mut self) -> Self {
        self.cuttable = true;
        self
    }

    /// Starts the nodes and waits until all are ready.
    ///
    /// # Panics
    /// If they do not become ready. The nodes' logs are printed.
    pub async fn start(self) -> TestCluster {
        let cluster = self.launch();
        if cluster.nodes.iter().all(|node| node.process.is_some()) {
            cluster.wait_until_serving().await;
        }
        cluster
    }

    /// Starts the nodes and returns immediately.
    pub fn launch(self) -> TestCluster {
        // In memory a sync ends immediately, so a power cut would rarely catch a write that was acknowledged too early.
        let parent = std::env::var_os("CONCLAVE_DISK_TMPDIR").filter(|_| self.faults);
        let directory = tempfile::Builder::new()
            .prefix("conclave-test-")
            .tempdir_in(parent.map_or_else(std::env::temp_dir, PathBuf::from))
            .expect("a temporary directory");
        let folder = ClusterDirectory::open(directory.path()).expect("a new directory");
        let ports = Ports::choose(PortChoice::Free, self.options.nodes).expect("free ports");
        let layout = Layout::make(&folder, &ports, &self.options).expect("the files of a cluster");
        let mut file = OpenOptions::new()
            .append(true)
            .open(layout.grants())
            .expect("the grants file exists");
        file.write_all(self.grants.as_bytes())
            .expect("grants are written");
        let network = self.cuttable.then(|| Network::between(&layout));
        let nodes = layout
            .nodes()
            .iter()
            .enumerate()
            .map(|(position, layout)| {
                let own = layout
                    .config
                    .parent()
                    .expect("the configuration is in the node's directory");
                let faults = self.faults.then(|| FaultLayer::new(own));
                let environment = self
                    .environment
                    .iter()
                    .filter(|(node, _, _)| node.is_none_or(|node| node == position))
                    .map(|(_, name, value)| (name.clone(), value.clone()))
                    .chain(faults.iter().flat_map(FaultLayer::environment))
                    .collect();
                TestNode {
                    layout: layout.clone(),
                    environment,
                    faults,
                    process: None,
                }
            })
            .collect();
        let mut cluster = TestCluster {
            nodes,
            layout,
            network,
            clock_advance_s: 0,
            program: self.program,
            _ports: ports,
            folder: Some(folder),
            directory: Some(directory),
        };
        for node in self.started.unwrap_or_else(|| (0..cluster.len()).collect()) {
            cluster.spawn(node);
        }
        cluster
    }
}

impl TestCluster {
    /// A builder, by default for a development cluster of three nodes.
    pub fn builder() -> Builder {
        Builder {
            options: LayoutOptions {
                nodes: 3,
                settings: Vec::new(),
                dev: true,
                seal: Seal::Keyfile,
            },
            grants: String::new(),
            environment: Vec::new(),
            started: None,
            faults: false,
            cuttable: false,
            program: None,
        }
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub async fn kill(&mut self, node: usize) {
        let mut process = self.nodes[node].process.take().expect("the node runs");
        process.signal(Signal::KILL);
        process.wait().await;
    }

    /// Simulates a simultaneous power cut of these nodes: kills them and discards their unsynced data.
    /// Returns what was lost. Needs [`Builder::with_faults`].
    pub async fn cut_power(&mut self, nodes: &[usize]) -> Vec<LostChange> {
        for node in nodes {
            self.signal(*node, Signal::KILL);
        }
        let mut lost = Vec::new();
        for node in nodes {
            self.kill(*node).await;
            let data_dir = &self.nodes[*node].layout.data_dir;
            lost.extend(self.faults(*node).discard_unsynced(data_dir));
        }
        lost
    }

    /// Shifts the wall clock of a running or stopped node. Needs [`Builder::with_faults`].
    pub fn set_clock_offset_ms(&self, node: usize, offset_ms: i64) {
        self.faults(node).set_clock_offset_ms(offset_ms);
    }

    /// The network between the nodes. Needs [`Builder::with_network`].
    pub fn network(&self) -> &Network {
        self.network
            .as_ref()
            .expect("the cluster was built with a network")
    }

    /// A node's fault layer. Needs [`Builder::with_faults`].
    pub fn faults(&self, node: usize) -> &FaultLayer {
        let faults = self.nodes[node].faults.as_ref();
        faults.expect("the cluster was built with faults")
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Panics
    /// If the exit code is not 0, or the process does not exit in time.
    pub async fn stop(&mut self, node: usize) {
        let mut process = self.nodes[node].process.take().expect("the node runs");
        let stopped = process.stop(TIMEOUT).await;
        assert!(
            stopped.0.success(),
            "node {node} {stopped}:\n{}",
            process.log_tail()
        );
    }

    /// Waits for the process to exit on its own, and returns its exit status.
    pub async fn wait_for_exit(&mut self, node: usize) -> std::process::ExitStatus {
        let mut process = self.nodes[node].process.take().expect("the node runs");
        tokio::time::timeout(TIMEOUT, process.wait())
            .await
            .expect("the node exits")
            .0
    }

    /// Sends a signal, such as `Signal::HUP`, `Signal::STOP`, `Signal::CONT`.
    pub fn signal(&mut self, node: usize, signal: Signal) {
        self.nodes[node]
            .process
            .as_mut()
            .expect("the node runs")
            .signal(signal);
    }

    /// Starts a stopped node and returns immediately.
    pub fn spawn(&mut self, node: usize) {
        let program = self.program().to_owned();
        let node = &mut self.nodes[node];
        assert!(node.process.is_none(), "{} is already running", node.layout.name);
        let process = NodeProcess::start(&program, &node.layout, node.environment.clone());
        node.process = Some(process.expect("the node starts"));
    }

    /// Starts a stopped node and waits until it is ready.
    pub async fn restart(&mut self, node: usize) {
        self.spawn(node);
        let client = self.client_of(node);
        eventually("the node is ready again", TIMEOUT, async || {
            let status = client.status().await.map_err(|error| error.to_string())?;
            if status.leader_id.is_some() && !status.sealed && status.waits_for.is_none() {
                Ok(())
            } else {
                Err(format!("{status:?}"))
            }
        })
        .await;
    }

    /// Sets an environment variable for a node's next start.
    pub fn set_environment(&mut self, node: usize, name: impl Into<OsString>, value: impl Into<OsString>) {
        let (name, value) = (name.into(), value.into());
        let environment = &mut self.nodes[node].environment;
        environment.retain(|(known, _)| *known != name);
        environment.push((name, value));
    }

    /// Sets the binary of the CLI, and of each node that starts from now on.
    pub fn set_program(&mut self, program: impl Into<PathBuf>) {
        self.program = Some(program.into());
    }

    fn program(&self) -> &Path {
        self.program.as_deref().unwrap_or_else(|| Path::new(*BINARY))
    }

    /// The number of nodes, running or not.
    #[expect(clippy::len_without_is_empty, reason = "a cluster is never empty")]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// A node's process id.
    pub fn pid(&self, node: usize) -> u32 {
        self.nodes[node].process.as_ref().expect("the node runs").pid()
    }

    /// Whether a node's process runs.
    pub fn is_running(&mut self, node: usize) -> bool {
        self.nodes[node]
            .process
            .as_mut()
            .is_some_and(|process| process.exit_status().is_none())
    }

    /// A node's files and ports.
    pub fn node(&self, node: usize) -> &NodeLayout {
        &self.nodes[node].layout
    }

    /// The cluster's files.
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The directory that contains all of the cluster's files.
    pub fn path(&self) -> &Path {
        self.folder
            .as_ref()
            .expect("the directory exists until the cluster is dropped")
            .path()
    }

    /// The URL of a node's API, `https://127.0.0.1:…`.
    pub fn api(&self, node: usize) -> String {
        self.nodes[node].layout.api()
    }

    /// The administrator's certificate, which has all permissions.
    pub fn administrator(&self) -> Identity {
        let (certificate, key) = self.layout.client();
        Identity { certificate, key }
    }

    /// A new client certificate for a principal such as `uri:app`.
    pub fn identity(&self, principal: &str) -> Identity {
        let (certificate, key) = self.layout.client_authority();
        let authority =
            CertificateAuthority::load(CaKind::Clients, &certificate, &key).expect("the client CA");
        let name = ClientName::parse(principal).expect("a principal such as uri:app");
        let issued = authority
            .issue_client(&name, Validity::days(1))
            .expect("a client certificate");
        let file = |ending: &str| {
            let plain: String = principal
                .chars()
                .map(|c| if c.is_ascii_alphanumeric() { c } else { '-' })
                .collect();
            self.path().join(format!("principal-{plain}.{ending}"))
        };
        let identity = Identity {
            certificate: file("pem"),
            key: file("key"),
        };
        if !identity.key.exists() {
            issued
                .write(&identity.certificate, &identity.key)
                .expect("the certificate is written");
        }
        identity
    }

    /// A full-access and a read-only key for the Scaleway API. The cluster must be ready. Every call returns
    /// the same keys.
    pub async fn scaleway(&self) -> ScalewayCredentials {
        ScalewayCredentials::of(&self.layout)
            .await
            .expect("the keys are created")
    }

    /// The administrator's client, which uses all nodes.
    pub fn client(&self) -> Client {
        self.client_as(Some(&self.administrator()))
    }

    /// A client with this certificate (or none) that uses all nodes.
    pub fn client_as(&self, identity: Option<&Identity>) -> Client {
        Client::new(&self.settings(identity)).expect("the client's files are there")
    }

    /// The administrator's client for a single node.
    pub fn client_of(&self, node: usize) -> Client {
        self.client().at(node)
    }

    /// A plain HTTP client that trusts the cluster's CA, for requests that the Rust client cannot send. It gets that client's
    /// statuses, unless a request sets another `User-Agent`.
    pub fn http(&self, identity: Option<&Identity>) -> reqwest::Client {
        reqwest::Client::builder()
            .user_agent("conclave/testkit")
            .tls_backend_preconfigured(
                self.settings(identity)
                    .tls()
                    .expect("the client's files are there"),
            )
            .no_proxy()
            .timeout(Duration::from_secs(30))
            .build()
            .expect("an HTTP client")
    }

    /// The CLI, configured through environment variables to act as the administrator.
    pub fn command(&self) -> Command {
        self.command_as(Some(&self.administrator()))
    }

    /// The CLI, configured through environment variables to use this certificate (or none).
    pub fn command_as(&self, identity: Option<&Identity>) -> Command {
        let mut command = Command::new(self.program());
        let addresses: Vec<String> = (0..self.len()).map(|node| self.api(node)).collect();
        command
            .env("CONCLAVE_ADDRESSES", addresses.join(","))
            .env("CONCLAVE_CA", self.layout.ca_certificate());
        command
            .env_remove("CONCLAVE_CLIENT_CERT")
            .env_remove("CONCLAVE_CLIENT_KEY");
        if let Some(identity) = identity {
            command
                .env("CONCLAVE_CLIENT_CERT", &identity.certificate)
                .env("CONCLAVE_CLIENT_KEY", &identity.key);
        }
        command
    }

    /// Runs the CLI as the administrator.
    pub fn run(&self, arguments: &[&str]) -> Output {
        self.command().args(arguments).output().expect("it runs")
    }

    /// Runs the CLI as the administrator, asserts that it succeeds, and returns its standard output.
    pub fn succeed(&self, arguments: &[&str]) -> String {
        let output = self.run(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    }

    /// A node's current status, or `None` if the request fails or takes more than 2 s.
    pub async fn status(&self, node: usize) -> Option<Status> {
        self.client_of(node)
            .with_timeout(Duration::from_secs(2))
            .status()
            .await
            .ok()
    }

    /// The newest state machine version that any member supports, as this node reports it.
    pub async fn newest_state_machine_version(&self, node: usize) -> u32 {
        eventually("a member reports its version", TIMEOUT, async || {
            let versions = self.client_of(node).cluster_versions().await;
            let members = versions.map_err(|error| error.to_string())?.members;
            let supported = members.iter().filter_map(|member| member.supported_rules_version);
            supported.max().ok_or_else(|| "no member answers".to_owned())
        })
        .await
    }

    /// Waits until every node reports this audit log size limit. The configured limit takes effect shortly
    /// after the first start.
    pub async fn wait_for_audit_limit(&self, limit_bytes: u64) {
        for node in 0..self.len() {
            eventually(
                "the audit log's limit takes effect",
                TIMEOUT,
                async || match self.status(node).await {
                    Some(status) if status.audit_limit_bytes == limit_bytes => Ok(()),
                    other => Err(format!("{other:?}")),
                },
            )
            .await;
        }
    }

    /// Waits for a leader and returns its index. This is the leader of the highest term, once all other
    /// responding nodes follow it. A partitioned former leader is ignored.
    ///
    /// A node's status lags slightly, so right after a leadership transfer this may return the old leader.
    /// Use [`Self::wait_until_leader`] or [`Self::wait_for_new_leader`] then.
    pub async fn leader(&self) -> usize {
        eventually("a leader is known", TIMEOUT, async || self.current_leader().await).await
    }

    /// Waits until this node is the leader.
    pub async fn wait_until_leader(&self, node: usize) {
        eventually("the node leads", TIMEOUT, async || {
            match self.current_leader().await? {
                leader if leader == node => Ok(()),
                other => Err(format!("{other} leads, not {node}")),
            }
        })
        .await;
    }

    /// Waits until a different node is the leader, and returns its index.
    pub async fn wait_for_new_leader(&self, node: usize) -> usize {
        eventually("another node leads", TIMEOUT, async || {
            match self.current_leader().await? {
                leader if leader == node => Err(format!("{node} still leads")),
                other => Ok(other),
            }
        })
        .await
    }

    async fn current_leader(&self) -> Result<usize, String> {
        let mut statuses = Vec::new();
        for node in self.running_nodes() {
            if let Some(status) = self.status(node).await {
                let leads = status.leader_id.is_some() && status.leader_id == status.node_id;
                statuses.push((status.term, status.leader_id, leads, node));
            }
        }
        let term = statuses.iter().map(|(term, ..)| *term).max();
        let newest: Vec<_> = statuses.iter().filter(|(of, ..)| Some(*of) == term).collect();
        let follow = |leader| newest.iter().all(|(_, followed, ..)| *followed == leader);
        let others_were_cut_off = statuses
            .iter()
            .all(|(of, _, leads, _)| Some(*of) == term || *leads);
        match newest.iter().find(|(.., leads, _)| *leads) {
            Some((_, id, _, leader)) if follow(*id) && others_were_cut_off => Ok(*leader),
            _ => Err(format!("(term, leader, leads, node): {statuses:?}")),
        }
    }

    /// Waits until all nodes are ready.
    pub async fn wait_until_serving(&self) {
        if let Err(error) = wait_until_ready(&self.layout, TIMEOUT).await {
            panic!("{error}");
        }
    }

    /// Unseals a cluster with a [Shamir seal](Builder::sealed_by_shares), initializing it first if necessary.
    /// All nodes must be running. Returns the unseal keys, with a threshold of three.
    pub async fn unseal(&self) -> Vec<String> {
        let opened = unseal_with_shares(&self.layout, TIMEOUT).await;
        let shares = opened.unwrap_or_else(|error| panic!("{error}"));
        self.wait_until_serving().await;
        shares
    }

    fn running_nodes(&self) -> impl Iterator<Item = usize> {
        (0..self.len()).filter(|node| self.nodes[*node].process.is_some())
    }

    /// The highest committed index that a running node reports.
    async fn committed_index(&self) -> u64 {
        eventually("all running nodes respond", TIMEOUT, async || {
            let mut committed = 0;
            for node in self.running_nodes() {
                let status = self.status(node).await.ok_or("a node does not respond")?;
                committed = committed.max(status.committed_index.unwrap_or(0));
            }
            Ok(committed)
        })
        .await
    }

    /// Waits until all running nodes have applied everything committed so far, and have equal digests.
    pub async fn wait_until_converged(&self) {
        // Each status request adds an audit entry, so the applied indexes of successive requests may never
        // be equal.
        let committed = self.committed_index().await;
        eventually("all nodes have the same state", TIMEOUT, async || {
            let mut digests = Vec::new();
            for node in self.running_nodes() {
                let status = self.status(node).await.ok_or("a node does not respond")?;
                let applied = status.applied_index.unwrap_or(0);
                if applied < committed {
                    return Err(format!("node {node} has applied {applied} of {committed}"));
                }
                digests.push((status.state_digest_index, status.state_digest));
            }
            if digests.windows(2).all(|pair| pair[0] == pair[1]) {
                Ok(())
            } else {
                Err(format!("{digests:?}"))
            }
        })
        .await;
    }

    /// Writes until all running nodes have a state digest at the same index, which covers everything
    /// committed so far. Asserts that the digests are equal.
    pub async fn assert_digests_agree(&self) {
        let client = self.client();
        let from = self.committed_index().await;
        let mut puts = 0;
        eventually("all nodes have a digest at the same index", TIMEOUT, async || {
            let mut seen = Vec::new();
            for node in self.running_nodes() {
                let status = self.status(node).await.ok_or("a node does not respond")?;
                seen.push((status.state_digest_index, status.state_digest));
            }
            if seen
                .iter()
                .all(|(index, _)| *index >= Some(from) && *index == seen[0].0)
            {
                assert!(
                    seen.windows(2).all(|pair| pair[0] == pair[1]),
                    "digests differ: {seen:?}"
                );
                return Ok(());
            }
            for _ in 0..32 {
                puts += 1;
                let value = format!("digest {puts}");
                let put = client.put("support/digest", value.as_bytes()).await;
                put.map_err(|error| error.to_string())?;
            }
            Err(format!("from {from}: {seen:?}"))
        })
        .await;
    }

    /// The end of each node's log.
    pub fn logs(&self) -> String {
        self.nodes
            .iter()
            .map(|node| {
                let log = std::fs::read_to_string(&node.layout.log).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let last = &lines[lines.len().saturating_sub(SHOWN_LOG_LINES)..];
                format!("--- {} ---\n{}\n", node.layout.name, last.join("\n"))
            })
            .collect()
    }

    /// The settings of a client with this certificate (or none).
    pub fn settings(&self, identity: Option<&Identity>) -> Settings {
        Settings {
            addresses: (0..self.len()).map(|node| self.api(node)).collect(),
            authority: self.layout.ca_certificate(),
            identity: identity.map(|identity| (identity.certificate.clone(), identity.key.clone())),
            timeout: Duration::from_secs(30),
        }
    }
}

const SHOWN_LOG_LINES: usize = 60;

impl Drop for TestCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.logs());
        }
        // Kill the processes first, so that none writes into the directory while it is deleted.
        for node in &mut self.nodes {
            if let Some(process) = &mut node.process {
                process.signal(Signal::KILL);
            }
            node.process = None;
        }
        self.folder = None;
        if std::env::var_os("CONCLAVE_KEEP_TEST_FOLDERS").is_some() {
            let path = self.directory.take().map(tempfile::TempDir::keep);
            eprintln!("kept: {}", path.unwrap_or_default().display());
        }
    }
}

/// Polls a condition until it returns `Ok`, and returns that value.
///
/// # Panics
/// If that does not happen within `time`. The message includes the last error.
pub async fn eventually<T>(
    what: &str,
    time: Duration,
    mut condition: impl AsyncFnMut() -> Result<T, String>,
) -> T {
    let deadline = Instant::now() + time;
    loop {
        match condition().await {
            Ok(value) => return value,
            Err(reason) if Instant::now() >= deadline => {
                panic!("timed out after {time:?} waiting until {what}: {reason}")
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
}

/// The duration of a stress test: `CONCLAVE_STRESS_SECONDS`, or by default `otherwise_s` seconds.
pub fn stress_duration(otherwise_s: u64) -> Duration {
    // The second variable is the released name of the first.
    let variables = ["CONCLAVE_STRESS_SECONDS", "CONCLAVE_HAMMER_SECONDS"];
    let seconds = variables.iter().find_map(|variable| std::env::var(variable).ok());
    let seconds = seconds.and_then(|seconds| seconds.parse().ok());
    Duration::from_secs(seconds.unwrap_or(otherwise_s))
}
