//! The caller's values for the identity templates in a secrets engine's role.

use super::TokenEntity;
use crate::call::Call;
use conclave_cluster::command::Precondition;
use conclave_service::operations::OperationError;
use conclave_types::name::NamespacePath;
use conclave_vault_policy::Identity;
use futures::{FutureExt, future::BoxFuture};

/// A caller's entity and groups. The default has no values, so it fills no template.
#[derive(Default)]
pub struct TemplateValues {
    identity: Option<(Identity, NamespacePath)>,
    /// The command that relies on the values needs these preconditions.
    pub unchanged: Vec<Precondition>,
}

impl TemplateValues {
    /// Reads the values from this node's applied state.
    pub fn of(call: &Call) -> BoxFuture<'_, Result<Self, OperationError>> {
        async move {
            let token = call.bearer.token.as_ref();
            let Some(id) = token.and_then(|token| token.content.entity.as_deref()) else {
                return Ok(Self::default());
            };
            let (app, namespace, deadline) = (&call.app, &call.bearer.namespace, call.deadline());
            let entity = TokenEntity::find(app, &namespace.home, id, deadline).await?;
            let groups_unchanged = TokenEntity::groups_unchanged(app, &namespace.home, deadline).await?;
            let records = app
                .operations
                .registry()
                .records(&namespace.home, deadline)
                .await?;
            let identity = entity.identity(&records, &namespace.path)?;
            Ok(Self {
                identity: Some((identity, call.address.namespace.path.clone())),
                unchanged: vec![entity.precondition, groups_unchanged],
            })
        }
        .boxed()
    }

    /// Fills in a [template](conclave_vault_policy::is_template). Returns `None` if a value is missing or empty, or has one
    /// of the `special` characters: those to which the setting gives a meaning.
    pub fn fill(&self, template: &str, special: &[char]) -> Option<String> {
        let (identity, namespace) = self.identity.as_ref()?;
        let is_literal = |value: &str| !value.is_empty() && !value.contains(special);
        identity.fill(template, namespace, &is_literal)
    }
}
