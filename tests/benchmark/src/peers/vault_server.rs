//! A three-node OpenBao 2.6 cluster with TLS, integrated Raft storage and one file audit device. Everything
//! else is the default.

use super::{
    NODES,
    cluster_files::ClusterFiles,
    eventually,
    process::Process,
    vault::{VaultClient, VaultCluster},
};
use crate::BenchmarkError;
use conclave_load::Target;
use serde::Deserialize;
use std::{
    ffi::OsString,
    fmt::Write,
    fs,
    path::{Path, PathBuf},
};

/// A running cluster, unsealed.
pub struct OpenBao {
    processes: Vec<Process>,
    targets: Vec<Target>,
    root_token: String,
    site: ClusterFiles,
}

/// The static key with which each node unseals itself. The cluster holds only benchmark data.
const SEAL_KEY: &str = "00000000000000000000000000000000000000000000000000000000000000be";

impl OpenBao {
    /// Starts three empty nodes and waits until all are voters and ready.
    ///
    /// # Errors
    /// Fails if they do not become ready.
    pub async fn start(program: &Path, folder: &Path) -> Result<Self, BenchmarkError> {
        let program = fs::canonicalize(program).map_err(|error| format!("{}: {error}", program.display()))?;
        let site = ClusterFiles::generate(folder, NODES, &[])?;
        let mut cluster = Self {
            processes: Vec::new(),
            targets: site.targets(Target::HTTP_1)?,
            root_token: String::new(),
            site,
        };
        for node in 0..NODES {
            cluster.processes.push(start_node(&program, &cluster.site, node)?);
        }
        // Initialize the first node. The others join it.
        let initialized = eventually("OpenBao's first node", async || {
            let wanted = r#"{"recovery_shares":1,"recovery_threshold":1}"#;
            Ok(cluster.client(0).post("sys/init", wanted).await?)
        })
        .await?;
        cluster.root_token = serde_json::from_slice::<InitResponse>(&initialized)?.root_token;
        eventually("OpenBao's cluster", async || {
            let voters = cluster
                .members()
                .await?
                .iter()
                .filter(|member| member.voter)
                .count();
            if voters == NODES {
                Ok(())
            } else {
                Err(format!("{voters} nodes vote").into())
            }
        })
        .await?;
        // Conclave has this mount by default.
        let mut root = cluster.client(0);
        root.post("sys/mounts/secret", r#"{"type":"kv-v2"}"#).await?;
        eventually("OpenBao's secret/", async || {
            Ok(cluster.client(0).get("secret/config").await?)
        })
        .await?;
        Ok(cluster)
    }

    fn client(&self, node: usize) -> VaultClient {
        VaultClient::new(self.targets[node].clone(), self.root_token.clone())
    }

    async fn members(&self) -> Result<Vec<Member>, BenchmarkError> {
        let answer = self.client(0).get("sys/storage/raft/configuration").await?;
        let answer: ConfigurationResponse = serde_json::from_slice(&answer)?;
        Ok(answer.data.config.servers)
    }
}

fn start_node(program: &Path, site: &ClusterFiles, node: usize) -> Result<Process, BenchmarkError> {
    let own = site.node(node);
    fs::create_dir_all(&own.data_dir)?;
    let config = site.file(node, "openbao.hcl");
    fs::write(&config, configuration(site, node)?)?;
    // The audit file must have the same path on all nodes, so each gets its own working directory.
    let arguments: [OsString; 6] = [
        "--chdir".into(),
        own.data_dir.clone().into(),
        program.into(),
        "server".into(),
        "-config".into(),
        config.into(),
    ];
    Process::start(&PathBuf::from("env"), &arguments, &own.log)
}

fn configuration(site: &ClusterFiles, node: usize) -> Result<String, BenchmarkError> {
    let own = site.node(node);
    let mut others = String::new();
    for other in site.layout.nodes().iter().filter(|other| other.name != own.name) {
        writeln!(
            others,
            "  retry_join {{\n    leader_api_addr = {:?}\n    leader_ca_cert_file = {:?}\n  }}",
            other.api(),
            site.layout.ca_certificate()
        )?;
    }
    let (certificate, key) = (site.file(node, "api.pem"), site.file(node, "api.key"));
    let (api, cluster) = (own.ports.api, own.ports.cluster);
    Ok(format!(
        r#"storage "raft" {{
  path = {:?}
  node_id = {:?}
{others}}}
listener "tcp" {{
  address = "127.0.0.1:{api}"
  cluster_address = "127.0.0.1:{cluster}"
  tls_cert_file = {certificate:?}
  tls_key_file = {key:?}
}}
api_addr = "https://127.0.0.1:{api}"
cluster_addr = "https://127.0.0.1:{cluster}"
seal "static" {{
  current_key_id = "benchmark"
  current_key = "{SEAL_KEY}"
}}
audit "file" "file" {{
  options {{
    file_path = "audit.log"
  }}
}}
"#,
        own.data_dir, own.name
    ))
}

impl VaultCluster for OpenBao {
    const PROGRAM: &'static str = "openbao";

    async fn leading(&self) -> Result<(Target, Vec<u32>), BenchmarkError> {
        let members = self.members().await?;
        let leads = |node: &usize| {
            let name = &self.site.node(*node).name;
            members
                .iter()
                .any(|member| member.leader && member.node_id == *name)
        };
        let leader = (0..NODES).find(leads).ok_or("there is no leader")?;
        let nodes = (0..NODES).map(|offset| (leader + offset) % NODES);
        let pids = nodes.map(|node| self.processes[node].pid()).collect();
        Ok((self.targets[leader].clone(), pids))
    }

    async fn root_token(&self) -> Result<String, BenchmarkError> {
        Ok(self.root_token.clone())
    }
}

#[derive(Deserialize)]
struct InitResponse {
    root_token: String,
}

#[derive(Deserialize)]
struct ConfigurationResponse {
    data: Data,
}

#[derive(Deserialize)]
struct Data {
    config: Members,
}

#[derive(Deserialize)]
struct Members {
    servers: Vec<Member>,
}

/// A member of the Raft configuration.
#[derive(Deserialize)]
struct Member {
    node_id: String,
    leader: bool,
    voter: bool,
}
