//! The stored entities, aliases and groups.
//!
//! | module | purpose |
//! |---|---|
//! | `entity`, `group` | the stored records and their indexes |
//! | `login` | finds or creates the entity for a login |
//! | `token_entity` | a token's entity, for authorization |
//! | `snapshot` | an entity with its groups, for the crates that extend the identity engine |
//! | `holders` | lists entities and groups for the `access` report and for the holders of a policy |
//! | `alias_cleanup` | removes the aliases of a destroyed auth mount |

pub mod alias_cleanup;
pub mod entity;
pub mod group;
pub mod holders;
pub mod login;
pub mod snapshot;
pub mod token_entity;

pub(crate) use token_entity::TokenEntity;
