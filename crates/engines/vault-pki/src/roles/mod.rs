//! Roles: which names, keys, usages and lifetimes a caller can get in a certificate.
//!
//! | module | purpose |
//! |---|---|
//! | `settings` | the stored settings, and their request fields |
//! | `role` | a validated role, in the form that issuing needs |
//! | `names` | the syntax of host names and URIs |
//! | `name_rules` | which names a role allows |
//! | `profile` | the rules of `enforce_rfc5280` |
//! | `management` | the routes |

mod management;
mod name_rules;
pub(crate) mod names;
mod profile;
mod role;
mod settings;
#[cfg(test)]
mod tests;

pub(crate) use management::routes;
pub(crate) use name_rules::NameRules;
pub(crate) use profile::enforce_rfc5280;
pub(crate) use role::{Role, Usages};
pub(crate) use settings::{BACKDATING_MS, DEFAULT_KEY_USAGE, List, RoleSettings};

use crate::scope::Scope;
use conclave_cluster::command::Precondition;
use conclave_service::operations::OperationError;
use conclave_vault::{call::Call, errors::VaultError};
use futures::{FutureExt, future::BoxFuture};
use std::sync::{Arc, LazyLock};

/// A role as of one revision.
#[derive(Clone)]
pub(crate) struct FoundRole {
    /// Empty for [`Self::verbatim`].
    pub(crate) name: String,
    pub(crate) role: Arc<Role>,
    /// The precondition of a command that relies on it.
    pub(crate) unchanged: Option<Precondition>,
}

impl FoundRole {
    /// The role of a request that names none. It allows every name and key.
    pub(crate) fn verbatim() -> Self {
        static ROLE: LazyLock<Arc<Role>> =
            LazyLock::new(|| Arc::new(Role::new(RoleSettings::verbatim()).expect("the settings are valid")));
        Self {
            name: String::new(),
            role: ROLE.clone(),
            unchanged: None,
        }
    }

    /// Finds a role in this node's applied state.
    pub(crate) async fn local(scope: Scope<'_>, name: &str) -> Result<Option<Self>, OperationError> {
        let (app, mount) = (scope.app, scope.mount);
        let record_name = format!("{}/{name}", mount.mount.accessor);
        let registry = app.operations.registry();
        let lookup = registry.lookup::<Role>(&mount.namespace.home, &record_name, app.deadline());
        let lookup = lookup.await?;
        Ok(lookup.record.map(|role| Self {
            name: name.to_owned(),
            role,
            unchanged: Some(lookup.unchanged),
        }))
    }
}

/// Like [`FoundRole::local`], but reports a missing role only after a read barrier.
pub(crate) fn find<'a, B>(
    call: &'a Call<B>,
    name: &'a str,
) -> BoxFuture<'a, Result<Option<FoundRole>, VaultError>> {
    find_in(Scope::of(call), name).boxed()
}

async fn find_in(scope: Scope<'_>, name: &str) -> Result<Option<FoundRole>, VaultError> {
    if let Some(role) = FoundRole::local(scope, name).await? {
        return Ok(Some(role));
    }
    let barrier = scope.app.cluster.read_barrier(scope.app.deadline()).await;
    barrier.map_err(OperationError::from)?;
    Ok(FoundRole::local(scope, name).await?)
}
