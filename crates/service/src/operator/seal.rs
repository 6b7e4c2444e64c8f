//! Seal status, sealing, and rotation of the data key and the seal key. A sealed node allows only reading the
//! status and retrying to unseal, and audits both once it is unsealed.

use super::{Operator, OperatorError};
use crate::operations::{Caller, OperationError, Recording};
use conclave_raft::node::RaftStatus;
use conclave_seal::SealStatus;
use std::path::PathBuf;

/// A node's seal status.
pub struct SealStanding {
    pub seal: SealStatus,
    /// The Raft status, which shows what a node without a cluster is waiting for.
    pub raft: RaftStatus,
}

impl Operator {
    /// Returns the seal status.
    pub async fn seal(&self, caller: &Caller) -> Result<SealStanding, OperationError> {
        self.record(caller, "seal status", Recording::WhenPossible)
            .await?;
        Ok(self.seal_standing())
    }

    /// Tries the seal key again. The returned status shows the result; staying sealed is not an error.
    pub async fn retry_seal(&self, caller: &Caller) -> Result<SealStanding, OperationError> {
        self.record(caller, "seal retry", Recording::WhenPossible).await?;
        let _ = self.sealer.retry_and_wait(self.deadline()).await;
        Ok(self.seal_standing())
    }

    /// Seals this node. It stays sealed until it gets enough shares or, with a key file, until a retry.
    pub async fn close(&self, caller: &Caller) -> Result<(), OperationError> {
        self.record(caller, "seal close", Recording::Required).await?;
        self.sealer.close().await;
        Ok(())
    }

    /// Rotates the data key, and returns the new term.
    pub async fn rotate_keys(&self, caller: &Caller) -> Result<(u32, SealStanding), OperatorError> {
        self.record(caller, "seal rotate", Recording::Required).await?;
        let key_term = self.sealer.rotate(self.deadline()).await?;
        Ok((key_term, self.seal_standing()))
    }

    /// As [`Self::rotate_keys`], and also replaces every other key that can be replaced.
    pub async fn rotate_keys_after_leak(
        &self,
        caller: &Caller,
    ) -> Result<(u32, SealStanding), OperatorError> {
        self.record(caller, "seal rotate after a leak", Recording::Required)
            .await?;
        let key_term = self.sealer.rotate_after_leak(self.deadline()).await?;
        Ok((key_term, self.seal_standing()))
    }

    /// Wraps the keyring with the seal key in another file on this node.
    pub async fn rekey(&self, caller: &Caller, key_file: PathBuf) -> Result<SealStanding, OperatorError> {
        self.record(caller, "seal rekey", Recording::Required).await?;
        if self.shared_seal().is_some() {
            let reason = "this cluster is unsealed with Shamir shares, not a key file; \
                          replace them with `vault operator rekey`";
            return Err(OperatorError::Conflict(reason.to_owned()));
        }
        let in_use = self.sealer.status().borrow().seal_key_id.clone();
        let provider = self.key_files.bring(key_file, in_use.as_deref())?;
        self.sealer.rekey(&*provider, self.deadline()).await?;
        Ok(self.seal_standing())
    }

    fn seal_standing(&self) -> SealStanding {
        SealStanding {
            seal: self.sealer.status().borrow().clone(),
            raft: self.cluster.present_status().raft,
        }
    }
}
