//! Middleware that rechecks the caller's API key before a 4xx response is sent. A lagging node may still
//! accept a deleted key. Its caller must get a 401 there too, not a permission or validation error.

use super::errors::{AdmissionError, AuthenticationError, ScalewayError};
use axum::{
    extract::Request,
    middleware::Next,
    response::{IntoResponse, Response},
};
use conclave_api::{
    AppState,
    routes::{RequestInfo, RouteError},
};
use conclave_service::{
    leases::{ApiKey, ExpiredKeyMarker, Lease, LeaseSelector},
    operations::OperationError,
};
use conclave_types::name::NamespacePath;
use hyper::{StatusCode, http::Extensions};
use std::sync::{Arc, OnceLock};

/// The request extension that holds the key with which the caller authenticated.
#[derive(Clone, Default)]
struct AuthenticatedKey(Arc<OnceLock<(Arc<AppState>, Lease<ApiKey>)>>);

/// Remembers the request's key for the recheck.
pub(super) fn remember_key(extensions: &Extensions, app: &Arc<AppState>, key: &Lease<ApiKey>) {
    if let Some(key_slot) = extensions.get::<AuthenticatedKey>() {
        let _ = key_slot.0.set((app.clone(), key.clone()));
    }
}

/// Replaces a 4xx response other than 429 with a 401 if the key is deleted or expired.
pub(super) async fn recheck_key(mut request: Request, next: Next) -> Response {
    let (key_slot, uri) = (AuthenticatedKey::default(), request.uri().clone());
    request.extensions_mut().insert(key_slot.clone());
    let response = next.run(request).await;
    let status = response.status();
    let is_refused = status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
    let Some((app, key)) = key_slot.0.get().filter(|_| is_refused) else {
        return response;
    };
    let rejection = match key_rejection(app, key).await {
        Ok(None) => return response,
        Ok(Some(auth_error)) => AdmissionError::from(auth_error),
        Err(error) => error.into(),
    };
    let request_info = RequestInfo { action: None, uri };
    ScalewayError::from(rejection)
        .answer(&request_info)
        .into_response()
}

/// Looks the key up after a read barrier. `None` if it is still valid.
async fn key_rejection(
    app: &AppState,
    key: &Lease<ApiKey>,
) -> Result<Option<AuthenticationError>, OperationError> {
    let (root, deadline) = (NamespacePath::root(), app.deadline());
    let key_lookup = app
        .leases
        .find_now::<ApiKey>(&root, LeaseSelector::Id(key.id), deadline);
    if key_lookup.await?.is_some() {
        return Ok(None);
    }
    // The reminder outlives an expired key, but is deleted together with a deleted one.
    let reminder = match key.parent {
        Some(parent) => {
            let marker_lookup =
                app.leases
                    .find::<ExpiredKeyMarker>(&root, LeaseSelector::Id(parent), 0, deadline);
            marker_lookup.await?
        }
        None => None,
    };
    Ok(Some(reminder.map_or(AuthenticationError::Unknown, |_| {
        AuthenticationError::Expired
    })))
}
