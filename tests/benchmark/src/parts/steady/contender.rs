//! A cluster of any compared program, loaded with the same data as the others.

use super::{fill_audit_log, start_with_audit_limit};
use crate::{
    BenchmarkError,
    measure::{FILLERS, Round, perform_all, thousands},
    parts::workload::{Load, Scenario, TargetNodes, fill_through_vault_api, vault_round},
    peers::{Application, Cluster, Conclave, Etcd, VaultCluster, VaultFlavor, VaultServer, VaultWorkload},
};
use conclave_load::{Secrets, Workload};
use std::{
    fmt, fs,
    path::{Path, PathBuf},
    time::Duration,
};

/// Time for killed processes to exit.
const EXIT_TIME: Duration = Duration::from_secs(1);

/// A running cluster with its data.
pub(super) struct Contender {
    pub role: Role,
    servers: Servers,
    secrets: Secrets,
    folder: PathBuf,
}

/// A contender's part in the comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Role {
    /// The Conclave build that is being judged.
    Current,
    /// An earlier Conclave build.
    Baseline,
    /// The etcd that the targets refer to.
    Etcd,
    NewerEtcd,
    Vault,
}

/// The data that a contender starts with.
pub(super) struct DataSet {
    pub secrets: Secrets,
    /// The number of versions of each secret.
    pub versions: u32,
    /// The size limit of Conclave's audit log.
    pub audit_mib: u32,
}

/// A workload and its API.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Case {
    /// setec's API or etcd's, with a client certificate.
    Certificate(Scenario),
    /// Vault's API at the leader, with a service token.
    Token(Workload),
}

enum Servers {
    Conclave(Box<Conclave>, Application),
    Etcd(Box<Etcd>),
    Vault(Box<VaultServer>, Application),
}

impl Contender {
    /// Starts a cluster in a directory below `parent`, and loads it.
    ///
    /// # Errors
    /// Fails if it does not become ready, or a request fails.
    pub(super) async fn start(
        role: Role,
        program: &Path,
        parent: &Path,
        data: &DataSet,
    ) -> Result<Self, BenchmarkError> {
        let name = match role {
            Role::Current => "conclave",
            Role::Baseline => "baseline",
            Role::Etcd => "etcd",
            Role::NewerEtcd => "newer-etcd",
            Role::Vault => "vault",
        };
        let (folder, secrets) = (parent.join(name), data.secrets.clone());
        let servers = match role {
            Role::Current | Role::Baseline => {
                let cluster = start_with_audit_limit(name, program, &folder, data.audit_mib).await?;
                // Only a secret that was created through Vault's API has a version limit by default.
                let application = fill_through_vault_api(&cluster, &secrets, data.versions).await?;
                fill_audit_log(&cluster, &secrets).await?;
                Servers::Conclave(Box::new(cluster), application)
            }
            Role::Etcd | Role::NewerEtcd => {
                let cluster = Etcd::start(program, &folder).await?;
                let puts = secrets.count() as u64 * u64::from(data.versions);
                let callers = (0..FILLERS).map(|client| cluster.filling(client % cluster.len(), &secrets));
                perform_all(cluster.name(), puts, callers.collect()).await?;
                Servers::Etcd(Box::new(cluster))
            }
            Role::Vault => {
                let cluster = VaultServer::start(VaultFlavor::Vault, program, &folder).await?;
                let application = fill_through_vault_api(&cluster, &secrets, data.versions).await?;
                Servers::Vault(Box::new(cluster), application)
            }
        };
        Ok(Self {
            role,
            servers,
            secrets,
            folder,
        })
    }

    /// Returns the label in tables.
    pub(super) fn label(&self) -> &str {
        match &self.servers {
            Servers::Conclave(cluster, _) => cluster.name(),
            Servers::Etcd(cluster) => cluster.name(),
            Servers::Vault(cluster, _) => cluster.label(),
        }
    }

    /// Returns the cluster if it is Conclave.
    pub(super) fn conclave(&self) -> Option<&Conclave> {
        match &self.servers {
            Servers::Conclave(cluster, _) => Some(cluster.as_ref()),
            Servers::Etcd(_) | Servers::Vault(..) => None,
        }
    }

    /// Whether the program has the API of this case.
    pub(super) fn serves(&self, case: Case) -> bool {
        match self.servers {
            Servers::Conclave(..) => true,
            Servers::Etcd(_) => matches!(case, Case::Certificate(_)),
            Servers::Vault(..) => matches!(case, Case::Token(_)),
        }
    }

    /// Runs one round.
    ///
    /// # Errors
    /// Fails if no operation succeeded, or the program does not serve the case.
    pub(super) async fn round(&self, case: Case, load: Load) -> Result<Round, BenchmarkError> {
        let secrets = &self.secrets;
        match (&self.servers, case) {
            (Servers::Conclave(cluster, _), Case::Certificate(work)) => {
                work.round(&**cluster, secrets, load).await
            }
            (Servers::Etcd(cluster), Case::Certificate(work)) => work.round(&**cluster, secrets, load).await,
            (Servers::Conclave(cluster, application), Case::Token(kind)) => {
                vault_round(&**cluster, application, secrets, vault_workload(kind)?, load).await
            }
            (Servers::Vault(cluster, application), Case::Token(kind)) => {
                vault_round(&**cluster, application, secrets, vault_workload(kind)?, load).await
            }
            _ => Err(format!("{} does not serve a {case}", self.label()).into()),
        }
    }

    /// Stops Conclave's nodes gracefully, or kills those of another program.
    ///
    /// # Errors
    /// Fails if a Conclave node does not exit cleanly.
    pub(super) async fn stop(self) -> Result<(), BenchmarkError> {
        if let Servers::Conclave(mut cluster, _) = self.servers {
            cluster.stop_all().await?;
        }
        Ok(())
    }

    /// Kills the nodes and deletes their data.
    ///
    /// # Errors
    /// Fails if the directory cannot be deleted.
    pub(super) async fn delete(self) -> Result<(), BenchmarkError> {
        drop(self.servers);
        tokio::time::sleep(EXIT_TIME).await;
        Ok(fs::remove_dir_all(&self.folder)?)
    }
}

fn vault_workload(kind: Workload) -> Result<VaultWorkload, BenchmarkError> {
    match kind {
        Workload::Put => Ok(VaultWorkload::Put),
        Workload::Get => Ok(VaultWorkload::Get),
        Workload::Poll | Workload::Mixed => Err("Vault's API has no polls".into()),
    }
}

impl Case {
    /// Requests with a certificate at the leader.
    pub(super) fn at_leader(kind: Workload) -> Self {
        Self::Certificate(Scenario::at_leader(kind))
    }

    /// Requests with a certificate at all nodes.
    pub(super) fn at_all(kind: Workload) -> Self {
        Self::Certificate(Scenario {
            kind,
            at: TargetNodes::All,
        })
    }

    /// Returns the kind of request and the nodes that receive it.
    pub(super) fn scenario(self) -> Scenario {
        match self {
            Self::Certificate(work) => work,
            Self::Token(kind) => Scenario::at_leader(kind),
        }
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let credential = match self {
            Self::Certificate(_) => "certificate",
            Self::Token(_) => "token",
        };
        let work = self.scenario();
        write!(f, "{} by {credential} at {}", work.name(), work.at.name())
    }
}

impl fmt::Display for DataSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} secrets with {} versions each. Conclave's audit log is at its limit of {} MiB",
            thousands(self.secrets.count() as f64),
            self.versions,
            self.audit_mib
        )
    }
}
