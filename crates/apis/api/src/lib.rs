//! What all HTTP APIs share: the router state ([`AppState`]), the middleware around each route, authentication of a request,
//! the limit on failed attempts, and queries, request bodies and responses.
//!
//! May depend on `conclave-server`, `conclave-service` and the crates below them. It knows no particular API.
//!
//! The supported API is `conclave-client` plus the items already released; everything else is internal.

pub mod admission;
pub mod api_key_auth;
mod api_response;
mod app_state;
pub mod base64_value;
pub mod body;
mod boxed_handler;
mod caller_limits;
pub mod failed_auth_limiter;
pub mod fields;
mod metrics_renderer;
pub mod middleware;
mod mount_states;
pub mod nested;
pub mod past;
pub mod query;
pub mod rejected_credential;
pub mod retry;
pub mod routes;
pub mod secret_access;
pub mod session_auth;
pub mod state_time;
pub mod token_auth;

pub use api_response::ApiResponse;
pub use app_state::{AppState, ReloadErrors};
pub use body::Body;
pub use boxed_handler::BoxedHandler;
pub use failed_auth_limiter::FailedAuthLimiter;
pub use metrics_renderer::MetricsRenderer;
pub use mount_states::MountStates;
