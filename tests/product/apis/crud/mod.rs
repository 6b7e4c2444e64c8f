//! The CRUD API on real nodes, with a mock identity provider and a mock policy decision point.

mod bad_input;
pub(crate) mod caller;
mod clients;
mod conformance;
mod decision_point;
mod decisions;
mod latency;
mod mounts;
mod provider;
mod routes;
mod scopes;
mod settings;
mod uris;
