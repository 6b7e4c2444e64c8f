//! The sessions of the web console. A session stands for a Vault token, and is stored in the root namespace.
//!
//! It is a child of its token's lease. That alone does not tie it to the token, because `revoke-orphan` releases children, so
//! a request needs both leases to be valid.

use super::{
    Lease, LeaseContent, LeaseIdentifiers, Leases, NewLease, PathIndexed, Quota, Subgroup, Token,
    root_token_lease,
};
use conclave_cluster::model::{Action, LeaseId};
use conclave_operations::{
    mounts::Namespace,
    operations::{Caller, OperationError},
};
use conclave_types::name::NamespacePath;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use tokio::time::Instant;

/// The content of a session's lease.
#[derive(Clone, Serialize, Deserialize)]
pub struct BrowserSession {
    /// The lease of its token.
    pub token: LeaseId,
    /// The ID of the namespace that issued the token.
    pub namespace_id: String,
    /// The cluster in which it began. A restore or recovery creates another, so no session survives one, even if it ran
    /// without the keyring and could not tell sessions from tokens.
    cluster_id: Option<String>,
}

/// How long a new session lasts.
#[derive(Clone, Copy)]
pub struct SessionTtls {
    /// Without a renewal.
    pub idle_ms: u64,
    /// With renewals.
    pub max_ms: u64,
}

impl LeaseContent for BrowserSession {
    const KIND: &'static str = "console session";
    const IS_REMEMBERED: bool = true;
    const IS_INDEXED: bool = true;
}

/// Sessions are indexed only to count those of one account.
impl PathIndexed for BrowserSession {
    const IS_SPLIT_BY_SEGMENT: bool = false;

    fn path(&self) -> &str {
        ""
    }

    fn stem(&self) -> &str {
        ""
    }
}

/// The most sessions of one account. Beginning one needs no policy, and every node stores it.
const QUOTA: Quota = Quota {
    leases: 1_000,
    bytes: usize::MAX,
};

impl Leases {
    /// Begins a session for a token and the namespace that issued it.
    ///
    /// `token` is `None` for the root token of a development cluster, which has no lease. The session then gets a root token
    /// that no one can present. That token is the session's child, so that it ends with the session although it has no TTL.
    pub async fn begin_session(
        &self,
        caller: &Caller,
        token: Option<(LeaseId, &Namespace)>,
        names: LeaseIdentifiers,
        ttls: SessionTtls,
        deadline: Instant,
    ) -> Result<Lease<BrowserSession>, OperationError> {
        let (root, spare) = (NamespacePath::root(), LeaseIdentifiers::random(Token::PREFIX));
        let account = Subgroup {
            group: String::new(),
            name: caller.account().as_str().to_owned(),
        };
        if !self
            .is_within_quota::<BrowserSession>((&root, &account), QUOTA, deadline)
            .await?
        {
            return Err(OperationError::Invalid(format!(
                "a caller can have {} sessions; log out of some, or wait until they expire",
                QUOTA.leases
            )));
        }
        let (token_id, namespace_id) = match token {
            Some((id, namespace)) => (id, namespace.id().to_owned()),
            None => {
                let keyring = self.sealer.keyring_by(deadline).await?;
                (
                    LeaseId(keyring.lease_id(spare.bearer.as_bytes())),
                    Namespace::root().id().to_owned(),
                )
            }
        };
        let new = NewLease {
            parent: token.map(|(id, _)| id),
            lifetime_ms: Some(ttls.idle_ms),
            last_ms: Some(ttls.max_ms),
            uses: None,
            content: BrowserSession {
                token: token_id,
                namespace_id,
                cluster_id: self.cluster_id(),
            },
        };
        let session = self
            .grant_indexed(caller, Action::Grant, (&root, &account), names, new, deadline)
            .await?
            .lease;
        self.charge_quota::<BrowserSession>(&session.handle, 0);
        if token.is_none() {
            let new = NewLease {
                parent: Some(session.id),
                ..root_token_lease(caller)
            };
            self.grant_as(caller, Action::Grant, &root, spare, new, deadline)
                .await?;
        }
        Ok(session)
    }

    /// Like [`Self::presented`], for a session.
    pub async fn presented_session(
        &self,
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<Lease<BrowserSession>>, OperationError> {
        let root = NamespacePath::root();
        let session = self
            .presented::<BrowserSession>(&root, bearer, from, deadline)
            .await?;
        Ok(session.filter(|session| session.content.cluster_id == self.cluster_id()))
    }

    fn cluster_id(&self) -> Option<String> {
        let id = self.cluster.status().borrow().raft.cluster_id;
        id.map(|id| id.to_string())
    }
}
