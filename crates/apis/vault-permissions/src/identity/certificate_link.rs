//! Locks out the client certificates that are linked to a disabled entity.
//!
//! A certificate's name is valid in the whole cluster, so the root namespace has a record that points to its entity. A request
//! with a linked certificate has preconditions on both (rule 12). Other certificates add nothing to their commands.

use super::entity::{self, DIRECTORY, Entity, EntityKey};
use conclave_catalog::registry::{Draft, Record};
use conclave_cluster::{apply::CLUSTER_SETTINGS, node::Cluster};
use conclave_identity::{
    Authorizer, AuthzDecision, AuthzError, AuthzPreconditions, CallerAuthError, CertificateCheck,
    ConnectionIdentity, PreconditionGranularity, UNCHECKED,
};
use conclave_service::operations::{OperationError, Operations};
use conclave_types::{cache::BoundedCache, grants::Principal, name::NamespacePath, plaintext};
use futures::{FutureExt, future::BoxFuture};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;
use zeroize::Zeroizing;

const CACHE_BYTES_MAX: usize = 4 << 20;
/// How long a denial waits for a read barrier, in case another node has just enabled the entity.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(1);

/// The check of linked certificates.
pub struct LinkedCertificates {
    cluster: Cluster,
    operations: Arc<Operations>,
    /// The applied index at which each principal was last found to have no link.
    unlinked: BoundedCache<Principal, Option<u64>>,
}

impl LinkedCertificates {
    pub fn new(cluster: Cluster, operations: Arc<Operations>) -> Self {
        Self {
            cluster,
            operations,
            unlinked: BoundedCache::new(CACHE_BYTES_MAX),
        }
    }
}

impl CertificateCheck for LinkedCertificates {
    fn check<'a>(
        &'a self,
        connection: &'a ConnectionIdentity,
        basis: AuthzPreconditions,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<AuthzPreconditions, CallerAuthError>> {
        async move {
            let Some(certificate) = &connection.certificate else {
                return Ok(basis);
            };
            let (principal, index) = (&certificate.principal, self.cluster.view().applied_index());
            if self.cluster.state_machine_version() < CLUSTER_SETTINGS
                || self.unlinked.get(principal) == Some(index)
            {
                return Ok(basis);
            }
            let authorizer = LinkAuthorizer {
                cluster: self.cluster.clone(),
                operations: self.operations.clone(),
                record_name: record_name(&principal.to_string()),
            };
            let preconditions = match authorizer.decide(deadline).boxed().await {
                Ok(decision) if decision.by.is_empty() => {
                    self.unlinked
                        .insert(principal.clone(), index, principal.name().len());
                    return Ok(basis);
                }
                Ok(decision) if decision.is_allowed => decision.by,
                Ok(_) => {
                    let deadline = deadline.min(Instant::now() + BARRIER_TIMEOUT);
                    let decision = authorizer.judge(PreconditionGranularity::Records, deadline).await;
                    let decision = decision.ok().filter(|decision| decision.is_allowed);
                    decision.ok_or(CallerAuthError::CertificateLockedOut)?.by
                }
                Err(OperationError::Sealed { .. }) => vec![UNCHECKED],
                Err(error) => return Err(AuthzError::from(error).into()),
            };
            Ok(basis.and(Arc::new(authorizer), preconditions))
        }
        .boxed()
    }
}

/// Authorizes one request.
struct LinkAuthorizer {
    cluster: Cluster,
    operations: Arc<Operations>,
    record_name: String,
}

impl LinkAuthorizer {
    /// Decides by this node's applied state. Without a link, there are no preconditions.
    async fn decide(&self, deadline: Instant) -> Result<AuthzDecision, OperationError> {
        let (registry, root) = (self.operations.registry(), NamespacePath::root());
        let lookup = registry
            .lookup::<CertificateLink>(&root, &self.record_name, deadline)
            .await?;
        let Some(link) = lookup.record else {
            return Ok(AuthzDecision {
                is_allowed: true,
                by: Vec::new(),
            });
        };
        let path = EntityKey::Id(&link.entity).path();
        let entity = registry.lookup::<Entity>(&link.home, &path, deadline).await?;
        Ok(AuthzDecision {
            is_allowed: entity.record.is_none_or(|entity| !entity.is_disabled),
            by: vec![lookup.unchanged, entity.unchanged],
        })
    }
}

impl Authorizer for LinkAuthorizer {
    fn judge(
        &self,
        _: PreconditionGranularity,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<AuthzDecision, AuthzError>> {
        async move {
            self.cluster
                .read_barrier(deadline)
                .await
                .map_err(OperationError::from)?;
            Ok(self.decide(deadline).await?)
        }
        .boxed()
    }
}

/// The entity of a certificate's principal. It outlasts a deleted namespace, and then has no effect.
#[derive(Serialize, Deserialize)]
struct CertificateLink {
    home: NamespacePath,
    entity: String,
}

impl Record for CertificateLink {
    const KIND: &'static str = "certificate link";
    const ARE_MANY: bool = true;

    fn write(&self) -> Zeroizing<Vec<u8>> {
        plaintext::json(self)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        entity::read(bytes)
    }
}

fn record_name(principal: &str) -> String {
    format!("{DIRECTORY}/{principal}")
}

/// Updates the links of an entity that is created, replaced or deleted.
pub(super) fn replace(
    draft: &mut Draft<'_>,
    home: &NamespacePath,
    before: Option<&Entity>,
    after: Option<&Entity>,
) -> Result<(), OperationError> {
    let (root, none) = (NamespacePath::root(), BTreeSet::new());
    let [old, new] =
        [before, after].map(|entity| entity.map_or(&none, |entity| &entity.certificate_principals));
    for principal in old.difference(new) {
        draft.delete::<CertificateLink>(&root, &record_name(principal))?;
    }
    let Some(after) = after else { return Ok(()) };
    for principal in new.difference(old) {
        let name = record_name(principal);
        if let Some(link) = draft.get::<CertificateLink>(&root, &name)?
            && entity::find_in_draft(draft, &link.home, EntityKey::Id(&link.entity))?.is_some()
        {
            return Err(OperationError::Invalid(format!(
                "{principal} belongs to the entity {} of another namespace",
                link.entity
            )));
        }
        draft.put(
            &root,
            &name,
            &CertificateLink {
                home: home.clone(),
                entity: after.id.clone(),
            },
        )?;
    }
    Ok(())
}
