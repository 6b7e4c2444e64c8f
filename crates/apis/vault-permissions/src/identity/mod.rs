//! The stored entities, aliases and groups.
//!
//! | module | purpose |
//! |---|---|
//! | `entity`, `group` | the stored records and their indexes |
//! | `membership`, `group_age` | an entity's groups at a given time |
//! | `login`, `provider_account` | find or create the entity for a login |
//! | `offboarded` | recognizes a disabled entity's first login at an auth method that replaces theirs |
//! | `verified_name` | the name by which a person is shown |
//! | `earlier_names` | the names that a person no longer has |
//! | `search_keys` | finds the candidates of a search by whole names |
//! | `token_entity` | a token's entity, for authorization |
//! | `certificate_link` | locks out the client certificates of a disabled entity |
//! | `snapshot` | an entity with its groups, for the crates that extend the identity engine |
//! | `holders` | lists entities and groups for the `access` report and for the holders of a policy |
//! | `alias_cleanup` | removes the aliases of a destroyed auth mount |

pub mod alias_cleanup;
pub mod certificate_link;
mod earlier_names;
pub mod entity;
pub mod group;
pub mod group_age;
pub mod holders;
pub mod login;
pub mod membership;
pub mod offboarded;
pub mod provider_account;
pub mod search_keys;
pub mod snapshot;
pub mod token_entity;
mod verified_name;

pub(crate) use token_entity::TokenEntity;
