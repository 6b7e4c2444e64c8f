//! The identity engine: entities, their aliases and groups. [`conclave_vault_permissions::identity`] stores them.
//!
//! | module | purpose |
//! |---|---|
//! | `template_values` | the caller's values for the templates in a role |
//! | `people` | entities as people and applications, and their search |
//! | `entities`, `merge`, `aliases` | the routes for entities and their aliases |
//! | `groups`, `group_aliases` | the routes for groups and their aliases |
//! | `import` | the routes that write an entity or group with given IDs |
//! | `lookup` | the routes that find an entity or group |
//! | `common`, `validation`, `views` | shared lookups, field validation and response bodies |
//!
//! It follows OpenBao 2.6.2, without MFA. The routes below `oidc/` are [extensions](extension).

mod aliases;
mod common;
mod entities;
mod group_aliases;
mod groups;
pub mod import;
mod lookup;
mod merge;
pub mod people;
mod template_values;
mod validation;
mod views;

pub use alias_cleanup::alias_cleanup_hook;
pub use conclave_vault_permissions::identity::certificate_link::LinkedCertificates;
pub(crate) use conclave_vault_permissions::identity::{holders, offboarded};
pub use entity::{audit_alias, audited_ids as audited_entity_ids, count as count_entities};
pub(crate) use group_age::ConfirmationLimits;
pub use group_age::GroupMaxAge;
pub use login::GITHUB_USER_ID_KEY;
pub(crate) use login::{LoginAlias, find_or_create_entity, refresh_groups};
pub use snapshot::EntitySnapshot;
pub use template_values::TemplateValues;
pub(crate) use token_entity::{TokenEntity, policies_of};

use crate::{backend::Backend, routes::RouteSpec};
use conclave_service::mounts::Engine;
use conclave_vault_permissions::identity::{
    alias_cleanup, entity, group, group_age, login, snapshot, token_entity,
};

/// The identity engine.
pub static BACKEND: Backend = Backend::new(Engine::Identity, "identity", routes);

/// A backend that adds routes below `/identity/`, jobs and key requests to every namespace's identity mount. It must be listed
/// after [`BACKEND`]. The mount always exists, so its writes need [`Call::require_version`](crate::call::Call::require_version).
pub const fn extension(routes: fn() -> Vec<(&'static str, RouteSpec)>) -> Backend {
    Backend::new(Engine::Identity, "identity", routes)
}

fn routes() -> Vec<(&'static str, RouteSpec)> {
    let routes = [
        entities::routes(),
        merge::routes(),
        aliases::routes(),
        groups::routes(),
        group_aliases::routes(),
        lookup::routes(),
    ];
    routes.into_iter().flatten().collect()
}
