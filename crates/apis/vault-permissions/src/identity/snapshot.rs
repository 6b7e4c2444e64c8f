//! An entity with its groups, for the crates that extend the identity engine.

use super::TokenEntity;
use conclave_api::AppState;
use conclave_cluster::command::Precondition;
use conclave_service::{mounts::Namespace, operations::OperationError};
use conclave_vault_policy::{Entity, Group};
use tokio::time::Instant;

/// An enabled entity, as of one read.
pub struct EntitySnapshot {
    pub entity: Entity,
    /// The IDs of the entities that were merged into it.
    pub merged_ids: Vec<String>,
    /// Its direct, external and inherited groups.
    pub groups: Vec<Group>,
    /// A command that relies on these values needs these preconditions.
    pub unchanged: Vec<Precondition>,
}

impl EntitySnapshot {
    /// Reads an entity of `namespace` from this node's applied state, following a merge. `None`: it is deleted or disabled.
    pub async fn find(
        app: &AppState,
        namespace: &Namespace,
        id: &str,
        deadline: Instant,
    ) -> Result<Option<Self>, OperationError> {
        let token_entity = TokenEntity::find(app, &namespace.home, id, deadline).await?;
        let groups_unchanged = TokenEntity::groups_unchanged(app, &namespace.home, deadline).await?;
        let records = app
            .operations
            .registry()
            .records(&namespace.home, deadline)
            .await?;
        let identity = token_entity.identity(&records, &namespace.path)?;
        Ok(identity.entity.map(|entity| Self {
            entity,
            merged_ids: token_entity.merged_ids().to_vec(),
            groups: identity.groups,
            unchanged: vec![token_entity.precondition, groups_unchanged],
        }))
    }
}
