//! Who presents a key of Tailscale's API, or an OAuth token. What is unknown, dead or misspelt is no key, all alike.

use super::{
    AccessToken, Allowed, ApiKey, By, Lease, Leases, OauthClient, TailnetPrefix, key_trace::KeyTrace,
};
use crate::operations::OperationError;
use conclave_cluster::{command::Precondition, model::LeaseId, node::Cluster};
use conclave_identity::{self as identity, Basis, Judge, Judgement, Unjudged};
use conclave_proto::tailnet_rights::{EnrolsMachines, TailnetRights};
use conclave_types::{
    grants::{Principal, PrincipalKind},
    name::{NamespacePath, Tags},
};
use futures::future::BoxFuture;
use std::{net::IpAddr, sync::Arc};
use tokio::time::Instant;

/// Whoever presents an API key, or a token that an OAuth client got.
#[derive(Clone)]
pub struct KeyHolder {
    /// The key's id, or that of the token's client: by it grants and records know the holder.
    pub key_id: Arc<str>,
    /// To whom the key belongs. `None`: it is a client's token, and what it makes is nobody's.
    pub owner: Option<String>,
    /// What the holder may do.
    pub rights: TailnetRights,
    /// What was presented.
    presented: LeaseId,
    cluster: Cluster,
}

/// A key that enrols machines, as whoever presents it finds it.
pub enum AuthKey {
    /// It can be used now.
    Living(Lease<ApiKey>, EnrolsMachines),
    /// It is over. Only who knows its secret hears that.
    Past { key_id: Arc<str>, why: WhyPast },
}

/// Why a key enrols nothing any more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WhyPast {
    /// Its one machine is enrolled.
    Used,
    Expired,
    Deleted,
}

/// More bytes no key has.
const KEY_BYTES_MAX: usize = 128;

impl Leases {
    /// Who presents this, as this node knows it: for calls whose commands are done only while that is so
    /// ([`KeyHolder::basis`]).
    pub async fn holder_here(
        &self,
        bearer: &[u8],
        deadline: Instant,
    ) -> Result<Option<KeyHolder>, OperationError> {
        self.holder_at(bearer, 0, deadline).await
    }

    /// The same by all that was committed before this was asked.
    pub async fn holder_now(
        &self,
        bearer: &[u8],
        deadline: Instant,
    ) -> Result<Option<KeyHolder>, OperationError> {
        if !may_be_key(bearer) {
            return Ok(None);
        }
        let now_ms = self.cluster.read_barrier(deadline).await?.now_ms();
        self.holder_at(bearer, now_ms, deadline).await
    }

    /// Who presents this and calls from there: what this node does not know, it asks the others for.
    pub async fn tailnet_key(
        &self,
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<KeyHolder>, OperationError> {
        if let Some(holder) = self.holder_here(bearer, deadline).await? {
            return Ok(Some(holder));
        }
        let _place = self.waiting.enter(from).ok_or(OperationError::Overloaded)?;
        self.holder_now(bearer, deadline).await
    }

    /// The key for enrolling machines that somebody presents who calls from there.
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
            let enrols = match &lease.content.allows {
                Allowed::Machines(enrols) => Some(enrols.clone()),
                _ => None,
            };
            return Ok(enrols.map(|enrols| AuthKey::Living(lease, enrols)));
        }
        let bearer = KeyTrace::bearer(bearer);
        let trace = self.find::<KeyTrace>(&root, By::Bearer(bearer.as_bytes()), 0, deadline);
        let trace = trace.await?.filter(|trace| {
            let prefix = trace.content.key.allows.tailnet_prefix();
            prefix == Some(TailnetPrefix::Auth)
        });
        Ok(trace.map(|trace| AuthKey::Past {
            key_id: trace.handle.clone(),
            why: why_past(&trace),
        }))
    }

    /// The OAuth client that somebody presents the secret of who calls from there, with what its calls are judged by.
    pub async fn oauth_client(
        &self,
        bearer: &[u8],
        from: IpAddr,
        deadline: Instant,
    ) -> Result<Option<(Arc<str>, OauthClient, Basis)>, OperationError> {
        if !may_be_key(bearer) {
            return Ok(None);
        }
        let root = NamespacePath::root();
        let Some(seen) = self.presented::<ApiKey>(&root, bearer, from, deadline).await? else {
            return Ok(None);
        };
        // Whoever changed it just now ended what its tokens hung on until then.
        let found = self.find_now::<ApiKey>(&root, By::Id(seen.id), deadline).await?;
        Ok(found.and_then(|lease| match &lease.content.allows {
            Allowed::Client(client) => {
                let basis = living(self.cluster.clone(), lease.id);
                Some((lease.handle.clone(), client.clone(), basis))
            }
            _ => None,
        }))
    }

    async fn holder_at(
        &self,
        bearer: &[u8],
        now_ms: u64,
        deadline: Instant,
    ) -> Result<Option<KeyHolder>, OperationError> {
        if !may_be_key(bearer) {
            return Ok(None);
        }
        let (root, by) = (NamespacePath::root(), By::Bearer(bearer));
        if let Some(key) = self.find::<ApiKey>(&root, by, now_ms, deadline).await? {
            return Ok(match &key.content.allows {
                Allowed::Tailnet(rights) => Some(KeyHolder {
                    key_id: key.handle.clone(),
                    owner: key.content.owner.clone(),
                    rights: rights.clone(),
                    presented: key.id,
                    cluster: self.cluster.clone(),
                }),
                Allowed::Project(_) | Allowed::Machines(_) | Allowed::Client(_) => None,
            });
        }
        let token = self.find::<AccessToken>(&root, by, now_ms, deadline).await?;
        Ok(token.map(|token| KeyHolder {
            key_id: token.content.client.as_str().into(),
            owner: None,
            rights: token.content.rights.clone(),
            presented: token.id,
            cluster: self.cluster.clone(),
        }))
    }
}

impl KeyHolder {
    /// As grants and records call the holder.
    pub fn principal(&self) -> Principal {
        let principal = Principal::new(PrincipalKind::Key, &self.key_id);
        principal.expect("ids of keys are short and plain")
    }

    /// Each command of the holder's call is done only while the key lives, and the client that got it.
    pub fn basis(&self) -> Basis {
        living(self.cluster.clone(), self.presented)
    }

    /// Whether the holder may give somebody these rights.
    pub fn may_give(&self, rights: &TailnetRights) -> bool {
        let may_tag = rights.tags.is_empty() || self.may_tag(&rights.tags);
        may_tag && rights.scopes.are_within(&self.rights.scopes)
    }

    /// Whether the holder may tag keys and machines so: who belongs to nobody, or has tags, only with these, and with one at
    /// least.
    pub fn may_tag(&self, tags: &Tags) -> bool {
        let is_free = self.owner.is_some() && self.rights.tags.is_empty();
        is_free || !tags.is_empty() && tags.is_within(&self.rights.tags)
    }
}

/// What a call's caller presented.
struct Held {
    cluster: Cluster,
    lease: LeaseId,
}

/// That of a call whose caller presented this lease.
fn living(cluster: Cluster, lease: LeaseId) -> Basis {
    Basis::new(
        Arc::new(Held { cluster, lease }),
        vec![Precondition::Living { lease }],
    )
}

impl Judge for Held {
    fn judge(&self, _: identity::By, deadline: Instant) -> BoxFuture<'_, Result<Judgement, Unjudged>> {
        Box::pin(async move {
            let (cluster, lease) = (&self.cluster, self.lease);
            let now_ms = cluster.read_barrier(deadline).await?.now_ms();
            let found = cluster.view().lease(lease, now_ms)?;
            Ok(Judgement {
                is_allowed: found.is_some_and(|found| found.is_living),
                by: vec![Precondition::Living { lease }],
            })
        })
    }
}

fn may_be_key(bearer: &[u8]) -> bool {
    bearer.len() <= KEY_BYTES_MAX && bearer.starts_with(TailnetPrefix::COMMON.as_bytes())
}

fn why_past(trace: &Lease<KeyTrace>) -> WhyPast {
    let ends_ms = trace.content.ends_ms(trace.made_ms);
    if trace.content.deleted_ms(trace.ends_ms).is_some() {
        WhyPast::Deleted
    } else if ends_ms.is_some_and(|ends_ms| ends_ms <= trace.seen_ms) {
        WhyPast::Expired
    } else {
        WhyPast::Used
    }
}
