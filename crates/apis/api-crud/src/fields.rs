//! Extractors for the body fields and query parameters of CRUD API requests.

use super::{errors::CrudError, uri::SecretUri};
use axum::extract::{FromRequest, FromRequestParts, Request};
use conclave_api::{AppState, body, fields::Fields, query::Query};
use conclave_cluster::model::Version;
use conclave_server::RequestContext;
use conclave_types::object::Object;
use hyper::http::request::Parts;
use std::{convert::Infallible, sync::Arc};
use zeroize::Zeroizing;

/// The fields of a JSON body, zeroized on drop. Must be a handler's last argument.
pub(super) struct CrudBody(Fields);

impl FromRequest<Arc<AppState>> for CrudBody {
    type Rejection = CrudError;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, CrudError> {
        let body = body::read(app, RequestContext::of(request.extensions())).await?;
        Ok(Object::parse(&body)?.into())
    }
}

impl From<Object> for CrudBody {
    fn from(object: Object) -> Self {
        Self(object.into())
    }
}

impl CrudBody {
    /// A field's raw JSON. `null` counts as absent.
    pub(super) fn json(&self, name: &str) -> Option<&str> {
        self.0.json(name)
    }

    /// A required string field.
    pub(super) fn text(&self, name: &'static str) -> Result<Zeroizing<String>, CrudError> {
        let type_error = |_| CrudError::field(name, "must be a string");
        required(name, self.0.string(name).map_err(type_error)?)
    }

    /// A required URI field. It must not name a version, because writes always create the newest.
    pub(super) fn uri(&self, name: &'static str) -> Result<SecretUri, CrudError> {
        reject_version(name, SecretUri::parse(&self.text(name)?)?)
    }

    /// A required URI field that names a whole secret, without a fragment.
    pub(super) fn uri_without_fragment(&self, name: &'static str) -> Result<SecretUri, CrudError> {
        reject_fragment(name, self.uri(name)?)
    }

    /// The `versions` field, which must not be empty.
    pub(super) fn versions(&self) -> Result<Vec<Version>, CrudError> {
        let type_error = || CrudError::field(VERSIONS, "must be a list of numbers from 1 to 4294967295");
        let numbers: Vec<u32> = required(VERSIONS, self.0.parse(VERSIONS).map_err(|_| type_error())?)?;
        if numbers.is_empty() {
            return Err(CrudError::field(VERSIONS, "must not be empty"));
        }
        let versions: Option<Vec<Version>> = numbers.into_iter().map(Version::new).collect();
        versions.ok_or_else(type_error)
    }

    /// A required field that is a list of objects.
    pub(super) fn objects(&self, name: &'static str) -> Result<Vec<Self>, CrudError> {
        let type_error = || CrudError::field(name, "must be a list of objects");
        let elements: Vec<&serde_json::value::RawValue> =
            required(name, self.0.parse(name).map_err(|_| type_error())?)?;
        let objects = elements
            .iter()
            .map(|element| Object::parse(element.get().as_bytes()).map(Self::from));
        objects.collect::<Result<_, _>>().map_err(|_| type_error())
    }
}

fn required<T>(name: &'static str, value: Option<T>) -> Result<T, CrudError> {
    value.ok_or_else(|| CrudError::field(name, "is required"))
}

const VERSIONS: &str = "versions";

/// A request's query. Each parameter may occur only once.
pub(super) struct CrudQuery(Query);

impl<S: Sync> FromRequestParts<S> for CrudQuery {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default()))
    }
}

impl CrudQuery {
    fn parse(query: &str) -> Self {
        Self(Query::parse(query))
    }

    /// A parameter's value. A repeated parameter is ambiguous and is rejected.
    pub(super) fn text(&self, name: &'static str) -> Result<Option<&str>, CrudError> {
        let mut values = self.0.values(name);
        let first = values.next();
        if values.next().is_some() {
            return Err(CrudError::field(name, "occurs more than once in the query"));
        }
        Ok(first)
    }

    /// The URI to read, with the version from the URI itself or from the `version` parameter.
    pub(super) fn uri_to_read(&self) -> Result<SecretUri, CrudError> {
        let text = required(URI, self.text(URI)?)?;
        let mut uri = SecretUri::parse(text)?;
        if let Some(version) = self.number(VERSION)? {
            let version =
                Version::new(version).ok_or_else(|| CrudError::field(VERSION, "must be at least 1"))?;
            if uri.version.is_some_and(|other| other != version) {
                return Err(CrudError::field(VERSION, "differs from the version in the URI"));
            }
            uri.version = Some(version);
        }
        Ok(uri)
    }

    /// The URI to change. It must not name a version.
    pub(super) fn uri(&self) -> Result<SecretUri, CrudError> {
        let text = required(URI, self.text(URI)?)?;
        reject_version(URI, SecretUri::parse(text)?)
    }

    /// The URI of a whole secret, without a fragment.
    pub(super) fn uri_without_fragment(&self) -> Result<SecretUri, CrudError> {
        reject_fragment(URI, self.uri()?)
    }

    /// An integer parameter.
    pub(super) fn number(&self, name: &'static str) -> Result<Option<u32>, CrudError> {
        let type_error = |_| CrudError::field(name, "must be a non-negative integer");
        self.text(name)?
            .map(|text| text.parse().map_err(type_error))
            .transpose()
    }

    /// A boolean parameter, false if absent.
    pub(super) fn flag(&self, name: &'static str) -> Result<bool, CrudError> {
        match self.text(name)?.map(str::to_ascii_lowercase).as_deref() {
            None | Some("" | "false" | "0") => Ok(false),
            Some("true" | "1") => Ok(true),
            Some(_) => Err(CrudError::field(name, "must be true or false")),
        }
    }
}

const URI: &str = "uri";
const VERSION: &str = "version";

fn reject_version(name: &'static str, uri: SecretUri) -> Result<SecretUri, CrudError> {
    match uri.version {
        None => Ok(uri),
        Some(_) => Err(CrudError::field(
            name,
            "must not name a version; only reads accept one",
        )),
    }
}

fn reject_fragment(name: &'static str, uri: SecretUri) -> Result<SecretUri, CrudError> {
    match uri.fragment {
        None => Ok(uri),
        Some(_) => Err(CrudError::field(
            name,
            "must name a whole secret, without a field (#…)",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(body: &str) -> CrudBody {
        Object::parse(body.as_bytes())
            .expect("the input is an object")
            .into()
    }

    fn invalid_field<T>(read: Result<T, CrudError>) -> Option<&'static str> {
        match read {
            Err(CrudError::Field { name, .. }) => Some(name),
            _ => None,
        }
    }

    #[test]
    fn versions_must_be_a_non_empty_list() {
        let versions = |json: &str| fields(&format!(r#"{{"versions":{json}}}"#)).versions();
        assert_eq!(versions("[1,3]").expect("the versions are valid").len(), 2);
        for none in [
            "[]",
            "null",
            "[0]",
            "[-1]",
            "[1.5]",
            r#"["1"]"#,
            "1",
            "[4294967296]",
        ] {
            assert_eq!(invalid_field(versions(none)), Some(VERSIONS), "{none}");
        }
    }

    #[test]
    fn whole_secret_uris_reject_fragments_and_versions() {
        let uri = |uri: &str| fields(&format!(r#"{{"uri":"{uri}"}}"#));
        assert!(uri("openbao+kv2://secret/a#b").uri(URI).is_ok());
        assert_eq!(
            invalid_field(uri("openbao+kv2://secret/a#b").uri_without_fragment(URI)),
            Some(URI)
        );
        assert_eq!(
            invalid_field(uri("openbao+kv2://secret/a?version=1").uri(URI)),
            Some(URI)
        );
        for none in ["{}", r#"{"uri":null}"#, r#"{"uri":1}"#] {
            assert_eq!(invalid_field(fields(none).uri(URI)), Some(URI), "{none}");
        }
    }

    #[test]
    fn repeated_query_parameters_are_rejected() {
        let read = |query: &str| CrudQuery::parse(query).uri_to_read();
        let uri = "uri=openbao%2Bkv2%3A%2F%2Fsecret%2Fa%23b";
        assert_eq!(
            read(&format!("{uri}&version=3"))
                .expect("the input is valid")
                .version,
            Version::new(3)
        );
        // A `+` that was not encoded arrives as a space.
        assert!(read("uri=openbao+kv2://secret/a").is_ok());
        for (query, name) in [
            ("", URI),
            ("uri=openbao://secret/a&uri=openbao://secret/b", URI),
            ("uri=openbao://secret/a&version=0", VERSION),
            ("uri=openbao://secret/a&version=x", VERSION),
            ("uri=openbao://secret/a%3Fversion=1&version=2", VERSION),
        ] {
            assert_eq!(invalid_field(read(query)), Some(name), "{query}");
        }
        assert!(
            CrudQuery::parse("destroy=True")
                .flag("destroy")
                .expect("the flag is valid")
        );
        assert!(CrudQuery::parse("destroy=perhaps").flag("destroy").is_err());
    }
}
