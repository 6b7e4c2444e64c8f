//! The CRUD secrets API against real nodes, with an identity provider and a policy decision point that the tests play
//! themselves.

mod bad_input;
pub mod caller;
mod clients;
mod decision_point;
mod decisions;
mod document;
mod figures;
mod mounts;
mod provider;
mod routes;
mod scopes;
mod settings;
mod uris;
