//! Extractors for body fields and query parameters. As in Tailscale's API, `null` counts as absent and
//! unknown fields are ignored.

use super::errors::TailscaleError;
use axum::extract::{FromRequest, Request};
use conclave_api::{AppState, fields::Fields, query::Query};
use conclave_proto::tailnet_permissions::Scopes;
use conclave_server::RequestContext;
use conclave_types::{
    name::{Tag, Tags},
    object::Object,
};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use zeroize::Zeroizing;

/// The fields of a JSON body. Must be a handler's last argument.
pub(super) struct TailscaleBody(Fields);

/// The maximum size of a request body.
const BODY_BYTES_MAX: usize = 64 << 10;

impl FromRequest<Arc<AppState>> for TailscaleBody {
    type Rejection = TailscaleError;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, TailscaleError> {
        let body = read_body(app, RequestContext::of(request.extensions())).await?;
        Ok(Self(Object::parse(&body)?.into()))
    }
}

/// Reads a body, within this API's smaller limit.
pub(super) async fn read_body(
    app: &AppState,
    request_context: &RequestContext,
) -> Result<Zeroizing<Vec<u8>>, TailscaleError> {
    let limit_bytes = BODY_BYTES_MAX.min(app.limits.body_bytes);
    let read = request_context.read_body(limit_bytes, app.limits.body_timeout_ms);
    Ok(read.await?)
}

impl TailscaleBody {
    /// Whether a field is present, even if it is `null`.
    pub(super) fn has(&self, name: &str) -> bool {
        self.0.has(name)
    }

    /// An object field.
    pub(super) fn object(&self, name: &'static str) -> Result<Option<Self>, TailscaleError> {
        let type_error = |_| TailscaleError::invalid(name, "must be an object");
        let object = self.0.object(name).map_err(type_error)?;
        Ok(object.map(|object| Self(object.into())))
    }

    /// A boolean field, false if absent.
    pub(super) fn flag(&self, name: &'static str) -> Result<bool, TailscaleError> {
        self.or_default(name, "must be true or false")
    }

    /// A string field, empty if absent.
    pub(super) fn text(&self, name: &'static str) -> Result<String, TailscaleError> {
        self.or_default(name, "must be a string")
    }

    /// A number of seconds, 0 if absent.
    pub(super) fn seconds(&self, name: &'static str) -> Result<u64, TailscaleError> {
        self.or_default(name, "must be a non-negative whole number of seconds")
    }

    /// A list of tags, empty if absent.
    pub(super) fn tags(&self, name: &'static str) -> Result<Tags, TailscaleError> {
        let tags = self.texts(name)?;
        let tags = tags.iter().map(|text| text.parse::<Tag>());
        let tags: Vec<Tag> = tags
            .collect::<Result<_, _>>()
            .map_err(|error| TailscaleError::invalid(name, error.to_string()))?;
        Tags::new(tags).map_err(|error| TailscaleError::invalid(name, error.to_string()))
    }

    /// A list of scopes, empty if absent.
    pub(super) fn scopes(&self, name: &'static str) -> Result<Scopes, TailscaleError> {
        let scopes = Scopes::read(self.texts(name)?);
        scopes.map_err(|error| TailscaleError::invalid(name, error.to_string()))
    }

    fn texts(&self, name: &'static str) -> Result<Vec<String>, TailscaleError> {
        self.or_default(name, "must be a list of strings")
    }

    fn or_default<T: DeserializeOwned + Default>(
        &self,
        name: &'static str,
        help: &str,
    ) -> Result<T, TailscaleError> {
        let value = self
            .0
            .parse::<T>(name)
            .map_err(|_| TailscaleError::invalid(name, help))?;
        Ok(value.unwrap_or_default())
    }
}

/// A boolean query parameter, false by default.
pub(super) fn query_flag(query: &Query, name: &'static str) -> Result<bool, TailscaleError> {
    match query.first(name) {
        None | Some("false") => Ok(false),
        Some("true") => Ok(true),
        Some(_) => Err(TailscaleError::invalid(name, "must be true or false")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(text: &str) -> TailscaleBody {
        TailscaleBody(Object::parse(text.as_bytes()).expect("an object").into())
    }

    #[test]
    fn absent_fields_have_their_defaults() {
        for text in ["{}", r#"{"a":null}"#, r#"{"b":1}"#] {
            let fields = fields(text);
            assert!(!fields.flag("a").expect("no"));
            assert_eq!(fields.text("a").expect("nothing"), "");
            assert_eq!(fields.seconds("a").expect("nothing"), 0);
            assert!(fields.tags("a").expect("none").is_empty());
            assert!(fields.scopes("a").expect("none").is_empty());
            assert!(fields.object("a").expect("none").is_none());
        }
    }

    #[test]
    fn a_type_error_names_the_field() {
        let refused = |result: Result<(), TailscaleError>, text: &str| {
            let named = matches!(result, Err(TailscaleError::Field { name: "a", .. }));
            assert!(named, "{text}");
        };
        for value in ["1", "\"true\"", "[]", "{}"] {
            let text = format!(r#"{{"a":{value}}}"#);
            refused(fields(&text).flag("a").map(drop), &text);
        }
        for value in [
            "-1",
            "1.5",
            "1.0",
            "1e3",
            "\"60\"",
            "true",
            "99999999999999999999",
        ] {
            let text = format!(r#"{{"a":{value}}}"#);
            refused(fields(&text).seconds("a").map(drop), &text);
        }
        for value in ["1", "\"tag:a\"", "[1]", "[null]", "[\"a\"]", "[\"tag:1\"]"] {
            let text = format!(r#"{{"a":{value}}}"#);
            refused(fields(&text).tags("a").map(drop), &text);
            refused(fields(&text).scopes("a").map(drop), &text);
        }
        refused(fields(r#"{"a":[]}"#).object("a").map(drop), "a list");
        refused(fields(r#"{"a":1}"#).text("a").map(drop), "a number");
    }
}
