//! Combines a user's groups in the directory with the mount's mappings.

use crate::{
    config::Config,
    directory::Member,
    mappings::{self, GroupMapping, UserMapping},
};
use conclave_api::AppState;
use conclave_catalog::registry::Record;
use conclave_service::{
    mounts::LocatedMount,
    operations::{AuthzPreconditions, OperationError},
};
use conclave_vault::logins::{TokenParameters, login_preconditions};
use std::{collections::BTreeSet, sync::Arc};

/// The number of group mappings that must be unchanged when the token is stored, because the size of a command is limited.
/// The others are as of the read barrier just before.
const GUARDED_GROUPS_MAX: usize = 16;

/// What a user gets.
pub(crate) struct Permissions {
    /// The name of the user's mapping, whether or not it exists.
    pub(crate) username: String,
    /// The mount's token settings, with the mappings' policies.
    pub(crate) parameters: TokenParameters,
    /// The groups of the directory and of the user's mapping.
    pub(crate) groups: Vec<String>,
    user_mapping: Option<Arc<UserMapping>>,
    group_mappings: Vec<(String, Arc<GroupMapping>)>,
}

impl Permissions {
    /// Reads the mappings after a read barrier, because the directory may have taken seconds.
    pub(crate) async fn of(
        app: &AppState,
        mounted: &LocatedMount,
        config: &Config,
        member: &Member,
    ) -> Result<Self, OperationError> {
        app.cluster.read_barrier(app.deadline()).await?;
        let username = config.mapping_name(if config.uses_username_as_alias {
            &member.alias
        } else {
            &member.name
        });
        let user_mapping = mappings::find::<UserMapping>(app, mounted, &username).await?;
        let (mut groups, mut parameters) = (member.groups.clone(), config.parameters.clone());
        if let Some(mapping) = &user_mapping {
            groups.extend(mapping.groups.iter().cloned());
            parameters.policies.extend_from_slice(&mapping.policies);
        }
        let names: BTreeSet<String> = groups.iter().map(|group| config.mapping_name(group)).collect();
        let mut group_mappings = Vec::new();
        for name in names {
            if let Some(mapping) = mappings::find::<GroupMapping>(app, mounted, &name).await? {
                parameters.policies.extend_from_slice(&mapping.policies);
                group_mappings.push((name, mapping));
            }
        }
        parameters.policies.sort_unstable();
        parameters.policies.dedup();
        Ok(Self {
            username,
            parameters,
            groups: groups.into_iter().collect(),
            user_mapping,
            group_mappings,
        })
    }

    /// Adds the preconditions that the mappings are unchanged.
    pub(crate) async fn guard(
        &self,
        mut basis: AuthzPreconditions,
        app: &Arc<AppState>,
        mounted: &LocatedMount,
    ) -> Result<AuthzPreconditions, OperationError> {
        if let Some(mapping) = &self.user_mapping {
            basis = guard_mapping(basis, app, mounted, &self.username, mapping).await?;
        }
        for (name, mapping) in self.group_mappings.iter().take(GUARDED_GROUPS_MAX) {
            basis = guard_mapping(basis, app, mounted, name, mapping).await?;
        }
        Ok(basis)
    }
}

async fn guard_mapping<R: Record + PartialEq>(
    basis: AuthzPreconditions,
    app: &Arc<AppState>,
    mounted: &LocatedMount,
    name: &str,
    mapping: &Arc<R>,
) -> Result<AuthzPreconditions, OperationError> {
    let (home, name) = (
        &mounted.namespace.home,
        format!("{}/{name}", mounted.mount.accessor),
    );
    let current = login_preconditions::find::<R>(app, home, name, app.deadline()).await?;
    let current = current.filter(|current| current.record == *mapping);
    current
        .ok_or(OperationError::JudgedAnew)?
        .add_precondition(basis, app, home)
        .await
}
