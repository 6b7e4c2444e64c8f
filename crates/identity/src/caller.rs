//! Who calls, as an operation needs to know it.

use super::{Basis, Decision};
use conclave_pki::NodeName;
use conclave_proto::audit_entry::AskedPath;
use conclave_types::{
    grants::{Grants, Principal, PrincipalKind},
    random::random_bytes,
};
use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

/// An identified caller, with the rights of exactly one identity.
#[derive(Clone)]
pub struct Caller {
    /// Who.
    pub principal: Principal,
    /// With whom it counts where a caller's requests and records are limited. `None`: with nobody else.
    pub account: Option<Principal>,
    /// The tailnet node that it calls from, where that is known.
    pub device: Option<String>,
    /// What it may do.
    pub grants: Arc<Grants>,
    /// By what else this call was judged.
    pub basis: Basis,
    /// Who decided about this call, and how, where somebody was asked.
    pub decision: Option<Arc<Decision>>,
    /// What it asked for, where that is an API of paths whose callers look for these in its records.
    pub asked: Option<Arc<AskedPath>>,
    /// The connection's other end. Forwarding headers are never believed.
    pub remote: SocketAddr,
    /// By which API.
    pub api: Dialect,
    /// Unique per request; it appears in the audit record and in the answer.
    pub request_id: Arc<str>,
}

impl Caller {
    /// Whose limits its requests count towards.
    pub fn account(&self) -> &Principal {
        self.account.as_ref().unwrap_or(&self.principal)
    }

    /// What it may do now: while it calls, somebody may give it other rights.
    pub fn rights(&self) -> Arc<Grants> {
        let changed = self.basis.changed_grants(&self.grants);
        changed.unwrap_or_else(|| self.grants.clone())
    }

    /// A node that does something without being asked. No client has such a name: a node's certificate is none.
    pub fn node_itself(cluster: &str, node: &str) -> Self {
        let name = format!("{}{cluster}/{node}", NodeName::SCHEME);
        Self {
            principal: Principal::new(PrincipalKind::Uri, name)
                .expect("names of clusters and nodes are short and plain"),
            account: None,
            device: None,
            grants: Arc::default(),
            basis: Basis::default(),
            decision: None,
            asked: None,
            remote: (Ipv4Addr::LOCALHOST, 0).into(),
            api: Dialect::Conclave,
            request_id: format!("{:032x}", u128::from_be_bytes(random_bytes())).into(),
        }
    }
}

/// An API.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Dialect {
    /// setec's.
    Setec,
    /// Conclave's own.
    Conclave,
    /// Vault's.
    Vault,
    /// That of Scaleway's Secret Manager.
    Scaleway,
    /// The CRUD secrets API.
    Crud,
    /// Tailscale's, of keys and machines.
    Tailscale,
}

impl Dialect {
    /// Every API.
    const ALL: [Self; 6] = [
        Self::Setec,
        Self::Conclave,
        Self::Vault,
        Self::Scaleway,
        Self::Crud,
        Self::Tailscale,
    ];

    /// The API that has this name in audit records.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|api| api.as_str() == name)
    }

    /// Its name in audit records and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Setec => "setec",
            Self::Conclave => "conclave",
            Self::Vault => "vault",
            Self::Scaleway => "scaleway",
            Self::Crud => "crud",
            Self::Tailscale => "tailscale",
        }
    }
}

impl fmt::Display for Dialect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
