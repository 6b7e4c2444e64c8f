//! What all HTTP APIs share: the router state ([`Edge`]), the middleware around each route, authentication of a request,
//! the limit on failed attempts, and queries, request bodies and responses.
//!
//! May depend on `conclave-server`, `conclave-service` and the crates below them. It knows no particular API.

pub mod admission;
mod answer;
mod app_state;
pub mod base64_value;
pub mod body;
mod caller_limits;
pub mod entering;
mod exposition;
pub mod fields;
pub mod guesses;
pub mod keyed;
pub mod nested;
pub mod query;
pub mod retry;
pub mod routes;
pub mod state_time;

pub use answer::Answer;
pub use app_state::{Edge, NotReloaded};
pub use body::Body;
pub use exposition::Exposition;
pub use guesses::Guesses;
