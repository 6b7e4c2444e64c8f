//! The request extractor of the setec API. It checks, in this order: the HTTP method, the content type, the
//! header that browsers cannot send, the caller's identity and limits, and the body. The service layer then
//! authorizes the operation.

use super::{
    errors::{HeaderError, SetecError},
    requests::{ParseError, Request},
};
use axum::extract::{self, FromRequest};
use conclave_api::{
    AppState, admission, body,
    token_auth::{self, Credential, SecretAccess, TokenScope},
};
use conclave_cluster::model::Action;
use conclave_proto::setec::{NO_BROWSERS, NO_BROWSERS_VALUE};
use conclave_server::RequestContext;
use conclave_service::operations::{ApiKind, Caller, OperationError};
use conclave_types::name::FullName;
use hyper::{HeaderMap, Method, StatusCode, header};
use std::{borrow::Cow, sync::Arc};
use zeroize::Zeroizing;

/// A well-formed, authenticated request with its body.
pub(super) struct Call {
    pub(super) app: Arc<AppState>,
    pub(super) caller: Caller,
    pub(super) credential: Credential,
    /// Whether the request has Go's default `User-Agent`, as those of setec's own client do.
    pub(super) is_go_client: bool,
    body: Zeroizing<Vec<u8>>,
}

impl FromRequest<Arc<AppState>> for Call {
    type Rejection = SetecError;

    async fn from_request(request: extract::Request, app: &Arc<AppState>) -> Result<Self, SetecError> {
        let (parts, _) = request.into_parts();
        check_method_and_headers(&parts.method, &parts.headers)?;
        let request_context = RequestContext::of(&parts.extensions);
        let action = request_context
            .route_labels()
            .action
            .expect("every setec route has an audit action");
        let (caller, credential) = if token_auth::is_presented(app, &parts) {
            let scope = match action {
                Action::List => TokenScope::Listing,
                _ => TokenScope::Secret,
            };
            token_auth::admit(app, &parts, ApiKind::Setec, action, scope).await?
        } else {
            let caller = admission::admit(app, &parts, ApiKind::Setec, action).await?;
            (caller, Credential::default())
        };
        let user_agent = parts.headers.get(header::USER_AGENT);
        let is_go_client = user_agent.is_some_and(|value| value.as_bytes().starts_with(b"Go-http-client/"));
        Ok(Self {
            body: body::read(app, request_context).await?,
            app: app.clone(),
            caller,
            credential,
            is_go_client,
        })
    }
}

impl Call {
    /// The caller as whom to execute an operation on one secret. A Vault token is authorized here.
    pub(super) async fn caller_for(
        &self,
        name: &FullName,
        access: SecretAccess<'_>,
    ) -> Result<Cow<'_, Caller>, OperationError> {
        self.credential.authorize(&self.caller, name, access).await
    }

    /// Parses the body.
    pub(super) fn parse_request(&self) -> Result<Request, ParseError> {
        Request::parse(&self.body)
    }

    /// Validates the body of `list`, which may be empty.
    pub(super) fn validate_list_body(&self) -> Result<(), ParseError> {
        Request::parse_list(&self.body)
    }
}

pub(super) fn check_method_and_headers(method: &Method, headers: &HeaderMap) -> Result<(), HeaderError> {
    if method != Method::POST {
        return Err(HeaderError(
            StatusCode::BAD_REQUEST,
            "only POST requests are allowed",
        ));
    }
    let content_type = headers
        .get(header::CONTENT_TYPE)
        .and_then(|value| value.to_str().ok());
    let media_type = content_type
        .and_then(|value| value.split(';').next())
        .unwrap_or_default();
    if !media_type.trim().eq_ignore_ascii_case("application/json") {
        let message = "the content type must be application/json";
        return Err(HeaderError(StatusCode::BAD_REQUEST, message));
    }
    if headers.get(NO_BROWSERS).map(|value| value.as_bytes()) != Some(NO_BROWSERS_VALUE.as_bytes()) {
        let message = "access denied: the header Sec-X-Tailscale-No-Browsers: setec is missing";
        return Err(HeaderError(StatusCode::FORBIDDEN, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::{HeaderName, HeaderValue};

    fn status(method: &str, headers: &[(&str, &str)]) -> Option<u16> {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(
                HeaderName::from_bytes(name.as_bytes()).unwrap(),
                HeaderValue::from_str(value).unwrap(),
            );
        }
        let checked = check_method_and_headers(&method.parse().unwrap(), &map);
        checked.err().map(|HeaderError(status, _)| status.as_u16())
    }

    #[test]
    fn method_and_headers_are_checked_in_order() {
        let json = ("Content-Type", "application/json");
        let marker = ("Sec-X-Tailscale-No-Browsers", "setec");
        assert_eq!(status("POST", &[json, marker]), None);
        assert_eq!(
            status(
                "POST",
                &[("content-type", "Application/JSON; charset=utf-8"), marker]
            ),
            None
        );
        assert_eq!(status("GET", &[]), Some(400));
        assert_eq!(status("PUT", &[json, marker]), Some(400));
        assert_eq!(status("POST", &[marker]), Some(400));
        assert_eq!(
            status("POST", &[("Content-Type", "text/plain"), marker]),
            Some(400)
        );
        assert_eq!(
            status("POST", &[("Content-Type", "application/jsonp"), marker]),
            Some(400)
        );
        assert_eq!(status("POST", &[json]), Some(403));
        assert_eq!(
            status("POST", &[json, ("Sec-X-Tailscale-No-Browsers", "yes")]),
            Some(403)
        );
    }
}
