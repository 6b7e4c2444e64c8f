//! The authenticated caller of a request, as the service layer sees it.

use super::{AuthzPreconditions, Decision, source_of};
use conclave_pki::NodeName;
use conclave_proto::{audit_entry::AuditedVaultRequest, history::ChangeOptions, identity::AuditIdentity};
use conclave_types::{
    grants::{Grants, Principal, PrincipalKind},
    random::random_bytes,
};
use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

/// An authenticated caller, with the permissions of exactly one identity.
#[derive(Clone)]
pub struct Caller {
    /// The caller's name.
    pub principal: Principal,
    /// The principal whose rate and audit limits this caller shares. `None` if it has its own.
    pub account: Option<Principal>,
    /// The caller's tailnet node, if known.
    pub device: Option<String>,
    /// The caller's grants at the start of the request.
    pub grants: Arc<Grants>,
    /// The preconditions of the request's authorization.
    pub basis: AuthzPreconditions,
    /// The policy decision to add to the audit entry, if there is one.
    pub decision: Option<Arc<Decision>>,
    /// The requested path, for APIs whose users search the audit log by path.
    pub asked: Option<Arc<AuditedVaultRequest>>,
    /// Who is behind the credential, for the audit log. `None` if the principal already says so, as a client
    /// certificate's does. It never affects authorization.
    pub identity: Option<Arc<AuditIdentity>>,
    /// The client's address: the connection's peer, or the one that a configured proxy reports.
    pub remote: SocketAddr,
    /// The API that received the request.
    pub api: ApiKind,
    /// The unique ID of the request. It appears in the audit entry and in the response.
    pub request_id: Arc<str>,
    /// What the request's headers say about its change, if anything.
    pub change: Option<Arc<ChangeOptions>>,
}

impl Caller {
    /// The principal whose limits apply to this caller.
    pub fn account(&self) -> &Principal {
        self.account.as_ref().unwrap_or(&self.principal)
    }

    /// The caller's current grants, which may have changed during the request.
    pub fn current_grants(&self) -> Arc<Grants> {
        let new_grants = self.basis.changed_grants(&self.grants);
        new_grants.unwrap_or_else(|| self.grants.clone())
    }

    /// The caller for work that a node starts itself. No client can have this name, because node certificates
    /// are not accepted from clients.
    pub fn node_itself(cluster: &str, node: &str) -> Self {
        let name = format!("{}{cluster}/{node}", NodeName::SCHEME);
        let principal =
            Principal::new(PrincipalKind::Uri, name).expect("a node's URI is a valid principal name");
        Self::without_grants(principal, (Ipv4Addr::LOCALHOST, 0).into())
    }

    /// A caller that is known only by its address, and may do nothing.
    pub fn of_address(remote: SocketAddr) -> Self {
        let principal = Principal::new(PrincipalKind::Address, source_of(remote.ip()).to_string());
        Self::without_grants(
            principal.expect("an IP address is a valid principal name"),
            remote,
        )
    }

    fn without_grants(principal: Principal, remote: SocketAddr) -> Self {
        Self {
            principal,
            account: None,
            device: None,
            grants: Arc::default(),
            basis: AuthzPreconditions::default(),
            decision: None,
            asked: None,
            identity: None,
            remote,
            api: ApiKind::Conclave,
            request_id: format!("{:032x}", u128::from_be_bytes(random_bytes())).into(),
            change: None,
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `current_grants`")]
    pub fn rights(&self) -> Arc<Grants> {
        self.current_grants()
    }
}

/// One of the HTTP APIs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ApiKind {
    /// The setec API.
    Setec,
    /// The native API.
    Conclave,
    /// The Vault API.
    Vault,
    /// Scaleway's Secret Manager API.
    Scaleway,
    /// The CRUD secrets API.
    Crud,
    /// Tailscale's API for keys and devices.
    Tailscale,
}

impl ApiKind {
    /// Every API.
    const ALL: [Self; 6] = [
        Self::Setec,
        Self::Conclave,
        Self::Vault,
        Self::Scaleway,
        Self::Crud,
        Self::Tailscale,
    ];

    /// The API that has this name in audit entries.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|api| api.as_str() == name)
    }

    /// The API's name in audit entries and metrics.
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

impl fmt::Display for ApiKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
