//! What the OIDC provider's authorization page needs beyond the console's other pages.

use axum::{
    extract::Request,
    response::{IntoResponse, Redirect, Response},
};
use conclave_server::{RequestContext, RouteLabels};
use hyper::{HeaderMap, StatusCode, header::HeaderValue};

/// The form becomes the query of a URL.
const FORM_BYTES_MAX: usize = 8 << 10;
const FORM_TIMEOUT_MS: u64 = 10_000;

/// Whether a path is `/ui/vault/[NAMESPACE/]identity/oidc/provider/NAME/authorize`.
pub(crate) fn has_path(path: &str) -> bool {
    let provider_path = path
        .strip_suffix("/authorize")
        .and_then(|rest| rest.rsplit_once('/'));
    path.starts_with("/ui/vault/")
        && provider_path.is_some_and(|(start, _)| start.ends_with("/identity/oidc/provider"))
}

/// Turns an authorization request that another site posts as a form into a link to the page. OpenID Connect requires both
/// methods. The site could have sent that link itself, so it gains nothing.
pub(crate) async fn redirect_form(request: Request) -> Response {
    let (parts, _) = request.into_parts();
    let context = RequestContext::of(&parts.extensions);
    context.set_route_labels(RouteLabels {
        api: "console",
        counted: Some("file"),
        action: None,
    });
    if let Err(error) = context.check_host() {
        return (error.status(), format!("{}\n", error.message())).into_response();
    }
    let form = context.read_body(FORM_BYTES_MAX, FORM_TIMEOUT_MS).await;
    let is_encoded = |form: &&str| form.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
    let Some(form) = form
        .as_ref()
        .ok()
        .and_then(|form| str::from_utf8(form).ok())
        .filter(is_encoded)
    else {
        let message = format!("the body must be a URL-encoded form of at most {FORM_BYTES_MAX} bytes\n");
        return (StatusCode::BAD_REQUEST, message).into_response();
    };
    let query = parts
        .uri
        .query()
        .map(|query| format!("{query}&"))
        .unwrap_or_default();
    Redirect::to(&format!("{}?{query}{form}", parts.uri.path())).into_response()
}

/// An application that signs in through a pop-up window needs its `window.opener` when the browser returns.
pub(crate) fn keep_opener(headers: &mut HeaderMap) {
    headers.insert(
        "cross-origin-opener-policy",
        HeaderValue::from_static("unsafe-none"),
    );
}
