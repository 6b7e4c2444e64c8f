//! The identity engine: entities, their aliases and groups.
//!
//! | module | purpose |
//! |---|---|
//! | `entity`, `group` | the stored records and their indexes |
//! | `login` | finds or creates the entity for a login |
//! | `token_entity` | a token's entity, for authorization |
//! | `template_values` | the caller's values for the templates in a role |
//! | `snapshot` | an entity with its groups, for the crates that extend this engine |
//! | `holders` | lists entities and groups for the `access` report and for the holders of a policy |
//! | `people` | entities as people and applications, and their search |
//! | `alias_cleanup` | removes the aliases of a destroyed auth mount |
//! | `entities`, `merge`, `aliases` | the routes for entities and their aliases |
//! | `groups`, `group_aliases` | the routes for groups and their aliases |
//! | `import` | the routes that write an entity or group with given IDs |
//! | `lookup` | the routes that find an entity or group |
//! | `common`, `validation`, `views` | shared lookups, field validation and response bodies |
//!
//! It follows OpenBao 2.6.2, without MFA. The routes below `oidc/` are [extensions](extension).

mod alias_cleanup;
mod aliases;
mod common;
mod entities;
mod entity;
mod group;
mod group_aliases;
mod groups;
pub(crate) mod holders;
pub mod import;
mod login;
mod lookup;
mod merge;
pub(crate) mod people;
mod snapshot;
mod template_values;
mod token_entity;
mod validation;
mod views;

pub use alias_cleanup::alias_cleanup_hook;
pub use entity::{audit_alias, audited_ids as audited_entity_ids, count as count_entities};
pub use login::GITHUB_USER_ID_KEY;
pub(crate) use login::{LoginAlias, find_or_create_entity, refresh_groups};
pub use snapshot::EntitySnapshot;
pub use template_values::TemplateValues;
pub(crate) use token_entity::{TokenEntity, policies_of};

use crate::{backend::Backend, routes::RouteSpec};
use conclave_service::mounts::Engine;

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
