//! CORS for Vault's API, and the `sys/config/cors` and `sys/config/ui/headers` routes.
//!
//! The node's configuration lists the allowed origins, and the listener rejects all others. A page can read
//! the responses to requests with its own token. Credentials are not allowed, so it cannot use the browser's
//! client certificate.

use axum::{
    extract::Request,
    response::{IntoResponse, Response},
};
use conclave_api::ApiResponse;
use conclave_cluster::model::Action::{Info, List, Put};
use conclave_server::RequestContext;
use conclave_vault::{
    call::Call,
    envelope,
    errors::{VaultError, invalid},
    routes::{Kind, RouteOptions, RouteSpec, field},
};
use futures::future::BoxFuture;
use hyper::{
    Method, StatusCode,
    header::{
        ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
        ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, HeaderValue, ORIGIN, VARY,
    },
};
use serde_json::json;

pub(super) fn routes() -> Vec<(&'static str, RouteSpec)> {
    let route = |description| {
        RouteSpec::new(description)
            .with_options(RouteOptions::REQUIRES_SUDO)
            .only_in_root()
    };
    let headers = || route("Not supported: the headers of the web console are fixed.");
    vec![
        (
            "/sys/config/cors",
            route("The allowed CORS origins. They are set in each node's configuration.")
                .read(Info, show)
                .write(Put, reject_config_write)
                .delete(Put, reject_config_write)
                .fields(&[
                    field(
                        "allowed_origins",
                        Kind::Texts,
                        "Set them in the node's configuration.",
                    )
                    .rejected_by_handler(),
                    field("allowed_headers", Kind::Texts, "The allowed headers are fixed.")
                        .rejected_by_handler(),
                    field(
                        "enable",
                        Kind::Flag,
                        "CORS is on if the node's configuration lists origins.",
                    )
                    .rejected_by_handler(),
                ]),
        ),
        ("/sys/config/ui/headers", headers().list(List, read_ui_header)),
        ("/sys/config/ui/headers/", headers().list(List, read_ui_header)),
        (
            "/sys/config/ui/headers/{header}",
            headers()
                .read(Info, read_ui_header)
                .write(Put, reject_ui_header_write)
                .delete(Put, delete_ui_header)
                .fields(&[
                    field("values", Kind::Texts, "Not supported.").rejected_by_handler(),
                    field("multivalue", Kind::Flag, "Not supported.").rejected_by_handler(),
                ]),
        ),
    ]
}

/// The request headers that a page may send, in addition to the safelisted ones.
const HEADERS: &str = "Content-Type, Authorization, X-Requested-With, X-Vault-Namespace, X-Vault-Request, X-Vault-Token, \
                       X-Vault-Wrap-TTL";
const METHODS: &str = "DELETE, GET, LIST, PATCH, POST, PUT, SCAN";
/// How long a browser may cache a preflight response.
const MAX_AGE_S: &str = "300";

async fn show(call: Call) -> Result<ApiResponse, VaultError> {
    call.audit_lookup("which pages may call").await?;
    let origins = &call.app.allowed_origins;
    let view = if origins.is_empty() {
        json!({ "enabled": false })
    } else {
        let headers: Vec<&str> = HEADERS.split(", ").collect();
        json!({
            "enabled": true,
            "allowed_origins": origins,
            "allowed_headers": headers,
            "allow_credentials": false,
        })
    };
    Ok(envelope::ok_flattened(&call.caller, &view))
}

/// Origins cannot be stored in the cluster: they are checked before authentication, also on a sealed node.
async fn reject_config_write() -> VaultError {
    invalid(
        "CORS origins cannot be changed through the API: set api.allowed_origins in each node's \
         configuration, and restart the node",
    )
}

async fn read_ui_header() -> VaultError {
    VaultError::Nothing
}

async fn delete_ui_header() -> ApiResponse {
    ApiResponse::empty(StatusCode::NO_CONTENT)
}

async fn reject_ui_header_write() -> VaultError {
    invalid("UI headers are not supported, because the headers of the web console are fixed")
}

/// The CORS middleware. It responds to preflight requests and allows the origin to read responses.
pub(crate) async fn with_cors<'r>(
    request: Request,
    respond: impl FnOnce(Request) -> BoxFuture<'r, Response>,
) -> Response {
    let is_from_console = RequestContext::of(request.extensions()).is_from_console();
    let Some(origin) = request
        .headers()
        .get(ORIGIN)
        .filter(|_| !is_from_console)
        .cloned()
    else {
        return respond(request).await;
    };
    let asks_first =
        *request.method() == Method::OPTIONS && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let mut response = if asks_first {
        ApiResponse::empty(StatusCode::NO_CONTENT)
            .with_header(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(METHODS))
            .with_header(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(HEADERS))
            .with_header(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(MAX_AGE_S))
            .into_response()
    } else {
        respond(request).await
    };
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(VARY, HeaderValue::from_static("Origin"));
    response
}
