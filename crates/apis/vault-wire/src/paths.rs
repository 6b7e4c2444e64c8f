//! Cleans, decodes and normalizes request paths.
//!
//! A clean path has no empty, `.` or `..` segments. Other paths are redirected to their clean form, as Go's
//! HTTP server does. An encoded slash counts as a slash.

use super::errors::{self, VaultError};
use axum::extract::{FromRequestParts, Path};
use conclave_api::ApiResponse;
use conclave_vault_policy::Operation;
use hyper::{
    StatusCode, Uri,
    header::{HeaderValue, LOCATION},
    http::request::Parts,
};
use percent_encoding::{AsciiSet, CONTROLS, PercentEncode, percent_decode_str, utf8_percent_encode};
use std::{borrow::Cow, sync::Arc};

/// Returns a redirect to the clean form of a URI, if that differs. The redirect preserves the method and
/// body.
pub fn redirect_to_clean(uri: &Uri) -> Option<ApiResponse> {
    let path = clean_path(uri.path())?;
    let query = uri.query().map_or_else(String::new, |query| format!("?{query}"));
    let location = format!("/v1{}{query}", percent_encode_path(&path));
    // The query is copied verbatim, and may not be ASCII.
    Some(match HeaderValue::from_bytes(location.as_bytes()) {
        Ok(location) => ApiResponse::empty(StatusCode::TEMPORARY_REDIRECT).with_header(LOCATION, location),
        Err(_) => errors::error_response(StatusCode::BAD_REQUEST, "path: it has empty or relative segments"),
    })
}

/// Percent-encodes a path.
pub fn percent_encode_path(path: &str) -> PercentEncode<'_> {
    utf8_percent_encode(path, ENCODE_SET)
}

/// Percent-decodes a path and removes its leading slash.
pub fn percent_decode_path(encoded_path: &str) -> Result<Cow<'_, str>, VaultError> {
    let path = encoded_path.strip_prefix('/').unwrap_or(encoded_path);
    let path = percent_decode_str(path).decode_utf8();
    path.map_err(|_| VaultError::field("path", "it is not UTF-8"))
}

/// The characters that are special or invalid in a URI's path.
const ENCODE_SET: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'`')
    .add(b'{')
    .add(b'}');

/// Returns the clean form of a path, or `None` if it is already clean.
fn clean_path(encoded_path: &str) -> Option<String> {
    if !encoded_path.contains('%') && is_clean(encoded_path) {
        return None;
    }
    // Invalid UTF-8 is rejected later, with a message.
    let path = percent_decode_str(encoded_path).decode_utf8().ok()?;
    if is_clean(&path) {
        return None;
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let mut cleaned_path = format!("/{}", parts.join("/"));
    if path.ends_with('/') && !parts.is_empty() {
        cleaned_path.push('/');
    }
    Some(cleaned_path)
}

/// Whether a whole path, which begins with a slash, is clean.
fn is_clean(path: &str) -> bool {
    let mut parts = path.split('/').skip(1).peekable();
    while let Some(part) = parts.next() {
        let ends_in_slash = part.is_empty() && parts.peek().is_none();
        if !(is_clean_segment(part) || ends_in_slash) {
            return false;
        }
    }
    true
}

/// Whether a clean path can have this segment.
pub fn is_clean_segment(part: &str) -> bool {
    !matches!(part, "" | "." | "..")
}

/// Normalizes a path within a namespace for policy matching. The path of a list ends in a slash.
pub fn normalize_for_policies(path: &Arc<str>, operation: Operation) -> Arc<str> {
    // A policy name has several spellings, and none may bypass a rule for it.
    for policies in ["sys/policies/acl/", "sys/policy/"] {
        if let Some(name) = path.strip_prefix(policies) {
            return with_list_slash(
                &format!("{policies}{}", normalize_policy_name(name)).into(),
                operation,
            );
        }
    }
    with_list_slash(path, operation)
}

fn with_list_slash(path: &Arc<str>, operation: Operation) -> Arc<str> {
    if matches!(operation, Operation::List | Operation::Scan) && !path.ends_with('/') {
        format!("{path}/").into()
    } else {
        path.clone()
    }
}

/// Extracts the path parameter of a route.
pub struct PathParameter(String);

impl PathParameter {
    /// The parameter, percent-decoded.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl<S: Send + Sync> FromRequestParts<S> for PathParameter {
    type Rejection = VaultError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, VaultError> {
        let path = Path::<String>::from_request_parts(parts, state).await;
        let Path(path) = path.map_err(|_| VaultError::field("path", "it is not UTF-8"))?;
        if path.contains(char::is_control) {
            return Err(VaultError::field("path", "it contains a control character"));
        }
        Ok(Self(path))
    }
}

/// Lowercases and trims a policy name. Requests are authorized for this normalized name.
pub fn normalize_policy_name(name: &str) -> String {
    name.to_lowercase().trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn paths_are_cleaned_as_go_cleans_them() {
        for (path, clean) in [
            ("/secret/data//a", "/secret/data/a"),
            ("/secret/data/a/../b", "/secret/data/b"),
            ("/secret/data/./a/", "/secret/data/a/"),
            ("/secret/data/a%2F%2Fb", "/secret/data/a/b"),
            ("/secret/data/%2e%2E/x y%3F", "/secret/x y?"),
            ("/../..", "/"),
            ("//evil.example/a", "/evil.example/a"),
        ] {
            assert_eq!(clean_path(path).as_deref(), Some(clean), "{path}");
        }
        for path in [
            "/",
            "/secret/data/a/",
            "/secret/data/a%2Fb",
            "/secret/data/..a/.b",
            "/a%FF//",
        ] {
            assert_eq!(clean_path(path), None, "{path}");
        }
    }

    #[test]
    fn policies_see_normalized_paths() {
        let normalized = |path: &str, operation| {
            let path = percent_decode_path(path).unwrap_or_else(|error| panic!("{error:?}"));
            super::normalize_for_policies(&path.into(), operation).to_string()
        };
        for (path, operation, seen) in [
            ("/secret/data/a%2Fb%20c", Operation::Read, "secret/data/a/b c"),
            ("/secret/metadata/a", Operation::List, "secret/metadata/a/"),
            ("/secret/metadata/a/", Operation::Scan, "secret/metadata/a/"),
            ("/sys/policy/%20Admin", Operation::Update, "sys/policy/admin"),
            ("/sys/policies/acl/A/", Operation::List, "sys/policies/acl/a/"),
        ] {
            assert_eq!(normalized(path, operation), seen);
        }
        assert!(percent_decode_path("/secret/data/%FF").is_err());
    }

    proptest! {
        #[test]
        fn redirects_never_loop(path in "(/|\\.|\\.\\.|%2F|%2e|a|é| |%|\\?){0,12}") {
            if let Some(clean) = clean_path(&format!("/{path}")) {
                prop_assert!(clean.starts_with('/') && !clean.starts_with("//"));
                let encoded = utf8_percent_encode(&clean, ENCODE_SET).to_string();
                prop_assert!(HeaderValue::from_str(&encoded).is_ok());
                prop_assert_eq!(clean_path(&encoded), None);
            }
        }
    }
}
