//! The stored password policies of a namespace.

use crate::PasswordRules;
use conclave_catalog::registry::{HistoryView, Record};
use conclave_service::operations::{OperationError, Operations};
use conclave_types::{name::NamespacePath, plaintext, reason::Reason};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// A stored password policy. Fields added later need a default.
#[derive(Serialize, Deserialize)]
pub struct PasswordPolicy {
    pub text: String,
}

impl Record for PasswordPolicy {
    const KIND: &'static str = "vault password policy";

    fn history_view(&self, name: &str) -> Option<HistoryView> {
        let path = format!("sys/policies/password/{name}");
        Some(HistoryView::new(
            "password policy",
            name,
            path,
            json!({"policy": self.text}),
        ))
    }

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl PasswordPolicy {
    pub fn rules(&self) -> Result<PasswordRules, OperationError> {
        PasswordRules::parse(&self.text).map_err(|_| {
            let reason = "a stored password policy cannot be parsed by this version of Conclave";
            OperationError::Damaged(reason.to_owned())
        })
    }
}

/// The rules of a policy in the namespace stored at `home`, from this node's applied state. An empty name selects
/// [the default](PasswordRules::default).
pub async fn find(
    operations: &Operations,
    home: &NamespacePath,
    name: &str,
    deadline: Instant,
) -> Result<PasswordRules, OperationError> {
    if name.is_empty() {
        return Ok(PasswordRules::default());
    }
    let lookup = || operations.registry().records(home, deadline);
    let mut policy = lookup().await?.get::<PasswordPolicy>(name)?;
    if policy.is_none() {
        // Another node may just have written it.
        let (cluster, _) = operations.cluster_and_sealer();
        cluster.read_barrier(deadline).await?;
        policy = lookup().await?.get::<PasswordPolicy>(name)?;
    }
    let missing = || {
        OperationError::Rejected(
            Reason::NotReady,
            format!("the password policy {name:?} does not exist"),
        )
    };
    policy.ok_or_else(missing)?.rules()
}
