//! Who holds tokens: entities, however somebody logs in, their aliases, and groups of them.
//!
//! | file           | idea                                                              |
//! |----------------|-------------------------------------------------------------------|
//! | `entity`       | somebody, as it is kept                                           |
//! | `group`        | several of them, and in which groups somebody is                  |
//! | `login`        | who logs in, found or made                                        |
//! | `forget`       | what goes with a way to log in                                    |
//! | `holder`       | who holds a token, for whoever judges it                          |
//! | `common`       | what requests here have in common, and lists                      |
//! | `said`         | what requests say of both                                         |
//! | `shown`        | how they are shown                                                |
//! | `entities`     | making, changing and looking at entities                          |
//! | `merge`        | several entities that are one person                              |
//! | `aliases`      | the same of how ways to log in call them                          |
//! | `groups`       | the same of groups                                                |
//! | `group_aliases`| and of how ways to log in call these                              |
//! | `lookup`       | either, found by whatever is known                                |
//!
//! OpenBao 2.6.2 is the reference. Its OIDC provider, and second factors, are left out.

mod aliases;
mod common;
mod entities;
mod entity;
mod forget;
mod group;
mod group_aliases;
mod groups;
mod holder;
mod login;
mod lookup;
mod merge;
mod said;
mod shown;

pub use entity::{audit_alias, count as count_entities};
pub use forget::alias_clean_up;
pub(crate) use holder::{Known, policies_of};
pub(crate) use login::{Met, entity};

use crate::{backend::Backend, routes::At};
use conclave_service::mounts::Engine;

/// The identity engine.
pub static BACKEND: Backend = Backend::new(Engine::Identity, "identity", routes);

fn routes() -> Vec<(&'static str, At)> {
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
