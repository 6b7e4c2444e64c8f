//! The seal. On a sealed node only looking at it and trying again are possible, and recorded once it is unsealed.

use super::{Operator, OperatorError};
use crate::operations::{Caller, OperationError, Recording};
use conclave_raft::node::RaftStatus;
use conclave_seal::SealStatus;
use std::path::PathBuf;

/// How a node's seal stands.
pub struct SealStanding {
    pub seal: SealStatus,
    /// What it waits for, if it is in no cluster yet.
    pub raft: RaftStatus,
}

impl Operator {
    /// How the seal stands.
    pub async fn seal(&self, caller: &Caller) -> Result<SealStanding, OperationError> {
        self.record(caller, "seal status", Recording::WhenPossible)
            .await?;
        Ok(self.seal_standing())
    }

    /// Tries the seal key again. What came of it, a node that stays sealed included, is what the answer says.
    pub async fn retry_seal(&self, caller: &Caller) -> Result<SealStanding, OperationError> {
        self.record(caller, "seal retry", Recording::WhenPossible).await?;
        let _ = self.sealer.retry_and_wait(self.deadline()).await;
        Ok(self.seal_standing())
    }

    /// Drops this node's keys. It stays closed until shares open it or, where it has a key file, somebody tries again.
    pub async fn close(&self, caller: &Caller) -> Result<(), OperationError> {
        self.record(caller, "seal close", Recording::Required).await?;
        self.sealer.close().await;
        Ok(())
    }

    /// Begins a new term of the data key, and says which.
    pub async fn rotate_keys(&self, caller: &Caller) -> Result<(u32, SealStanding), OperatorError> {
        self.record(caller, "seal rotate", Recording::Required).await?;
        let key_term = self.sealer.rotate(self.deadline()).await?;
        Ok((key_term, self.seal_standing()))
    }

    /// As [`Self::rotate_keys`], and replaces the other keys too that can be.
    pub async fn rotate_keys_after_leak(
        &self,
        caller: &Caller,
    ) -> Result<(u32, SealStanding), OperatorError> {
        self.record(caller, "seal rotate after a leak", Recording::Required)
            .await?;
        let key_term = self.sealer.rotate_after_leak(self.deadline()).await?;
        Ok((key_term, self.seal_standing()))
    }

    /// Wraps the keyring under the key in another file of this node.
    pub async fn rekey(&self, caller: &Caller, key_file: PathBuf) -> Result<SealStanding, OperatorError> {
        self.record(caller, "seal rekey", Recording::Required).await?;
        if self.shared_seal().is_some() {
            let reason = "shares open this cluster, no key file does: `vault operator rekey` replaces them";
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
