//! The test fixture: a one-node cluster, and service layers (`ServiceLayer`) on top of it.

use crate::lone_node;
use conclave_audit::{AuditEntry, AuditQuery};
use conclave_cluster::{command::VersionRef, model::Version, node::Cluster};
use conclave_seal::{KeyFile, KeyFiles, SealError, SealOptions, SealSource, SealStatus, Sealer};
use conclave_service::operations::{
    ApiKind, Caller, OperationError, OperationLimits, Operations, PutVersion,
};
use conclave_types::{
    grants::{Grants, Principal, WrittenGrant},
    name::FullName,
    plaintext::Plaintext,
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, timeout};

pub(crate) struct OneNode {
    pub cluster: Cluster,
    pub folder: tempfile::TempDir,
}

pub(crate) struct ServiceLayer {
    pub operations: Arc<Operations>,
    pub sealer: Arc<Sealer>,
    pub key_files: Arc<KeyFiles>,
}

/// Long enough that only a hang reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

impl OneNode {
    pub(crate) async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let cluster = lone_node::start(folder.path()).await;
        Self { cluster, folder }
    }

    /// Wraps one node of a larger cluster, whose data is stored elsewhere.
    pub(crate) fn from_cluster(cluster: Cluster) -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { cluster, folder }
    }

    /// A new key file.
    pub(crate) fn key_file(&self, name: &str) -> PathBuf {
        let path = self.folder.path().join(name);
        KeyFile::generate(&path).unwrap();
        path
    }

    /// A service layer with the seal key in this file, whether or not that unlocks the keyring.
    pub(crate) fn service_layer(&self, key_file: &Path) -> ServiceLayer {
        self.service_layer_with_limits(key_file, OperationLimits::default())
    }

    pub(crate) fn service_layer_with_limits(&self, key_file: &Path, limits: OperationLimits) -> ServiceLayer {
        let key_files = Arc::new(KeyFiles::new(Some(key_file.to_owned())));
        let (operations, sealer) = self.service_parts(key_files.clone(), limits);
        ServiceLayer {
            operations,
            sealer,
            key_files,
        }
    }

    /// The parts of a service layer that gets its seal key from `source`.
    pub(crate) fn service_parts(
        &self,
        source: Arc<dyn SealSource>,
        limits: OperationLimits,
    ) -> (Arc<Operations>, Arc<Sealer>) {
        let options = SealOptions {
            source,
            reseal_bytes_per_s: 64 << 20,
        };
        let sealer = Sealer::start(self.cluster.clone(), options);
        let operations = Operations::start(self.cluster.clone(), sealer.clone(), "n1".to_owned(), limits);
        (operations, sealer)
    }

    /// An unsealed service layer.
    pub(crate) async fn unsealed(&self) -> ServiceLayer {
        let edge = self.service_layer(&self.key_file("seal.key"));
        edge.wait(|status| status.sealed.is_none()).await;
        edge
    }
}

impl ServiceLayer {
    pub(crate) async fn wait(&self, condition: impl Fn(&SealStatus) -> bool) -> SealStatus {
        let mut status = self.sealer.status();
        let wait_result = timeout(TEST_TIMEOUT, status.wait_for(|status| condition(status))).await;
        wait_result
            .expect("the seal never reached the expected status")
            .unwrap()
            .clone()
    }

    /// Wraps the keyring with the key in this file, and returns that key's ID.
    pub(crate) async fn rekey(&self, file: PathBuf) -> Result<String, SealError> {
        let provider = self.key_files.add_rekey_file(file, None).expect("a key file");
        self.sealer.rekey(&*provider, deadline()).await?;
        Ok(provider.id().to_owned())
    }

    pub(crate) async fn put(
        &self,
        caller: &Caller,
        name: &str,
        value: &str,
    ) -> Result<PutVersion, OperationError> {
        let value = Plaintext::new(value.as_bytes().to_vec());
        self.operations
            .put(caller, &full_name(name), value, deadline())
            .await
    }

    pub(crate) async fn get(
        &self,
        caller: &Caller,
        name: &str,
        which: VersionRef,
    ) -> Result<(u32, String), OperationError> {
        let value = self
            .operations
            .get(caller, &full_name(name), which, deadline())
            .await?;
        Ok((
            value.version.get(),
            String::from_utf8(value.value.as_bytes().to_vec()).unwrap(),
        ))
    }
}

pub(crate) fn full_name(name: &str) -> FullName {
    FullName::setec(name).unwrap()
}

pub(crate) fn version(number: u32) -> Version {
    Version::new(number).unwrap()
}

/// A caller with these grants, in setec's format.
pub(crate) fn caller(principal: &str, rules: serde_json::Value) -> Caller {
    let written: Vec<WrittenGrant> = serde_json::from_value(rules).unwrap();
    Caller {
        principal: principal.parse::<Principal>().unwrap(),
        account: None,
        device: None,
        grants: Arc::new(Grants::from_written(&written).unwrap()),
        basis: Default::default(),
        decision: None,
        asked: None,
        identity: None,
        remote: "192.0.2.7:4711".parse().unwrap(),
        api: ApiKind::Setec,
        request_id: "r-1".into(),
        change: None,
    }
}

/// A caller with every permission.
pub(crate) fn root() -> Caller {
    Caller {
        grants: Arc::new(Grants::all()),
        ..caller("cn:root", serde_json::json!([]))
    }
}

/// Queries the audit log.
pub(crate) async fn audit(edge: &ServiceLayer, query: AuditQuery) -> Vec<AuditEntry> {
    let query = AuditQuery { limit: 1000, ..query };
    edge.operations
        .audit_list(&root(), &query, deadline())
        .await
        .unwrap()
        .entries
}

/// Whether a caller caused the entry. A new cluster writes some of its own, such as the one for its retention.
pub(crate) fn has_caller(entry: &AuditEntry) -> bool {
    !matches!(entry.plain, Ok(None))
}
