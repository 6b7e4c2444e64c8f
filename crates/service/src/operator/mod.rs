//! What operators do with a cluster, its keys and certificates. Each method checks the right `operate`, records who does
//! what, and does it: none of the three is there without the others.
//!
//! | file           | idea                                                  |
//! |----------------|--------------------------------------------------------|
//! | `cluster`      | members and their changes, leadership, verification    |
//! | `seal`         | the seal, and the keys behind it                       |
//! | `certificates` | which are revoked, and revoking one                    |
//! | `root_token`   | the first token of Vault's API                         |
//! | `shares`       | what people do with their shares of the seal key       |
//! | `keys`         | keys of other APIs                                     |
//! | `grants`       | configured grants that match nothing                   |
//! | `error`        | why something was not done                             |
//!
//! Backups, and how much audit is kept, are operations on what is stored: `src/operations`.

mod certificates;
mod cluster;
mod error;
mod grants;
mod keys;
mod root_token;
mod seal;
mod shares;

pub use certificates::{KnownCertificates, Revoking};
pub use cluster::{Members, StandingMembers};
pub use error::OperatorError;
pub use keys::{ApiKeys, NewScalewayKey, NewTailnetKey};
pub use seal::SealStanding;
pub use shares::{Initialised, RootToken, SharesError};

use crate::{
    devices::Devices,
    leases::Leases,
    mounts::Mounts,
    operations::{Caller, OperationError, Operations, Recording},
};
use conclave_audit::Subject;
use conclave_cluster::{
    model::{Action, AuditKey},
    node::Cluster,
};
use conclave_config::ScalewaySection;
use conclave_identity::Revocations;
use conclave_seal::{KeyFiles, Sealer};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// One node, for those who operate it.
pub struct Operator {
    pub operations: Arc<Operations>,
    pub leases: Arc<Leases>,
    pub devices: Arc<Devices>,
    pub mounts: Arc<Mounts>,
    pub cluster: Cluster,
    pub sealer: Arc<Sealer>,
    pub key_files: Arc<KeyFiles>,
    pub revocations: Arc<Revocations>,
    pub scaleway: Arc<ScalewaySection>,
    /// What a record may take, and each step that is no change of the cluster.
    pub patience: Duration,
}

impl Operator {
    /// Whoever wants to know everything about this node. It is wanted most when no majority answers, and then it cannot
    /// be recorded at once.
    pub async fn look_at_status(&self, caller: &Caller) -> Result<(), OperationError> {
        self.record(caller, "status", Recording::WhenPossible).await
    }

    async fn record(&self, caller: &Caller, what: &str, recording: Recording) -> Result<(), OperationError> {
        self.operations
            .record_operate(caller, what, recording, self.deadline())
            .await
    }

    /// Goes on only for somebody who may do everything with all secrets: for what can be used to open any.
    async fn require_every_secret(&self, caller: &Caller, what: &str) -> Result<(), OperationError> {
        if caller.rights().allows_every_secret() {
            return Ok(());
        }
        let subject = Subject::Other(what);
        let denied = self
            .operations
            .deny(caller, Action::Operate, subject, self.deadline());
        Err(denied.await)
    }

    /// Records a change of the membership or of who leads. Answers where the record lies, for the leader.
    async fn record_change(&self, caller: &Caller, what: &str) -> Result<AuditKey, OperationError> {
        self.operations.record_change(caller, what, self.deadline()).await
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.patience
    }
}
