//! Who vouches for machines that joined: a certificate authority whose key lies sealed in the cluster.
//!
//! | file          | idea                                                                        |
//! |---------------|------------------------------------------------------------------------------|
//! | `authorities` | the one that signs, and those that it replaced, as they are kept             |
//! | `recognising` | who calls by a certificate of theirs, and what that machine may do           |
//! | `node_keys`   | the public keys of nodes, which no machine gets a certificate for            |
//!
//! It is made by the first command that needs it, and is trusted from the same command on: who vouches for a machine is
//! asked in the cluster's state, and not in any node's files. So a new one is trusted everywhere before it signs, and a node
//! that lags behind finds that out before it refuses anybody.

mod authorities;
mod node_keys;
mod recognising;

pub(super) use node_keys::keep_node_keys;
pub use recognising::DeviceCallers;

use super::Devices;
use crate::operations::{Caller, OperationError};
use authorities::Authorities;
use conclave_catalog::registry::{Draft, RegistryError};
use conclave_pki::{DeviceName, RequestedKey};
use conclave_raft::transport::certificates::Certificates;
use conclave_types::name::NamespacePath;
use node_keys::NodeKeys;
use std::sync::Arc;
use tokio::time::Instant;

/// Signs for machines that join.
pub struct DeviceAuthority {
    cluster_name: String,
    /// Which keys are nodes' that this one has met.
    certificates: Arc<Certificates>,
}

/// A machine's certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SignedCertificate {
    /// By PEM, alone: the cluster knows who signed it.
    pub certificate_pem: String,
    /// When it expires.
    pub expires_ms: u64,
}

/// What becomes of the authority that signed until now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replaced {
    /// It is trusted until its last certificate has expired.
    StaysTrusted,
    /// Its key may be somebody else's: whatever it signed counts no more, and every machine has to join again.
    IsDistrusted,
}

/// A new authority signs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rotated {
    /// Until when certificates of the earlier ones count. `None`: there are none.
    pub earlier_until_ms: Option<u64>,
}

impl DeviceAuthority {
    /// That of a cluster with this configured name.
    pub fn new(cluster_name: String, certificates: Arc<Certificates>) -> Self {
        Self {
            cluster_name,
            certificates,
        }
    }

    /// Signs for a machine, in the command that makes it or gives it another certificate. Where no authority is there yet
    /// that command makes one, and where somebody replaces it meanwhile it is not done.
    pub fn sign(
        &self,
        draft: &mut Draft<'_>,
        key: &RequestedKey,
        device: &str,
        now_ms: u64,
    ) -> Result<SignedCertificate, OperationError> {
        let root = NamespacePath::root();
        let kept = draft.get::<NodeKeys>(&root, NodeKeys::NAME)?;
        if self.certificates.is_node_key(key.der()) || kept.is_some_and(|kept| kept.contain(key.der())) {
            let reason =
                "the certificate request has a node's public key; a machine needs a key pair of its own";
            return Err(OperationError::Invalid(reason.to_owned()));
        }
        let name = DeviceName::new(&self.cluster_name, device);
        let name = name.ok_or_else(|| OperationError::Damaged("no machine has such an ID".to_owned()))?;
        let authorities = match draft.get::<Authorities>(&root, Authorities::NAME)? {
            Some(present) if !present.are_due(now_ms) => present,
            present => {
                let next = match present {
                    Some(present) => present.kept_up(now_ms)?,
                    None => Authorities::first(now_ms)?,
                };
                draft.put(&root, Authorities::NAME, &next)?;
                Arc::new(next)
            }
        };
        authorities.sign(&name, key, now_ms)
    }
}

impl Devices {
    /// Whether a certificate that ends then still counts: it has not expired, and its authority is trusted.
    pub(super) async fn counts(
        &self,
        expires_ms: u64,
        now_ms: u64,
        deadline: Instant,
    ) -> Result<bool, OperationError> {
        let (registry, root) = (self.operations.registry(), NamespacePath::root());
        let seen = registry
            .look::<Authorities>(&root, Authorities::NAME, deadline)
            .await?;
        let outdated_by_ms = seen.record.map(|authorities| authorities.outdated_by_ms(now_ms));
        Ok(outdated_by_ms.is_some_and(|outdated_by_ms| expires_ms > outdated_by_ms))
    }

    /// Has a new authority sign for machines from now on. Needs `operate`.
    pub async fn rotate_authority(
        &self,
        caller: &Caller,
        replaced: Replaced,
        deadline: Instant,
    ) -> Result<Rotated, OperationError> {
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        let root = NamespacePath::root();
        let change = |draft: &mut Draft<'_>| {
            let present = match draft.get::<Authorities>(&root, Authorities::NAME) {
                // Nobody can be recognised by it any more.
                Err(RegistryError::Damaged(_)) => None,
                present => present?,
            };
            let next = match present {
                Some(present) => present.rotated(replaced, now_ms)?,
                None => Authorities::first(now_ms)?,
            };
            draft.put(&root, Authorities::NAME, &next)?;
            Ok(Rotated {
                earlier_until_ms: next.earlier_until_ms(),
            })
        };
        self.operations
            .change_records(caller, "pki rotate", change, deadline)
            .await
    }
}
