//! Authenticates Tailscale API keys, auth keys, OAuth clients and their access tokens. For API access,
//! unknown, expired and malformed keys are indistinguishable.

use super::{
    AccessToken, ApiKey, KeyPermissions, Lease, LeaseSelector, Leases, OauthClient, TailnetPrefix,
    audit_identity::key_identity, key_trace::KeyTrace,
};
use conclave_cluster::{command::Precondition, model::LeaseId, node::Cluster};
use conclave_identity::{self as identity, Authorizer, AuthzDecision, AuthzError, AuthzPreconditions};
use conclave_operations::operations::OperationError;
use conclave_proto::{
    identity::AuditIdentity,
    tailnet_permissions::{AuthKeyCapabilities, TailnetPermissions},
};
use conclave_types::{
    grants::{Principal, PrincipalKind},
    name::{NamespacePath, Tags},
};
use futures::future::BoxFuture;
use std::{net::IpAddr, sync::Arc};
use tokio::time::Instant;

/// A caller who authenticated with an API key or an OAuth access token.
#[derive(Clone)]
pub struct KeyHolder {
    /// The ID of the key, or of the token's client. Grants and audit entries name the caller by it.
    pub key_id: Arc<str>,
    /// The key's owner. `None` for an access token, and then the keys that it creates have no owner.
    pub owner: Option<String>,
    /// The caller's permissions.
    pub rights: TailnetPermissions,
    /// Who is behind the key, for the audit log.
    pub identity: Arc<AuditIdentity>,
    /// The lease of the presented key or token.
    lease: LeaseId,
    cluster: Cluster,
}

/// The state of a presented auth key, which enrolls devices.
pub enum AuthKey {
    /// The key is valid.
    Living(Lease<ApiKey>, AuthKeyCapabilities),
    /// The key is no longer valid. Only a caller who knows its secret learns this.
    Past { key_id: Arc<str>, why: KeyEndReason },
}

/// Why an auth key is no longer valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyEndReason {
    /// It was single-use and has enrolled a device.
    Used,
    Expired,
    Deleted,
}

/// The maximum length of a key.
const KEY_BYTES_MAX: usize = 128;

impl Leases {
    /// Authenticates a key from this node's applied state. That may be stale, so the request's commands need
    /// [`KeyHolder::basis`].
    pub async fn holder_here(
        &self,
        bearer: &[u8],
        deadline: Instant,
    ) -> Result<Option<KeyHolder>, OperationError> {
        self.authenticate_at(bearer, 0, deadline).await
    }

    /// Authenticates a key after a read barrier.
    pub async fn holder_now(
        &self,
        bearer: &[u8],
        deadline: Instant,
    ) -> Result<Option<KeyHolder>, OperationError> {
        if !may_be_key(bearer) {
            return Ok(None);
        }
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        self.authenticate_at(bearer, now_ms, deadline).await
    }

    /// Authenticates a key from local state, and after a read barrier if that fails. `from` is the caller's
    /// address.
    pub async fn tailnet_key(
        &self,
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<KeyHolder>, OperationError> {
        if let Some(key_holder) = self.holder_here(bearer, deadline).await? {
            return Ok(Some(key_holder));
        }
        let _slot = self
            .barrier_limiter
            .acquire(from)
            .ok_or(OperationError::Overloaded)?;
        self.holder_now(bearer, deadline).await
    }

    /// Looks up the auth key that the caller at `from` presents.
    pub async fn auth_key(
        &self,
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<AuthKey>, OperationError> {
        if !may_be_key(bearer) {
            return Ok(None);
        }
        let root = NamespacePath::root();
        if let Some(lease) = self.presented::<ApiKey>(&root, bearer, from, deadline).await? {
            let capabilities = match &lease.content.allows {
                KeyPermissions::Machines(capabilities) => Some(capabilities.clone()),
                _ => None,
            };
            return Ok(capabilities.map(|capabilities| AuthKey::Living(lease, capabilities)));
        }
        let bearer = KeyTrace::bearer(bearer);
        let trace = self.find::<KeyTrace>(&root, LeaseSelector::Bearer(bearer.as_bytes()), 0, deadline);
        let trace = trace.await?.filter(|trace| {
            let prefix = trace.content.key.allows.tailnet_prefix();
            prefix == Some(TailnetPrefix::Auth)
        });
        Ok(trace.map(|trace| AuthKey::Past {
            key_id: trace.handle.clone(),
            why: end_reason(&trace),
        }))
    }

    /// Authenticates an OAuth client by its secret. Returns its ID, the client and the preconditions for its
    /// request.
    pub async fn oauth_client(
        &self,
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<(Arc<str>, OauthClient, AuthzPreconditions)>, OperationError> {
        if !may_be_key(bearer) {
            return Ok(None);
        }
        let root = NamespacePath::root();
        let Some(presented_lease) = self.presented::<ApiKey>(&root, bearer, from, deadline).await? else {
            return Ok(None);
        };
        // Read it again after a barrier: a recent update has revoked the previous parent of its tokens.
        let current_lease = self
            .find_now::<ApiKey>(&root, LeaseSelector::Id(presented_lease.id), deadline)
            .await?;
        Ok(current_lease.and_then(|lease| match &lease.content.allows {
            KeyPermissions::Client(client) => {
                let basis = lease_preconditions(self.cluster.clone(), lease.id);
                Some((lease.handle.clone(), client.clone(), basis))
            }
            _ => None,
        }))
    }

    async fn authenticate_at(
        &self,
        bearer: &[u8],
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Option<KeyHolder>, OperationError> {
        if !may_be_key(bearer) {
            return Ok(None);
        }
        let (root, selector) = (NamespacePath::root(), LeaseSelector::Bearer(bearer));
        if let Some(key) = self.find::<ApiKey>(&root, selector, now_ms, deadline).await? {
            return Ok(match &key.content.allows {
                KeyPermissions::Tailnet(permissions) => Some(KeyHolder {
                    key_id: key.handle.clone(),
                    owner: key.content.owner.clone(),
                    rights: permissions.clone(),
                    identity: key.content.audit_identity(),
                    lease: key.id,
                    cluster: self.cluster.clone(),
                }),
                KeyPermissions::Project(_) | KeyPermissions::Machines(_) | KeyPermissions::Client(_) => None,
            });
        }
        let token = self
            .find::<AccessToken>(&root, selector, now_ms, deadline)
            .await?;
        Ok(token.map(|token| KeyHolder {
            key_id: token.content.client.as_str().into(),
            owner: None,
            rights: token.content.rights.clone(),
            identity: key_identity(
                &token.content.description,
                token.content.client_owner.as_deref(),
                &token.content.rights.tags,
            ),
            lease: token.id,
            cluster: self.cluster.clone(),
        }))
    }
}

impl KeyHolder {
    /// The caller's name in grants and audit entries.
    pub fn principal(&self) -> Principal {
        let principal = Principal::new(PrincipalKind::Key, &self.key_id);
        principal.expect("key IDs are valid principal names")
    }

    /// Preconditions that the key is valid. For an access token, that includes its client.
    pub fn basis(&self) -> AuthzPreconditions {
        lease_preconditions(self.cluster.clone(), self.lease)
    }

    /// Whether the caller may create a key with these permissions.
    pub fn may_give(&self, permissions: &TailnetPermissions) -> bool {
        let may_tag = permissions.tags.is_empty() || self.may_tag(&permissions.tags);
        may_tag && permissions.scopes.are_within(&self.rights.scopes)
    }

    /// Whether the caller may assign these tags to keys and devices. An access token or tagged key must
    /// assign at least one tag, and only tags that it has itself.
    pub fn may_tag(&self, tags: &Tags) -> bool {
        let is_free = self.owner.is_some() && self.rights.tags.is_empty();
        is_free || !tags.is_empty() && tags.is_within(&self.rights.tags)
    }
}

/// Reauthorizes a request by checking that the presented lease is valid.
struct LeaseAuthorizer {
    cluster: Cluster,
    lease: LeaseId,
}

/// The preconditions for a request that was authenticated with this lease.
fn lease_preconditions(cluster: Cluster, lease: LeaseId) -> AuthzPreconditions {
    AuthzPreconditions::new(
        Arc::new(LeaseAuthorizer { cluster, lease }),
        vec![Precondition::Living { lease }],
    )
}

impl Authorizer for LeaseAuthorizer {
    fn judge(
        &self,
        _: identity::PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        Box::pin(async move {
            let (cluster, lease) = (&self.cluster, self.lease);
            let now_ms = cluster.read_barrier(deadline).await?.now_ms();
            let lease_view = cluster.view().lease(lease, now_ms)?;
            Ok(AuthzDecision {
                is_allowed: lease_view.is_some_and(|lease_view| lease_view.is_living),
                by: vec![Precondition::Living { lease }],
            })
        })
    }
}

fn may_be_key(bearer: &[u8]) -> bool {
    bearer.len() <= KEY_BYTES_MAX && bearer.starts_with(TailnetPrefix::COMMON.as_bytes())
}

fn end_reason(trace: &Lease<KeyTrace>) -> KeyEndReason {
    let ends_ms = trace.content.key_expiry_ms(trace.made_ms);
    if trace.content.deleted_ms(trace.ends_ms).is_some() {
        KeyEndReason::Deleted
    } else if ends_ms.is_some_and(|ends_ms| ends_ms <= trace.seen_ms) {
        KeyEndReason::Expired
    } else {
        KeyEndReason::Used
    }
}
