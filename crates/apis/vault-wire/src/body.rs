//! A request's parameters, read and parsed once. The policy engine, the field check and the handler all get the same
//! [`Body`], so they cannot disagree about what the request contains.

use super::{
    errors::VaultError,
    fields::{self, FieldSource, Kind},
    form,
};
use axum::extract::{FromRequest, Request};
use conclave_api::AppState;
use conclave_server::{BodyError, RequestContext};
use conclave_types::object::{Object, ObjectError};
use hyper::{
    Method,
    header::CONTENT_TYPE,
    http::{Extensions, request::Parts},
};
use std::sync::Arc;
use zeroize::Zeroizing;

/// A request's parameters, in memory that is wiped. It is a handler's last argument.
#[derive(Clone)]
pub struct Body {
    /// `None`: the request has no parameters. An error is kept so that a malformed login still counts against its quota.
    object: Result<Option<Arc<Object>>, ObjectError>,
}

/// The name and type of each body field that a route declares.
pub type FieldTypes = Arc<[(&'static str, Kind)]>;

/// How a request's body is read. The router stores it in the request's extensions.
#[derive(Clone, Default)]
pub struct BodyFormat {
    pub limit: BodyLimit,
    /// Whether field names are matched case-insensitively.
    pub ignores_case: bool,
    /// The fields that the route declares.
    pub field_types: Option<FieldTypes>,
    /// The route's own size limit, if it is above `limits.body_bytes`.
    pub large_body_bytes: usize,
    /// Whether the `Content-Type` is that of a form.
    is_form: bool,
    /// The query of a `DELETE`, which supplies the parameters if there is no body.
    query: Option<String>,
}

/// How much a body may contain. No limit exceeds `limits.body_bytes`, unless the route takes a large file.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum BodyLimit {
    /// For a caller without a credential.
    #[default]
    Unauthenticated,
    /// For `sys/init` on a cluster without keys: few values, but PGP keys can be large.
    Initialization,
    /// For an authenticated request that consists of named parameters.
    Parameters,
    /// For an authenticated request whose body is the caller's own data. Only its size is limited.
    Data,
}

/// Twice the size of the largest JWT that a login accepts.
const UNAUTHENTICATED_BYTES_MAX: usize = 128 << 10;
/// Enough for a PGP key for each of 255 unseal keys.
const UNAUTHENTICATED_VALUES_MAX: usize = 512;
/// Twice the longest lists that one request can have: a group's member entities and member groups.
pub(super) const VALUES_MAX: usize = 65_536;

impl BodyLimit {
    fn values_max(self) -> usize {
        match self {
            Self::Unauthenticated | Self::Initialization => UNAUTHENTICATED_VALUES_MAX,
            Self::Parameters => VALUES_MAX,
            Self::Data => usize::MAX,
        }
    }
}

impl BodyFormat {
    /// The format that a request's method and headers select.
    pub fn new(parts: &Parts, limit: BodyLimit) -> Self {
        let content_type = parts
            .headers
            .get(CONTENT_TYPE)
            .and_then(|value| value.to_str().ok());
        let media_type = content_type
            .and_then(|value| value.split(';').next())
            .unwrap_or_default();
        let query = parts.uri.query().filter(|_| parts.method == Method::DELETE);
        Self {
            limit,
            ignores_case: false,
            field_types: None,
            large_body_bytes: 0,
            is_form: media_type.trim().eq_ignore_ascii_case(form::MEDIA_TYPE),
            query: query.map(str::to_owned),
        }
    }

    fn parse(&self, bytes: &[u8]) -> Result<Option<Object>, ObjectError> {
        let values_max = self.limit.values_max();
        let form = match &self.query {
            Some(query) if bytes.is_empty() => form::parse(query.as_bytes(), values_max.min(VALUES_MAX))?,
            _ if self.is_form => form::parse(bytes, values_max.min(VALUES_MAX))?,
            _ => None,
        };
        let object = match form {
            Some(form) => Some(form),
            None => fields::parse_json(bytes, values_max)?,
        };
        match object {
            Some(object) if self.ignores_case => object.with_lowercase_keys().map(Some),
            object => Ok(object),
        }
    }
}

impl Body {
    /// Reads and parses the body on the first call. Later calls, and the handler, get the same value.
    pub async fn read_early(app: &AppState, extensions: &mut Extensions) -> Result<Self, VaultError> {
        if let Some(body) = extensions.get::<Self>() {
            return Ok(body.clone());
        }
        let format = extensions.get::<BodyFormat>().cloned().unwrap_or_default();
        let context = RequestContext::of(extensions).clone();
        let bytes = if format.limit == BodyLimit::Unauthenticated {
            read_unauthenticated(app, &context, UNAUTHENTICATED_BYTES_MAX).await?
        } else {
            let limit_bytes = app.limits.body_bytes.max(format.large_body_bytes);
            context.read_body(limit_bytes, app.limits.body_timeout_ms).await?
        };
        let object = format.parse(&bytes).map(|object| object.map(Arc::new));
        let body = Self { object };
        extensions.insert(body.clone());
        Ok(body)
    }
}

/// Reads the body of a caller without a credential. `limit_bytes` can only lower the limit for such callers.
pub async fn read_unauthenticated(
    app: &AppState,
    context: &RequestContext,
    limit_bytes: usize,
) -> Result<Zeroizing<Vec<u8>>, VaultError> {
    let limit_bytes = limit_bytes
        .min(UNAUTHENTICATED_BYTES_MAX)
        .min(app.limits.body_bytes);
    match context.read_body(limit_bytes, app.limits.body_timeout_ms).await {
        Err(BodyError::TooLarge { limit_bytes }) => {
            Err(VaultError::UnauthenticatedBodyTooLarge { limit_bytes })
        }
        read => Ok(read?),
    }
}

impl FieldSource for Body {
    fn to_object(&self) -> Result<Option<Arc<Object>>, VaultError> {
        self.object.clone().map_err(VaultError::Json)
    }
}

impl FromRequest<Arc<AppState>> for Body {
    type Rejection = VaultError;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, VaultError> {
        let (mut parts, _) = request.into_parts();
        let body = Self::read_early(app, &mut parts.extensions).await?;
        body.to_object()?;
        Ok(body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_format(method: Method, uri: &str, content_type: &str) -> BodyFormat {
        let request = hyper::Request::builder().method(method).uri(uri);
        let request = request.header(CONTENT_TYPE, content_type).body(()).unwrap();
        BodyFormat::new(&request.into_parts().0, BodyLimit::Unauthenticated)
    }

    fn parse_body(format: &BodyFormat, body: &str) -> Result<String, ObjectError> {
        let object = format.parse(body.as_bytes())?;
        Ok(object.map_or_else(String::new, |object| object.as_str().to_owned()))
    }

    #[test]
    fn only_a_delete_without_a_body_takes_its_parameters_from_the_query() {
        for (method, body, expected) in [
            (Method::DELETE, "", r#"{"a":"1"}"#),
            (Method::DELETE, r#"{"a":2}"#, r#"{"a":2}"#),
            (Method::POST, "", ""),
            (Method::PATCH, "null", ""),
        ] {
            let format = request_format(method, "/path?a=1", "application/json");
            assert_eq!(parse_body(&format, body).unwrap(), expected);
        }
    }

    #[test]
    fn a_form_needs_its_content_type_but_json_does_not() {
        let form = request_format(
            Method::POST,
            "/",
            "Application/X-WWW-Form-Urlencoded; charset=utf-8",
        );
        assert_eq!(parse_body(&form, "a=b").unwrap(), r#"{"a":"b"}"#);
        assert_eq!(parse_body(&form, r#" {"a": "b=c"}"#).unwrap(), r#"{"a":"b=c"}"#);
        assert!(parse_body(&request_format(Method::POST, "/", "text/plain"), "a=b").is_err());
    }

    #[test]
    fn names_that_differ_only_in_case_are_duplicates_where_case_is_ignored() {
        let mut format = request_format(Method::POST, "/", "application/json");
        format.ignores_case = true;
        assert_eq!(
            parse_body(&format, r#"{"Backup":"A"}"#).unwrap(),
            r#"{"backup":"A"}"#
        );
        let both = parse_body(&format, r#"{"backup":false,"Backup":true}"#);
        assert!(matches!(both, Err(ObjectError::DuplicateKey { .. })));
    }
}
