//! Middleware that adds the caller, the action and the path to an "access denied" error.
//!
//! The service layer's error has no details, because the compatible APIs must send their upstream's text. The
//! message repeats only who the caller is and what they requested, so it does not reveal whether a secret exists.

use super::errors::NativeError;
use axum::{
    extract::Request,
    http::Extensions,
    middleware::{Next, from_fn},
    response::{IntoResponse, Response},
    routing::MethodRouter,
};
use conclave_api::AppState;
use conclave_audit::action_name;
use conclave_cluster::model::Action;
use conclave_proto::messages::{ErrorCode, access_denied_message};
use conclave_types::grants::Principal;
use std::sync::{Arc, OnceLock};

/// Marks a response as a denial for lack of a permission.
#[derive(Clone, Default, Debug)]
pub(super) struct Denial {
    /// The secret that the request named, if any.
    pub(super) secret: Option<String>,
    /// The action that was denied, if it is not the route's.
    pub(super) action: Option<Action>,
}

/// Passes the caller and the action from the request extractor to the middleware.
#[derive(Clone, Default)]
struct Attempt(Arc<OnceLock<(Principal, Action)>>);

/// Adds the details to a route's denials.
pub(super) fn explain_denials(methods: MethodRouter<Arc<AppState>>) -> MethodRouter<Arc<AppState>> {
    methods.layer(from_fn(explain))
}

/// Records a request's authenticated caller and its action.
pub(super) fn note_attempt(extensions: &Extensions, principal: &Principal, action: Action) {
    if let Some(attempt) = extensions.get::<Attempt>() {
        attempt.0.get_or_init(|| (principal.clone(), action));
    }
}

async fn explain(mut request: Request, next: Next) -> Response {
    let attempt = Attempt::default();
    request.extensions_mut().insert(attempt.clone());
    let path = request.uri().path().to_owned();
    let mut response = next.run(request).await;
    let denial = response.extensions_mut().remove::<Denial>();
    let (Some(denial), Some((principal, action))) = (denial, attempt.0.get()) else {
        return response;
    };
    let target = match denial.secret {
        Some(secret) => format!("the secret {secret:?}"),
        None => path,
    };
    let message = access_denied_message(
        &principal.to_string(),
        action_name(denial.action.unwrap_or(*action)),
        &target,
    );
    NativeError::new(ErrorCode::Denied, message).into_response()
}
