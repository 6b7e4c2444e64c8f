//! A three-node etcd cluster with mutual TLS for clients and peers, and a raised storage quota. Everything
//! else is the default, including fsync, linearizable reads and keeping all revisions.
//!
//! The field numbers come from etcd's `rpc.proto` and `kv.proto`.

use super::{
    Cluster, NODES, Pausable, Watcher, cluster_files::ClusterFiles, eventually, grpc::GrpcConnection,
    process::Process, protobuf, run_number,
};
use crate::{BenchmarkError, host::version};
use conclave_load::{Driver, Secrets, Target, Workload};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair};
use std::{
    ffi::OsString,
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

/// The file name of each node's certificate, next to its configuration.
const CERTIFICATE: &str = "etcd.pem";
const KEY: &str = "etcd.key";
/// The revisions of a long run can exceed the default of 2 GiB, at which etcd rejects puts.
const QUOTA_BYTES: u64 = 8 << 30;

/// A running cluster.
pub(crate) struct Etcd {
    /// The program and its version, as in `etcd 3.4.23`.
    label: String,
    program: PathBuf,
    extra_flags: &'static [&'static str],
    processes: Vec<Option<Process>>,
    targets: Vec<Target>,
    site: ClusterFiles,
}

/// One client of one node.
pub(crate) struct EtcdCaller {
    connection: GrpcConnection,
    secrets: Secrets,
    task: Task,
    run: u64,
}

#[derive(Clone, Copy)]
enum Task {
    Fill,
    Work(Workload),
}

impl Etcd {
    /// Starts three empty nodes and waits until they are ready.
    ///
    /// # Errors
    /// Fails if they do not become ready.
    pub(crate) async fn start(program: &Path, folder: &Path) -> Result<Self, BenchmarkError> {
        Self::start_with_flags(program, folder, &[]).await
    }

    /// Like [`Self::start`], with further flags.
    ///
    /// # Errors
    /// Fails if the nodes do not become ready.
    pub(crate) async fn start_with_flags(
        program: &Path,
        folder: &Path,
        extra_flags: &'static [&'static str],
    ) -> Result<Self, BenchmarkError> {
        let site = ClusterFiles::generate(folder, NODES, &[])?;
        issue_certificates(&site)?;
        let mut cluster = Self {
            label: format!("etcd {}", version(program)?),
            program: program.to_owned(),
            extra_flags,
            processes: (0..NODES).map(|_| None).collect(),
            targets: site.targets(GrpcConnection::HTTP_2)?,
            site,
        };
        for node in 0..NODES {
            cluster.start_node(node)?;
        }
        cluster.wait_until_serving().await?;
        Ok(cluster)
    }

    /// Returns watchers that are assigned to the nodes round-robin.
    pub(crate) fn watchers(&self, count: usize) -> Vec<Watcher> {
        let targets = self.targets.iter().cycle().take(count);
        targets.cloned().map(Watcher::Etcd).collect()
    }

    fn arguments(&self, node: usize) -> Vec<OsString> {
        let own = self.site.node(node);
        let client = own.api();
        let peer = |node: usize| format!("https://127.0.0.1:{}", self.site.node(node).ports.cluster);
        let members: Vec<String> = (0..NODES)
            .map(|node| format!("{}={}", self.site.node(node).name, peer(node)))
            .collect();
        let (certificate, key) = (self.site.file(node, CERTIFICATE), self.site.file(node, KEY));
        let texts = [
            ("--name", own.name.clone()),
            ("--listen-client-urls", client.clone()),
            ("--advertise-client-urls", client),
            ("--listen-peer-urls", peer(node)),
            ("--initial-advertise-peer-urls", peer(node)),
            ("--initial-cluster", members.join(",")),
            ("--initial-cluster-state", "new".to_owned()),
            ("--quota-backend-bytes", QUOTA_BYTES.to_string()),
            ("--logger", "zap".to_owned()),
            ("--log-outputs", "stderr".to_owned()),
        ];
        let paths = [
            ("--data-dir", own.data_dir.clone()),
            ("--cert-file", certificate.clone()),
            ("--key-file", key.clone()),
            ("--trusted-ca-file", self.client_ca_bundle()),
            ("--peer-cert-file", certificate),
            ("--peer-key-file", key),
            ("--peer-trusted-ca-file", self.site.layout.ca_certificate()),
        ];
        let flags = ["--client-cert-auth", "--peer-client-cert-auth"];
        let texts = texts.map(|(name, text)| [OsString::from(name), OsString::from(text)]);
        let paths = paths.map(|(name, path)| [OsString::from(name), OsString::from(path)]);
        let with_values = texts.into_iter().chain(paths).flatten();
        let flags = flags.iter().chain(self.extra_flags).map(OsString::from);
        with_values.chain(flags).collect()
    }

    /// The file with both the client CA and the node CA, because etcd's gateway connects with a node's
    /// certificate.
    fn client_ca_bundle(&self) -> PathBuf {
        self.site.path().join("all-ca.pem")
    }

    async fn status(&self, node: usize) -> Result<Status, BenchmarkError> {
        let mut connection = GrpcConnection::new(self.targets[node].clone());
        let response = connection.call("/etcdserverpb.Maintenance/Status", &[]).await?;
        let header = protobuf::bytes(&response, 1)?;
        Ok(Status {
            member_id: protobuf::number(header, 2)?,
            leader: protobuf::number(&response, 4)?,
        })
    }
}

/// Issues each node a certificate for its IP address, which etcd's peers require. etcd's gateway also uses it
/// as a client certificate, so it needs both key usages. Conclave's node certificates do not fit.
fn issue_certificates(site: &ClusterFiles) -> Result<(), BenchmarkError> {
    let authority = fs::read_to_string(site.layout.ca_certificate())?;
    let authority_key = fs::read_to_string(site.path().join("node-ca.key"))?;
    let issuer = Issuer::from_ca_cert_pem(&authority, KeyPair::from_pem(&authority_key)?)?;
    for node in 0..NODES {
        let mut params = CertificateParams::new([Ipv4Addr::LOCALHOST.to_string()])?;
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &issuer)?;
        fs::write(site.file(node, CERTIFICATE), certificate.pem())?;
        fs::write(site.file(node, KEY), key.serialize_pem())?;
    }
    Ok(())
}

/// etcd counts timer ticks, and misses those of a pause, so the order does not matter.
impl Pausable for Etcd {
    fn pids_to_pause(&self) -> Vec<u32> {
        self.processes.iter().flatten().map(Process::pid).collect()
    }
}

impl Cluster for Etcd {
    type Caller = EtcdCaller;

    fn name(&self) -> &str {
        &self.label
    }

    fn pid(&self, node: usize) -> u32 {
        self.processes[node].as_ref().map_or(0, Process::pid)
    }

    fn data_dir(&self, node: usize) -> &Path {
        &self.site.node(node).data_dir
    }

    async fn leader(&self) -> Result<usize, BenchmarkError> {
        eventually("etcd's leader", async || {
            let mut leads = None;
            let mut leaders = Vec::new();
            for node in 0..NODES {
                let status = self.status(node).await?;
                if status.member_id == status.leader {
                    leads = Some(node);
                }
                leaders.push(status.leader);
            }
            if leaders.windows(2).any(|pair| pair[0] != pair[1]) {
                return Err("the nodes disagree on the leader".into());
            }
            leads.ok_or_else(|| "there is no leader".into())
        })
        .await
    }

    fn filling(&self, node: usize, secrets: &Secrets) -> EtcdCaller {
        EtcdCaller::new(&self.targets[node], secrets, Task::Fill)
    }

    fn working(&self, node: usize, secrets: &Secrets, kind: Workload) -> EtcdCaller {
        EtcdCaller::new(&self.targets[node], secrets, Task::Work(kind))
    }

    async fn kill(&mut self, node: usize) {
        if let Some(process) = self.processes[node].take() {
            process.kill().await;
        }
    }

    fn start_node(&mut self, node: usize) -> Result<(), BenchmarkError> {
        let both = self.client_ca_bundle();
        if !both.exists() {
            let clients = fs::read_to_string(self.site.layout.client_authority().0)?;
            let nodes = fs::read_to_string(self.site.layout.ca_certificate())?;
            fs::write(&both, clients + &nodes)?;
        }
        let log = &self.site.node(node).log;
        let process = Process::start(&self.program, &self.arguments(node), log)?;
        self.processes[node] = Some(process);
        Ok(())
    }

    async fn wait_until_serving(&self) -> Result<(), BenchmarkError> {
        self.leader().await.map(drop)
    }
}

impl EtcdCaller {
    fn new(target: &Target, secrets: &Secrets, task: Task) -> Self {
        Self {
            connection: GrpcConnection::new(target.clone()),
            secrets: secrets.clone(),
            task,
            run: run_number(),
        }
    }

    async fn put(&mut self, index: usize, number: Option<u64>) -> Result<(), String> {
        let number = number.map(|number| self.run.wrapping_add(number));
        let (key, value) = (self.secrets.name(index), self.secrets.value(number));
        let request = protobuf::message(&[(1, key.as_bytes()), (2, value.as_bytes())]);
        self.connection
            .call("/etcdserverpb.KV/Put", &request)
            .await
            .map(drop)
    }

    /// Reads a key. Range requests are linearizable by default.
    async fn get(&mut self, index: usize) -> Result<(), String> {
        let request = protobuf::message(&[(1, self.secrets.name(index).as_bytes())]);
        let response = self.connection.call("/etcdserverpb.KV/Range", &request).await?;
        let key_value = protobuf::bytes(&response, 2)?;
        if protobuf::bytes(key_value, 5)?.len() == self.secrets.value_bytes() {
            Ok(())
        } else {
            Err("etcd returned a value of the wrong size".to_owned())
        }
    }
}

impl Driver for EtcdCaller {
    async fn perform(&mut self, number: u64) -> Result<(), String> {
        let index = self.secrets.scattered(number);
        match self.task {
            Task::Fill => {
                let count = self.secrets.count() as u64;
                self.put((number % count) as usize, None).await
            }
            Task::Work(Workload::Put) => self.put(index, Some(number)).await,
            Task::Work(Workload::Get) => self.get(index).await,
            Task::Work(Workload::Poll | Workload::Mixed) => Err("etcd has no polls".to_owned()),
        }
    }
}

/// The ID of the responding member, and of its leader.
struct Status {
    member_id: u64,
    leader: u64,
}
